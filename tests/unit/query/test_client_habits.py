"""What clients say to a session besides plain queries: parameters within commands, full names, a pool's last words."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from query.errors import SqlError
from query.prepared import Row
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.types import Value
from tests.standalone_store import StandaloneStore


@asynccontextmanager
async def begun(folder: Path) -> AsyncIterator[SqlSession]:
    session = await Sessions(StandaloneStore(folder)).begin("freecloud", "freecloud", {})
    yield session
    await session.close()


async def ask(session: SqlSession, text: str, *values: Value) -> Sequence[Row]:
    found = await session.execute(await session.prepare(text, ()), values)
    rows = await found.fetch(100) if found.columns is not None else ()
    await session.finish()
    return rows


async def test_a_cursor_has_the_parameters_of_its_query(tmp_path: Path) -> None:
    async with begun(tmp_path) as session:
        await ask(session, "begin")
        declare = "declare c cursor for select n from generate_series(1, 9) n where n > $1 and n < $2"
        assert (await session.prepare(declare, ())).parameter_types == (23, 23)
        await ask(session, declare, 2, 6)
        assert await ask(session, "fetch all from c") == [(3,), (4,), (5,)]


async def test_a_query_that_is_explained_has_its_parameters(tmp_path: Path) -> None:
    async with begun(tmp_path) as session:
        assert await ask(session, "explain analyze select n from generate_series(1, 9) n where n > $1", 2)


async def test_a_column_of_a_changed_table_can_be_told_by_schema_table_and_name(tmp_path: Path) -> None:
    async with begun(tmp_path) as session:
        await ask(session, "create table t (n int)")
        assert await ask(session, "insert into public.t values (1) returning public.t.n") == [(1,)]
        assert await ask(session, "update public.t set n = 2 where public.t.n = 1 returning public.t.n") == [(2,)]
        assert await ask(session, "delete from public.t where public.t.n = 2 returning public.t.n") == [(2,)]


async def test_a_pool_can_take_back_what_a_session_has_set(tmp_path: Path) -> None:
    async with begun(tmp_path) as session:
        for text in ("select pg_advisory_unlock_all()", "close all", "unlisten *", "reset all"):
            await ask(session, text)


@pytest.mark.parametrize(
    "text",
    [
        "insert into t values (1) returning xmax",
        "select t.xmin from t",
        "alter table t add unique nulls not distinct (n)",
    ],
)
async def test_what_postgresql_has_is_not_called_a_mistake(tmp_path: Path, text: str) -> None:
    async with begun(tmp_path) as session:
        await ask(session, "create table t (n int)")
        with pytest.raises(SqlError, match="is not supported"):
            await ask(session, text)
