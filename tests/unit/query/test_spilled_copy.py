"""A COPY whose rows outgrow memory keeps them in an encrypted file, and behaves like a small one."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

import pytest

from query.errors import SqlError
from query.execution.writing import constraints
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.spill.files import MIB, SpillLimits
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import refusal, say
from tests.unit.query.in_process_worker import hand_over_all
from tests.unit.query.test_spill import unnamed

ROWS = 3000
TABLE = "CREATE TABLE t (id int PRIMARY KEY, note text)"
TOTALS = "SELECT count(*), max(id) FROM t"


def lines(numbers: Iterable[int] = range(ROWS)) -> bytes:
    return b"".join(b"%d\t%b\n" % (number, b"secret" * 40) for number in numbers)


async def copy(session: SqlSession, sent: bytes, table: str = "t") -> None:
    try:
        execution = await session.execute(await session.prepare(f"COPY {table} FROM STDIN", ()), (), is_last=True)
        assert execution.copy is not None
        await execution.copy.write(sent)  # type: ignore[union-attr]
        await execution.copy.finish()  # type: ignore[union-attr]
        await session.finish()
    except SqlError:
        session.fail()
        raise


@pytest.fixture(params=["here", "in the worker"])
def store(tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> StandaloneStore:
    if request.param != "here":
        hand_over_all(monkeypatch, to_and_fro=True)
        monkeypatch.setattr("query.worker.session.WorkerSession.copied_together", 1024)
    made = StandaloneStore(tmp_path)
    made.spill.limits = SpillLimits(sort_bytes=MIB)
    return made


async def begin(store: StandaloneStore) -> SqlSession:
    return await Sessions(store).begin("freecloud", "freecloud", {})


@pytest.mark.parametrize("isolation", ["READ COMMITTED", "REPEATABLE READ"])
async def test_rows_on_disk_are_encrypted_and_can_be_changed(
    store: StandaloneStore, tmp_path: Path, isolation: str
) -> None:
    session = await begin(store)
    await say(session, TABLE)
    await say(session, f"BEGIN ISOLATION LEVEL {isolation}")
    await copy(session, lines())
    (file,) = unnamed(tmp_path)
    assert len(written := file.read_bytes()) > ROWS * 100
    assert b"secret" not in written
    assert not list(tmp_path.glob("spill-*"))
    await say(session, "UPDATE t SET note = 'changed' WHERE id = 1")
    await say(session, "DELETE FROM t WHERE id = 2")
    await say(session, "COMMIT")
    assert await say(session, TOTALS) == [(ROWS - 1, ROWS - 1)]
    assert await say(session, "SELECT id FROM t WHERE note = 'changed'") == [(1,)]
    assert not unnamed(tmp_path)
    assert not store.spill.used_bytes


@pytest.mark.parametrize(("last", "sqlstate"), [(b"7\tagain\n", "23505"), (b"seven\tbad\n", "22P02")])
async def test_a_wrong_last_line_stores_nothing(store: StandaloneStore, last: bytes, sqlstate: str) -> None:
    session = await begin(store)
    await say(session, TABLE)
    with pytest.raises(SqlError) as raised:
        await copy(session, lines() + last)
    assert raised.value.sqlstate == sqlstate
    assert await say(session, TOTALS) == [(0, None)]
    await copy(session, lines(range(10)))
    assert await say(session, TOTALS) == [(10, 9)]


async def test_a_savepoint_takes_back_rows_on_disk(store: StandaloneStore) -> None:
    session = await begin(store)
    for text in (TABLE, "BEGIN", "INSERT INTO t VALUES (-1, 'kept')", "SAVEPOINT s"):
        await say(session, text)
    await copy(session, lines())
    await say(session, "ROLLBACK TO s")
    await copy(session, lines(range(5)))
    await say(session, "COMMIT")
    assert await say(session, TOTALS) == [(6, 4)]


async def test_schema_changes_see_rows_on_disk(store: StandaloneStore) -> None:
    session = await begin(store)
    for text in ("CREATE TABLE t (id int, note text)", "BEGIN"):
        await say(session, text)
    await copy(session, lines())
    await say(session, "SAVEPOINT s")
    assert await refusal(session, "ALTER TABLE t ADD UNIQUE (note)") == "23505"
    await say(session, "ROLLBACK TO s")
    for action in ("ADD PRIMARY KEY (id)", "ADD more int", "ALTER id TYPE text"):
        await say(session, f"ALTER TABLE t {action}")
    await say(session, "COMMIT")
    assert await say(session, TOTALS) == [(ROWS, "999")]


async def test_a_temporary_table_keeps_its_rows_on_disk_until_it_is_dropped(
    store: StandaloneStore, tmp_path: Path
) -> None:
    session = await begin(store)
    await say(session, TABLE)
    await say(session, "CREATE TEMP TABLE staging (id int, note text)")
    await copy(session, lines(), "staging")
    await copy(session, lines(range(ROWS, 2 * ROWS)))
    await say(session, "INSERT INTO t SELECT * FROM staging")
    assert unnamed(tmp_path)
    await say(session, "DROP TABLE staging")
    assert not unnamed(tmp_path)
    assert await say(session, TOTALS) == [(2 * ROWS, 2 * ROWS - 1)]


async def test_the_file_counts_towards_the_spill_limit(store: StandaloneStore) -> None:
    session = await begin(store)
    spill = store.spill
    spill.limits = replace(spill.limits, bytes_max=MIB)
    await say(session, TABLE)
    with pytest.raises(SqlError, match="sql_spill_mib"):
        await copy(session, lines(range(2 * ROWS)))
    assert await say(session, TOTALS) == [(0, None)]


async def test_the_store_checks_keys_that_were_too_many_to_lock(
    store: StandaloneStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    session = await begin(store)
    monkeypatch.setattr(constraints, "LOCKED_ROWS_MAX", 100)
    other = await session.state.shared.begin("freecloud", "freecloud", {})
    for text in (TABLE, "BEGIN"):
        await say(session, text)
    await copy(session, lines())
    await say(other, "INSERT INTO t VALUES (1234, 'first')")
    with pytest.raises(SqlError) as raised:
        await say(session, "COMMIT")
    assert (raised.value.sqlstate, raised.value.detail) == ("23505", "Key (id)=(1234) already exists.")
    assert await say(other, TOTALS) == [(1, 1234)]


@pytest.mark.parametrize("then", ["COMMIT", TOTALS])
async def test_rows_that_fill_several_files_are_all_kept(
    store: StandaloneStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, then: str
) -> None:
    monkeypatch.setattr("query.execution.uncommitted.encoded_rows.FILE_BYTES", 1)
    session = await begin(store)
    for text in (TABLE, "BEGIN"):
        await say(session, text)
    await copy(session, lines())
    for text in (then, "COMMIT"):
        await say(session, text)
    assert await say(session, TOTALS) == [(ROWS, ROWS - 1)]
    assert not unnamed(tmp_path)


async def test_a_new_foreign_key_finds_copied_rows_by_an_index(store: StandaloneStore) -> None:
    session = await begin(store)
    for text in ("BEGIN", "CREATE TABLE t (id int, note text)", "CREATE TABLE child AS SELECT 7 AS id"):
        await say(session, text)
    await copy(session, lines())
    await say(session, "ALTER TABLE t ADD PRIMARY KEY (id)")
    await say(session, "ALTER TABLE child ADD FOREIGN KEY (id) REFERENCES t")
    ((oid,),) = await say(session, "SELECT 't'::regclass::int")
    (step,) = session.state.connection.sqlite.execute(f"EXPLAIN QUERY PLAN SELECT * FROM t{oid} WHERE c1 = 7")
    assert "USING INDEX" in str(step[3])


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK", "an error"])
async def test_a_transaction_ends_while_a_query_reads_rows_on_disk(store: StandaloneStore, end: str) -> None:
    session = await begin(store)
    for text in (TABLE, "BEGIN"):
        await say(session, text)
    await copy(session, lines())
    await say(session, "DECLARE c CURSOR WITH HOLD FOR SELECT id FROM t")
    assert await say(session, "FETCH 1 c") == [(0,)]
    await (await session.execute(await session.prepare("SELECT * FROM t", ()), ())).fetch(1)
    if end == "an error":
        session.fail()
    await say(session, "COMMIT" if end == "COMMIT" else "ROLLBACK")
    assert "spill" not in session.state.connection.sqlite.db_names()
    if end == "COMMIT":
        assert await say(session, "FETCH 1 c") == [(1,)]
    assert await say(session, "SELECT count(*) FROM t") == [(ROWS if end == "COMMIT" else 0,)]
