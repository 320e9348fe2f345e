"""Statements that change rows within WITH: all parts see the tables as they were before."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.errors import SqlError
from query.execution.uncommitted.overlay import IN_VAIN_MAX
from query.session.session import SqlSession
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import say, sessions_at


async def ask(session: SqlSession, text: str) -> list[tuple[object, ...]]:
    execution = await session.execute(await session.prepare(text, ()), (), is_last=True)
    rows = await execution.fetch(100)
    await session.finish()
    return sorted(tuple(row) for row in rows)


@pytest.mark.parametrize(
    ("statement", "returned", "new", "old"),
    [
        (
            "with moved as (delete from new where id < 3 returning *) insert into old select * from moved returning id",
            [(1,), (2,)],
            [(3,)],
            [(1,), (2,)],
        ),
        (
            "with gone as (delete from new returning id) select (select count(*) from new), count(*) from gone",
            [(3, 3)],
            [],
            [],
        ),
        (
            """with made as (insert into new values (3, 'x'), (4, 'y') on conflict (id) do nothing returning id)
               select id, 'made' from made union all select id, 'there' from new""",
            [(1, "there"), (2, "there"), (3, "there"), (4, "made")],
            [(1,), (2,), (3,), (4,)],
            [],
        ),
        (
            """with chance as (select random() r), one as (insert into old select 1, r from chance),
               two as (insert into old select 2, r from chance) select count(r) from chance""",
            [(1,)],
            [(1,), (2,), (3,)],
            [(1,), (2,)],
        ),
        ("with unread as (delete from new) select 7", [(7,)], [], []),
    ],
)
async def test_all_parts_see_what_was_there_before(
    tmp_path: Path, statement: str, returned: list[object], new: list[object], old: list[object]
) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    await ask(session, "create table new (id int primary key, word text)")
    await ask(session, "create table old (id int primary key, word text)")
    await ask(session, "insert into new values (1, 'a'), (2, 'b'), (3, 'c')")
    for end in ("rollback", "commit"):
        await ask(session, "begin")
        assert await ask(session, statement) == returned
        assert await ask(session, "select id from new") == new
        assert await ask(session, "select id from old") == old
        await ask(session, end)
    assert await ask(session, "select id from new") == new


@pytest.mark.parametrize(
    "statement",
    [
        "select * from (with gone as (delete from t returning *) select * from gone) x",
        "with gone as (delete from t) select * from gone",
    ],
)
async def test_what_postgresql_refuses_is_refused(tmp_path: Path, statement: str) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    await ask(session, "create table t (id int)")
    with pytest.raises(SqlError) as caught:
        await session.prepare(statement, ())
    assert caught.value.sqlstate == "0A000"


async def test_a_table_that_an_earlier_transaction_has_changed_is_read_again_and_again(tmp_path: Path) -> None:
    """What the overlay has kept of it is dropped at some time, which SQLite refuses beside a query that is open."""
    (session,) = await sessions_at(tmp_path, 1)
    for text in ("CREATE TABLE a (n int)", "CREATE TABLE b (n int)", "BEGIN", "INSERT INTO a VALUES (1)", "TABLE a"):
        await say(session, text)
    await say(session, "COMMIT")
    for _ in range(2 * IN_VAIN_MAX):
        assert await say(session, "WITH i AS (INSERT INTO b TABLE a RETURNING n) TABLE i") == [(1,)]
