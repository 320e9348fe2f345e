"""Sequence values rise in the order of their calls on all nodes, leave no gaps, and cost few Raft entries."""

from __future__ import annotations

import random
from contextlib import suppress
from pathlib import Path

import pytest
import trio
import trio.testing

from mesh.errors import NoQuorumError, OutcomeUnknown, UnavailableError
from mesh.levels import GATE, MINIMUM_LEVEL
from query.copying.transfer import FromClient
from query.errors import SqlError
from query.execution.sequence.forecast import STREAK
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.store.entries import SQL
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import ask, refusal, say
from tests.unit.query.replicas import Log, Replica

INSERT = "INSERT INTO t (n) VALUES (0)"
LOOP = f"DO $$ BEGIN FOR i IN 1..5 LOOP {INSERT}; END LOOP; END $$"
SCHEMA = (
    "CREATE TABLE t (id serial PRIMARY KEY, n int)",
    "CREATE TABLE sharded (id int PRIMARY KEY DEFAULT nextval('t_id_seq'), n int) WITH (shard_key = id)",
    "CREATE TABLE audited (n int)",
    f"CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {INSERT}; RETURN NULL; END $$",
    "CREATE TRIGGER audit AFTER INSERT ON audited FOR EACH ROW EXECUTE FUNCTION audit()",
    "CREATE FUNCTION drawn() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN nextval('t_id_seq'); END $$",
)

DRAWS = {  # the values that a statement draws, and the most entries that it may take
    INSERT: (1, 1),
    f"{INSERT} RETURNING id": (1, 1),
    f"{INSERT}, (1), (2), (3), (4)": (5, 1),
    f"{INSERT} ON CONFLICT DO NOTHING": (1, 2),
    "INSERT INTO sharded (n) VALUES (0)": (1, 1),
    "INSERT INTO t (n) SELECT generate_series(1, 3000)": (3000, 2),
    "SELECT nextval('t_id_seq')": (1, 1),
    "SELECT max(nextval('t_id_seq')) FROM generate_series(1, 500)": (500, 1),
    "SELECT max(drawn()) FROM generate_series(1, 100)": (100, 8),
    "INSERT INTO audited VALUES (0)": (1, 2),
    "INSERT INTO audited SELECT generate_series(1, 100)": (100, 8),
    f"DO $$ BEGIN FOR i IN 1..100 LOOP {INSERT}; END LOOP; END $$": (100, 8),
}


class CountingStore(StandaloneStore):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.entries: list[object] = []

    def apply(self, entry: bytes, time_ms: int = 0) -> str:
        self.entries.append(SQL.decode(entry))
        return super().apply(entry, time_ms)


async def two_nodes(folder: Path) -> tuple[CountingStore, SqlSession, SqlSession]:
    store = CountingStore(folder)
    here, there = [await Sessions(store).begin("freecloud", "freecloud", {}) for _ in range(2)]
    for text in SCHEMA:
        await say(here, text)
    return store, here, there


async def run(session: SqlSession, text: str) -> int:
    """Run a statement, on the fast path if possible, and return the last value that it drew."""
    await ask(session, await session.prepare(text, ()))
    ((value,),) = await say(session, "SELECT lastval()")
    assert isinstance(value, int)
    return value


@pytest.mark.parametrize("text", DRAWS)
async def test_nodes_in_turn_get_consecutive_values_with_few_entries(tmp_path: Path, text: str) -> None:
    store, here, there = await two_nodes(tmp_path)
    count, entries_max = DRAWS[text]
    for turn, session in enumerate((here, there, here), 1):
        store.entries.clear()
        assert await run(session, text) == turn * count
        assert len(store.entries) <= entries_max
        assert await say(there, "SELECT last_value FROM t_id_seq") == [(turn * count,)]


async def mispredict(here: SqlSession, there: SqlSession, sequence: str = "t_id_seq") -> None:
    """Draw `STREAK + 2` values, so that `here` expects the next one to be the last of them."""
    for session in [here] * (STREAK + 1) + [there]:
        await say(session, f"SELECT nextval('{sequence}')")


NEXT = STREAK + 3

MISPREDICTED = [  # the columns after `id`, the rest of the INSERT, its result, the rows, and the entries
    ("n int", "(n) VALUES (0)", [], [(NEXT, 0)], 1),
    ("n int", "(n) VALUES (0), (1) RETURNING n, id, *", [(0, NEXT, NEXT, 0), (1, NEXT + 1, NEXT + 1, 1)], None, 1),
    ("n int CHECK (n = 0)", "(n) SELECT 0 RETURNING id", [(NEXT,)], [(NEXT, 0)], 1),
    ("n int", "(n) VALUES (0) RETURNING id * 2", [(2 * NEXT,)], [(NEXT, 0)], 2),
    ("n int", "(n) VALUES (0) RETURNING lastval()", [(NEXT,)], [(NEXT, 0)], 2),
    ("n int", "(n) VALUES (currval('u_id_seq'))", [], [(NEXT, NEXT)], 2),
    ("n int", "(n) VALUES (nextval('u_id_seq'))", [], [(NEXT, NEXT + 1)], 2),
    ("n int GENERATED ALWAYS AS (-id) STORED", "DEFAULT VALUES", [], [(NEXT, -NEXT)], 2),
    ("n int CHECK (id > 0)", "(n) VALUES (0)", [], [(NEXT, 0)], 2),
]


@pytest.mark.parametrize("case", MISPREDICTED, ids=lambda case: f"{case[0]} {case[1]}")
async def test_a_commit_corrects_values_that_nothing_depends_on(
    tmp_path: Path, case: tuple[str, str, list[object], list[object] | None, int]
) -> None:
    columns, rest, returned, rows, entries = case
    store, here, there = await two_nodes(tmp_path)
    await say(here, f"CREATE TABLE u (id serial PRIMARY KEY, {columns})")
    await mispredict(here, there, "u_id_seq")
    store.entries.clear()
    if returned:
        assert await say(here, f"INSERT INTO u {rest}") == returned
    else:
        await run(here, f"INSERT INTO u {rest}")
    assert len(store.entries) == entries
    assert await say(there, "SELECT * FROM u ORDER BY id") == (rows or [(NEXT, 0), (NEXT + 1, 1)])
    assert await say(here, "SELECT currval('u_id_seq') = last_value FROM u_id_seq") == [(True,)]


@pytest.mark.parametrize(
    ("change", "sqlstate"),
    [
        (f"INSERT INTO t VALUES ({NEXT}, 0)", "23505"),
        (f"ALTER TABLE t ADD CHECK (id < {NEXT})", "23514"),
        (f"ALTER SEQUENCE t_id_seq MAXVALUE {NEXT - 1}", "2200H"),
        (f"ALTER SEQUENCE t_id_seq AS bigint RESTART {2**31 + 1 - NEXT}", "22003"),
    ],
)
async def test_a_value_fails_even_if_the_predicted_one_would_not(tmp_path: Path, change: str, sqlstate: str) -> None:
    _, here, there = await two_nodes(tmp_path)
    await say(here, change)
    await mispredict(here, there)
    assert await refusal(here, INSERT) == sqlstate


async def test_a_commit_does_not_correct_cached_values(tmp_path: Path) -> None:
    _, here, there = await two_nodes(tmp_path)
    await say(here, "ALTER SEQUENCE t_id_seq CACHE 2")
    for session in [here] * (2 * STREAK + 1) + [there]:
        theirs = await run(session, "SELECT nextval('t_id_seq')")
    returned = await say(here, f"{INSERT}, (1) RETURNING id")
    assert {(theirs,), (theirs + 1,)}.isdisjoint(returned)
    assert await say(there, "SELECT id FROM t ORDER BY id") == returned


async def test_an_insert_beside_an_open_one_takes_one_entry_and_waits_only_for_its_own_value(tmp_path: Path) -> None:
    store, here, there = await two_nodes(tmp_path)
    opener = await here.state.shared.begin("freecloud", "freecloud", {})
    for text in ("BEGIN", INSERT):
        await say(opener, text)
    store.entries.clear()
    assert (await run(here, INSERT), len(store.entries)) == (2, 1)
    await mispredict(here, there)
    await say(opener, f"INSERT INTO t VALUES ({NEXT + 1}, 0), ({NEXT + 3}, 0)")
    assert await run(here, INSERT) == NEXT + 2
    async with trio.open_nursery() as nursery:
        nursery.start_soon(say, here, INSERT)
        while not here.state.tools.runner.waits_for:
            await trio.testing.wait_all_tasks_blocked()
        await say(opener, "ROLLBACK")
    assert await say(here, "SELECT id FROM t ORDER BY id") == [(2,), (NEXT + 2,), (NEXT + 3,)]


@pytest.mark.parametrize("begin", ["BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"])
async def test_open_transactions_get_values_in_the_order_of_their_statements(tmp_path: Path, begin: str) -> None:
    _, here, there = await two_nodes(tmp_path)
    for session in (here, there):
        await say(session, begin)
    assert [await run(session, INSERT) for session in (here, there) * 5] == list(range(1, 11))


@pytest.mark.parametrize("level", [None, MINIMUM_LEVEL])
async def test_concurrent_statements_get_distinct_values_above_all_finished_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, level: int | None
) -> None:
    monkeypatch.setattr(GATE, "_read_level", lambda: level)
    _, here, there = await two_nodes(tmp_path)
    await say(here, "ALTER SEQUENCE t_id_seq CACHE 1")
    finished: list[int] = []
    texts = [text for text, (count, _) in DRAWS.items() if count <= 5] * 3

    async def keep_drawing(session: SqlSession) -> None:
        for text in texts:
            before = max(finished, default=0)
            finished.append(value := await run(session, text))
            assert value > before

    async with trio.open_nursery() as nursery:
        for node in (here.state.shared, there.state.shared) * 2:
            nursery.start_soon(keep_drawing, await node.begin("freecloud", "freecloud", {}))
    assert len(set(finished)) == len(finished)
    assert await say(here, "SELECT last_value FROM t_id_seq") == [(4 * sum(DRAWS[text][0] for text in texts),)]


@pytest.mark.parametrize("seed", range(3))
async def test_lagging_nodes_and_lost_leaders_repeat_or_lower_no_value(tmp_path: Path, seed: int) -> None:
    log = Log(random.Random(seed), 0.0)
    nodes = [Sessions(Replica(tmp_path / name, log)) for name in "ab"]
    sessions = [await node.begin("freecloud", "freecloud", {}) for node in nodes * 2]
    for text in SCHEMA:
        await say(sessions[0], text)
    log.catch_up_all()
    log.fault, finished, inserted = 0.05, list[int](), set[object]()

    async def keep_drawing(session: SqlSession) -> None:
        for text in [INSERT, f"{INSERT} RETURNING id", "SELECT nextval('t_id_seq')", LOOP] * 5:
            before = max(finished, default=0)
            with suppress(NoQuorumError, OutcomeUnknown, UnavailableError):
                finished.append(value := await run(session, text))
                assert value > before
                if INSERT in text:
                    inserted.add((value,))

    async with trio.open_nursery() as nursery:
        for session in sessions:
            nursery.start_soon(keep_drawing, session)
    assert len(set(finished)) == len(finished) > 20
    log.fault = 0.0
    assert inserted <= set(await say(sessions[0], "SELECT id FROM t"))


@pytest.mark.parametrize(("table", "entries_max"), [("t", 3), ("audited", 10)])
async def test_copy_needs_no_entry_for_each_row(tmp_path: Path, table: str, entries_max: int) -> None:
    store, here, there = await two_nodes(tmp_path)
    store.entries.clear()
    execution = await here.execute(await here.prepare(f"COPY {table} (n) FROM STDIN", ()), ())
    assert isinstance(execution.copy, FromClient)
    await execution.copy.write(b"0\n" * 600)
    await execution.copy.finish()
    await here.finish()
    assert len(store.entries) <= entries_max
    assert await run(there, INSERT) == 601


@pytest.mark.parametrize("text", [INSERT, f"{INSERT} RETURNING id"])
async def test_a_failed_insert_uses_up_its_value(tmp_path: Path, text: str) -> None:
    _, here, _ = await two_nodes(tmp_path)
    await say(here, "INSERT INTO t VALUES (1, 0), (2, 0)")
    for _ in range(2):
        with pytest.raises(SqlError, match="duplicate key"):
            await run(here, text)
    assert await run(here, text) == 3


async def test_a_temporary_table_reserves_the_values_of_a_stored_sequence(tmp_path: Path) -> None:
    _, here, there = await two_nodes(tmp_path)
    await say(here, "CREATE TEMPORARY TABLE own (LIKE t INCLUDING DEFAULTS)")
    assert [await run(here, "INSERT INTO own (n) VALUES (0)"), await run(there, INSERT)] == [1, 2]


async def test_an_update_that_waited_draws_after_the_one_before_it(tmp_path: Path) -> None:
    _, here, _ = await two_nodes(tmp_path)
    waiter = await here.state.shared.begin("freecloud", "freecloud", {})
    update = "UPDATE t SET n = nextval('t_id_seq')"
    for text in (INSERT, "BEGIN", update):
        await say(here, text)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(say, waiter, update)
        while not waiter.state.tools.runner.waits_for:
            await trio.testing.wait_all_tasks_blocked()
        value = await run(here, update)
        await say(here, "COMMIT")
    assert await say(here, "SELECT n FROM t") == [(value + 1,)]


async def test_a_loop_drops_its_spare_values_once_another_session_has_drawn(tmp_path: Path) -> None:
    _, here, _ = await two_nodes(tmp_path)
    looper = await here.state.shared.begin("freecloud", "freecloud", {})
    body = f"FOR i IN 1..5 LOOP {INSERT}; END LOOP; UPDATE audited SET n = 2; {INSERT};"
    for text in ("INSERT INTO audited VALUES (0)", "BEGIN", "UPDATE audited SET n = 1"):
        await say(here, text)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(say, looper, f"DO $$ BEGIN {body} END $$")
        while not looper.state.tools.runner.waits_for:
            await trio.testing.wait_all_tasks_blocked()
        value = await run(here, INSERT)
        await say(here, "COMMIT")
    assert await say(looper, "SELECT lastval()") == [(value + 1,)]


async def test_with_cache_each_session_takes_a_block(tmp_path: Path) -> None:
    store, here, there = await two_nodes(tmp_path)
    await say(here, "ALTER SEQUENCE t_id_seq CACHE 4")
    assert [await run(session, INSERT) for session in (here, there, here)] == [1, 5, 2]
    store.entries.clear()
    assert await run(there, "SELECT nextval('t_id_seq')") == 6
    assert not store.entries
    await say(here, f"{INSERT}, (1), (2)")
    assert await say(here, "SELECT id FROM t ORDER BY id") == [(1,), (2,), (3,), (4,), (5,), (9,)]
    assert await say(here, "SELECT cache_size, last_value FROM pg_sequences") == [(4, 12)]


async def test_during_an_upgrade_cache_is_accepted_and_loops_keep_their_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(GATE, "_read_level", lambda: MINIMUM_LEVEL)
    _, here, there = await two_nodes(tmp_path)
    await say(here, "ALTER SEQUENCE t_id_seq CACHE 4")
    values = [await run(session, "INSERT INTO audited SELECT generate_series(1, 5)") for session in (here, there, here)]
    assert values == sorted(set(values))


async def test_limits_and_cycles_hold_for_many_values_at_once(tmp_path: Path) -> None:
    _, here, there = await two_nodes(tmp_path)
    await say(here, "CREATE SEQUENCE down INCREMENT -2 MINVALUE -5 CYCLE")
    found = await say(there, "SELECT nextval('down') FROM generate_series(1, 7)")
    assert [value for (value,) in found] == [-1, -3, -5, -1, -3, -5, -1]
    await say(here, "ALTER SEQUENCE t_id_seq MAXVALUE 2")
    assert await refusal(there, f"{INSERT}, (1), (2)") == "2200H"
