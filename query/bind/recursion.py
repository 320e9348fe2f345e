"""Sort the CTEs of WITH RECURSIVE by dependency, and validate their recursive references.

Source: PostgreSQL 15, `parse_cte.c` (TopologicalSort, checkWellFormedRecursion).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import fields, is_dataclass, replace
from typing import Any

from query.errors import SqlError
from query.parse import tree

ALLOWED = ""
FIRST = "its non-recursive term"
"""Where a query must not speak of itself, as errors have it; so are `a subquery`, `an outer join`, `EXCEPT` …"""


def in_order(common: Sequence[tree.CommonTable]) -> list[tree.CommonTable]:
    """The queries, each behind those that it speaks of.

    Raises:
        SqlError: 0A000, two of them speak of each other. 42P19, one speaks of itself where it must not.
    """
    names = {each.name for each in common}
    waiting = {each.name: (set(_names_in(each.statement)) & names) - {each.name} for each in common}
    found: list[tree.CommonTable] = []
    while len(found) < len(common):
        known = {each.name for each in found}
        ready = next((each for each in common if each.name not in known and waiting[each.name] <= known), None)
        if ready is None:
            at = next(each.at for each in common if each.name not in known)
            raise SqlError("0A000", "mutual recursion between WITH items is not implemented", position=at + 1)
        found.append(ready)
    for each in common:
        if isinstance(each.statement, tree.Query) and each.name in _names_in(each.statement):
            _check(each, each.statement)
    return found


@contextmanager
def explained(common: Sequence[tree.CommonTable]) -> Iterator[None]:
    """Whoever misses a table within that one of these would be, if it could be seen there, is told so."""
    try:
        yield
    except SqlError as error:
        name = next((each.name for each in common if error.what == f'relation "{each.name}" does not exist'), "")
        if error.sqlstate == "42P01" and name and not error.detail:
            item = f'There is a WITH item named "{name}", but it cannot be referenced from this part of the query.'
            hint = "Use WITH RECURSIVE, or re-order the WITH items to remove forward references."
            raise SqlError("42P01", error.what, detail=item, hint=hint, position=error.position) from error
        raise


def no_aggregates(query: tree.Query) -> SqlError:
    """That a recursive term must not have any; with the place of the first call."""
    targets = query.body.targets if isinstance(query.body, tree.Select) else ()
    at = next((each.expression.at for each in targets if isinstance(each.expression, tree.Call)), -1)
    what = "aggregate functions are not allowed in a recursive query's recursive term"
    return SqlError("42P19", what, position=at + 1)


def speaks_of(name: str, query: tree.Query) -> bool:
    """Whether a query has a table of this name in its own FROM."""
    return isinstance(query.body, tree.Select) and name in _names_in(
        tuple(source for source in query.body.sources if not isinstance(source, tree.QuerySource))
    )


def _names_in(part: Any) -> Iterator[str]:
    """Of all tables that stand without a schema."""
    if isinstance(part, tree.TableSource) and len(part.name) == 1:
        yield part.name[0]
    for each in _parts(part):
        yield from _names_in(each)


def _parts(part: Any) -> Sequence[Any]:
    if isinstance(part, tuple):
        return part
    return [getattr(part, each.name) for each in fields(part)] if is_dataclass(part) else ()


def _check(each: tree.CommonTable, query: tree.Query) -> None:
    body = query.body
    if not isinstance(body, tree.Combined) or body.operator != "union":
        what = f'recursive query "{each.name}" does not have the form non-recursive-term UNION [ALL] recursive-term'
        raise SqlError("42P19", what, position=each.at + 1)
    looking = _RecursionChecker(each.name)
    looking.look(body.left, FIRST)
    if query.locking:
        raise SqlError("0A000", "FOR UPDATE/SHARE in a recursive query is not implemented")
    looking.look(replace(query, body=body.right.body, common=(*query.common, *body.right.common)), ALLOWED)


class _RecursionChecker:
    """Checks that a recursive CTE references itself at most once, and only in an allowed position."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._count = 0

    def look(self, part: Any, where: str) -> None:
        """Raise 42P19 if it is where it must not be, or is there twice."""
        match part:
            case tree.TableSource(name=(only,)) if only == self._name:
                self._found(part, where)
            case tree.Query():
                self._query(part, where)
            case tree.QuerySource():
                self.look(part.query, where)
            case tree.Join():
                outer = where or "an outer join"
                self.look(part.left, outer if part.kind in ("right", "full") else where)
                self.look(part.right, outer if part.kind in ("left", "full") else where)
                self.look(part.on, where)
            case _:
                for each in _parts(part):
                    self.look(each, where or "a subquery" if isinstance(each, tree.Query) else where)

    def _found(self, source: tree.TableSource, where: str) -> None:
        self._count += 1
        wrong = f"within {where}" if where else "more than once" if self._count > 1 else ""
        if wrong:
            what = f'recursive reference to query "{self._name}" must not appear {wrong}'
            raise SqlError("42P19", what, position=source.at + 1)

    def _query(self, query: tree.Query, where: str) -> None:
        for each in query.common:
            self.look(each.statement, where)
            if each.name == self._name:  # from here on it means another one
                return
        body = query.body
        if isinstance(body, tree.Combined):
            word = body.operator.upper() if body.operator != "union" else ""
            self._query(body.left, where or (word if body.all else ""))
            self._query(body.right, where or (word if body.all or word == "EXCEPT" else ""))
        else:
            self.look(body, where)
        self.look((query.order, query.limit, query.offset), where)
