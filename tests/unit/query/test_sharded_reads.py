"""A sharded table reads like a whole one, wherever its rows are, or the statement fails."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import closing
from pathlib import Path

import pytest
import trio

from consensus.layout.table import partition_of
from query.errors import SqlError
from query.prepared import Row
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.shards.keys import key_bytes
from query.shards.messages import Scan, Unusable
from query.shards.reading import copies, routing, scanning, tables
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import refusal, say

ROWS = 2000

COLUMNS = (
    "id int PRIMARY KEY, grp int, name text, price numeric(8,2), exact numeric UNIQUE, ratio float8, span interval"
)
FILL = """SELECT i, nullif(i % 7, 3), (i % 40)::text, i / 4.0, i / 2.0,
    CASE WHEN i = 9 THEN 'NaN' ELSE i / 8.0::float8 END, i * interval '1 hour' FROM generate_series(1, 200) i"""

QUERIES = [
    "SELECT * FROM {t} ORDER BY id",
    "SELECT id FROM {t} WHERE id IN (3, 5, NULL, 150, 9999) ORDER BY id",
    "SELECT id FROM {t} WHERE id = ANY (ARRAY(SELECT generate_series(-6000, 20))) ORDER BY id",
    "SELECT id FROM {t} WHERE id = 5.0 OR id = 6.5 OR name = '7' ORDER BY id",
    "SELECT id FROM {t} WHERE id > 17 AND id <= 31 AND id <> 20 ORDER BY id",
    "SELECT id FROM {t} WHERE id BETWEEN 30 AND 10 OR id = NULL",
    "SELECT id FROM {t} WHERE id < 3.5::float8 ORDER BY id",
    "SELECT id FROM {t} WHERE grp IS NOT DISTINCT FROM NULL AND name >= '3' ORDER BY id",
    "SELECT id FROM {t} WHERE grp IS NOT DISTINCT FROM 4 AND name LIKE '1%' ORDER BY id",
    "SELECT id FROM {t} WHERE price = 2.5 OR price > 49.001 OR price = 1.001 ORDER BY id",
    "SELECT id FROM {t} WHERE ratio > 24 ORDER BY id",
    "SELECT id FROM {t} WHERE ratio = 'NaN'",
    "SELECT id FROM {t} WHERE ratio = 2",
    "SELECT id, exact FROM {t} WHERE exact = 4",
    "SELECT id FROM {t} WHERE exact IN (1.50, 7) OR exact > 99 ORDER BY exact",
    "SELECT id FROM {t} WHERE span = '1 day'",
    "SELECT a.id, b.id FROM {t} a JOIN {t} b ON b.exact = a.id ORDER BY 1",
    "SELECT a.id, b.id FROM {t} a JOIN {t} b ON b.name = a.id::text AND b.grp = a.grp ORDER BY 1, 2",
    "SELECT a.id, b.id FROM {t} a FULL JOIN {t} b ON b.id = a.grp * 40 ORDER BY 1, 2",
    "SELECT id, (SELECT count(*) FROM {t} b WHERE b.id < a.grp) FROM {t} a ORDER BY id",
    "SELECT id FROM {t} a WHERE NOT EXISTS (SELECT * FROM {t} b WHERE b.id = a.id + 1) ORDER BY id",
    "SELECT a.id, n FROM {t} a, LATERAL (SELECT id n FROM {t} WHERE grp = a.id ORDER BY exact LIMIT 2) l ORDER BY 1, 2",
    "SELECT count(*) FROM {t} a JOIN {t} b ON a.ctid = b.ctid",
    "WITH RECURSIVE r(n) AS (SELECT 1 UNION SELECT id * 2 FROM r, {t} WHERE id = n) SELECT n FROM r ORDER BY n",
]

CHANGES = [
    "UPDATE {t} SET id = id + 1000, name = 'moved' WHERE id % 10 = 4",
    "DELETE FROM {t} WHERE grp = 5",
    "INSERT INTO {t} (id, exact) VALUES (4, 0.1), (777, 3.000) ON CONFLICT (exact) DO UPDATE SET grp = 4",
    "UPDATE {t} SET grp = 1 WHERE exact = 15.00 RETURNING exact = 15",
]


class Mesh:
    """A store with five holders, two sessions, and a record of the scans that they request."""

    def __init__(self, store: StandaloneStore, session: SqlSession, other: SqlSession) -> None:
        self.store, self.session, self.other = store, session, other
        self.scans: list[tuple[str, Scan]] = []
        self.intercept: Callable[[str, Scan], Future[object] | None] = lambda holder, request: None
        """A double for the network: it may answer in a holder's place."""
        self._ask = store.holders.ask
        store.holders.ask = self.ask  # type: ignore[method-assign]

    def ask(self, holder: str, request: object, timeout_s: float) -> Future[object]:
        if isinstance(request, Scan):
            self.scans.append((holder, request))
            if (answer := self.intercept(holder, request)) is not None:
                return answer
        return self._ask(holder, request, timeout_s)

    async def say(self, text: str) -> Sequence[Row]:
        self.scans.clear()
        return await say(self.session, text)

    async def fill(self, options: str = "shard_key = id") -> None:
        await self.say(f"CREATE TABLE t (id int PRIMARY KEY, v int) WITH ({options})")
        await self.say(f"INSERT INTO t SELECT i, i FROM generate_series(1, {ROWS}) i")
        self.store.drain()

    def holders_of(self, key: int) -> list[str]:
        current = self.store.holders.map()
        return current.ids(current.place(partition_of(key_bytes(key))).holders)


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Mesh]:
    monkeypatch.setattr(routing, "_avoided", {})
    monkeypatch.setattr(routing, "HEDGE_S", 3600)
    with closing(StandaloneStore(tmp_path, holders=5)) as store:
        node = Sessions(store)
        yield Mesh(store, *[trio.run(node.begin, "freecloud", "freecloud", {}) for _ in range(2)])


def answered(response: object) -> Future[object]:
    future: Future[object] = Future()
    future.set_result(response)
    return future


SUM = "SELECT sum(v) FROM (SELECT v FROM t OFFSET 0) every_row"
TOTAL = [(ROWS * (ROWS + 1) // 2,)]


@pytest.mark.nightly_except("range")
@pytest.mark.parametrize(
    "options",
    [
        "shard_key = id",
        "shard_by = range, shard_key = id, shard_step = 8",
        """shard_by = directory, shard_key = id, shard_map = '{"5": "eu", "4": "us"}'""",
    ],
)
async def test_queries_give_what_a_whole_table_gives(mesh: Mesh, options: str) -> None:
    async def compare(texts: Sequence[str]) -> None:
        for text in texts:
            assert await mesh.say(text.format(t="s")) == await mesh.say(text.format(t="w")), text

    for name, clause in (("w", ""), ("s", f"WITH ({options})")):
        await mesh.say(f"CREATE TABLE {name} ({COLUMNS}) {clause}")
        await mesh.say(f"INSERT INTO {name} {FILL}")
    await compare(QUERIES)
    mesh.store.drain()
    await compare(QUERIES)
    await mesh.say("BEGIN")
    await compare([*CHANGES, *QUERIES])
    await mesh.say("COMMIT")
    await compare([*QUERIES, "SELECT * FROM {t}"])
    mesh.store.drain()
    await compare([*QUERIES, "SELECT * FROM {t}"])


async def test_a_transaction_sees_its_new_columns_truncation_and_savepoints(mesh: Mesh) -> None:
    await mesh.fill()
    await mesh.say("BEGIN")
    await mesh.say("SAVEPOINT a")
    await mesh.say("ALTER TABLE t ADD COLUMN extra int")
    await mesh.say("UPDATE t SET extra = 7 WHERE id = 2")
    assert await mesh.say("SELECT * FROM t WHERE id < 3 ORDER BY id") == [(1, 1, None), (2, 2, 7)]
    assert await mesh.say("SELECT id FROM t WHERE extra = 7") == [(2,)]
    await mesh.say("ROLLBACK TO a")
    await mesh.say("ALTER TABLE t ADD COLUMN extra text")
    await mesh.say("UPDATE t SET extra = '007' WHERE id = 3")
    assert await mesh.say("SELECT id, extra FROM t WHERE extra = '007'") == [(3, "007")]
    await mesh.say("SAVEPOINT b")
    await mesh.say("TRUNCATE t")
    await mesh.say("INSERT INTO t VALUES (1, 5)")
    assert await mesh.say(SUM) == [(5,)]
    await mesh.say("ROLLBACK TO b")
    await mesh.say("DROP TABLE t")
    await mesh.say("ROLLBACK TO b")
    assert await mesh.say(SUM) == TOTAL
    await mesh.say("COMMIT")
    assert await say(mesh.other, "SELECT id FROM t WHERE extra IS NOT NULL") == [(3,)]


@pytest.mark.nightly
async def test_a_session_follows_what_another_one_defines(mesh: Mesh) -> None:
    await mesh.say("CREATE TABLE t (id int PRIMARY KEY, v int)")
    for text in ("BEGIN", "INSERT INTO t VALUES (1, 1), (2, 2)", SUM, "COMMIT"):
        await mesh.say(text)
    await say(mesh.other, "ALTER TABLE t SET (shard_key = id)")
    mesh.store.drain()
    assert await mesh.say(SUM) == [(3,)]
    await say(mesh.other, f"ALTER TABLE t {', '.join(f'ADD c{number} int' for number in range(70))}")
    await say(mesh.other, "UPDATE t SET c69 = 9 WHERE id = 2")
    mesh.store.drain()
    assert await mesh.say("SELECT c69 FROM t") == [(None,), (9,)]
    await say(mesh.other, "TRUNCATE t")
    assert await mesh.say("SELECT id FROM t") == []
    await say(mesh.other, "DROP TABLE t")
    assert await refusal(mesh.session, SUM) == "42P01"


@pytest.mark.nightly_except("IN", "range")
@pytest.mark.parametrize(
    ("options", "condition", "shards"),
    [
        ("shard_key = id", "id = 5", 1),
        ("shard_key = id", "id IN (5, 6, 7) AND v > 0", 3),
        ("shard_by = range, shard_key = id, shard_step = 100", "id > 99 AND id < 300", 2),
    ],
)
async def test_comparisons_on_the_key_choose_shards(mesh: Mesh, options: str, condition: str, shards: int) -> None:
    await mesh.fill(options)
    mesh.store.holders.local = "node-without-shards"
    assert await mesh.say(f"SELECT v FROM t WHERE {condition}")
    assert len({shard for _, request in mesh.scans for shard in request.scope.shards}) == shards


async def test_a_scan_fails_over_between_pages_and_never_returns_a_part(
    mesh: Mesh, monkeypatch: pytest.MonkeyPatch
) -> None:
    await mesh.fill()
    monkeypatch.setattr(scanning, "FIRST_PAGE_ROWS", 50)

    def stop_after_first_page(holder: str, request: Scan) -> None:
        if holder == "node-1" and request.after != (0, 0):
            mesh.store.stop_holder(holder)

    mesh.intercept = stop_after_first_page
    assert await mesh.say(SUM) == TOTAL
    assert any(holder == "node-1" and request.after != (0, 0) for holder, request in mesh.scans)
    lost = mesh.holders_of(5)
    mesh.store.start_holder("node-1")
    mesh.intercept = lambda holder, request: None
    for holder in lost:
        mesh.store.stop_holder(holder)
    assert await refusal(mesh.session, SUM) == "57P03"
    assert await refusal(mesh.session, "SELECT v FROM t WHERE id = 5") == "57P03"
    key = next(key for key in range(1, ROWS) if set(mesh.holders_of(key)) != set(lost))
    await say(mesh.other, f"UPDATE t SET v = 0 WHERE id = {key}")
    assert await mesh.say(f"SELECT v FROM t WHERE id = {key}") == [(0,)], "the failed statement kept its snapshot"


async def test_a_silent_holder_is_bypassed_and_then_asked_last(mesh: Mesh, monkeypatch: pytest.MonkeyPatch) -> None:
    await mesh.fill()
    monkeypatch.setattr(routing, "AVOID_S", 3600)
    monkeypatch.setattr(routing, "HEDGE_S", 0.05)
    mesh.intercept = lambda holder, request: Future() if holder == "node-1" else None
    assert await mesh.say(SUM) == TOTAL
    assert mesh.scans[0][0] == "node-1"
    assert routing._avoided.keys() >= {"node-1"}
    routing._avoided = {"node-1": routing._avoided["node-1"]}  # under load, others may have been slow too
    await mesh.say(SUM)
    assert mesh.scans[0][0] != "node-1"


async def test_a_statement_that_waits_for_holders_can_be_ended(mesh: Mesh) -> None:
    await mesh.fill()
    token = trio.lowlevel.current_trio_token()

    def cancel(holder: str, request: Scan) -> Future[object]:
        token.run_sync_soon(mesh.session.cancel)
        return Future()

    mesh.intercept = cancel
    with pytest.raises(SqlError, match="user request"):
        await mesh.say(SUM)
    mesh.intercept = lambda holder, request: Future()
    await mesh.say("SET statement_timeout = 50")
    with pytest.raises(SqlError, match="statement timeout"):
        await mesh.say(SUM)


async def test_a_snapshot_and_a_cursor_outlast_changes_and_moves(mesh: Mesh, monkeypatch: pytest.MonkeyPatch) -> None:
    await mesh.fill()
    monkeypatch.setattr(scanning, "FIRST_PAGE_ROWS", 150)
    await mesh.say("BEGIN ISOLATION LEVEL REPEATABLE READ")
    portal = await mesh.session.execute(await mesh.session.prepare("SELECT v FROM t", ()), ())
    rows = list(await portal.fetch(10))
    await say(mesh.other, "UPDATE t SET v = 0, id = -id WHERE id % 3 = 0")
    for holder in ("node-6", "node-7"):
        mesh.store.start_holder(holder)
    mesh.store.holders.move(range(1024), ["node-6", "node-7"])
    mesh.store.drain()
    assert [*rows, *await portal.fetch(ROWS)] == [(number,) for number in range(1, ROWS + 1)]
    assert await mesh.say(SUM) == TOTAL
    assert {"node-6", "node-7"} & {holder for holder, _ in mesh.scans}
    await mesh.say("COMMIT")
    assert await mesh.say(SUM) != TOTAL


@pytest.mark.nightly
async def test_a_snapshot_that_the_horizon_has_passed_fails_only_on_changed_tables(
    mesh: Mesh, monkeypatch: pytest.MonkeyPatch
) -> None:
    await mesh.say("CREATE TABLE quiet (id int PRIMARY KEY) WITH (shard_key = id)")
    await mesh.say("INSERT INTO quiet VALUES (1)")
    await mesh.fill()
    await mesh.say("BEGIN ISOLATION LEVEL REPEATABLE READ")
    assert await mesh.say(SUM) == TOTAL
    await say(mesh.other, "UPDATE t SET v = 0 WHERE id < 50")
    monkeypatch.setattr(mesh.store.open_transactions, "oldest", lambda read_index, *_: read_index())
    mesh.store.drain()
    assert await mesh.say("SELECT id FROM quiet") == [(1,)]
    with pytest.raises(SqlError, match="snapshot too old") as raised:
        await mesh.say(SUM)
    assert raised.value.sqlstate == "40001"


async def test_read_committed_waits_until_this_node_has_caught_up_with_the_holders(mesh: Mesh) -> None:
    await mesh.fill()
    ahead = Unusable("it is ahead", is_too_new=True)
    mesh.intercept = lambda holder, request: answered(ahead) if len(mesh.scans) <= 7 else None
    await mesh.say("BEGIN")
    assert await mesh.say("SELECT v FROM t WHERE id = 5") == [(5,)]
    await mesh.say("UPDATE t SET v = v + 1 WHERE id = 6")
    await mesh.say("COMMIT")
    assert await mesh.say("SELECT v FROM t WHERE id = 6") == [(7,)]


async def test_a_join_makes_a_copy_instead_of_asking_for_each_row(mesh: Mesh, monkeypatch: pytest.MonkeyPatch) -> None:
    await mesh.fill()
    monkeypatch.setattr(copies, "ROW_S", 0)
    assert await mesh.say("SELECT count(*) FROM t a JOIN t b ON a.v = b.v + 1") == [(ROWS - 1,)]
    assert len(mesh.scans) < 100
    assert not copies._copies, "the copy outlived its statement"


@pytest.mark.nightly
async def test_a_join_without_an_index_fails_if_its_copy_is_too_large(
    mesh: Mesh, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tables, "COPIES_PER_SORT", 0)
    monkeypatch.setattr(copies, "ROW_S", 0)
    await mesh.fill()
    join = "SELECT count(*) FROM generate_series(1, 9) i LEFT JOIN t ON {} = i WHERE t.id + t.v IS NULL"
    assert await refusal(mesh.session, join.format("v")) == "53200"
    assert await mesh.say(join.format("id")) == [(0,)]


@pytest.mark.nightly
async def test_a_limit_reads_only_the_first_pages(mesh: Mesh, monkeypatch: pytest.MonkeyPatch) -> None:
    await mesh.fill()
    monkeypatch.setattr(scanning, "FIRST_PAGE_ROWS", 50)
    assert await mesh.say("SELECT a.id FROM (SELECT id FROM t OFFSET 0) a LIMIT 2") == [(1,), (2,)]
    assert {(request.after, request.rows_max) for _, request in mesh.scans} == {((0, 0), 50)}
