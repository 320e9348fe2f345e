"""Statements by key on sharded tables: they answer like whole tables, and need no thread if a copy is local."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
import trio

from consensus.layout.table import PARTITIONS
from query.errors import SqlError
from query.execution import runner
from query.session.session import SqlSession
from query.shards import snapshot
from query.shards.keyed.lookups import ROWS_MAX
from query.shards.reading import routing
from tests.tiers import sized
from tests.unit.query.clients import ask, say
from tests.unit.query.test_sharded_writes import Mesh, accounts, family, run

TABLES = (
    "CREATE TABLE p (id int PRIMARY KEY, gone int, name varchar(9) UNIQUE, price numeric UNIQUE, n int) {}",
    "ALTER TABLE p DROP gone, ADD CHECK (n < 30)",
    "CREATE TABLE c (id int NOT NULL, line int, p int REFERENCES p, cost numeric(6,2), UNIQUE (id, line)) {}",
    "CREATE VIEW v AS SELECT n, id AS k FROM p WHERE n > 2",
)

STATEMENTS = (  # each with its parameters: i for an integer, t for a text
    ("SELECT * FROM p WHERE id = $1", "i"),
    ("SELECT n FROM p WHERE name = $1", "t"),
    ("SELECT 1 FROM p WHERE id = $1 AND n < $2 LIMIT 1", "ii"),
    ("SELECT name FROM p WHERE id = 3", ""),
    ("SELECT name FROM p WHERE id = $1 OR n = $2", "ii"),
    ("SELECT name FROM p WHERE id IN ($1, $2)", "ii"),
    ("SELECT * FROM v WHERE k = $1", "i"),
    ("SELECT line, cost FROM c WHERE id = $1 AND line NOTNULL ORDER BY line DESC LIMIT 2", "i"),
    ("SELECT * FROM c WHERE p = $1", "i"),
    ("SELECT * FROM c WHERE p = $1 AND id = $2", "ii"),
    ("SELECT line, n FROM c JOIN p ON p.id = c.p WHERE c.id = $1", "i"),
    ("INSERT INTO p VALUES ($1, $2, NULL, $3)", "iti"),
    ("INSERT INTO p (id, n) VALUES ($1, 0), ($2, 5)", "ii"),
    ("INSERT INTO p (id, price) VALUES ($1, 1.0)", "i"),
    ("INSERT INTO p (id, price) VALUES ($1, 1.00) RETURNING id", "i"),
    ("INSERT INTO c VALUES ($1, $2, $3, 2.5)", "iii"),
    ("INSERT INTO c SELECT id, $2, id FROM p WHERE id = $1", "ii"),
    ("UPDATE p SET n = n + $2 WHERE id = $1", "ii"),
    ("UPDATE p SET name = $2 WHERE id = $1", "it"),
    ("UPDATE p SET id = $2 WHERE name = $1", "ti"),
    ("UPDATE c SET id = $2 WHERE id = $1", "ii"),
    ("UPDATE c SET p = $2 WHERE id = $1", "ii"),
    ("DELETE FROM p WHERE id = $1", "i"),
    ("DELETE FROM c WHERE id = $1 AND line > $2", "ii"),
    *((text, "") for text in ("BEGIN", "COMMIT", "COMMIT", "ROLLBACK")),
)

HASH = "WITH (shard_key = id)"
RANGE = "WITH (shard_by = range, shard_key = id, shard_step = 3)"
DIRECTORY = """WITH (shard_by = directory, shard_key = id, shard_map = '{"1": "a", "3": "a"}')"""


@pytest.fixture
def mesh(tmp_path: Path) -> Iterator[Mesh]:
    made = Mesh(tmp_path)
    with closing(made.store):
        yield made


@pytest.fixture
def general(monkeypatch: pytest.MonkeyPatch) -> Counter[SqlSession]:
    """Count each session's statements on the general path."""
    counts, execute = Counter[SqlSession](), SqlSession.execute

    async def counted(session, *given, **options):
        counts[session] += 1
        return await execute(session, *given, **options)

    monkeypatch.setattr(SqlSession, "execute", counted)
    return counts


async def outcome(session, prepared, values):
    try:
        return Counter(await ask(session, prepared, *values))
    except SqlError as error:
        return error.sqlstate[:2]


@pytest.mark.nightly_except("hash", "range")
@pytest.mark.parametrize(
    ("holders", "parent", "child"),
    [(1, HASH, HASH), (5, RANGE, HASH), (4, DIRECTORY, DIRECTORY), (1, HASH, ""), (1, "", HASH)],
    ids=["hash", "range", "directory", "parent", "child"],
)
async def test_random_statements_end_as_on_whole_tables(tmp_path, general, holders, parent, child) -> None:
    whole, sharded = Mesh(tmp_path / "whole"), Mesh(tmp_path / "sharded", holders)
    with closing(whole.store), closing(sharded.store):
        sessions, random = [await whole.session(), await sharded.session()], Random(holders)
        steps = sized(500, full=5000)
        await run(sessions[0], *(text.format("") for text in TABLES))
        await run(sessions[1], *(text.format(child if " c " in text else parent) for text in TABLES))
        statements = (*STATEMENTS, ("TRUNCATE p, c", ""))
        prepared = [[await each.prepare(text, ()) for each in sessions] for text, _ in statements]
        for step in range(steps):
            chosen = -1 if step % 300 == 299 else random.randrange(len(STATEMENTS))
            text, kinds = statements[chosen]
            values = [random.choice([None, *(range(12) if kind == "i" else "abcdefgh")]) for kind in kinds]
            expected, found = [await outcome(*pair, values) for pair in zip(sessions, prepared[chosen], strict=True)]
            assert found == expected, (step, text, values)
            if step % 25 == 0:
                sharded.store.step_shards()
            if step % 400 == 200 and holders > 1:
                sharded.store.holders.move(range(PARTITIONS // 2), random.sample(sharded.store.holders.ids, 3))
        assert general[sessions[1]] < 0.95 * steps, "the others took the fast path"


async def test_statements_by_key_take_the_fast_path(mesh: Mesh, general) -> None:
    session = await family(mesh, "both", rows=9)
    await say(session, "ALTER TABLE p ADD CHECK (note <> '')")
    for text in (
        "SELECT note FROM p WHERE id = $1",
        "SELECT id FROM c WHERE p = $1",
        "INSERT INTO p VALUES ($1 + 100)",
        "INSERT INTO c VALUES ($1 + 100, $1)",
        "UPDATE p SET note = 'x' WHERE id = $1",
        "DELETE FROM c WHERE id = $1",
    ):
        prepared = await session.prepare(text, ())
        await ask(session, prepared, 1)
        general.clear()
        await ask(session, prepared, 2)
        assert not general and not mesh.is_held(), text
    mesh.store.drain()
    assert await say(session, "SELECT c.id, note FROM c JOIN p ON p.id = p WHERE p = 2") == [(102, "x")]


async def test_other_statements_read_a_local_copy_without_a_thread(mesh: Mesh, monkeypatch) -> None:
    monkeypatch.setattr(runner, "ON_THE_LOOP_S", 3600)
    session = await family(mesh, "both", rows=9)
    assert await say(session, "SELECT c.id FROM c JOIN p ON p.id = p WHERE c.id IN (2, 3)") == [(2,), (3,)]
    assert not session.state.tools.runner.was_aside and not mesh.requests


@pytest.mark.parametrize("is_drained", [False, True])
async def test_a_key_with_many_rows_returns_them_all(mesh: Mesh, is_drained: bool) -> None:
    session = await family(mesh, "child")
    prepared = await session.prepare("SELECT id FROM c WHERE p = $1", ())
    for count in (ROWS_MAX, ROWS_MAX + 1, 900):
        await say(session, f"INSERT INTO c SELECT -n, 3 FROM generate_series(1, {count}) n ON CONFLICT DO NOTHING")
        if is_drained:
            mesh.store.drain()
        assert [len(await ask(session, prepared, 3)) for _ in range(2)] == [count, count]


async def test_a_local_copy_that_has_been_replaced_is_not_read(tmp_path: Path) -> None:
    mesh = Mesh(tmp_path, holders=3)
    with closing(mesh.store):
        session = await accounts(mesh)
        read = await session.prepare("SELECT n FROM t WHERE id = $1", ())
        insert = await session.prepare("INSERT INTO t VALUES ($1)", ())
        assert await ask(session, read, 1) == session.rows_now(read, [1]) == [(0,)]
        mesh.store.stop_holder("node-1")
        mesh.store.holders.move(range(PARTITIONS), ["node-2", "node-3"])
        await mesh.session("UPDATE t SET n = 7", "INSERT INTO t VALUES (3)")
        mesh.store.start_holder("node-1")
        assert mesh.store.holders.local_file.state().complete
        assert await ask(session, read, 1) == [(7,)]
        with pytest.raises(SqlError, match="duplicate key"):
            await ask(session, insert, 3)


async def test_a_key_that_is_taken_between_check_and_commit_is_a_duplicate(mesh: Mesh, monkeypatch) -> None:
    session, held = await accounts(mesh), []
    insert, told = await session.prepare("INSERT INTO t VALUES ($1)", ()), []
    monkeypatch.setattr(mesh.store, "propose_soon", lambda entry, *, tell, **_: not held.append((entry, tell)))
    assert session.done_now(insert, [3], told.append) == ""
    await say(await mesh.session(), "INSERT INTO t VALUES (3)")
    mesh.store.drain()
    with pytest.raises(SqlError, match="duplicate key"):
        mesh.store.apply(held[0][0])


async def test_a_fast_insert_waits_for_room_in_the_buffer(mesh: Mesh, monkeypatch) -> None:
    session = await accounts(mesh)
    insert = await session.prepare("INSERT INTO t VALUES ($1)", ())
    monkeypatch.setattr(snapshot, "BUFFER_BYTES_MAX", 100)
    await ask(session, insert, 3)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask, session, insert, 4)
        while session.state.tools.runner.waits_for != "ShardBuffer":
            await trio.lowlevel.checkpoint()
        mesh.store.drain()
    assert await say(session, "SELECT count(*) FROM t") == [(4,)]


@pytest.mark.parametrize("before", [(), ("BEGIN",), ("BEGIN", "INSERT INTO t VALUES (-1, 'z')")])
async def test_a_bulk_insert_finds_every_kind_of_duplicate(mesh: Mesh, before: tuple[str, ...]) -> None:
    session = await accounts(mesh)
    await say(session, "INSERT INTO t VALUES (3, 'c')")
    many = "INSERT INTO t SELECT n, n::text FROM generate_series(10, 1200) n"
    for row in ("2, 'x'", "3, 'x'", "10, 'x'", "4, 'a'", "4, 'c'", "4, '1200'", *["4, 'z'"] * (len(before) == 2)):
        await run(session, *before)
        with pytest.raises(SqlError, match="duplicate key"):
            await say(session, f"{many} UNION ALL SELECT {row}")
        await say(session, "ROLLBACK")
    await run(session, "BEGIN", "DELETE FROM t WHERE id = 2", f"{many} UNION ALL SELECT 2, 'b'", "COMMIT")
    assert await say(session, "SELECT count(*) FROM t") == [(1194,)]


# --- keys on other nodes ------------------------------------------------------------------------------------------


async def remote_read(mesh: Mesh, monkeypatch):
    """Return a session on a follower without shards, and its prepared read."""
    monkeypatch.setattr(routing, "HEDGE_S", 3600)
    session = await accounts(mesh)
    mesh.store.holders.local = "node-without-shards"
    read = await session.prepare("SELECT n FROM t WHERE id = $1", ())
    assert await ask(session, read, 1) == [(0,)]
    monkeypatch.setattr(mesh.store, "is_newest", lambda: False)
    assert not session.rows_soon(read, [1], print), "it would request the key only after its barrier"
    return session, read


@pytest.mark.parametrize(
    ("change", "is_drained", "rows", "requests"),
    [
        ("UPDATE t SET n = 7 WHERE id = 2", False, [(0,)], 1),
        ("UPDATE t SET n = 7", False, [(7,)], 1),
        ("DELETE FROM t", False, [], 1),
        ("TRUNCATE t", False, [], 1),
        ("UPDATE t SET n = 7", True, [(7,)], 2),
    ],
)
async def test_a_key_is_requested_during_the_barrier_and_later_changes_count(
    mesh: Mesh, monkeypatch, change, is_drained, rows, requests
) -> None:
    session, read = await remote_read(mesh, monkeypatch)
    send, usual, sent = mesh.store.holders.ask, mesh.store.read_barrier, []
    monkeypatch.setattr(mesh.store.holders, "ask", lambda *given: sent.append(send(*given)) or sent[-1])

    async def barrier(*, deadline):
        monkeypatch.setattr(mesh.store, "read_barrier", usual)
        assert sent[0].result().rows
        await say(await mesh.session(), change)
        if is_drained:
            mesh.store.drain()
        del sent[1:]

    monkeypatch.setattr(mesh.store, "read_barrier", barrier)
    assert await ask(session, read, 1) == rows
    assert len(sent) == requests


async def test_a_silent_or_stopped_holder_leaves_the_read_to_the_general_path(mesh: Mesh, monkeypatch) -> None:
    session, read = await remote_read(mesh, monkeypatch)
    send, silent = mesh.store.holders.ask, [Future()]
    monkeypatch.setattr(routing, "_avoided", {})
    monkeypatch.setattr(routing, "HEDGE_S", 0.01)
    monkeypatch.setattr(mesh.store.holders, "ask", lambda *given: silent.pop() if silent else send(*given))
    assert await ask(session, read, 1) == [(0,)]
    read.short.keyed.skipped_requests = 0
    mesh.store.stop_holder("node-1")
    with pytest.raises(SqlError, match="no holder"):
        await ask(session, read, 1)
