"""Writes to sharded tables whose rows have left the buffer: rules, locks, races, limits and the horizon."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import closing
from pathlib import Path

import pytest
import trio

from query.errors import SqlError
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.shards import snapshot
from query.shards.reading import routing
from query.shards.writing import full_buffer
from tests.standalone_store import StandaloneStore
from tests.tiers import sized
from tests.unit.query.clients import ask, refusal, say
from tests.unit.query.in_process_worker import hand_over_all

SHARDED = "WITH (shard_key = id)"
LAYOUTS = {"both": (SHARDED, SHARDED), "parent": (SHARDED, ""), "child": ("", SHARDED)}


class Mesh:
    """One store with real holders. Each session has its own lock table, so only certification orders them."""

    def __init__(self, folder: Path, holders: int = 1) -> None:
        self.store = StandaloneStore(folder, holders=holders)
        self.requests = 0
        self.threads: set[int] = set()
        self._ask = self.store.holders.ask
        self.store.holders.ask = self._counted  # type: ignore[method-assign]

    def _counted(self, holder: str, request: object, timeout_s: float) -> Future[object]:
        self.requests += 1
        self.threads.add(threading.get_ident())
        return self._ask(holder, request, timeout_s)

    async def session(self, *texts: str) -> SqlSession:
        """Return a new session that has executed these statements, after which the buffer is drained."""
        session = await Sessions(self.store).begin("freecloud", "freecloud", {})
        await run(session, *texts)
        if texts:
            self.store.drain()
            assert self.marks() == 0
        return session

    def marks(self) -> int:
        with closing(self.store.connect()) as connection:
            return snapshot.buffer_size(connection)[0]

    def is_held(self) -> bool:
        return self.store.open_transactions.oldest(lambda: -1) != -1


@pytest.fixture
def mesh(tmp_path: Path) -> Iterator[Mesh]:
    made = Mesh(tmp_path)
    yield made
    made.store.close()
    assert threading.get_ident() not in made.threads, "the event loop never waits for a holder"


async def run(session: SqlSession, *texts: str) -> None:
    for text in texts:
        await say(session, text)


async def family(mesh: Mesh, layout: str, rule: str = "", rows: int = 3) -> SqlSession:
    """Create parents 1 to `rows`, of which all but the last have a child of the same id."""
    parent, child = LAYOUTS[layout]
    return await mesh.session(
        f"CREATE TABLE p (id int PRIMARY KEY, note text) {parent}",
        f"CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p {rule}) {child}",
        f"INSERT INTO p SELECT generate_series(1, {rows})",
        f"INSERT INTO c SELECT n, n FROM generate_series(1, {rows - 1}) n",
    )


async def accounts(mesh: Mesh, rule: str = "") -> SqlSession:
    return await mesh.session(
        f"CREATE TABLE t (id int PRIMARY KEY, name text UNIQUE {rule}, n int) {SHARDED}",
        "INSERT INTO t VALUES (1, 'a', 0), (2, 'b', 0)",
    )


# --- rules --------------------------------------------------------------------------------------------------------


async def test_unique_keys_count_drained_rows_on_every_path(mesh: Mesh) -> None:
    session = await accounts(mesh)
    await run(session, "CREATE UNIQUE INDEX ON t (lower(name))", "ALTER TABLE t ADD price numeric UNIQUE")
    await say(session, "UPDATE t SET price = 1.0 WHERE id = 1")
    insert = await session.prepare("INSERT INTO t VALUES ($1, $2)", ())
    for number in range(3, 6):  # a whole table takes the fast path from the second execution on
        await ask(session, insert, number, str(number))
    mesh.store.drain()
    for row in ((1, "x"), (9, "a"), (9, "A")):
        with pytest.raises(SqlError, match="duplicate key"):
            await ask(session, insert, *row)
    for change in ("id = 1", "name = 'a'", "price = 1.00"):
        assert await refusal(session, f"UPDATE t SET {change} WHERE id = 2") == "23505"
    assert await say(session, "SELECT count(*) FROM t") == [(5,)]


async def test_a_deferred_unique_key_is_checked_against_drained_rows(mesh: Mesh) -> None:
    session = await accounts(mesh, "DEFERRABLE INITIALLY DEFERRED")
    await run(session, "BEGIN", "UPDATE t SET name = 'b' WHERE id = 1")
    assert await refusal(session, "COMMIT") == "23505"
    assert await refusal(session, "INSERT INTO t VALUES (3, 'a')") == "23505"
    await run(session, "BEGIN", "UPDATE t SET name = 'b' WHERE id = 1", "UPDATE t SET name = 'a' WHERE id = 2", "END")
    assert await say(session, "SELECT name FROM t ORDER BY id") == [("b",), ("a",)]


@pytest.mark.nightly_except("parent-immediate", "both-deferred")
@pytest.mark.parametrize("rule", ["", "DEFERRABLE INITIALLY DEFERRED"], ids=["immediate", "deferred"])
@pytest.mark.parametrize("layout", LAYOUTS)
async def test_foreign_keys_count_drained_rows(mesh: Mesh, layout: str, rule: str) -> None:
    session = await family(mesh, layout, rule)
    for text in ("DELETE FROM p WHERE id = 1", "UPDATE p SET id = 9 WHERE id = 1", "INSERT INTO c VALUES (9, 9)"):
        assert await refusal(session, text) == "23503", text
    await run(session, "INSERT INTO c VALUES (9, 2)", "UPDATE c SET p = 3 WHERE id = 1", "DELETE FROM p WHERE id = 1")
    mesh.store.drain()
    assert await say(session, "SELECT * FROM c ORDER BY id") == [(1, 3), (2, 2), (9, 2)]


@pytest.mark.nightly_except("child")
@pytest.mark.parametrize("layout", LAYOUTS)
async def test_cascades_reach_drained_rows(mesh: Mesh, layout: str) -> None:
    session = await family(mesh, layout, "ON DELETE CASCADE ON UPDATE CASCADE")
    await run(session, "CREATE TABLE top (id int PRIMARY KEY)", "INSERT INTO top VALUES (1)")
    await say(session, "ALTER TABLE p ADD top int REFERENCES top ON DELETE CASCADE")
    await run(session, "UPDATE p SET top = 1 WHERE id = 1", "UPDATE p SET id = 20 WHERE id = 2")
    mesh.store.drain()
    await say(session, "DELETE FROM top")
    assert await say(session, "SELECT * FROM c") == [(2, 20)]


async def test_references_that_a_change_of_type_computes_find_drained_rows(mesh: Mesh) -> None:
    session = await family(mesh, "parent")
    assert await refusal(session, "ALTER TABLE c ALTER p TYPE bigint USING p + 2") == "23503"
    await say(session, "ALTER TABLE c ALTER p TYPE bigint USING p + 1")
    assert await say(session, "SELECT p FROM c ORDER BY id") == [(2,), (3,)]


async def test_upserts_savepoints_and_a_new_shard_key(mesh: Mesh) -> None:
    session = await accounts(mesh)
    upsert = (
        "INSERT INTO t VALUES (7, 'a', 5), (8, 'c', 6) ON CONFLICT (name) DO UPDATE SET n = excluded.n RETURNING id"
    )
    await say(session, "BEGIN")
    assert await say(session, upsert) == [(1,), (8,)]
    await run(session, "SAVEPOINT s", "DELETE FROM t", "ROLLBACK TO s", "UPDATE t SET id = 500 WHERE id = 2", "COMMIT")
    for _ in range(2):
        assert await say(session, "SELECT * FROM t ORDER BY id") == [(1, "a", 5), (8, "c", 6), (500, "b", 0)]
        assert await say(session, "SELECT id FROM t WHERE id IN (2, 500)") == [(500,)]
        mesh.store.drain()


# --- races --------------------------------------------------------------------------------------------------------


@pytest.mark.nightly_except("23503$", "KEY SHARE.*-$")
@pytest.mark.parametrize(
    ("first", "second", "sqlstate"),
    [
        ("INSERT INTO c VALUES (9, 3)", "DELETE FROM p WHERE id = 3", "23503"),
        ("DELETE FROM p WHERE id = 3", "INSERT INTO c VALUES (9, 3)", "23503"),
        ("INSERT INTO p VALUES (9)", "INSERT INTO p VALUES (9)", "23505"),
        ("UPDATE p SET note = 'a' WHERE id = 3", "DELETE FROM p WHERE id = 3", "40001"),
        ("SELECT FROM p WHERE id = 3 FOR UPDATE", "UPDATE p SET note = 'b'", "40001"),
        ("SELECT FROM p WHERE id = 3 FOR SHARE", "UPDATE p SET note = 'b'", "40001"),
        ("SELECT FROM p WHERE id = 3 FOR SHARE", "UPDATE p SET note = 'b' WHERE id = 1", ""),
        ("SELECT FROM p WHERE id = 3 FOR KEY SHARE", "UPDATE p SET id = 4 WHERE id = 3", "40001"),
        ("SELECT FROM p WHERE id = 3 FOR KEY SHARE", "UPDATE p SET note = 'b'", ""),
    ],
)
async def test_a_commit_meets_the_changes_since_it_began(mesh: Mesh, first: str, second: str, sqlstate: str) -> None:
    one, other = await family(mesh, "both"), await mesh.session()
    await run(one, "BEGIN", first, "INSERT INTO c VALUES (100, NULL)")
    await say(other, second)
    mesh.store.drain()
    assert await refusal(one, "COMMIT") == sqlstate


async def test_a_snapshot_outlasts_draining_before_its_first_sharded_read(mesh: Mesh) -> None:
    one, other = await family(mesh, "both"), await mesh.session()
    await run(one, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
    await run(other, "DELETE FROM p WHERE id = 3", "INSERT INTO p VALUES (4)", "UPDATE p SET note = 'x' WHERE id = 2")
    mesh.store.drain()
    assert await say(one, "SELECT * FROM p ORDER BY id") == [(1, None), (2, None), (3, None)]
    for text, sqlstate in (
        ("INSERT INTO c VALUES (9, 3)", "40001"),
        ("INSERT INTO p VALUES (4)", "23505"),
        ("DELETE FROM p WHERE id = 3", "40001"),
        ("SELECT FROM p WHERE id = 2 FOR UPDATE", "40001"),
        ("INSERT INTO c VALUES (9, 1), (10, 2)", ""),
        ("UPDATE p SET note = 'y' WHERE id = 1", ""),
    ):
        await say(one, "SAVEPOINT s")
        assert await refusal(one, text) == sqlstate, text
        await say(one, "ROLLBACK TO s" if sqlstate else "RELEASE s")
    await say(one, "COMMIT")


async def test_a_write_is_refused_if_its_table_gains_a_sharded_child(mesh: Mesh) -> None:
    one, other = await accounts(mesh), await mesh.session()
    await run(one, "CREATE TABLE p (id int PRIMARY KEY)", "INSERT INTO p VALUES (1)", "BEGIN", "DELETE FROM p")
    await run(other, f"CREATE TABLE c (id int PRIMARY KEY REFERENCES p) {SHARDED}", "INSERT INTO c VALUES (1)")
    mesh.store.drain()
    assert await refusal(one, "UPDATE t SET n = 1") == "40001"


# --- the horizon --------------------------------------------------------------------------------------------------


async def test_only_what_may_still_read_holds_the_horizon(mesh: Mesh) -> None:
    session = await family(mesh, "both", rows=500)
    await say(session, "CREATE TABLE whole (id int)")
    for text, is_held in (
        ("SELECT count(*) FROM p", False),
        ("SELECT 1 / (id - 400) FROM p", False),
        ("INSERT INTO p VALUES (1)", False),
        ("BEGIN", False),
        ("INSERT INTO whole SELECT 1", False),
        ("SELECT count(*) FROM p", False),
        ("DECLARE k CURSOR FOR TABLE p", True),
        ("CLOSE k", False),
        ("DELETE FROM c WHERE id = 1", True),
        ("SELECT 1 / 0", False),
        ("ROLLBACK", False),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE", False),
        ("SELECT 1", True),
        ("COMMIT", False),
        ("BEGIN", False),
        ("SELECT FROM p FOR UPDATE", True),
    ):
        await refusal(session, text)
        assert mesh.is_held() == is_held, text
    await session.close()
    assert not mesh.is_held()


@pytest.mark.nightly
async def test_a_cursor_keeps_its_rows_while_others_write_and_drain(mesh: Mesh) -> None:
    one = await mesh.session(
        f"CREATE TABLE t (id int PRIMARY KEY, word text) {SHARDED}",
        "INSERT INTO t SELECT n, repeat('x', 3000) FROM generate_series(1, 900) n",
    )
    await run(one, "BEGIN", "DECLARE k CURSOR FOR TABLE t")
    rows = list(await say(one, "FETCH 10 FROM k"))
    await say(await mesh.session(), "DELETE FROM t")
    mesh.store.drain()
    rows += await say(one, "FETCH ALL FROM k")
    assert sorted(row[0] for row in rows) == list(range(1, 901))


# --- sizes --------------------------------------------------------------------------------------------------------


async def test_keys_are_fetched_in_batches(mesh: Mesh) -> None:
    count = sized(300, full=10_000)
    session = await family(mesh, "both", "ON DELETE CASCADE", rows=count)
    for text in (
        f"INSERT INTO c SELECT -n, n FROM generate_series(1, {count}) n",
        f"INSERT INTO p SELECT generate_series(1, {count}) ON CONFLICT (id) DO UPDATE SET note = repeat('x', 400)",
        "UPDATE c SET p = p + 1 WHERE id > 0",
        "DELETE FROM p WHERE id > 100",
    ):
        mesh.requests = 0
        await say(session, text)
        assert mesh.requests < count / 20, text
        mesh.store.drain()
    mesh.requests = 0
    copy = (await session.execute(await session.prepare("COPY c FROM STDIN", ()), ())).copy
    await copy.write("".join(f"{5000 + n}\t{1 + n % 100}\n" for n in range(count)).encode())
    assert await copy.finish() == f"COPY {count}"
    await session.finish()
    assert mesh.requests < count / 10
    assert await say(session, "SELECT count(*) FROM c") == [(199 + count,)]


async def test_a_write_by_the_shard_key_needs_only_its_own_holders(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(routing, "HEDGE_S", 3600)  # or a slow answer adds a request to another holder
    mesh = Mesh(tmp_path, holders=6)
    session = await family(mesh, "parent")
    mesh.store.holders.local = "node-without-shards"
    mesh.requests = 0
    await run(session, "BEGIN", "UPDATE p SET note = 'x' WHERE id = 1", "INSERT INTO c VALUES (9, 2)", "COMMIT")
    assert mesh.requests == 2
    mesh.store.close()


async def test_a_row_over_the_limit_is_refused_at_its_statement(mesh: Mesh) -> None:
    session = await accounts(mesh)
    await say(session, "UPDATE t SET name = repeat(name, 520000)")
    mesh.store.drain()
    await run(session, "UPDATE t SET n = 1", "BEGIN")
    with pytest.raises(SqlError, match=r'row is too big for sharded table "t": size \d+, maximum size 524288'):
        await say(session, "UPDATE t SET name = name || repeat('x', 5000)")


async def test_a_writer_waits_for_room_in_the_buffer(mesh: Mesh, monkeypatch: pytest.MonkeyPatch) -> None:
    session = await accounts(mesh)
    monkeypatch.setattr(snapshot, "BUFFER_BYTES_MAX", 100_000)
    await say(session, "INSERT INTO t VALUES (3, repeat('x', 60000))")
    insert = "INSERT INTO t VALUES (4, repeat('y', 60000))"
    monkeypatch.setattr(full_buffer, "WAIT_S", 0.0)
    assert await refusal(session, insert) == "53400"
    monkeypatch.setattr(full_buffer, "WAIT_S", 600.0)
    told: list[str] = []

    async def write() -> None:
        told.append(await refusal(session, insert))

    for end in (session.cancel, mesh.store.drain):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            while session.state.tools.runner.waits_for != "ShardBuffer":  # noqa: ASYNC110
                await trio.sleep(0.001)
            end()
    assert told == ["57014", ""]
    assert await refusal(session, "INSERT INTO t VALUES (5, repeat('z', 200000))") == "54000"


async def test_sharded_statements_stay_out_of_the_worker(mesh: Mesh, monkeypatch: pytest.MonkeyPatch) -> None:
    hand_over_all(monkeypatch, to_and_fro=False)
    session = await family(mesh, "parent")
    await run(session, "CREATE TABLE whole (id int)", "BEGIN", "INSERT INTO whole VALUES (1), (3)")
    assert session.state.held is not None
    await say(session, "INSERT INTO c SELECT id + 10, id FROM whole")
    await say(session, "INSERT INTO whole VALUES (5)")
    assert session.state.held is None
    await say(session, "COMMIT")
    assert await refusal(session, f"INSERT INTO p VALUES (1) /* {'long ' * 5000} */") == "23505"
    assert await say(session, "SELECT (SELECT count(*) FROM c), count(*) FROM whole") == [(4, 3)]
