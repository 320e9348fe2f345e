"""A statement on a follower takes one round trip: its locks travel beside its read barrier."""

from dataclasses import replace

import pytest
import trio

from query.locking.insert_locks import STREAM
from tests.sim.sql_nodes import run_with_sql
from tests.sim.test_direct_reads import ROUND_TRIP_S, Mesh
from tests.unit.query.clients import ask, say

SCHEMA = (
    "CREATE TABLE accounts (id int PRIMARY KEY, balance int)",
    "CREATE TABLE history (id int, delta int, at timestamp)",
    "CREATE TABLE orders (id int PRIMARY KEY DEFAULT 1, token uuid UNIQUE DEFAULT gen_random_uuid(),"
    " payer int REFERENCES accounts)",
    "INSERT INTO accounts SELECT generate_series(1, 9), 0",
)

STATEMENTS = (
    "UPDATE accounts SET balance = balance + 1 WHERE id = 1",
    "SELECT balance FROM accounts WHERE id = 1",
    "UPDATE accounts SET balance = balance + 1 WHERE id = 2 RETURNING balance",
    "INSERT INTO history VALUES (1, 1, CURRENT_TIMESTAMP)",
    "SELECT balance FROM accounts WHERE id = 3 FOR UPDATE",
    "INSERT INTO orders (id, payer) VALUES (2, 4) RETURNING id",
    "INSERT INTO accounts VALUES (5, 0) ON CONFLICT (id) DO UPDATE SET balance = accounts.balance + 1",
    "DELETE FROM accounts WHERE id = 6",
)


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """A busy machine must not cut a trial run short."""
    monkeypatch.setattr("query.execution.runner.ON_THE_LOOP_S", 10.0)


def count_trips(folder, *, voters=3, trip_s=ROUND_TRIP_S, pause_s=0.0, has_writer=False):
    """Return the round trips of each of `STATEMENTS` in one transaction, and the follower's read barriers."""
    mesh, trips, barriers = Mesh(voters), [], []
    mesh.network.options = replace(mesh.network.options, delay_min_s=trip_s / 2)

    async def keep_writing(session):
        while True:
            await say(session, "UPDATE accounts SET balance = balance + 1 WHERE id = 9")

    async def test(nodes):
        follower = nodes[mesh.followers[-1]]
        session, writer = [
            await each.sessions.begin("freecloud", "freecloud", {}) for each in (follower, nodes[mesh.leader])
        ]
        for text in (*SCHEMA, "INSERT INTO orders DEFAULT VALUES", "BEGIN"):
            await say(session, text)
        async with trio.open_nursery() as nursery:
            if has_writer:
                nursery.start_soon(keep_writing, writer)
            for text in STATEMENTS:
                await trio.sleep(pause_s)
                began, before = trio.current_time(), follower.barriers
                await ask(session, await session.prepare(text, ()))
                trips.append(round((trio.current_time() - began) / trip_s, 1))
                barriers.append(follower.barriers - before)
            await say(session, "COMMIT")
            nursery.cancel_scope.cancel()
        reader = await nodes[mesh.observer].sessions.begin("freecloud", "freecloud", {})
        assert await say(reader, "SELECT sum(balance), count(*) FROM accounts WHERE id < 9") == [(3, 7)]
        assert await say(reader, "SELECT id, payer FROM orders ORDER BY id") == [(1, None), (2, 4)]

    run_with_sql(mesh, folder, test)
    return trips, barriers


@pytest.mark.parametrize(
    "options",
    [{}, {"pause_s": 0.5}, {"has_writer": True}, {"has_writer": True, "voters": 5}],
    ids=["alone", "sparse", "beside a writer", "five voters"],
)
def test_each_statement_takes_one_round_trip(tmp_path, options):
    trips, _ = count_trips(tmp_path, **options)
    assert all(1 <= each < 1.5 for each in trips), trips


def test_in_a_quick_series_the_leaders_lease_replaces_the_barrier(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.sim.stored_parts.LONG_SHARE", 0)  # a leader has no lease while it applies a long entry
    trips, barriers = count_trips(tmp_path, trip_s=0.02, has_writer=True)
    assert max(trips) < 1.5, trips
    assert barriers[-2:] == [0, 0], barriers


def test_a_sequence_value_travels_with_the_commit_or_beside_the_locks(tmp_path):
    mesh = Mesh(3)

    async def test(nodes):
        session = await nodes[mesh.followers[0]].sessions.begin("freecloud", "freecloud", {})
        await say(session, "CREATE TABLE t (id serial PRIMARY KEY)")

        async def trips(text):
            prepared, began = await session.prepare(text, ()), trio.current_time()
            await ask(session, prepared)
            return (trio.current_time() - began) / ROUND_TRIP_S

        insert = "INSERT INTO t DEFAULT VALUES"
        await say(session, "BEGIN")
        in_block = [await trips(text) for text in (insert, "SELECT nextval('t_id_seq')")]
        await say(session, "COMMIT")
        assert await trips(insert) < await trips("INSERT INTO t VALUES (-1)") + 0.5
        for _ in range(STREAM + 1):  # until the node has a cached insert lock
            await trips(insert)
        one_entry = await trips("INSERT INTO t VALUES (0)")
        assert max(*in_block, await trips(insert)) < one_entry + 0.5

    run_with_sql(mesh, tmp_path, test)


@pytest.mark.parametrize("text", ["INSERT INTO t DEFAULT VALUES", "INSERT INTO t DEFAULT VALUES RETURNING id"])
def test_inserts_through_two_nodes_at_once_take_one_entry_each(tmp_path, text):
    mesh, drawn = Mesh(3), []

    async def insert(session, count):
        prepared = await session.prepare(text, ())
        for _ in range(count):
            await ask(session, prepared)
            current = session.state.tools.sequences.current  # `lastval()` would cost a round trip
            drawn.append((current[current[0]],))

    async def test(nodes):
        both = nodes[mesh.leader], nodes[mesh.followers[0]]
        sessions = [await node.sessions.begin("freecloud", "freecloud", {}) for node in both]
        await say(sessions[0], "CREATE TABLE t (id serial PRIMARY KEY)")
        await insert(sessions[1], STREAM + 1)  # until the follower has a cached insert lock
        before = sum(node.proposals for node in both)
        async with trio.open_nursery() as nursery:
            for session in sessions:
                nursery.start_soon(insert, session, 10)
        assert sum(node.proposals for node in both) - before == 20
        assert await say(sessions[0], "SELECT id FROM t ORDER BY id") == sorted(drawn)

    run_with_sql(mesh, tmp_path, test)


def test_sequence_values_rise_across_nodes_beside_concurrent_inserts(tmp_path):
    mesh, finished = Mesh(3), []

    async def keep_inserting(session, block):
        prepared = await session.prepare("INSERT INTO t DEFAULT VALUES", ())
        for _ in range(2 * STREAM):
            before = max(finished, default=0)
            for text in block[:1]:
                await say(session, text)
            await ask(session, prepared)
            ((value,),) = await say(session, "SELECT lastval()")
            finished.append(value)
            assert value > before
            for text in block[1:]:
                await say(session, text)

    async def test(nodes):
        sessions = [await node.sessions.begin("freecloud", "freecloud", {}) for node in nodes.values()]
        await say(sessions[0], "CREATE TABLE t (id serial PRIMARY KEY)")
        async with trio.open_nursery() as nursery:
            for session in sessions:
                nursery.start_soon(keep_inserting, session, ())
            in_block = await nodes[mesh.followers[0]].sessions.begin("freecloud", "freecloud", {})
            nursery.start_soon(keep_inserting, in_block, ("BEGIN", "COMMIT"))
        assert await say(sessions[0], "SELECT count(*), max(id) FROM t") == [(len(finished), len(finished))]

    run_with_sql(mesh, tmp_path, test)


def test_preparing_a_statement_takes_one_round_trip_and_sees_the_newest_types(tmp_path):
    mesh = Mesh(3)

    async def test(nodes):
        owner = await nodes[mesh.leader].sessions.begin("freecloud", "freecloud", {})
        session = await nodes[mesh.followers[0]].sessions.begin("freecloud", "freecloud", {})
        await say(session, SCHEMA[0])
        prepared = await session.prepare(STATEMENTS[1], ())
        await say(owner, "ALTER TABLE accounts ALTER balance TYPE bigint")
        began = trio.current_time()
        prepared = await session.parsed(prepared, is_kept=True)
        assert 0.99 < (trio.current_time() - began) / ROUND_TRIP_S < 1.5
        assert prepared.columns == (await owner.prepare(STATEMENTS[1], ())).columns

    run_with_sql(mesh, tmp_path, test)


def test_a_waiter_goes_on_half_a_round_trip_after_the_leader_has_committed(tmp_path):
    mesh = Mesh(5)

    async def test(nodes):
        holder = await nodes[mesh.leader].sessions.begin("freecloud", "freecloud", {})
        for text in SCHEMA:
            await say(holder, text)
        for name in mesh.followers:
            waiter = await nodes[name].sessions.begin("freecloud", "freecloud", {})
            for session, text in ((waiter, "BEGIN"), (holder, "BEGIN"), (holder, STATEMENTS[0])):
                await say(session, text)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(ask, waiter, await waiter.prepare(STATEMENTS[0], ()))
                await trio.sleep(5 * ROUND_TRIP_S)
                await say(holder, "COMMIT")
                committed_at = trio.current_time()
            assert 0.4 < (trio.current_time() - committed_at) / ROUND_TRIP_S < 1  # with a disk write
            await say(waiter, "COMMIT")
        assert await say(holder, STATEMENTS[1]) == [(8,)]

    run_with_sql(mesh, tmp_path, test)
