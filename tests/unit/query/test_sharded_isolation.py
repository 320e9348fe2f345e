"""Isolation holds on sharded tables, through several nodes and while rows move to their holders."""

from __future__ import annotations

import random
from collections import Counter
from pathlib import Path

import pytest
import trio

from mesh.errors import FreecloudError
from query.pgwire.replies import sqlstate_of
from query.session.session import SqlSession
from query.session.sessions import Sessions
from tests.tiers import sized
from tests.tools.append_histories import Outcome, anomalies
from tests.unit.query import test_isolation
from tests.unit.query.appending import LEVELS, history_of
from tests.unit.query.clients import say
from tests.unit.query.draining import STRATEGIES, shard_all
from tests.unit.query.replicas import Log, Replica

ACCOUNTS, BALANCE = 12, 100
TRANSFERS = sized(12, full=500)


@pytest.mark.nightly_except("0-range-repeatable read")
@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("seed", range(5))
async def test_histories_have_no_forbidden_anomaly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int, strategy: str, level: str
) -> None:
    counts = shard_all(monkeypatch, strategy, seed, chance=sized(0.05, full=0.3))
    history, final = await history_of(tmp_path, level, seed)
    assert any(one.outcome is Outcome.COMMITTED and one.appended for one in history)
    assert anomalies(level, history, final) == []
    assert counts["statements involving sharded tables"]


async def test_write_skew_is_refused_at_serializable_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    counts = shard_all(monkeypatch, "hash", chance=1)
    await test_isolation.test_write_skew_is_refused_at_serializable_alone(tmp_path)
    assert counts["tables drained"] == 2


async def transfer(session: SqlSession, rng: random.Random) -> str:
    """Move money between two accounts, or an account to another shard. Return the SQLSTATE."""
    one, other = rng.sample(range(ACCOUNTS), 2)
    texts = [
        f"BEGIN ISOLATION LEVEL {rng.choice(LEVELS)}",
        f"UPDATE accounts SET balance = balance - 7 WHERE id = {one}",
        f"UPDATE accounts SET balance = balance + 7, branch = {rng.randrange(9)} WHERE id = {other}",
        "COMMIT",
    ]
    try:
        for text in texts:
            await say(session, text)
    except FreecloudError as error:
        await say(session, "ROLLBACK")
        return sqlstate_of(error)
    return ""


async def check_total(session: SqlSession, rng: random.Random) -> None:
    """Add up the accounts by an aggregate, row by row, or in two statements of one snapshot."""
    await say(session, f"SET freecloud.read_level = {rng.choice(('strong', 'local'))}")
    match rng.randrange(3):
        case 0:
            assert await say(session, "SELECT count(*), sum(balance) FROM accounts") == [(ACCOUNTS, ACCOUNTS * BALANCE)]
            return
        case 1:
            rows = await say(session, "SELECT id, balance FROM accounts")
        case _:
            await say(session, "BEGIN ISOLATION LEVEL REPEATABLE READ")
            rows = [*await say(session, "SELECT id, balance FROM accounts WHERE branch IN (0, 1, 2, 3)")]
            rows += await say(session, "SELECT id, balance FROM accounts WHERE branch > 3")
            await say(session, "COMMIT")
    assert sorted(row[0] for row in rows) == list(range(ACCOUNTS))
    assert sum(row[1] for row in rows) == ACCOUNTS * BALANCE


@pytest.mark.nightly_except("hash")
@pytest.mark.parametrize("strategy", STRATEGIES)
async def test_transfers_across_shards_always_sum_up(tmp_path: Path, strategy: str) -> None:
    rng = random.Random(strategy)
    log = Log(rng, 0.0, holders=4)
    replicas = [Replica(tmp_path / name, log) for name in "abc"]
    nodes = [Sessions(replica) for replica in replicas]
    sessions = [await nodes[number % 3].begin("freecloud", "freecloud", {}) for number in range(6)]
    more = {"hash": "", "range": ", shard_step = 2", "directory": """, shard_map = '{"1": "one", "2": "two"}'"""}
    sharding = f"shard_by = {strategy}, shard_key = branch{more[strategy]}"
    await say(
        sessions[0], f"CREATE TABLE accounts (id int PRIMARY KEY, branch int NOT NULL, balance int) WITH ({sharding})"
    )
    await say(sessions[0], f"INSERT INTO accounts SELECT n, n % 9, {BALANCE} FROM generate_series(0, {ACCOUNTS - 1}) n")
    log.catch_up_all()
    replicas[0].drain()
    ends = Counter[str]()

    async def write(session: SqlSession) -> None:
        while ends[""] < TRANSFERS:
            ends[await transfer(session, rng)] += 1

    async def read(session: SqlSession) -> None:
        while ends[""] < TRANSFERS:
            await check_total(session, rng)
            if rng.random() < 0.5:
                replicas[0].step_shards()

    async with trio.open_nursery() as nursery:
        for number, session in enumerate(sessions):
            nursery.start_soon(write if number < 4 else read, session)
    assert ends.keys() <= {"", "40001", "40P01"}
    log.catch_up_all()
    replicas[0].drain()
    await check_total(sessions[0], rng)
