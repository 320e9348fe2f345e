"""At each message between a session and its worker, that ends or the client cancels: what was told is what happened."""

from __future__ import annotations

from itertools import count
from pathlib import Path

import pytest
import trio

from mesh.errors import OutcomeUnknown
from query.session.session import SqlSession
from query.worker.messages import Message, WorkerChannel
from query.worker.server import WorkerServer
from tests.unit.query.clients import say, sessions_at
from tests.unit.query.in_process_worker import hand_over_all
from tests.unit.query.test_mesh_locks import do
from tests.unit.query.test_offloaded_transactions import answer

SUM = "SELECT sum(n) FROM t"
ADDED = {
    "UPDATE t SET n = n + 1 WHERE id = 1": 1,
    "COPY t (n) FROM STDIN": 10,
    "SELECT 1 FROM t FOR UPDATE": 0,
    "INSERT INTO t (n) VALUES (100)": 100,
}


async def may_have_added(session: SqlSession) -> set[int]:
    """By what is told of a transaction that goes on behind errors."""
    added = 0
    await say(session, "BEGIN")
    for text, amount in ADDED.items():
        await say(session, "SAVEPOINT s")
        if await answer(session, text, b"10\n") in ("57014", "58000"):
            await say(session, "ROLLBACK TO s")
        else:
            added += amount
    try:
        return {0 if await answer(session, "COMMIT") in ("57014", "58000") else added}
    except OutcomeUnknown:
        session.fail()
        return {0, added}


@pytest.mark.nightly_except("cancel-read committed", "kill-serializable")
@pytest.mark.parametrize("level", ["read committed", "serializable"])
@pytest.mark.parametrize("fault", ["cancel", "kill"])
async def test_rows_are_as_told(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str, level: str) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    one, other = await sessions_at(tmp_path, 2)
    run, send, life, left = WorkerServer.run, WorkerChannel.say, trio.CancelScope(), 0

    async def mortal(executing: WorkerServer) -> None:
        nonlocal life
        with trio.CancelScope() as life:
            await run(executing)

    def counted(line: WorkerChannel, message: Message) -> None:
        nonlocal left
        left -= 1
        if left == 0 and fault == "kill":
            life.cancel()
            return
        send(line, message)
        if left == 0:
            one.cancel()

    monkeypatch.setattr(WorkerServer, "run", mortal)
    monkeypatch.setattr(WorkerChannel, "say", counted)
    await do(one, "CREATE TABLE t (id serial PRIMARY KEY, n int)", "INSERT INTO t (n) VALUES (0)")
    await say(one, f"SET default_transaction_isolation = '{level}'")
    for step in count(1):
        with trio.fail_after(30):
            await do(other, "UPDATE t SET n = 0")  # no lock is left
            left = step
            possible = await may_have_added(one)
            await trio.testing.wait_all_tasks_blocked(0.001)
            if left > 0:
                break
            assert (await say(other, SUM))[0][0] in possible, step
    assert step > 20 and possible == {111}
