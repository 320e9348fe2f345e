"""Rows that other transactions have changed since a transaction read them."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from query.catalog.definitions import Table
from query.session.session import SqlSession
from tests.unit.query.clients import refusal, say, sessions_at


async def two(folder: Path, level: str) -> tuple[SqlSession, SqlSession]:
    one, other = await sessions_at(folder, 2)
    await say(one, "create table t (id int primary key)")
    await say(one, "insert into t values (1)")
    await say(one, f"begin isolation level {level}")
    await say(one, "select 1")
    return one, other


@pytest.mark.parametrize("change", ["delete from t", "update t set id = 5"])
async def test_a_cursor_does_not_stand_on_a_row_that_has_got_the_same_number(tmp_path: Path, change: str) -> None:
    one, other = await two(tmp_path, "read committed")
    await say(one, "declare c cursor for select * from t")
    assert await say(one, "fetch c") == [(1,)]
    await say(other, "delete from t")
    await say(other, "insert into t values (2)")
    assert await refusal(one, f"{change} where current of c") == "40001"


async def test_a_key_is_taken_by_a_row_whose_number_the_snapshot_has(tmp_path: Path) -> None:
    one, other = await two(tmp_path, "repeatable read")
    await say(other, "delete from t")
    await say(other, "insert into t values (2)")
    assert await refusal(one, "insert into t values (2)") == "23505"


async def test_threads_and_the_loop_do_not_keep_each_other_at_an_old_state(tmp_path: Path) -> None:
    one, other = await two(tmp_path, "repeatable read")
    reads = one.state.tools.short_reads
    (table,) = (each for each in one.state.catalog.everything(one.state.database) if isinstance(each, Table))
    under_way = reads._connected().sqlite.execute("SELECT 1 FROM changed UNION ALL SELECT 2")
    await say(other, "insert into t values (2)")
    assert await trio.to_thread.run_sync(reads.row_with, table.oid, "c1 = ?", (2,)) is not None
    under_way.close()


@pytest.mark.parametrize(
    ("level", "query", "key", "sqlstate"),
    [
        ("serializable", "table t", 2, "40001"),
        ("serializable", "table t", 1, "23505"),
        ("serializable", "select 1", 2, "23505"),
        ("repeatable read", "table t", 2, "23505"),
    ],
)
async def test_a_key_that_was_seen_to_be_free(tmp_path: Path, level: str, query: str, key: int, sqlstate: str) -> None:
    one, other = await two(tmp_path, level)
    await say(one, query)
    await say(other, "insert into t values (2)")
    assert await refusal(one, f"insert into t values ({key})") == sqlstate


async def test_who_refers_to_a_row_that_went_behind_the_snapshot_may_try_again(tmp_path: Path) -> None:
    one, other = await two(tmp_path, "repeatable read")
    await say(other, "delete from t")
    await say(one, "create table c (id int primary key references t, own int references c)")
    await say(one, "insert into t values (2)")
    await say(one, "insert into c values (2, 2)")
    assert await refusal(one, "insert into c values (1)") == "40001"
