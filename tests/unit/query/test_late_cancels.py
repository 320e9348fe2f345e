"""A cancel that comes when there is nothing left to end: what is committed is told so, and the session goes on."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.execution.planning.plans import SHORT_TEXT
from query.execution.reading.portals import FIRST_ROWS
from query.session.session import SqlSession
from query.store.entries import SQL, Commit
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import refusal, say, sessions_at
from tests.unit.query.in_process_worker import hand_over_all


@pytest.fixture(autouse=True)
def _sqlite_asks_at_each_step(monkeypatch: pytest.MonkeyPatch) -> None:
    """It counts the steps of all times that a statement was executed, so even the shortest is asked now and then."""
    monkeypatch.setattr("query.context.interrupts.STEPS", 1)


def cancel_amid_commits(monkeypatch: pytest.MonkeyPatch, session: SqlSession) -> None:
    apply = StandaloneStore.apply

    def cancelling(store: StandaloneStore, entry: bytes) -> str:
        if isinstance(SQL.decode(entry), Commit):
            session.cancel()
        return apply(store, entry)

    monkeypatch.setattr(StandaloneStore, "apply", cancelling)


@pytest.mark.parametrize("first", ["SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", "CREATE TABLE u ()"])
async def test_a_commit_that_is_under_way_is_done_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first: str
) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, "CREATE TABLE t (n int)")
    cancel_amid_commits(monkeypatch, session)
    for text in ("BEGIN", first, "INSERT INTO t VALUES (1)", "COMMIT", "BEGIN", "INSERT INTO t VALUES (2)", "COMMIT"):
        await say(session, text)
    assert await say(session, "SELECT n FROM t ORDER BY n") == [(1,), (2,)]


async def test_all_rows_are_returned_of_what_the_worker_has_committed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, "CREATE TABLE t (n int)")
    cancel_amid_commits(monkeypatch, session)
    rows = 2 * FIRST_ROWS
    assert len(await say(session, f"INSERT INTO t SELECT generate_series(1, {rows}) RETURNING n")) == rows


async def test_a_session_that_is_terminated_within_a_snapshot_ends_and_lets_go(tmp_path: Path) -> None:
    """Whatever `close` raises ends the process."""
    one, other = await sessions_at(tmp_path, 2)
    for text in ("CREATE TABLE t AS SELECT 1 AS n", "BEGIN ISOLATION LEVEL REPEATABLE READ", "UPDATE t SET n = 2"):
        await say(one, text)
    one.end()
    await one.close()
    assert await say(other, "SELECT n FROM t FOR UPDATE NOWAIT") == [(1,)]


@pytest.mark.parametrize("blanks", [1, SHORT_TEXT])
async def test_the_next_statement_of_an_idle_session_is_not_meant(tmp_path: Path, blanks: int) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    text = f"SELECT{' ' * blanks}1"
    session.cancel()
    assert len(await session.split(f"{text}; {text}")) == 2
    session.cancel()
    assert await say(session, text) == [(1,)]


async def test_an_index_that_was_made_ahead_goes_with_its_cancelled_definition(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("query.session.ddl.definitions.AHEAD_ROWS_MIN", 0)
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, "CREATE TABLE t AS SELECT 1 AS n")
    cancel_amid_commits(monkeypatch, session)
    assert await refusal(session, "CREATE UNIQUE INDEX ON t (n)") == "57014"
    assert await say(session, "SELECT indexname FROM pg_indexes WHERE tablename = 't'") == []
