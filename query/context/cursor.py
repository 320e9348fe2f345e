"""SQL cursors: the position in a query's rows, and how FETCH and MOVE change it.

Source: PostgreSQL 15, `DoPortalRunFetch` in `src/backend/tcop/pquery.c`.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence

import trio

from query.errors import SqlError
from query.prepared import CopyIn, CopyOut, Execution, ResultColumn, Row
from query.spill.files import Spill
from query.spill.rows import PORTION, Pace, RowBuffer
from query.types import Value

KEPT_MAX = 10_000
"""Rows behind a cursor that was declared without a word about going back. PostgreSQL lets some of them go back, and
others not, as the plan has it."""

ALL = sys.maxsize


class Cursor:
    """A cursor created by DECLARE. The wire protocol can also use it as a portal (`query.prepared.Execution`).

    Args:
        rows: The running query.
        spill: Temporary disk space for the rows that the cursor retains.
        scroll: Whether it may move backwards. None allows that only while it is cheap.
        hold: Whether it outlives its transaction.
        binary: Whether its rows are sent in binary format.
        places: The number of hidden trailing columns that locate each row in its table (`row_places`).
    """

    copy: CopyIn | CopyOut | None = None

    def __init__(
        self, rows: Execution, spill: Spill, *, scroll: bool | None, hold: bool, binary: bool = False, places: int = 0
    ) -> None:
        columns = rows.columns or ()
        self._width = len(columns) - places
        self.columns: tuple[ResultColumn, ...] | None = columns[: self._width]
        self.tables = {columns[place].table: place for place in range(self._width, len(columns), 2)}
        """Whose rows it shows, and which column says which ones."""
        self.tag = ""
        self.verb = "FETCH"  # in the tag
        self.hold = hold
        self.reads: frozenset[int] = frozenset()
        """The tables and views of its query."""
        self.source = ""
        """What has declared it, and when."""
        self.declared_us = 0
        self.behind: Sequence[object] = ()
        """The savepoints behind which that was: without them there is no cursor either."""
        self.is_kept = False
        """The transaction that has declared it is over."""
        self.binary = binary
        self._source = rows
        self._scroll = scroll
        self._kept = RowBuffer(spill)  # that were found, but for the first `_forgotten`
        self._forgotten = 0
        self._place = 0  # 0: before the first row; behind the last one it is one more than there are
        self._is_over = False

    @property
    def may_go_back(self) -> bool:
        """It was declared so."""
        return self._scroll is True

    async def fetch(self, limit: int) -> Sequence[Row]:
        """The next rows."""
        rows: list[Row] = []
        try:
            await self.go("forward", limit, trio.lowlevel.checkpoint, rows.extend)
        except SqlError as error:
            error.rows = [*rows, *error.rows]
            raise
        self.tag = f"{self.verb} {len(rows)}"
        return rows

    async def go(self, direction: str, count: int | None, pace: Pace, take: Callable[[list[Row]], None]) -> int:
        """Move as FETCH says (`parse.command_tree.Fetch`); returns how many rows `take` was given, some at a time."""
        if direction not in ("forward", "backward") or count == 0:
            assert count is not None  # only those two have ALL
            rows = await self._jump(direction, count, pace)
            take(self._shown(rows))
            return len(rows)
        is_back = (direction == "backward") != (count is not None and count < 0)
        steps, passed = ALL if count is None else abs(count), 0
        if is_back:
            self._check_kept(max(self._place - steps, 1))
        while True:
            portion = min(steps - passed, PORTION)
            rows = self._back(portion) if is_back else await self._on(portion, pace)
            take(self._shown(rows))
            passed += len(rows)
            if passed == steps or len(rows) < portion:
                return passed
            await pace()

    def row_of(self, table: int) -> Value:
        """Where the row on which it stands lies in a table, as `ctid` says it; None: it stands on none."""
        return here[0][self.tables[table]] if (here := self._here()) else None

    def stamp_of(self, table: int) -> Value:
        """Of that row, when it was found."""
        return self._here()[0][self.tables[table] + 1]

    async def keep(self, pace: Pace) -> None:
        """Have all rows: the transaction ends, and the cursor does not."""
        await self._find(ALL, pace)
        self.is_kept = True

    def close(self) -> None:
        self._source.close()
        self._kept.close()
        self._place, self._is_over = self._kept.count + 1, True

    def _shown(self, rows: list[Row]) -> list[Row]:
        return [row[: self._width] for row in rows] if self.tables else rows

    async def _jump(self, direction: str, count: int, pace: Pace) -> list[Row]:
        if direction != "absolute" and count == 0:
            if here := self._here():
                self._check_kept(self._place)
            return here
        if direction == "relative":
            return await self._to(max(self._place + count, 0), pace)
        if count >= 0:
            return await self._to(count, pace)
        if self._scroll is False:
            raise _only_forward()
        await self._find(ALL, pace)
        return await self._to(max(self._kept.count + 1 + count, 0), pace)

    async def _find(self, wanted: int, pace: Pace) -> None:
        """Have so many rows found, if there are as many."""
        while not self._is_over and self._kept.count < wanted:
            portion = min(wanted - self._kept.count, PORTION)
            rows = await self._source.fetch(portion)
            self._is_over = len(rows) < portion
            self._kept.add(rows)
            if not self._is_over and self._kept.count < wanted:
                await pace()

    async def _on(self, steps: int, pace: Pace) -> list[Row]:
        await self._find(self._place + steps, pace)
        rows = self._kept.between(self._place, self._place + steps)
        self._place = min(self._place + steps, self._kept.count + 1)
        self._forget()
        return rows

    def _here(self) -> list[Row]:
        """The row where it stands, if there is one."""
        return self._kept.between(self._place - 1, self._place) if self._place else []

    def _back(self, steps: int) -> list[Row]:
        rows = self._kept.between(max(self._place - 1 - steps, 0), self._place - 1)
        self._place = max(self._place - steps, 0)
        return rows[::-1]

    async def _to(self, place: int, pace: Pace) -> list[Row]:
        """Stand on one row, and give it if it is there."""
        if place < self._place or (place == self._place and place):
            self._check_kept(place)
        await self._find(place, pace)
        self._place = min(place, self._kept.count + 1)
        return self._here()

    def _check_kept(self, first: int) -> None:
        if self._scroll is False or (self._forgotten and first <= self._forgotten):
            raise _only_forward()

    def _forget(self) -> None:
        """Rows that nobody can come back to, but for the one where it stands."""
        passed = self._place - 1 - self._forgotten
        if passed > 0 and (self._scroll is False or (self._scroll is None and passed > KEPT_MAX)):
            self._forgotten += passed
            self._kept.forget(self._forgotten)


def _only_forward() -> SqlError:
    hint = "Declare it with SCROLL option to enable backward scan."
    return SqlError("55000", "cursor can only scan forward", hint=hint)
