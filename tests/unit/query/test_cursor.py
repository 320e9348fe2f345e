"""A cursor goes both ways as PostgreSQL's does, and keeps no more rows than it may have to give again."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from query import types
from query.context.cursor import KEPT_MAX, Cursor
from query.errors import SqlError
from query.execution.reading.portals import MemoryResult
from query.prepared import ResultColumn, Row
from query.spill.files import Spill, SpillLimits


def cursor(count: int, *, scroll: bool | None = True) -> Cursor:
    rows = [(number,) for number in range(1, count + 1)]
    no_disk = Spill(Path(), SpillLimits(bytes_max=0))
    return Cursor(
        MemoryResult((ResultColumn("n", types.INT4),), rows, ""), no_disk, scroll=scroll, hold=False, binary=False
    )


async def go(moved: Cursor, direction: str, count: int | None) -> list[Row]:
    rows: list[Row] = []
    assert await moved.go(direction, count, trio.lowlevel.checkpoint, rows.extend) == len(rows)
    return rows


WAYS: list[tuple[str, int | None, list[int]]] = [
    ("forward", 2, [1, 2]),
    ("forward", 0, [2]),
    ("relative", 2, [4]),
    ("backward", 2, [3, 2]),
    ("absolute", -1, [5]),
    ("forward", 1, []),
    ("forward", 0, []),
    ("backward", 1, [5]),
    ("forward", -2, [4, 3]),
    ("absolute", 0, []),
    ("forward", None, [1, 2, 3, 4, 5]),
    ("backward", None, [5, 4, 3, 2, 1]),
    ("absolute", 9, []),
    ("relative", -6, []),
    ("relative", 1, [1]),
]
"""One after the other; PostgreSQL 15 gives the same."""


async def test_a_cursor_goes_where_fetch_says() -> None:
    five = cursor(5)
    for direction, count, expected in WAYS:
        assert [row[0] for row in await go(five, direction, count)] == expected, (direction, count)


async def test_who_may_only_go_on_keeps_nothing_and_says_so() -> None:
    one_way = cursor(5, scroll=False)
    assert len(await go(one_way, "forward", 3)) == 3
    for way in (("backward", 1), ("absolute", 1), ("absolute", -1)):
        with pytest.raises(SqlError, match="cursor can only scan forward"):
            await go(one_way, *way)
    assert await go(one_way, "forward", None) == [(4,), (5,)]


async def test_rows_long_passed_are_forgotten_unless_scroll_was_said() -> None:
    count = 2 * KEPT_MAX
    passing, scrolling = cursor(count, scroll=None), cursor(count)
    for each in (passing, scrolling):
        assert len(await go(each, "forward", count - 1)) == count - 1
    assert await go(scrolling, "absolute", 1) == [(1,)]
    with pytest.raises(SqlError, match="cursor can only scan forward"):
        await go(passing, "absolute", 1)
    assert await go(passing, "forward", 1) == [(count,)]
