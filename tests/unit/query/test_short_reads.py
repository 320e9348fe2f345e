"""Queries that are answered at once see what all others see, or go the usual way."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from query.errors import SqlError
from query.execution.fast_path import short_reads
from query.execution.planning.plans import PreparedStatement
from query.prepared import Row
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.types import Value
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import refusal, say

MEASURED = (
    "create table u (id int primary key, weight numeric(10, 2), total numeric)",
    "insert into u values (7, 3.5, 7.25)",
)

BY_KEY = "select price from t where id = $1"


class Leading(StandaloneStore):
    """A node that leads for as long as it is told."""

    lease: Sequence[bool] = ()

    def is_newest(self) -> bool:
        if not self.lease:
            return True
        now, *self.lease = self.lease
        return now


class Asked:
    """One query, prepared, that was executed once."""

    def __init__(self, session: SqlSession, prepared: PreparedStatement) -> None:
        self.session, self.prepared = session, prepared

    def now(self, *parameters: Value) -> Sequence[Row] | None:
        return self.session.rows_now(self.prepared, parameters)

    async def again(self, *parameters: Value) -> Sequence[Row]:
        """In the usual way."""
        execution = await self.session.execute(self.prepared, parameters, is_last=True)
        rows = await execution.fetch(10_000)
        await self.session.finish()
        return rows


async def asked(
    folder: Path, text: str, *parameters: Value, before: Sequence[str] = ()
) -> tuple[Asked, SqlSession, Leading]:
    """With another session beside it, and the store of both."""
    store = Leading(folder)
    sessions = Sessions(store)
    mine, other = [await sessions.begin("freecloud", "freecloud", {}) for _ in range(2)]
    await say(mine, "create table t (id int primary key, price int, name text)")
    await say(mine, "insert into t select n, n * 50, 'n' || n from generate_series(1, 1000) as n")
    for statement in before:
        await say(mine, statement)
    prepared = await mine.prepare(text, ())
    assert isinstance(prepared, PreparedStatement)
    found = Asked(mine, prepared)
    assert found.now(*parameters) is None, "it was never executed"
    await found.again(*parameters)
    return found, other, store


async def test_what_is_found_by_a_key_is_there_at_once_and_the_newest(tmp_path: Path) -> None:
    query, other, _ = await asked(tmp_path, BY_KEY, 7)
    assert query.now(7) == await query.again(7) != []
    assert query.now(-7) == []
    await say(other, "update t set price = 100 where id = 7")
    assert query.now(7) == await query.again(7) == [(100,)]


async def test_a_char_is_found_at_once_whatever_blanks_it_is_asked_with(tmp_path: Path) -> None:
    before = ("create table u (c char(4) primary key, n int)", "insert into u values ('a', 1)")
    query, _, _ = await asked(tmp_path, "select n from u where c = $1", "a", before=before)
    assert query.now("a  ") == [(1,)]


@pytest.mark.parametrize(
    "text",
    ["select price from t order by price", "select upper(name) from t where id = 1", "select count(*) from t"],
)
async def test_a_step_that_may_take_long_is_never_tried(tmp_path: Path, text: str) -> None:
    query, _, _ = await asked(tmp_path, text)
    assert query.now() is None


async def test_many_rows_or_many_steps_go_the_usual_way(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    query, _, _ = await asked(tmp_path, "select id from t where id >= $1 and price < 1", 1)
    assert query.now(999) == []
    monkeypatch.setattr(short_reads, "ENDS_WITHIN_S", -1)
    assert query.now(1) is None
    await query.again(999)
    monkeypatch.undo()
    assert query.now(999) is None, "it may take long"

    query, _, _ = await asked(tmp_path / "other", "select id from t where id > $1", 999)
    assert query.now(0) is None
    assert query.now(999) == [(1000,)]


async def test_a_query_of_a_few_steps_is_never_taken_for_a_long_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    query, _, _ = await asked(tmp_path, BY_KEY, 7)
    monkeypatch.setattr(short_reads, "ENDS_WITHIN_S", -1)  # as if the machine had let this process stand still
    assert all(query.now(7) for _ in range(1000))


async def test_whether_a_query_is_short_is_found_out_among_a_thousand_tables_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(short_reads, "STEPS", 1)  # SQLite takes many to read many definitions
    query, other, _ = await asked(tmp_path, BY_KEY, 7)
    await say(other, "create table u (id int primary key)")
    assert await say(other, "select name from t where id = 7") == [("n7",)]
    assert await query.again(7) == [(350,)]


async def test_numbers_with_digits_behind_the_point_are_there_at_once_too(tmp_path: Path) -> None:
    query, _, _ = await asked(tmp_path, "select weight, total from u where id = $1", 7, before=MEASURED)
    assert query.now(7) == await query.again(7) == [("3.50", "7.25")]


async def test_a_table_that_is_another_one_by_now_has_its_query_understood_anew(tmp_path: Path) -> None:
    query, other, _ = await asked(tmp_path, "select name from t where id = $1", 7)
    await say(other, "alter table t add old text default 'yes'")
    assert query.now(7) is None
    assert await query.again(7) == [("n7",)]
    assert query.now(7) == [("n7",)]


async def test_who_may_not_read_any_longer_is_told(tmp_path: Path) -> None:
    query, other, _ = await asked(tmp_path, BY_KEY, 7)
    await say(other, "create role ada")
    await say(other, "grant select on t to ada")
    await say(query.session, "set role ada")
    assert query.now(7) is None
    await query.again(7)
    assert query.now(7)
    await say(other, "revoke select on t from ada")
    assert query.now(7) is None
    with pytest.raises(SqlError, match="permission denied"):
        await query.again(7)


async def test_what_is_the_sessions_own_is_seen_by_it(tmp_path: Path) -> None:
    query, other, _ = await asked(tmp_path, BY_KEY, 7)
    await say(query.session, "begin")
    await say(query.session, "savepoint before")
    assert query.now(7) == [(350,)]
    assert await refusal(query.session, "set transaction isolation level serializable") == "25001", "it has begun"
    await say(query.session, "rollback to before")
    assert query.now(7) == [(350,)]
    await say(query.session, "update t set price = 1 where id = 7")
    assert query.now(7) == await query.again(7) == [(1,)]
    await say(query.session, "rollback")
    assert query.now(7) == [(350,)]
    await say(query.session, "begin isolation level repeatable read")
    assert query.now(7) is None
    await say(query.session, "commit")
    await say(query.session, "create temporary table t (id int primary key, price int)")
    assert query.now(7) is None
    assert await say(other, "select price from t where id = 7") == [(350,)]


async def test_without_a_lease_it_asks_and_so_does_who_stood_still_meanwhile(tmp_path: Path) -> None:
    query, _, store = await asked(tmp_path, BY_KEY, 7)
    store.lease = [False]
    assert query.now(7) is None
    store.lease = [True, False]
    assert query.now(7) is None
    await say(query.session, "set freecloud.read_level = quorum")
    assert query.now(7) is None
    await query.again(7)
    assert query.now(7) is None
