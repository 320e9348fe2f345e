"""A plan that was made for another catalog is made anew: what comes of it is never wrong."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from query.context.settings import DEFAULT_SETTINGS
from query.errors import SqlError
from query.execution.planning.plans import PLAN_TEXT_MAX
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.types import TIMESTAMP
from query.values.codecs import codec_of
from query.worker.client import Statement
from tests.standalone_store import StandaloneStore
from tests.unit.query import clients
from tests.unit.query.in_process_worker import hand_over_all

Texts = list[tuple[str | None, ...]]


class Held(StandaloneStore):
    """A store whose entries come late, if `held` is a list."""

    held: list[bytes] | None = None

    async def propose(self, entry: bytes, *, deadline: float, takes_long: bool = False) -> str:
        if self.held is None:
            return await super().propose(entry, deadline=deadline, takes_long=takes_long)
        self.held.append(entry)
        return ""


class Two:
    """Two clients of one database."""

    def __init__(self, store: Held, first: SqlSession, second: SqlSession) -> None:
        self.store, self.first, self.second = store, first, second


async def two_clients(folder: Path) -> Two:
    store = Held(folder)
    sessions = Sessions(store)
    first, second = [await sessions.begin("freecloud", "freecloud", {}) for _ in range(2)]
    await ask(first, "create table t (id int, price numeric(10, 2))")
    await ask(first, "insert into t values (1, 1.50)")
    return Two(store, first, second)


def let_go_late(two: Two, monkeypatch: pytest.MonkeyPatch) -> None:
    """What the store holds is applied when the first client's next statement was planned, and looks for rows."""
    runner = two.first.state.tools.runner
    run = runner.run

    async def run_late(*arguments: Any, **named: Any) -> Any:
        held, two.store.held = two.store.held or (), None
        for entry in held:
            two.store.apply(entry)
        return await run(*arguments, **named)

    monkeypatch.setattr(runner, "run", run_late)


async def ask(session: SqlSession, text: str) -> Texts:
    """What a client sees."""
    try:
        execution = await session.execute(await session.prepare(text, ()), (), is_last=True)
        rows = await execution.fetch(1000)
        await session.finish()
    except SqlError:
        session.fail()
        raise
    return [
        tuple(
            None if value is None else codec_of(column.type).write_text(value, column.typmod, DEFAULT_SETTINGS)
            for value, column in zip(row, execution.columns or (), strict=True)
        )
        for row in rows
    ]


WIDER = "alter table t alter price type numeric(10, 3)"


async def test_a_transaction_that_has_defined_something_sees_what_others_define(tmp_path: Path) -> None:
    two = await two_clients(tmp_path)
    await ask(two.first, "begin")
    await ask(two.first, "create table own (n int)")
    await ask(two.first, "savepoint here")
    await ask(two.second, WIDER)
    assert await ask(two.first, "select price::text from t") == [("1.500",)]
    await ask(two.first, "insert into own values (3)")
    await ask(two.first, "rollback to here")
    assert await ask(two.first, "select price::text from t") == [("1.500",)]
    await ask(two.first, "commit")
    assert await ask(two.second, "select count(*) from own") == [("0",)]


async def test_rows_of_a_table_that_is_defined_anew_meanwhile_are_never_taken_for_others(tmp_path: Path) -> None:
    two = await two_clients(tmp_path)
    await ask(two.first, "begin")
    await ask(two.first, "insert into t values (2, 2.50)")
    elsewhere = await Sessions(two.store).begin("freecloud", "freecloud", {})  # one of the same node would wait
    await ask(elsewhere, WIDER)
    with pytest.raises(SqlError) as error:
        await ask(two.first, "select sum(price)::text from t")
    assert error.value.sqlstate == "40001"
    await ask(two.first, "rollback")
    assert await ask(two.first, "select price::text from t") == [("1.500",)]


@pytest.mark.parametrize("block", [False, True])
@pytest.mark.parametrize(
    ("statement", "prices"),
    [
        ("select price::text from t", "1.500"),
        ("insert into t select 2, price + 1 from t", "1.500 2.500"),
        ("update t set price = price + 1", "2.500"),
    ],
)
async def test_a_definition_that_changes_between_plan_and_rows_has_the_statement_planned_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, statement: str, prices: str, *, block: bool
) -> None:
    two = await two_clients(tmp_path)
    two.store.held = []
    await ask(two.second, WIDER)
    if block:
        await ask(two.first, "begin")
    let_go_late(two, monkeypatch)
    rows = await ask(two.first, statement)
    assert rows in ([], [("1.500",)])
    assert await ask(two.first, "select string_agg(price::text, ' ' order by id) from t") == [(prices,)]


async def test_a_table_that_goes_between_plan_and_rows_is_missed_by_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    two = await two_clients(tmp_path)
    two.store.held = []
    await ask(two.second, "drop table t")
    let_go_late(two, monkeypatch)
    with pytest.raises(SqlError) as error:
        await ask(two.first, "select price from t")
    assert error.value.sqlstate == "42P01"


async def test_an_index_that_is_made_leaves_prepared_statements_as_they_are(tmp_path: Path) -> None:
    two = await two_clients(tmp_path)
    prepared = await two.first.prepare("select price from t where id = $1", ())
    for change in ("create index on t (id)", "alter table t add column more text", "alter table t rename id to number"):
        found = await two.first.execute(prepared, (1,), is_last=True)
        assert len(await found.fetch(5)) == 1
        await two.first.finish()
        await ask(two.second, change)
    with pytest.raises(SqlError) as error:
        await two.first.execute(prepared, (1,), is_last=True)
    assert error.value.sqlstate == "42703"


@pytest.mark.parametrize("end", ["commit", "rollback"])
async def test_definitions_in_a_transaction_are_seen_all_together_or_never(tmp_path: Path, end: str) -> None:
    two = await two_clients(tmp_path)
    await ask(two.first, "begin")
    for change in (WIDER, "alter table t add column tax int not null default 7", "create unique index on t (id)"):
        await ask(two.first, change)
    await ask(two.first, "insert into t values (2, 2.125)")
    assert await ask(two.first, "select sum(price * tax)::text from t") == [("25.375",)]
    assert await ask(two.second, "select * from t") == [("1", "1.50")]
    await ask(two.first, end)
    seen = [("1", "1.500", "7"), ("2", "2.125", "7")] if end == "commit" else [("1", "1.50")]
    assert await ask(two.second, "select * from t order by id") == seen


async def test_a_plan_of_a_session_that_has_temporary_tables_grows_old_as_any_other(tmp_path: Path) -> None:
    clients = await two_clients(tmp_path)
    await ask(clients.first, "create temporary table own (n int)")
    prepared = await clients.first.prepare("insert into own values ($1)", ())
    assert not clients.first.is_old(prepared)
    await ask(clients.second, "create table another (n int)")
    assert clients.first.is_old(prepared)
    await clients.first.renew(prepared)
    assert not clients.first.is_old(prepared)


@pytest.mark.parametrize("way", ["here", "worker", "long", "long and back"])
async def test_parameters_keep_their_types_when_their_column_gets_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    if way != "here":
        hand_over_all(monkeypatch, to_and_fro=False)
    one, other = await clients.sessions_at(tmp_path, 2)
    await clients.say(one, "create table t (d date, n int)")
    insert = await one.prepare("insert into t values ($1, $2)" + " " * PLAN_TEXT_MAX * ("long" in way), ())
    await clients.say(other, "alter table t alter d type timestamp, alter n type smallint")
    if "back" in way:
        await clients.say(one, "create temporary table own ()")
    await clients.ask(one, insert, 1, 1)
    assert await clients.say(one, "select d::text from t") == [("2000-01-02 00:00:00",)]
    with pytest.raises(SqlError, match="out of range"):
        await clients.ask(one, insert, 1, 100_000)


@pytest.mark.parametrize("way", ["here", "worker", "long"])
async def test_a_statement_without_a_name_is_refused_if_its_values_were_read_by_old_types(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    if way != "here":
        hand_over_all(monkeypatch, to_and_fro=False)
    one, other = await clients.sessions_at(tmp_path, 2)
    await clients.say(one, "create table t (d date)")
    text = "insert into t values ($1)" + " " * PLAN_TEXT_MAX * (way == "long")
    insert = await one.parsed(await one.prepare(text, ()), is_kept=False)
    await clients.say(other, "alter table t alter d type timestamp")
    with pytest.raises(SqlError, match="could not serialize"):
        await clients.ask(one, insert, 1)


async def test_types_that_change_while_the_worker_answers_are_not_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    one, other = await clients.sessions_at(tmp_path, 2)
    await clients.say(one, "create table t (d date)")
    in_time = Statement.ask

    async def late(statement: Statement, question: Any) -> Any:
        monkeypatch.setattr(Statement, "ask", in_time)
        told = await in_time(statement, question)
        await clients.say(other, "alter table t alter d type timestamp")
        return told

    monkeypatch.setattr(Statement, "ask", late)
    insert = await one.parsed(await one.prepare("insert into t values ($1)" + " " * PLAN_TEXT_MAX, ()), is_kept=True)
    assert insert.parameter_types == (TIMESTAMP,)


async def test_a_node_that_lags_catches_up_before_it_tells_types_for_good(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    two = await two_clients(tmp_path)
    held: list[bytes] = []
    two.store.held = held
    await ask(two.second, "alter table t alter id type text")

    async def catch_up(*, deadline: float) -> None:
        while held:
            two.store.apply(held.pop(0))

    monkeypatch.setattr(two.store, "is_newest", lambda: False)
    monkeypatch.setattr(two.store, "read_barrier", catch_up)
    old = await two.first.prepare("update t set id = $1", ())
    assert (await two.first.parsed(old, is_kept=True)).parameter_types != old.parameter_types


async def test_no_statement_keeps_the_types_of_an_old_snapshot(tmp_path: Path) -> None:
    two = await two_clients(tmp_path)
    await ask(two.first, "begin isolation level repeatable read")
    await ask(two.first, "select 1")
    await ask(two.second, "alter table t alter id type text")
    assert await clients.refusal(two.first, "prepare s as update t set id = $1") == "40001"
