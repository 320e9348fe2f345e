"""Bind locking clauses such as FOR UPDATE: determine the tables whose rows are locked, and the lock strength.

Source: PostgreSQL 15, SELECT, "The Locking Clause"; `transformLockingClause` and `CheckSelectLocking` in `analyze.c`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from query.bind.context import Context
from query.bind.scope import Relation
from query.bound.bound import BoundQuery, BoundSelect, BoundSource, ColumnOf, Derived, Joined, TableScan, Windowed
from query.bound.bound_parts import all_parts, relations_of
from query.errors import SqlError
from query.parse.tree import Locking

STRENGTHS = ("key share", "share", "no key update", "update")
"""From the weakest on; a strength is its place here."""


def with_locks(
    query: BoundQuery, locking: Sequence[Locking], relations: Sequence[Relation], context: Context
) -> BoundQuery:
    """The query with the locks that its clauses want.

    Args:
        relations: Those of FROM, with their names.

    Raises:
        SqlError: 0A000, a row of the result is none of a table; 42P01.
    """
    assert isinstance(query.body, BoundSelect), "the others were refused"
    strengths: dict[int, int] = {}
    word = f"FOR {locking[0].strength.upper()}"
    for each in locking:
        strength = STRENGTHS.index(each.strength)
        wanted = _named(each, relations) if each.tables else _sources(query.body)
        strengths |= {source: max(strength, strengths.get(source, 0)) for source in wanted}
    wait = max(each.wait for each in locking)  # SKIP LOCKED before NOWAIT before waiting
    return _Locks(word, wait, context).of_query(query, strengths)


def _named(locking: Locking, relations: Sequence[Relation]) -> set[int]:
    """The relations behind the names."""
    found = set()
    for name in locking.tables:
        relation = next((one for one in relations if one.name == name), None)
        if relation is None:
            what = f'relation "{name}" in FOR {locking.strength.upper()} clause not found in FROM clause'
            raise SqlError("42P01", what)
        found |= {column.value.source for column in relation.columns if isinstance(column.value, ColumnOf)}
    return found


def _sources(body: BoundSelect) -> set[int]:
    return {each.source for each in relations_of(body.source) if not isinstance(each, Joined)}


class _Locks:
    """Applies one locking clause to a query, including the subqueries in its FROM.

    Args:
        word: The clause's name in error messages.
        wait: The wait policy; see `query.parse.tree.Locking`.
    """

    def __init__(self, word: str, wait: str, context: Context) -> None:
        self._word = word
        self._wait = wait
        self._context = context

    def of_query(self, query: BoundQuery, strengths: Mapping[int, int]) -> BoundQuery:
        """The query with locks of these sources."""
        assert isinstance(query.body, BoundSelect), "see `_inner`"
        self._refuse(query.body)
        tables = [each for each in relations_of(query.body.source) if isinstance(each, TableScan)]
        for each in tables:
            if each.source in strengths:
                self._context.note(each.table, "w")
        locked = tuple((each.source, strengths[each.source]) for each in tables if each.source in strengths)
        source = query.body.source
        inner = None if source is None else self._source(source, strengths, is_nullable=False)
        return replace(query, body=replace(query.body, source=inner), locked=locked, lock_wait=self._wait)

    def _refuse(self, body: BoundSelect) -> None:
        has_windows = any(isinstance(part, Windowed) for target in body.targets for part in all_parts(target))
        for clause, has_it in (
            ("DISTINCT clause", body.distinct or bool(body.distinct_on)),
            ("GROUP BY clause", bool(body.group)),
            ("aggregate functions", body.is_grouped),
            ("window functions", has_windows),
            ("set-returning functions in the target list", body.rows is not None),
        ):
            if has_it:
                raise SqlError("0A000", f"{self._word} is not allowed with {clause}")

    def _source(self, source: BoundSource, strengths: Mapping[int, int], *, is_nullable: bool) -> BoundSource:
        if isinstance(source, Joined):
            left = self._source(source.left, strengths, is_nullable=is_nullable or source.kind in ("right", "full"))
            right = self._source(source.right, strengths, is_nullable=is_nullable or source.kind in ("left", "full"))
            return replace(source, left=left, right=right)
        if source.source not in strengths:
            return source
        if is_nullable and isinstance(source, TableScan | Derived):
            raise SqlError("0A000", f"{self._word} cannot be applied to the nullable side of an outer join")
        if isinstance(source, Derived):
            return replace(source, query=self._inner(source.query, strengths[source.source]))
        return source

    def _inner(self, query: BoundQuery, strength: int) -> BoundQuery:
        """A query in FROM, or a view."""
        if not isinstance(query.body, BoundSelect):
            return query
        return self.of_query(query, dict.fromkeys(_sources(query.body), strength))
