"""What applications ask most is found by an index, and not by going through the whole table."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore

TABLE = """create table people (id int primary key, name varchar(50) unique, born date, weight numeric(5, 2),
    town int, kind varchar(9))"""
RESTORED = "create index on people (town) where kind::text = any (array['a'::varchar, 'b'::varchar]::text[])"


@pytest.mark.parametrize(
    "condition",
    [
        "id = any('{1, 2}')",
        "name = any('{ann,bob}')",
        "id = any(array[1, 2]::bigint[])",
        "name in ('ann', 'bob')",
        "id in (select 1)",
        "weight = 70",
        "town = 1 and kind in ('a', 'b')",
        "born between '2000-01-01' and '2000-12-31'",
    ],
)
async def test_rows_are_found_by_an_index(tmp_path: Path, condition: str) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    for text in (TABLE, RESTORED, "create index on people (born)", "create index on people (weight)"):
        await session.execute(await session.prepare(text, ()), ())
        await session.finish()
    found = await session.execute(
        await session.prepare(f"explain select * from people where {condition}", ()), (), is_last=True
    )
    steps = [str(line) for (line,) in await found.fetch(10)]
    assert "SEARCH r1 USING INDEX" in steps[0], steps


async def test_sums_of_what_is_computed_from_scaled_columns_are_exact(tmp_path: Path) -> None:
    """Also where 64 bits are too few, and where a number is none."""
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    for text in (
        "create table sold (what int, price numeric(15, 2), off numeric(15, 2))",
        "insert into sold values (1, 100.00, 0.05), (1, -5.25, 0.5), (1, null, 0), (2, 9999999999999.99, 9999999.99),"
        " (2, 1, 0), (3, 'NaN', 1), (3, 1, 1)",
    ):
        await session.execute(await session.prepare(text, ()), ())
        await session.finish()
    text = (
        "select sum(price * (1 - off)), avg(price * off) filter (where off > 0) from sold group by what order by what"
    )
    assert await (await session.execute(await session.prepare(text, ()), ())).fetch(10) == [
        ("92.3750", "1.18750000000000000000"),
        ("-99999989899999899999.0101", "99999999899999900000.0001"),
        ("NaN", "NaN"),
    ]


async def test_an_array_that_is_null_leaves_open_what_is_in_it(tmp_path: Path) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    text = "select 1 = any(null::int[]), 1 = any('{}'), 1 = any('{null}'), 1 = any('{null,1}')"
    found = await session.execute(await session.prepare(text, ()), ())
    assert await found.fetch(10) == [(None, 0, None, 1)]
