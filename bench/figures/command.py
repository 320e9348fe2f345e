"""The command: it runs the benchmarks that have no usable report, and then writes the pages."""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from bench import figures
from bench.figures.page import README, check_complete, pages
from bench.figures.plan import BENCHMARKS, Size
from bench.figures.results import FiguresError, Result, check_same, check_together, load
from bench.machine import ROOT, this_machine

RESULTS = "bench/results/figures"


def stored(path: Path, name: str, size: Size, *, accept_aborted: bool = False) -> Result:
    """Read a report, and check that it is complete and of this size.

    Raises:
        FiguresError: It is not.
    """
    result = load(path)
    if (result.name, result.size) != (name, size):
        ran, wanted = (" ".join(each.arguments()) for each in (result.size, size))
        raise FiguresError(f"its report is of bench.{result.name} {ran}, not of bench.{name} {wanted}")
    check_complete(result, accept_aborted=accept_aborted)
    return result


def measure(name: str, size: Size, folder: Path, *, again: bool) -> None:
    """Run a benchmark unless its report is current. A run that fails leaves the earlier report in place.

    Raises:
        FiguresError: The run gave no usable report.
    """
    path, fresh, log = (folder / f"{name}.{suffix}" for suffix in ("json", "new.json", "log"))
    try:
        check_same(stored(path, name, size).machine, this_machine(), ROOT)
    except FiguresError as error:
        print(f"{name}: running, because {error}; its output goes to {log}", flush=True)
    else:
        print(f"{name}: {'running again' if again else 'already measured'}", flush=True)
        if not again:
            return
    check_same(now := this_machine(), now, ROOT)
    fresh.unlink(missing_ok=True)
    began = time.monotonic()
    with log.open("w") as output:
        # The exit status also reports a missed target, which is published like any other figure.
        command = [sys.executable, "-m", f"bench.{name}", *size.arguments(), f"--json={fresh}"]
        status = subprocess.run(command, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=output, stderr=output).returncode
    if not fresh.exists():
        raise FiguresError(f"it ended with status {status} and no report; see {log}")
    result = stored(fresh, name, size)
    check_same(result.machine, this_machine(), ROOT)  # the checkout may have changed meanwhile
    fresh.replace(path)
    notes = ", beside other load" * result.is_busy + ", with a missed or undecided target" * bool(status)
    print(f"{name}: measured in {time.monotonic() - began:.0f} s{notes}", flush=True)


def write(sizes: Mapping[str, Size], output: Path, *, accept_aborted: bool = False) -> None:
    """Write both pages below `output`, or neither.

    Raises:
        FiguresError: A report is missing or unusable, or the reports do not belong together.
    """
    results, problems = {}, []
    for name, size in sizes.items():
        try:
            results[name] = stored(output / RESULTS / f"{name}.json", name, size, accept_aborted=accept_aborted)
        except FiguresError as error:
            problems.append(f"\n  {name}: {error}")
    if problems:
        raise FiguresError(f"{len(problems)} of {len(sizes)} benchmarks have no usable report:{''.join(problems)}")
    check_together(results.values(), ROOT)
    for page, text in pages(results, (ROOT / README).read_text()).items():
        (output / page).parent.mkdir(parents=True, exist_ok=True)
        (output / page).write_text(text)
        print(f"wrote {output / page}")


def has_ordinary_priority() -> bool:
    return os.sched_getscheduler(0) == os.SCHED_OTHER and os.nice(0) == 0


def main(arguments: Sequence[str] | None = None) -> int:
    names = [each.name for each in BENCHMARKS]
    times = ", ".join(f"{each.name} {each.minutes:g}" for each in BENCHMARKS)
    parser = argparse.ArgumentParser(
        prog="python -m bench.figures", description=figures.__doc__, epilog=f"Minutes on two quiet cores: {times}."
    )
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--only", nargs="+", choices=names, metavar="NAME", help="run only these, and write no page")
    choice.add_argument("--skip", nargs="+", choices=names, metavar="NAME", help="run the others, and write no page")
    choice.add_argument("--write", action="store_true", help="run nothing; write the pages from the stored reports")
    parser.add_argument("--again", action="store_true", help="also run the benchmarks whose report is current")
    parser.add_argument("--output", type=Path, default=ROOT, metavar="DIR", help="use DIR for the reports and pages")
    parser.add_argument("--small", action="store_true", help="use small sizes, to try the command; needs --output")
    parser.add_argument(
        "--accept-aborted", action="store_true", help="use a report with a failed step, and say so on the page"
    )
    options = parser.parse_args(arguments)
    output = options.output.resolve()
    if options.small and output == ROOT:
        parser.error("--small needs --output, because its figures must not replace the manual's")
    if not options.write and not has_ordinary_priority():
        parser.error("the benchmarks must run at ordinary priority; start the command without nice or chrt")
    sizes = {each.name: each.small if options.small else each.published for each in BENCHMARKS}
    chosen = [] if options.write else [name for name in options.only or names if name not in (options.skip or ())]
    (output / RESULTS).mkdir(parents=True, exist_ok=True)
    status = 0
    for name in chosen:
        try:
            measure(name, sizes[name], output / RESULTS, again=options.again)
        except FiguresError as error:
            print(f"{name}: not measured: {error}", file=sys.stderr, flush=True)
            status = 1
    if not (status or options.only or options.skip):
        try:
            write(sizes, output, accept_aborted=options.accept_aborted)
        except FiguresError as error:
            print(f"no page was written: {error}", file=sys.stderr)
            status = 1
    return status
