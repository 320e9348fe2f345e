"""Orders the definitions of a dump so that each table follows the functions and relations that it needs.

A generated column can call a function that takes or returns the row type of a table or view. Dependencies are read
from the statements, in which a dump qualifies every name, so that backups that were written unordered restore too.
All statements other than those of tables must already follow what they need.
"""

from __future__ import annotations

import heapq
import re
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

_NAME = r'(?:"(?:[^"]|"")*+"|\w[\w$]*+)'
_QUALIFIED = rf"{_NAME}\.{_NAME}"
TOKEN = re.compile(
    r"--[^\n]*|(?P<tag>\$\w*\$).*?(?P=tag)|E'(?:[^'\\]|\\.|'')*+'|'(?P<string>(?:[^']|'')*+)'(?P<regclass>::regclass)?"
    rf"|(?P<sequence>SEQUENCE NAME )?(?P<qualified>{_QUALIFIED})(?=(?P<call>\(?))|(?P<word>{_NAME})|[][(),]",
    re.S,
)
_CREATE = re.compile(rf"\s*CREATE (?:MATERIALIZED )?(TABLE|VIEW|FUNCTION) ({_QUALIFIED}\(?)")
_ADD = re.compile(rf"\s*ALTER TABLE ({_QUALIFIED}) ADD (?:COLUMN ({_NAME}))?")
_DEFAULT = re.compile(rf"""({_NAME}) ((?:"[^"]*"|[^"'])*?) (DEFAULT \(.*\))( NOT NULL)?""", re.S)
_SHARDING = re.compile(r"\s*WITH (\(.*\));", re.S)
_SHARD_KEY = re.compile(r"shard_key = E?'((?:[^']|'')*)'")


class _Definition:
    """The names that a statement creates and uses. A function's name ends with an opening parenthesis."""

    def __init__(self, text: str) -> None:
        self.text, self.kind, self.name, self.column = text, "", "", ""
        self.creates: set[str] = set()
        self.uses: set[str] = set()
        self.words: set[str] = set()  # everything that may be a column's name
        if found := _CREATE.match(text):
            self.kind, self.name = found.groups()
            self.creates.add(self.name)
        elif found := _ADD.match(text):
            self.kind, self.name, self.column = "ADD", found[1], found[2] or ""
        for token in TOKEN.finditer(text, found.end() if found and self.creates else 0):
            if token["regclass"]:
                self.uses.add(token["string"].replace("''", "'"))
            elif token["qualified"]:
                (self.creates if token["sequence"] else self.uses).add(token["qualified"] + token["call"])
            self.words.update(re.findall(_NAME, token["qualified"] or token["word"] or ""))


class _Graph:
    """For each statement, the positions of those that must precede it."""

    def __init__(self, statements: Iterable[str]) -> None:
        self.all = [_Definition(text) for text in statements]
        self.creators: dict[str, list[int]] = defaultdict(list)
        self._additions: dict[str, list[int]] = defaultdict(list)
        for at, each in enumerate(self.all):
            for name in each.creates:
                self.creators[name].append(at)
            if each.kind == "ADD":
                self._additions[each.name].append(at)
        self.needs = {at: self._needed_by(at, each) for at, each in enumerate(self.all)}

    def _needed_by(self, at: int, definition: _Definition) -> set[int]:
        needed = {other for name in definition.uses for other in self.creators[name] if other != at}
        added = {other for name in definition.uses for other in self._additions[name] if other < at}
        if definition.kind in ("TABLE", "ADD"):
            return needed | added
        if definition.kind != "FUNCTION":
            needed |= {other for other in added if self.all[other].column in definition.words}
        if at and definition.text.lstrip().startswith("COMMENT ON INDEX "):
            needed.add(at - 1)
        return {other for other in needed if other < at}

    def closure(self, start: Iterable[int]) -> set[int]:
        """Return these statements and all that they need."""
        found, new = set[int](), set(start)
        while new:
            found |= new
            new = {other for at in new for other in self.needs[at]} - found
        return found

    def is_early(self, at: int) -> bool:
        return any(other > at for other in self.needs[at])

    def sorter(self) -> TopologicalSorter[int]:
        """Prepare to sort. Names do not tell overloads or columns apart, so a cycle loses its least certain edge."""
        while True:
            sorter = TopologicalSorter(self.needs)
            try:
                sorter.prepare()
            except CycleError as error:
                needed, at = max(pairwise(error.args[1]), key=lambda edge: self._doubt(*edge))
                self.needs[at].remove(needed)
            else:
                return sorter

    def _doubt(self, needed: int, at: int) -> tuple[bool, ...]:
        overloads, is_later = self.creators[self.all[needed].name], needed > at
        is_column = self.all[needed].kind == "ADD" and self.all[at].kind != "ADD"
        return is_later and overloads[0] < at, is_later and len(overloads) > 1, is_column, is_later


def in_dependency_order(statements: Iterable[str]) -> list[str]:
    """Postpone the tables that come too early, and what needs them. Other statements keep their order."""
    graph = _Graph(statements)
    if not any(map(graph.is_early, graph.needs)):
        return [each.text for each in graph.all]
    graph = _Graph(text for at in graph.needs for text in _in_steps(graph, at))
    # A postponed table waits as long as it can, because the bodies of its functions may call any other function.
    last = max(at for at, each in enumerate(graph.all) if each.creates)
    sorter, ready, ordered = graph.sorter(), list[tuple[int, bool, int]](), []
    while sorter.is_active():
        for at in sorter.get_ready():
            heapq.heappush(ready, (last, True, at) if graph.is_early(at) else (at, False, at))
        *_, at = heapq.heappop(ready)
        ordered.append(graph.all[at].text)
        sorter.done(at)
    return ordered


def relations_needed(ordered: list[str], wanted: Container[str]) -> dict[str, str]:
    """Return the other tables and views that the `wanted` statements need: the statement of each, by its name."""
    graph = _Graph(ordered)
    # A call is taken to mean an overload that needs no relation, if there is one.
    plain = {each.name for at, each in enumerate(graph.all) if each.kind == "FUNCTION" and not graph.needs[at]}
    graph.needs |= {at: set() for name in plain for at in graph.creators[name]}
    found = (graph.all[at] for at in sorted(graph.closure(at for at, text in enumerate(ordered) if text in wanted)))
    return {each.name: each.text for each in found if each.kind in ("TABLE", "VIEW") and each.text not in wanted}


def _in_steps(graph: _Graph, at: int) -> list[str]:
    """Split a table that needs its own row type: create its first columns, and add the others in their order."""
    table = graph.all[at]
    if table.kind != "TABLE" or not graph.is_early(at):
        return [table.text]
    circular = {name for name in table.uses - table.creates if at in graph.closure(graph.creators[name])}
    if not circular:
        return [table.text]
    start, *elements, end = _elements(table.text)
    parts = [_Definition(element.strip()) for element in elements]
    names = ["".join(re.findall(rf"\A{_NAME}", part.text)) for part in parts]
    fixed = _first_columns(parts, names)
    kept, added, postponed = list[str](), list[str](), set[str]()
    for place, (name, part) in enumerate(zip(names, parts, strict=True)):
        if name == "CONSTRAINT":
            (added if part.uses & circular or part.words & postponed else kept).append(part.text)
        elif postponed or (place >= fixed and part.uses & circular):
            postponed.add(name)
            added.append(_added_column(part.text))
        else:
            kept.append(part.text)
    if (sharding := _SHARDING.fullmatch(end)) and _shard_key(sharding[1]) in map(_unquoted, postponed):
        added[-1], end = f"{added[-1]}, SET {sharding[1]}", ";"
    create = f"{start}(" + ",".join(f"\n    {text}" for text in kept) + f"\n){end}"
    return [create, *(f"ALTER TABLE {table.name} ADD {text};" for text in added)]


def _first_columns(parts: list[_Definition], names: list[str]) -> int:
    """Return how many columns the table had from the start, at least. Their calls cannot need its row type.

    Only CREATE TABLE can define a generated column that is computed from a later column.
    """
    count, computed_from = 0, set[str]()
    for number, (name, part) in enumerate(zip(names, parts, strict=True), 1):
        if name in computed_from:
            count = number
        computed_from |= _Definition(part.text.partition(" GENERATED ALWAYS AS (")[2]).words
    return count


def _shard_key(options: str) -> str:
    return "".join(_SHARD_KEY.findall(options)[:1]).replace("''", "'").replace("\\\\", "\\")


def _unquoted(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


def _added_column(text: str) -> str:
    """Set the default separately, because ADD COLUMN would evaluate it with the privileges of the restoring role."""
    if found := _DEFAULT.fullmatch(text):
        name, kind, default, not_null = found.groups("")
        return f"COLUMN {name} {kind}{not_null}, ALTER COLUMN {name} SET {default}"
    return f"COLUMN {text}"


def _elements(text: str) -> Iterator[str]:
    """Cut CREATE TABLE into the text before its list, each column or constraint, and the text after the list."""
    depth = start = 0
    for token in TOKEN.finditer(text):
        depth += (token[0] in ("(", "[")) - (token[0] in (")", "]"))
        if (token[0], depth) in (("(", 1), (",", 1), (")", 0)):
            yield text[start : token.start()]
            start = token.end()
            if not depth:
                break
    yield text[start:]
