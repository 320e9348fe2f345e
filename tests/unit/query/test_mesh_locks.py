"""Clients of different nodes wait for each other as those of one do: the first node keeps the locks of all three."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from itertools import count
from math import inf
from pathlib import Path

import pytest
import trio

from query.channel.messages import Closed, KeeperAt, Passed, ReplicaRole
from query.errors import SqlError
from query.execution.concurrency.holders import Holder
from query.execution.concurrency.locks import UPDATE, RowLocks
from query.locking.messages import LAYERS_MAX, LOCKS, Ask, Granted, LetGo, Want
from query.locking.tunnels import TunnelEnds
from query.prepared import Row
from query.session.session import SqlSession
from query.session.sessions import Sessions
from tests.unit.query.clients import ask, refusal, say
from tests.unit.query.replicas import Log, Replica

READ = "SELECT n FROM t WHERE id = 1 FOR UPDATE"
ADD = "UPDATE t SET n = n + 1 WHERE id = "
UPSERT = "INSERT INTO t VALUES (9, 1) ON CONFLICT (id) DO UPDATE SET n = t.n + 1"
NEXT = "SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"
DANGLING = (
    "CREATE TABLE c (t int)",
    "ALTER TABLE c ADD FOREIGN KEY (t) REFERENCES t INITIALLY DEFERRED NOT VALID",  # so its session looks at it, too
    "BEGIN",
    "INSERT INTO c VALUES (4)",
)


class Nodes:
    """Each has its own copy of the tables; a first tunnel has the number of the node that asks through it."""

    def __init__(self, folder: Path) -> None:
        self.log = Log(random.Random(1), 0)
        self._replicas = [Replica(folder / str(node), self.log) for node in range(3)]
        self._sessions = [Sessions(replica) for replica in self._replicas]
        self._send, self._sent = trio.open_memory_channel[tuple[int, int, Passed | Closed]](inf)
        self.said: list[Passed | Closed] = []
        self.ends = [
            TunnelEnds(each.locks, each.access, partial(self._say, node)) for node, each in enumerate(self._sessions)
        ]
        self.leader, self._numbers = 0, count(1)
        self._tunnels: dict[int, int] = {}  # who asks through each
        self.part_time: set[int] = set()
        self.ends[0].take(KeeperAt(0, is_leader=True))
        for node in (1, 2):
            self.link(node)

    def _say(self, node: int, said: Passed | Closed) -> None:
        self.said.append(said)
        to = self._tunnels.get(said.tunnel, node) if node == self.leader else self.leader
        if isinstance(said, Passed):
            said = replace(said, is_current=self._replicas[node].is_newest())
        self._send.send_nowait((to, self._replicas[node].applied, said))

    async def carry(self) -> None:
        async for node, applied, said in self._sent:
            await self.log.pause()
            self._replicas[node].catch_up(applied)
            if said.tunnel in self._tunnels:
                self.ends[node].take(said)

    async def at(self, node: int) -> SqlSession:
        return await self._sessions[node].begin("freecloud", "freecloud", {})

    def suspend(self, node: int) -> None:
        """Close a node's tunnel without its noticing."""
        for tunnel in [tunnel for tunnel, asker in self._tunnels.items() if asker == node]:
            del self._tunnels[tunnel]
            self.ends[self.leader].take(Closed(tunnel))

    def cut_off(self, node: int) -> None:
        self.suspend(node)
        self.ends[node].take(KeeperAt(0, is_part_time=node in self.part_time))

    def link(self, node: int) -> None:
        self._tunnels[tunnel := next(self._numbers)] = node
        self._replicas[node].may_lease = False
        self.ends[node].take(KeeperAt(tunnel, is_part_time=node in self.part_time))

    def elect(self, leader: int) -> None:
        for node in list(self._tunnels.values()):
            self.cut_off(node)
        self.leader, self._replicas[leader].may_lease = leader, True
        self._replicas[leader].catch_up(len(self.log.entries))
        self.ends[leader].take(KeeperAt(0, is_leader=True))
        for node in sorted({0, 1, 2} - {leader}):
            self.link(node)


async def three(folder: Path) -> Nodes:
    made = Nodes(folder)
    for end in made.ends:
        end.take(ReplicaRole(is_replica=True))
    trio.lowlevel.spawn_system_task(made.carry)
    table = "CREATE TABLE t (id int PRIMARY KEY, n int)"
    await do(await made.at(0), table, "INSERT INTO t VALUES (1, 10), (2, 20), (3, 30)")
    return made


@pytest.fixture(params=[(0, 1), (1, 0), (1, 2)], ids=str)
def places(request: pytest.FixtureRequest) -> Sequence[int]:
    """The nodes of two clients."""
    return tuple(request.param)


async def do(session: SqlSession, *texts: str) -> None:
    for text in texts:
        await say(session, text)
    await trio.testing.wait_all_tasks_blocked()


@asynccontextmanager
async def waiting(session: SqlSession, text: str, then: Sequence[Row] | str = ()) -> AsyncIterator[None]:
    """The statement waits when the block begins, and has these rows or this SQLSTATE behind it."""
    told: list[Sequence[Row] | str] = []

    async def execute() -> None:
        try:
            told.append(list(await ask(session, await session.prepare(text, ()))) or ())
        except SqlError as error:
            told.append(error.sqlstate)

    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(execute)
            while not told and not session.state.tools.runner.waits_for:  # it may be computed in a thread
                await trio.testing.wait_all_tasks_blocked(0.001)
            await trio.testing.wait_all_tasks_blocked()
            assert not told
            yield
    assert told == [then]


async def test_who_wants_a_locked_row_waits_and_sees_what_has_become_of_it(
    tmp_path: Path, places: Sequence[int]
) -> None:
    nodes = await three(tmp_path)
    one, other = [await nodes.at(node) for node in places]
    await do(one, "BEGIN", READ)
    await do(other, "BEGIN")
    async with waiting(other, READ, [(11,)]):
        await do(one, ADD + "1", "COMMIT")
    async with waiting(one, ADD + "1"):
        await do(other, ADD + "1", "COMMIT")
    assert await say(other, READ) == [(13,)]


async def test_who_sees_an_old_state_is_refused_only_if_the_holder_commits(
    tmp_path: Path, places: Sequence[int]
) -> None:
    nodes = await three(tmp_path)
    one, other = [await nodes.at(node) for node in places]
    for end, then in (("ROLLBACK", ()), ("COMMIT", "40001")):
        await do(one, "BEGIN", ADD + "1")
        await do(other, "BEGIN ISOLATION LEVEL REPEATABLE READ")
        async with waiting(other, ADD + "1", then):
            await do(one, end)
        await do(other, "ROLLBACK")


@pytest.mark.parametrize("ring", [(0, 1, 2), (1, 2, 0), (1, 1, 2)], ids=str)
async def test_who_closes_a_cycle_through_several_nodes_is_told_at_once(tmp_path: Path, ring: Sequence[int]) -> None:
    nodes = await three(tmp_path)
    first, second, third = sessions = [await nodes.at(node) for node in ring]
    for row, session in enumerate(sessions, 1):
        await do(session, "BEGIN", f"{ADD}{row}")
    async with waiting(first, ADD + "2"):
        async with waiting(second, ADD + "3"):
            assert await refusal(third, ADD + "1") == "40P01"
        await do(second, "COMMIT")
    await do(first, "COMMIT")
    assert await say(first, "SELECT n FROM t ORDER BY id") == [(11,), (22,), (31,)]


async def test_nowait_and_skip_locked_do_not_wait(tmp_path: Path, places: Sequence[int]) -> None:
    nodes = await three(tmp_path)
    one, other = [await nodes.at(node) for node in places]
    await do(one, "BEGIN", READ)
    assert await refusal(other, READ + " NOWAIT") == "55P03"
    await do(other, "BEGIN")
    assert await say(other, f"DELETE FROM t WHERE id = ({NEXT}) RETURNING id") == [(2,)]
    await do(one, "COMMIT")
    assert await say(other, NEXT) == [(1,)]


async def test_many_rows_are_locked_and_passed_over_with_few_questions(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    one, other = await nodes.at(1), await nodes.at(2)
    await do(one, "INSERT INTO t SELECT generate_series(4, 2000), 0")
    await do(one, "BEGIN", READ, "SELECT id FROM t WHERE id < 1500 FOR UPDATE", "DELETE FROM t WHERE id = 1500")
    assert await say(other, NEXT) == [(1501,)]
    assert len(nodes.said) < 25


async def test_who_gives_up_waiting_is_not_given_the_row_later(tmp_path: Path, places: Sequence[int]) -> None:
    nodes = await three(tmp_path)
    one, other = [await nodes.at(node) for node in places]
    await do(one, "BEGIN", READ)
    await do(other, "BEGIN", ADD + "2", "SAVEPOINT s")
    async with waiting(other, READ, "57014"):
        other.cancel()
    await do(other, "ROLLBACK TO s", "SET lock_timeout = 1", ADD + "3")
    assert await refusal(other, READ) == "55P03"
    await do(one, "COMMIT")
    assert await say(one, "SELECT id FROM t ORDER BY id FOR UPDATE SKIP LOCKED") == [(1,), (3,)]


async def test_locks_go_with_their_savepoint_and_with_no_other(tmp_path: Path, places: Sequence[int]) -> None:
    nodes = await three(tmp_path)
    one, other = [await nodes.at(node) for node in places]
    await do(one, "BEGIN", ADD + "1", "SAVEPOINT a", ADD + "2", "RELEASE a", "SAVEPOINT b", ADD + "3", "LOCK t")
    async with waiting(other, ADD + "3"):
        await do(one, "ROLLBACK TO b")
    assert await say(other, NEXT) == [(3,)]


async def test_who_inserts_the_same_key_waits(tmp_path: Path, places: Sequence[int]) -> None:
    nodes = await three(tmp_path)
    one, other = [await nodes.at(node) for node in places]
    await do(one, "BEGIN", "INSERT INTO t VALUES (4, 1)")
    async with waiting(other, "INSERT INTO t VALUES (4, 2)", "23505"):
        await do(one, "COMMIT")


@pytest.mark.parametrize(
    "locks", ["LOCK t IN SHARE MODE", "ALTER TABLE t ALTER n TYPE numeric", "ALTER TABLE t ADD k int"]
)
async def test_a_table_is_locked_behind_its_writers_and_before_new_ones(
    tmp_path: Path, places: Sequence[int], locks: str
) -> None:
    nodes = await three(tmp_path)
    one, other, third = [await nodes.at(node) for node in (*places, 2)]
    await do(one, "BEGIN", "INSERT INTO t VALUES (4, 40)")
    await do(other, "BEGIN")
    async with waiting(other, locks):
        await do(third, "SET lock_timeout = 1")
        assert await refusal(third, "INSERT INTO t VALUES (6, 60)") == "55P03"
        await do(one, ADD + "1", "COMMIT")
    await do(third, "BEGIN")
    assert await refusal(third, "LOCK t NOWAIT") == "55P03"
    async with waiting(one, "INSERT INTO t VALUES (5, 50)"):
        await do(other, ADD + "4", "COMMIT")
    assert await say(other, "SELECT sum(n)::int FROM t") == [(152,)]


@pytest.mark.parametrize("change", [ADD + "1", UPSERT])
async def test_all_take_turns_at_one_row_and_nobody_fails(tmp_path: Path, change: str) -> None:
    nodes = await three(tmp_path)
    turns: list[int] = []

    async def work(client: int, session: SqlSession) -> None:
        while len(turns) < 60:
            for text in ("BEGIN", change, "COMMIT"):
                await (ask(session, await session.prepare(text, ())) if client < 3 else say(session, text))
            turns.append(client)

    async with trio.open_nursery() as nursery:
        for client, session in enumerate([await nodes.at(node) for node in (0, 1, 2) * 2]):
            nursery.start_soon(work, client, session)
    assert await say(session, "SELECT sum(n) FROM t") == [(60 + len(turns),)]
    assert min(map(turns.count, range(6))) >= 3
    await trio.testing.wait_all_tasks_blocked()
    assert not nodes.ends[0].keeps_any


async def test_upserts_of_a_row_that_comes_and_goes_are_in_no_deadlock(tmp_path: Path) -> None:
    nodes = await three(tmp_path)

    async def work(session: SqlSession) -> None:
        for text in ("BEGIN", UPSERT, "DELETE FROM t WHERE id = 9 AND n > 1", "COMMIT") * 12:
            await say(session, text)

    async with trio.open_nursery() as nursery:
        for node in (0, 1, 2) * 2:
            nursery.start_soon(work, await nodes.at(node))
    assert await say(await nodes.at(1), "SELECT n FROM t WHERE id = 9") == []


@pytest.mark.parametrize(("text", "then"), [("DROP TABLE t", "42P01"), ("ALTER TABLE t DROP n", "42703")])
async def test_what_drops_waits_for_writers_and_for_update_for_it(
    tmp_path: Path, places: Sequence[int], text: str, then: str
) -> None:
    nodes = await three(tmp_path)
    one, other = [await nodes.at(node) for node in places]
    await do(one, "BEGIN", ADD + "1")
    await do(other, "BEGIN")
    async with waiting(other, text):
        await do(one, "COMMIT")
    async with waiting(one, READ, then):
        await do(other, "COMMIT")


async def test_an_insert_that_is_planned_anew_keeps_no_key_that_it_does_not_write(tmp_path: Path) -> None:
    """Else two that have swapped their values of a sequence by then would be in a deadlock."""
    nodes = await three(tmp_path)
    one, other = await nodes.at(0), await nodes.at(1)
    await do(one, "ALTER TABLE t ALTER id SET DEFAULT 4", "BEGIN", "LOCK t", "ALTER TABLE t ALTER id SET DEFAULT 5")
    await do(other, "BEGIN")
    async with waiting(other, "INSERT INTO t (n) VALUES (0)"):
        await do(one, "COMMIT")
    await do(one, "SET lock_timeout = 1", "INSERT INTO t VALUES (4, 0)")


async def test_locks_lapse_with_their_tunnel_and_the_commit_is_refused_then(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    one, beside, other = await nodes.at(1), await nodes.at(1), await nodes.at(2)
    await do(one, "BEGIN", ADD + "1")
    async with waiting(beside, ADD + "1"):
        async with waiting(other, ADD + "1"):
            nodes.cut_off(1)
        assert await refusal(one, "COMMIT") == "40001"
    assert await say(one, READ) == [(12,)]


async def test_nobody_is_asked_about_a_temporary_table(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    made = "CREATE TEMP TABLE own (id int PRIMARY KEY)"
    await do(await nodes.at(1), made, "INSERT INTO own VALUES (1)", "BEGIN", "LOCK own", "DELETE FROM own", "COMMIT")
    assert not nodes.said


async def test_what_no_node_says_ends_its_tunnel(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    asks = [Ask(1, 1, 0, 0, (want,), True, False) for want in (Want(1, "tight"), Want(1, pages=((0, b""),)))]
    for payload in (b"?", *map(LOCKS.encode, (*asks, Granted(1, 1), LetGo(1, 0, LAYERS_MAX + 1, False)))):
        nodes.ends[0].take(Passed(1, payload))
        assert nodes.said.pop() == Closed(1)


async def test_who_gives_a_key_back_and_at_once_wants_a_row_of_its_waiter_is_in_no_deadlock() -> None:
    """Both messages of another node's upsert may come in one turn of the loop."""
    locks, one, other = RowLocks(), Holder(), Holder()
    assert [locks.take_keys(each, {UPDATE: {2: {7}}}, is_last=False) for each in (one, other)] == [None, one]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(locks.wait, other, one)
        await trio.testing.wait_all_tasks_blocked()
        locks.release(one, kept=0)
        assert not one.is_waited_for(other)


@pytest.mark.parametrize("is_lock_first", [True, False])
async def test_a_cycle_through_a_table_is_seen_though_its_first_writer_is_idle(
    tmp_path: Path, places: Sequence[int], is_lock_first: bool
) -> None:
    nodes = await three(tmp_path)
    locker, writer, idle = [await nodes.at(node) for node in (*places, 0)]
    await do(idle, "CREATE TABLE u AS SELECT 1 AS n", "BEGIN", ADD + "1")
    await do(writer, "SET lock_timeout = '20s'", "BEGIN", ADD + "2")
    await do(locker, "SET lock_timeout = '20s'", "BEGIN", "DELETE FROM u")
    steps = [(locker, "LOCK t"), (writer, "DELETE FROM u")]
    first, last = steps if is_lock_first else steps[::-1]
    async with waiting(*first):
        assert await refusal(*last) == "40P01"
        await do(idle, "COMMIT")


async def test_a_rollback_to_a_savepoint_hides_no_deadlock_through_a_table(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    locker, writer, idle = [await nodes.at(node) for node in (0, 1, 0)]
    await do(idle, "CREATE TABLE u AS SELECT 1 AS n", "BEGIN", ADD + "1")
    await do(writer, "BEGIN", ADD + "2", "SAVEPOINT s")
    await do(locker, "BEGIN", "DELETE FROM u")
    async with waiting(locker, "LOCK t"):
        await do(writer, "ROLLBACK TO s", "RELEASE s")
        assert await refusal(writer, "DELETE FROM u") == "40P01"
        await do(idle, "COMMIT")


async def test_nowait_meets_who_has_only_inserted(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    one, other = await nodes.at(0), await nodes.at(0)
    await do(one, "BEGIN", "INSERT INTO t VALUES (4, 40)")
    await do(other, "BEGIN")
    assert await refusal(other, "LOCK t NOWAIT") == "55P03"


async def test_a_deferred_reference_finds_a_row_that_came_behind_the_last_statement(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    one, other = await nodes.at(0), await nodes.at(1)
    await do(other, *DANGLING)
    await do(one, "INSERT INTO t VALUES (4, 40)")
    assert await refusal(other, "COMMIT") == ""


async def test_who_has_got_a_table_sees_what_was_answered_meanwhile_and_not_shown(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    one, other, unseen = [await nodes.at(node) for node in (0, 0, 1)]
    nodes.cut_off(1)
    await do(one, "BEGIN", ADD + "1")
    await do(other, "BEGIN")
    async with waiting(other, "LOCK t"):
        await do(unseen, "INSERT INTO t VALUES (4, 40)")
        await do(one, "ROLLBACK")
    await do(other, ADD + "4", "COMMIT")


async def test_a_transaction_locks_only_so_many_keys_at_the_keeper(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("query.locking.client.KEYS_HELD_MAX", 2)
    nodes = await three(tmp_path)
    await do(one := await nodes.at(1), "BEGIN", "INSERT INTO t VALUES (4, 0), (5, 0)")
    nodes.said.clear()
    await do(one, "INSERT INTO t VALUES (6, 0)")
    assert not nodes.said
