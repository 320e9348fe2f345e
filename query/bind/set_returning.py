"""Bind the set-returning functions of a SELECT list as one relation that has the columns of all of them.

Source: PostgreSQL 15, section 7.2.1.4 and `nodeProjectSet.c`; `make_group_input_target` for calls in GROUP BY.
"""

from __future__ import annotations

from collections.abc import Sequence

from query.bound.bound import Bound, BoundSource, ColumnOf, FunctionScan, Joined, Zipped
from query.bound.bound_parts import all_parts
from query.errors import SqlError, unsupported


class SetReturningCalls:
    """Collects the set-returning function calls of one SELECT list into a single relation.

    Args:
        source: The number that identifies this relation in the statement.
    """

    def __init__(self, source: int) -> None:
        self.source = source
        self._scans: list[FunctionScan] = []
        self._last_at = 0  # where it stands in the statement
        self._unless_grouped: SqlError | None = None
        self.list_is_bound = False
        """Set after SELECT's list: a call in a later clause means the equal call of the list, if there is one."""

    def __len__(self) -> int:
        return len(self._scans)

    def add(self, function: str, arguments: tuple[Bound, ...], results: Sequence[int], at: int) -> tuple[ColumnOf, ...]:
        """One more; returns what stands for the values of its rows."""
        self._scans.append(FunctionScan(self.source, function, arguments, len(results)))
        self._last_at = at
        return self._columns(len(self._scans) - 1, results)

    def again(
        self, function: str, arguments: tuple[Bound, ...], results: Sequence[int], at: int
    ) -> tuple[ColumnOf, ...]:
        """The values of the same call, if there is one; else as `add`."""
        wanted = FunctionScan(self.source, function, arguments, len(results))
        if wanted in self._scans:
            return self._columns(self._scans.index(wanted), results)
        return self.add(function, arguments, results, at)

    def _first(self, place: int) -> int:
        return sum(scan.columns for scan in self._scans[:place]) + 1

    def _columns(self, place: int, results: Sequence[int]) -> tuple[ColumnOf, ...]:
        return tuple(ColumnOf(result, self.source, column) for column, result in enumerate(results, self._first(place)))

    def refuse_since(self, count: int, where: str) -> None:
        """Raise 0A000 if there are more than so many by now: they stand where none may."""
        if len(self._scans) > count:
            raise self.not_allowed(where)

    def not_allowed(self, where: str) -> SqlError:
        """Return the error for the last call, which stands where none may."""
        return SqlError("0A000", f"set-returning functions are not allowed in {where}", position=self._last_at + 1)

    def refuse_unless_grouped(self, error: SqlError) -> None:
        """Make `beside` raise this unless the calls are GROUP BY keys: only those run before the aggregates."""
        self._unless_grouped = self._unless_grouped or error

    def together(self) -> FunctionScan | Zipped | None:
        """The relation; None: there are none."""
        if len(self._scans) > 1:
            return Zipped(self.source, tuple(self._scans))
        return self._scans[0] if self._scans else None

    def beside(
        self, source: BoundSource | None, group: Sequence[Bound]
    ) -> tuple[BoundSource | None, FunctionScan | Zipped | None]:
        """What is grouped, and the functions that are called for each group.

        Those that rows are grouped by are called before: they are a part of FROM.
        """
        together = self.together()
        parts = (part for key in group for part in all_parts(key))
        used = {part.column for part in parts if isinstance(part, ColumnOf) and part.source == self.source}
        if together is None or not used:
            if self._unless_grouped is not None:
                raise self._unless_grouped
            return source, together
        columns = (range(self._first(place), self._first(place + 1)) for place in range(len(self._scans)))
        if any(used.isdisjoint(each) for each in columns):
            raise unsupported("combining a set-returning function in GROUP BY with one that is not grouped")
        return (together if source is None else Joined("cross", source, together, None)), None
