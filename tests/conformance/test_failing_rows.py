"""Queries with an expression that fails for some rows only: with parameters, cursors, and tables of any size."""

from __future__ import annotations

import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import psycopg
import pytest
import trio

from tests.conformance.mirrored import Answer, answer_of
from tests.conformance.served_sessions import serving_sessions
from tests.postgres import Postgres

TABLES = (
    "create table a (id int primary key, v text, z int, u int unique)",
    "create table b (id int primary key, a int)",
    "insert into a select n, case n when 5 then 'x' else n::text end, 5 - n, n from generate_series(1, 6) n",
    "insert into b values (1, 1), (2, 2), (3, 3)",
)

PASSED_OVER = "select a.id from b join a on a.id = b.a where a.v::int > 0"
"""SQLite does not come to the row that PostgreSQL fails for."""

RULED_OUT = "select a.id from a join b on a.z = b.a where a.v::int > 0 and b.a + b.id = 99"
"""The other way round."""

QUERIES = f"""
{RULED_OUT}
{RULED_OUT} and b.id > $1; 0
{RULED_OUT} and b.id = any ($1); {{1}}
{RULED_OUT} and ($1::int is null or b.id = $1); 1
{PASSED_OVER} or $1; true
{PASSED_OVER} + $1; null
select id from a where v::int > 0 and id = any ($1); {{1,2}}
select id from a where 1 / z >= 0 and (id = $1 or id = $2); 1; 2
select id from a where 1 / z >= 0 and (id = 1 or u = 2 and z > 0)
select min(id) from a where v::int > 0 and id > 0
select v::int, 1 / $1 from a where z = 0; 0
select array[v]::varchar[]::int[], 1 / (z + $1) from a; 1
select 1 / z from a where $1 <> ''; {"long" * 4096}
""".strip().splitlines()

KNOWN_DIFFERENCES = (RULED_OUT, "select v::int, 1 / $1 from a where z = 0; 0")
"""The cast fails here. PostgreSQL never reaches that row in the first, and divides by zero as it plans the second."""


@asynccontextmanager
async def served() -> AsyncIterator[str]:
    with tempfile.TemporaryDirectory(prefix="failing-rows-") as folder:
        async with serving_sessions(Path(folder)) as conninfo:
            await answers(conninfo, *TABLES)
            yield conninfo


async def answers(conninfo: str, *lines: str) -> list[Answer]:
    """Parameters follow their statement. One that is indented is another client's."""

    def ask() -> list[Answer]:
        found = []
        with psycopg.connect(conninfo, autocommit=True) as one, psycopg.connect(conninfo, autocommit=True) as other:
            for line in lines:
                text, *given = line.encode().split(b"; ")
                client = (other if line.startswith(" ") else one).pgconn
                found.append(answer_of(client.exec_params(text, [None if it == b"null" else it for it in given])))
        return found

    return await trio.to_thread.run_sync(ask)


async def test_a_query_ends_as_in_postgresql_which_plans_with_its_parameters(postgres: Postgres) -> None:
    async with served() as ours:
        own = "begin", "insert into b values (99, 0)", RULED_OUT, "rollback"
        lines = *QUERIES, *own
        right = await answers(postgres.conninfo(), "set search_path = pg_temp", *TABLES, *lines)
        both = zip(lines, await answers(ours, *lines), right[-len(lines) :], strict=True)
        different = [(line[:120], one.sqlstate) for line, one, other in both if one.difference(other)]
        assert different == [(line, "22P02") for line in KNOWN_DIFFERENCES]


@pytest.mark.parametrize("change", ["update a set v = 'x'", "drop table a"])
async def test_a_cursor_does_not_fail_for_what_happens_later(change: str) -> None:
    async with served() as ours:
        declare = "declare c cursor for select 1 from a, a x, a y, b where a.v::int > 0"
        found = await answers(ours, "update a set v = '1'", "begin", declare, "fetch 1 c", f" {change}", "fetch all c")
        assert not any(each.error for each in found)


async def test_what_others_commit_is_seen_afterwards() -> None:
    async with served() as ours:
        left_open = "begin", "declare c cursor for select from a, a x, a y, a w where a.u > 5 and 1 / a.z < 1", "commit"
        for number, lines in enumerate(([PASSED_OVER], [RULED_OUT], left_open), 7):
            found = await answers(ours, *lines, f" insert into b values ({number}, 1)", "select max(id) + 0 from b")
            assert found[-1].rows == ((str(number),),)


async def test_a_query_that_succeeds_does_so_at_any_table_size() -> None:
    queries = PASSED_OVER, f"{PASSED_OVER} and b.id > $1; 0", "select id from a where v::int > 0 and id < 4"
    async with served() as ours:
        for size in (6, 50, 51):
            grow = f"insert into a select n, n, -n, n from generate_series(1, {size}) n on conflict do nothing"
            grown, *found = await answers(ours, grow, *queries)
            assert not grown.error
            assert [sorted(each.rows) for each in found] == [[("1",), ("2",), ("3",)]] * len(queries)
