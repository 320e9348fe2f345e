"""The system's own tables and functions, as a session sees them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from query.context.settings import StatementContext
from query.errors import SqlError
from query.parse.statement import split
from query.prepared import Row
from query.resolution.system_rows import system_relations
from query.session.services.function_services import FunctionServices
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.store.catalog import DATABASE, OWNER
from query.system.all import find
from query.system.library import seen_at
from query.system.names import parts_of, qualified
from tests.standalone_store import StandaloneStore

SHOP = Path(__file__).parents[2] / "conformance" / "shop.sql"


async def asked(session: SqlSession, text: str) -> Sequence[Row]:
    try:
        execution = await session.execute(await session.prepare(text, ()), ())
        rows = await execution.fetch(100_000) if execution.columns is not None else ()
        await session.finish()
    except SqlError:
        session.fail()
        raise
    return rows


@asynccontextmanager
async def shop(folder: Path) -> AsyncIterator[SqlSession]:
    """A session in a database with tables of all kinds."""
    session = await Sessions(StandaloneStore(folder)).begin(OWNER.name, DATABASE.name, {})
    for statement in split(SHOP.read_text()):
        await asked(session, statement)
    yield session
    await session.close()


async def test_every_system_table_has_rows_or_is_refused_by_name(tmp_path: Path) -> None:
    async with shop(tmp_path) as session:
        for relation in system_relations():
            name = f"{relation.schema}.{relation.name}"
            try:
                rows = await asked(session, f"select * from {name}")
                assert all(len(row) == relation.width for row in rows), name
            except SqlError as error:
                assert (error.sqlstate, error.what) == ("0A000", f"the system table {name} is not supported")


async def test_what_is_looked_up_by_a_number_is_what_looking_at_all_rows_finds(tmp_path: Path) -> None:
    async with shop(tmp_path) as session:
        await asked(session, "begin")
        await asked(session, "select 1")
        path = ("public",)
        seen = seen_at(
            StatementContext(
                user=OWNER.name, database=DATABASE.name, search_path=path, session=FunctionServices(session.state)
            )
        )
        for relation in system_relations():
            try:
                all_rows, rows_with = find(relation)
            except SqlError:
                continue
            for column, looked_up in rows_with.items():
                rows = list(all_rows(seen))
                numbers = {row.get(column, 0) for row in rows}
                for number in {0, 1, 2**32 - 1, *sorted(numbers, key=str)[:: len(numbers) // 30 + 1]}:
                    assert isinstance(number, int)
                    wanted = [row for row in rows if row.get(column, 0) == number]
                    assert list(looked_up(seen, number)) == wanted, f"{relation.name}.{column} = {number}"


async def test_a_query_takes_values_of_a_sequence_however_many_it_wants(tmp_path: Path) -> None:
    async with shop(tmp_path) as session:
        rows = await asked(session, "select nextval('ticket') from generate_series(1, 1000)")
        assert rows == [(100 + 5 * number,) for number in range(1000)]
        assert await asked(session, "select setval('ticket', 7), nextval('ticket'), currval('ticket')") == [(7, 12, 12)]


@pytest.mark.parametrize("is_in_a_thread", [False, True])
async def test_who_sleeps_can_be_woken_by_another_session(tmp_path: Path, is_in_a_thread: bool) -> None:
    sessions = Sessions(StandaloneStore(tmp_path))
    sleeper, other = [await sessions.begin(OWNER.name, DATABASE.name, {}) for _ in range(2)]

    async def sleep() -> None:
        with pytest.raises(SqlError) as refused:
            await asked(sleeper, "select pg_sleep(3600)")
        assert refused.value.sqlstate == "57014"

    async with trio.open_nursery() as nursery:
        nursery.start_soon(sleep)
        sleeps = f"select 1 from pg_stat_activity where pid = {sleeper.process_number} and wait_event = 'PgSleep'"
        while not await asked(other, sleeps):
            await trio.lowlevel.checkpoint()
        wake = f"select pg_cancel_backend({sleeper.process_number})"
        if is_in_a_thread:
            sessions.turns.was_long(hash(wake))
        assert await asked(other, wake) == [(1,)]
    assert await asked(other, "select pg_cancel_backend(99999)") == [(0,)]


async def test_passwords_are_for_superusers(tmp_path: Path) -> None:
    async with shop(tmp_path) as session:
        await asked(session, "set role writer")
        for table in ("pg_authid", "pg_shadow"):
            with pytest.raises(SqlError, match="permission denied"):
                await asked(session, f"select * from {table}")
        assert (await asked(session, "select distinct rolpassword from pg_roles")) == [("********",)]


@given(st.lists(st.text(st.characters(exclude_characters="\0", codec="utf-8"), min_size=1), min_size=1, max_size=3))
def test_a_name_that_is_written_is_read_as_it_was(names: list[str]) -> None:
    assert parts_of(qualified(names)) == names
