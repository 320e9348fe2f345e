"""The roles that a client may log in as or switch to (attack 19). A role reaches only what it is granted."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.errors import SqlError
from query.session.session import SqlSession
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore
from tests.unit.query.forbidden import BELOW, MADE, MAY, REFUSALS, WAYS, each_of


async def ask(session: SqlSession, text: str) -> object:
    execution = await session.execute(await session.prepare(text, ()), ())
    rows = await execution.fetch(1) if execution.columns else []
    await session.finish()
    return rows[0] if rows else None


async def some_sessions(tmp_path: Path) -> Sessions:
    made = Sessions(StandaloneStore(tmp_path))
    owner = await made.begin("freecloud", "freecloud", {})
    for text in MADE.split("|"):
        await ask(owner, text)
    await owner.close()
    return made


@pytest.mark.parametrize("name", ["role", "ROLE", "session_authorization", "is_superuser", "log_min_messages"])
async def test_no_option_makes_a_client_somebody_else(tmp_path: Path, name: str) -> None:
    value = {"is_superuser": "on", "log_min_messages": "debug1"}.get(name, "freecloud")
    sessions = await some_sessions(tmp_path)
    with pytest.raises(SqlError) as refused:
        await sessions.begin("web", "freecloud", {name: value})
    assert refused.value.sqlstate == ("55P02" if name == "is_superuser" else "42501")


async def test_a_client_may_come_as_a_role_that_it_is_a_member_of(tmp_path: Path) -> None:
    sessions = await some_sessions(tmp_path)
    session = await sessions.begin("web", "freecloud", {"role": "friends"})
    assert await ask(session, "select current_user, session_user, current_setting('is_superuser')") == (
        "friends",
        "web",
        "off",
    )
    with pytest.raises(SqlError, match="permission denied for table t"):
        await ask(session, "select * from t")
    await session.close()


async def test_a_role_that_may_not_log_in_does_not(tmp_path: Path) -> None:
    sessions = await some_sessions(tmp_path)
    with pytest.raises(SqlError, match='role "nobody" is not permitted to log in'):
        await sessions.begin("nobody", "freecloud", {})


async def test_a_role_reaches_nothing_that_it_is_not_granted_in_any_way(tmp_path: Path) -> None:
    session = await (await some_sessions(tmp_path)).begin("web", "freecloud", {})
    reached = []
    for text in each_of(WAYS):
        try:
            await ask(session, text)
            reached.append(text)
        except SqlError as refused:
            session.fail()
            if refused.sqlstate != "42501":
                reached.append(f"{text}: {refused.sqlstate} {refused.what}")
    assert set(reached) == MAY


async def test_no_statement_reaches_what_lies_below_the_database(tmp_path: Path) -> None:
    """Not even the superuser's: SQLite has functions and tables of its own, and PostgreSQL has some for files."""
    session = await (await some_sessions(tmp_path)).begin("freecloud", "freecloud", {})
    reached = []
    for text in each_of(BELOW):
        try:
            await ask(session, text)
            reached.append(text)
        except SqlError as refused:
            session.fail()
            if refused.sqlstate not in REFUSALS:
                reached.append(f"{text}: {refused.sqlstate} {refused.what}")
    assert not reached


async def test_a_role_looks_after_its_own_tables_and_is_warned_of_others(tmp_path: Path) -> None:
    session = await (await some_sessions(tmp_path)).begin("web", "freecloud", {})
    own = "create table mine (a int primary key); reindex table mine; reindex index mine_pkey; reindex schema web"
    for text in each_of(f"{own}; cluster mine using mine_pkey; vacuum mine, t; analyze pg_class, mine"):
        await ask(session, text)
    assert [notice.text for notice in session.state.notices] == [
        'skipping "t" --- only table or database owner can vacuum it',
        'skipping "pg_class" --- only table or database owner can analyze it',
    ]


async def test_what_only_postgresql_has_is_refused_by_name(tmp_path: Path) -> None:
    session = await (await some_sessions(tmp_path)).begin("freecloud", "freecloud", {})
    roles = "grant pg_read_all_data to web; set role pg_monitor; select pg_has_role('pg_monitor', 'member')"
    types = "select null::t; select null::public.v[]; create table u (a t); alter table t alter a type v"
    for text in each_of(f"{roles}; {types}; table pg_stat_wal"):
        with pytest.raises(SqlError, match=r"(predefined role|row type|pg_stat_wal).* is not supported"):
            await ask(session, text)
        session.fail()
