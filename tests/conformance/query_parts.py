"""The expressions of a generated query, each as a query of its own on the same tables.

They are found by the text, not by the parser that is on trial: the generator puts brackets around all that can fail.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

BRACKETS = re.compile(r"'[^']*'|(?P<opens>\w*[(\[]|\bcase\b)|(?P<closes>[)\]]|\bend\b)")
BEHIND = re.compile(r"( (?:filter|over|within group) \(_*\))*(::\w+)?")
CLAUSES = re.compile(r"\b(select(?: distinct(?: on \(_*\))?)?|(?<!distinct )from|where|group by|having|order by) ")
SETS = re.compile(r" (?:union|intersect|except)(?: all)? ")
OF_ROWS = re.compile(r"\b(count|sum|avg|min|max|bool_and|bool_or|bit_and|bit_or|every|stddev|variance)\(| over \(")


@dataclass(frozen=True, slots=True)
class Probe:
    """An expression, and the rows that it is computed for."""

    listed: str
    source: str
    where: str = "true"
    group: str = ""

    @property
    def is_of_rows(self) -> bool:
        """Whether it has an aggregate, or a window function."""
        return OF_ROWS.search(self.listed) is not None

    @property
    def keys(self) -> list[str]:
        """What tells one row from the others."""
        return [f"{name}.id" for name in re.findall(r"(?:g\d|\)) ([ab])\b", _outermost(self.source))]

    def some_rows(self, row: Sequence[str | None]) -> list[str]:
        """Conditions: for the row with these keys; for an aggregate also its group, and that up to the row."""
        values = [value or "null" for value in row]
        one = " and ".join(f"{key} is not distinct from {value}" for key, value in zip(self.keys, values, strict=True))
        if not self.is_of_rows:
            return [one]
        at = re.search(r"^(a\.\w+)," if self.group else r"partition by (a\.\w+)", self.listed)
        group = f"{at[1]} is not distinct from (select {at[1]} from {self.source} where {one})" if at else "true"
        return [group, f"{group} and a.id <= {values[0]}", f"{group} and a.id >= {values[0]}", one]

    def text(self, some: str = "") -> str:
        """For all its rows, or for some of them."""
        where = f"case when {some} then {self.where} end" if some else self.where
        return f"select {self.listed} from {self.source} where {where}{self.group}"


def probes(query: str, *, keeps_guards: bool) -> Iterator[Probe]:
    """Of each SELECT in it.

    Args:
        keeps_guards: Nothing is taken out of what SQL promises to guard it: CASE, COALESCE, FILTER, and for the
            list of a SELECT its WHERE.
    """
    for select in _split(query, SETS):
        found = list(CLAUSES.finditer(_outermost(select)))
        clauses = dict(zip((at[1].split()[0] for at in found), _split(select, CLAUSES)[1:], strict=True))
        inner = [select[start + 1 : end - 1] for start, end in _spans(select) if select.startswith("(select ", start)]
        if re.fullmatch(r"(\(.*\) )?q", clauses.get("from", "")):
            clauses = _pulled_up(clauses, inner[0])
        if "from" in clauses:
            yield from _of_select(clauses, keeps_guards)
        for each in inner:
            yield from probes(each, keeps_guards=keeps_guards)


def _pulled_up(clauses: dict[str, str], inner: str) -> dict[str, str]:
    """With what the columns of `q` stand for."""
    _, listed, source, *where = _split(inner, CLAUSES)
    columns = [re.sub(r"^'\w*'$", r"\g<0>::text", each.rpartition(" as ")[0]) for each in _split(listed, ", ")]
    found = {name: re.sub(r"q\.c(\d)", lambda at: f"({columns[int(at[1])]})", text) for name, text in clauses.items()}
    return found | {"from": source, "where": " and ".join(f"({it})" for it in (*where, found.get("where", "true")))}


def _of_select(clauses: dict[str, str], keeps_guards: bool) -> Iterator[Probe]:
    source, where = clauses["from"], clauses.get("where", "true")
    keys = _split(clauses["select"], ", ")[: len(re.findall(r"\d", clauses.get("group", "")))]
    for name, text in clauses.items():
        for part in dict.fromkeys(_parts(text, keeps_guards)):
            if OF_ROWS.search(part):
                group = f" group by {clauses['group']}" if "group" in clauses else ""
                yield Probe(", ".join((*keys, part)), source, where, group)
            elif keeps_guards and name not in ("from", "where"):
                yield Probe(part, source, where)
            else:
                tables = re.findall(r"g\d [ab]\b", _outermost(source))
                yield from (Probe(part, each) for each in dict.fromkeys((source, *tables, ", ".join(tables))))


def _parts(text: str, keeps_guards: bool) -> Iterator[str]:
    outermost, passed = _outermost(text), 0
    for start, end in _spans(text):
        behind = BEHIND.match(outermost, end)
        assert behind is not None, "it may be empty"
        if start >= passed:
            yield text[start : behind.end()]
        passed, part = behind.end(), text[start:end]
        is_guard = part.startswith(("case ", "coalesce(")) or "filter" in behind[0]
        within = part[4:-3] if part.startswith("case ") else re.split(r"[(\[]", part, maxsplit=1)[1][:-1]
        if not (keeps_guards and is_guard):
            yield from _parts(within, keeps_guards)
        else:  # no guard keeps an aggregate from being computed
            yield from filter(OF_ROWS.match, _parts(within, keeps_guards=False))


def _spans(text: str) -> Iterator[tuple[int, int]]:
    """Where the outermost calls, brackets and CASEs begin and end."""
    opened = []
    for at in BRACKETS.finditer(text):
        if at["opens"]:
            opened.append(at.start())
        elif at["closes"]:
            start = opened.pop()
            if not opened:
                yield start, at.end()


def _outermost(text: str) -> str:
    """As long as it is, with `(___)` for each of those and `___` for each text."""
    for start, end in list(_spans(text)):
        text = f"{text[:start]}({'_' * (end - start - 2)}){text[end:]}"
    return re.sub(r"'[^']*'", lambda at: "_" * len(at[0]), text)


def _split(text: str, between: str | re.Pattern[str]) -> list[str]:
    cuts = [0, *(place for at in re.finditer(between, _outermost(text)) for place in at.span()), len(text)]
    return [text[start:end].strip() for start, end in zip(cuts[::2], cuts[1::2], strict=True)]
