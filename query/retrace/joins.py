"""Execute emulated scan and join plans, evaluating each row as lazily as PostgreSQL's executor does.

Source: PostgreSQL 15, `nodeNestloop.c`, `nodeHashjoin.c`, `nodeHash.c`, `nodeMergejoin.c`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice

from query.bound.bound import Bound, ColumnOf, Derived, TableScan
from query.retrace.join_problem import JoinProblem
from query.retrace.orders import SortKey, hash_of, sort_order, table_order
from query.retrace.paths import BUCKETS, Path
from query.retrace.values import Row, Values
from query.values.keys import key_of

NULL = b"\x01"
"""In a `SortKey`: it is above all others."""


class Rows:
    """Runs a SELECT's scans and joins in the order that PostgreSQL would, to find which error it would raise first.

    Args:
        columns: All columns that the query references.
    """

    def __init__(self, problem: JoinProblem, values: Values, columns: Sequence[ColumnOf]) -> None:
        self._relations, self._values = problem.relations, values
        scans = (each for each in problem.relations.values() if isinstance(each, TableScan))
        self._tables = {scan.source: values.table(scan, columns) for scan in scans}
        values.sources.update(problem.relations)

    def of(self, path: Path, around: Row) -> Iterator[Row]:
        """`around` is the row of a nested loop that they are wanted for."""
        if not path.below:
            rows = ({**around, **row} for row in self._all(min(path.sources), around))
            yield from (row for row in rows if self._values.hold(path.tests, row))
        elif path.method == "distinct":
            single = {self.key(path.keys[0], row): row for row in self.of(path.below[0], around)}
            found = list(single.values())
            yield from (found[at] for at in table_order([self.hash(path.keys[0], row) for row in found], path.rows))
        else:
            join = {"loop": self._loop, "hash": self._hash, "merge": self._merge}[path.method]
            yield from (row for row in join(path) if self._values.hold(path.behind, row))

    def _all(self, source: int, around: Row) -> Sequence[Row]:
        relation = self._relations[source]
        if not isinstance(relation, Derived):
            return self._tables[source]
        rows = self._values.rows(relation.query, around)
        return [{(source, place): value for place, value in enumerate(row, 1)} for row in rows]

    def key(self, keys: Sequence[Bound], row: Row, *, whole: bool = True) -> SortKey:
        """By which rows are equal, and sorted. Unless it is wanted whole it ends with its first NULL."""
        found = []
        for key in keys:
            value = self._values.of(key, row)
            found.append(NULL if value is None else b"\0" + key_of(key.type)(value))
            if value is None and not whole:
                break
        return tuple(found)

    def hash(self, keys: Sequence[Bound], row: Row) -> int:
        """Of the same."""
        return hash_of((key.type, self._values.of(key, row)) for key in keys)

    def by_key(self, keys: Sequence[Bound], rows: Iterable[Row]) -> dict[SortKey, list[Row]]:
        """As a sort gives them."""
        keyed = [(self.key(keys, row), row) for row in rows]
        found: dict[SortKey, list[Row]] = {}
        for place in sort_order([key for key, _ in keyed]):
            found.setdefault(keyed[place][0], []).append(keyed[place][1])
        return found

    def _pairs(self, path: Path, row: Row, others: Iterable[Row], matched: set[int]) -> Iterator[Row]:
        """What a join gives for one outer row; the identities of its partners are added to `matched`."""
        is_alone = True
        for other in others:
            self._values.step()
            if self._values.hold(path.tests, pair := {**row, **other}):
                is_alone = False
                matched.add(id(other))
                if path.kind != "anti":
                    yield pair
                if path.kind in ("semi", "anti"):
                    return
        if is_alone and path.kind in ("left", "full", "anti"):
            yield row

    def _loop(self, path: Path) -> Iterator[Row]:
        outer, inner = path.below
        for row in self.of(outer, {}):
            yield from self._pairs(path, row, self.of(inner, row), set())

    def _hash(self, path: Path) -> Iterator[Row]:
        (outer, inner), (outer_keys, inner_keys) = path.below, path.keys
        keeps_outer, keeps_inner = path.kind in ("left", "full", "anti"), path.kind in ("right", "full")
        rows, first = self.of(outer, {}), []
        if not keeps_inner and (keeps_outer or outer.startup < inner.total) and not (first := list(islice(rows, 1))):
            return
        keyed = [(self.key(inner_keys, row, whole=keeps_inner), row) for row in self.of(inner, {})][::-1]
        table: dict[SortKey, list[Row]] = {}
        for key, row in keyed:
            if NULL not in key:
                table.setdefault(key, []).append(row)
        if not (table or keeps_outer or (keeps_inner and keyed)):
            return
        matched: set[int] = set()
        for row in chain(first, rows):
            yield from self._pairs(path, row, table.get(self.key(outer_keys, row, whole=keeps_outer), ()), matched)
        if keeps_inner:
            lone = (row for _, row in keyed if id(row) not in matched)
            yield from sorted(lone, key=lambda row: self.hash(inner_keys, row) % BUCKETS)

    def _merge(self, path: Path) -> Iterator[Row]:
        outer = self.by_key(path.keys[0], self.of(path.below[0], {}))
        if not outer and path.kind not in ("right", "full"):
            return
        inner = self.by_key(path.keys[1], self.of(path.below[1], {}))
        for key in sorted({*outer, *inner}):
            matched: set[int] = set()
            for row in outer.get(key, ()):
                yield from self._pairs(path, row, () if NULL in key else inner.get(key, ()), matched)
            if path.kind in ("right", "full"):
                yield from (row for row in inner.get(key, ()) if id(row) not in matched)
