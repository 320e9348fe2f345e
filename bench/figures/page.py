"""Fills the templates of the measurements page and of the README's table with results.

| Placeholder | Becomes |
|---|---|
| `{{sql: NAME}}` | The value and unit of the figure NAME of `bench.sql` |
| `{{sql: NAME @peer}}`, `{{sql: NAME @basis}}` | Its peer's value; what it is of, such as "median of 3" |
| `{{year: NAME @availability}}` | The availability that follows from a figure in minutes a year |
| `{{sql @count}}`, `{{sql @command}}` | The size of that run; the command that repeats it |
| `{{@conditions}}`, `{{@cores}}` | The commit, the machine and the date; the machine's number of cores |

A line with `*` in a NAME is repeated for each figure that matches the first such NAME. `{{*}}` is the matched text.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from bench.figures.results import FiguresError, Result, hardware

PAGE, README = "docs/reference/measurements.md", "README.md"
TEMPLATES = {PAGE: Path(__file__).with_name("measurements.md"), README: Path(__file__).with_name("readme.md")}
BEGIN, END = "<!-- figures: written by `python -m bench.figures` -->\n", "<!-- end of figures -->\n"

PLACEHOLDER = re.compile(r"\{\{(?P<run>\w*)(?:: (?P<name>[^{}@]+?))? ?(?:@(?P<field>\w+))?\}\}")
YEAR_MINUTES = 365 * 24 * 60

Results = Mapping[str, Result]


def quantity(value: float, unit: str) -> str:
    """Format a value with three significant digits. An availability gets more, and is never rounded up."""
    if unit == "%" and 90 <= value <= 100:
        scale = 1000 if value >= 99 else 10
        digits = f"{math.floor(round(value * scale, 6)) / scale:g}"
    elif abs(value) >= 99.95 or value == int(value):
        digits = f"{value:,.0f}"
    else:
        digits = f"{value:.{2 - math.floor(math.log10(abs(value)))}f}"
    if unit == "a second":
        return f"{digits}/s"
    return f"{digits}{unit}" if unit[:1] in ("", "%") else f"{digits} {unit}"


def conditions(results: Results) -> str:
    machines = sorted((result.machine for result in results.values()), key=lambda machine: machine.date)
    first, *later = dict.fromkeys(machine.commit for machine in machines)
    days = " to ".join(dict.fromkeys(machine.date.split()[0] for machine in (machines[0], machines[-1])))
    text = f"Measured at commit {first} ({days}), at ordinary priority, on {hardware(machines[0])}."
    if later:
        text += f" Some benchmarks ran at {' or '.join(later)}, where only docs and tests differ."
    if busy := [f"`bench.{result.name}`" for result in results.values() if result.is_busy]:
        text += f" The machine had other load around {', '.join(busy)}."
    for result in results.values():
        if result.aborted is not None:
            text += f" A step of `bench.{result.name}` failed{''.join(f'; {each}' for each in result.not_measured)}."
    return text


def fill(template: str, results: Results) -> str:
    """Replace the placeholders.

    Raises:
        FiguresError: A result lacks a figure.
    """
    lines = (each for line in template.splitlines(keepends=True) for each in _repeated(line, results))
    return "".join(PLACEHOLDER.sub(lambda found: _text(found, results), line) for line in lines)


def check_complete(result: Result, *, accept_aborted: bool = False) -> None:
    """Check that a result has every figure that the templates take from it. Raises like `fill`."""
    if result.aborted is not None and not accept_aborted:
        raise FiguresError(f"it was aborted: {result.aborted}")
    for path in TEMPLATES.values():
        for line in path.read_text().splitlines():
            own = [found[0] for found in PLACEHOLDER.finditer(line) if found["run"] == result.name]
            fill(" ".join(own), {result.name: result})


def pages(results: Results, readme: str) -> dict[str, str]:
    """Return the new text of both pages by their paths, given the README's present text. Raises like `fill`."""
    before, begin, rest = readme.partition(BEGIN)
    _, end, after = rest.partition(END)
    if not (begin and end):
        raise FiguresError(f"{README} lacks the line {BEGIN.strip()} or {END.strip()}")
    page, table = (fill(TEMPLATES[name].read_text(), results) for name in (PAGE, README))
    return {PAGE: page, README: before + BEGIN + table + END + after}


def _repeated(line: str, results: Results) -> Iterator[str]:
    wild = next((found for found in PLACEHOLDER.finditer(line) if "*" in (found["name"] or "")), None)
    if wild is None:
        yield line
        return
    pattern = re.escape(wild["name"]).replace(r"\*", "(.+)")
    matches = [found[1] for name in results[wild["run"]].figures if (found := re.fullmatch(pattern, name))]
    if not matches:
        raise FiguresError(f"bench.{wild['run']} reported no figure like {wild['name']!r}")
    for text in matches:
        named = PLACEHOLDER.sub(lambda found, text=text: found[0].replace("*", text), line)
        yield named.replace("{{*}}", _cell(text[0].upper() + text[1:]))


def _text(placeholder: re.Match[str], results: Results) -> str:
    run, name, field = placeholder.group("run", "name", "field")
    match name, field:
        case None, "conditions":
            return conditions(results)
        case None, "cores":
            return str(next(iter(results.values())).machine.cores)
        case None, "count":
            return f"{results[run].size.count:,}"
        case None, "command":
            return f"`{' '.join((f'python -m bench.{run}', *results[run].size.arguments()))}`"
    if (figure := results[run].figures.get(name)) is None:
        raise FiguresError(f"bench.{run} did not report {name!r}")
    if field is None:
        return quantity(figure.value, figure.unit)
    if field == "availability" and figure.unit == "min":
        return quantity(100 * (1 - figure.value / YEAR_MINUTES), "%")
    if field == "basis":
        return _cell(figure.basis)
    if field == "peer" and figure.peer is not None and figure.peer.value is not None:
        return quantity(figure.peer.value, figure.unit)
    raise FiguresError(f"bench.{run} reported no {field} for {name!r}")


def _cell(text: str) -> str:
    return " ".join(text.split()).replace("|", r"\|")
