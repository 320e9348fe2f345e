"""What does not fit into a statement's memory goes to the disk: sealed, bounded, and gone with it."""

from __future__ import annotations

import errno
import os
import random
import signal
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest
import trio

from daemon.config.limits import NodeLimits
from query.errors import SqlError
from query.execution.fairness import SlowStatements
from query.execution.uncommitted.uninterruptible_writes import UninterruptibleWrites
from query.limits import Limit
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.spill.connections import Connections
from query.spill.files import BLOCK_BYTES, MIB, SEALED_BYTES, Spill, SpillFile, SpillLimits
from tests.e2e.cluster import wait_until
from tests.standalone_store import StandaloneStore
from tests.unit.daemon.test_database import served
from tests.unit.query.clients import refusal, say

COUNT = 6000


def wide(count: int = COUNT, words: int = 150) -> str:
    """The numbers below `count` in disorder, each with a long text."""
    return f"SELECT n * 7919 % {count} AS k, repeat('secret', {words}) AS t FROM generate_series(1, {count}::int8) n"


ENDLESS = wide(10**12)


def unnamed(folder: Path, process: str = "self") -> list[Path]:
    """Ways to the files without a name that are open there."""
    found = []
    for descriptors in Path("/proc").glob(f"{process}/fd"):
        with suppress(OSError):  # another user's, or gone meanwhile
            for link in descriptors.iterdir():
                with suppress(FileNotFoundError):
                    if link.readlink().is_relative_to(folder) and not link.stat().st_nlink:
                        found.append(link)
    return found


async def short_of_memory(folder: Path, **limits: int) -> SqlSession:
    store = StandaloneStore(folder)
    store.spill.limits = replace(SpillLimits(sort_bytes=MIB), **limits)
    return await Sessions(store).begin("freecloud", "freecloud", {})


def test_a_file_gives_what_was_written_wherever_that_was(tmp_path: Path) -> None:
    rng, model = random.Random(1), bytearray(200_000)
    file = SpillFile(Spill(tmp_path, SpillLimits()), 5 * BLOCK_BYTES)
    for _ in range(300):
        offset, payload = rng.randrange(180_000), rng.randbytes(rng.choice((1, 100, BLOCK_BYTES, 10_000)))
        file.write(payload, offset)
        model[offset : offset + len(payload)] = payload
        offset, count = rng.randrange(180_000), rng.randrange(15_000)
        assert file.read(count, offset) == model[offset : offset + count]
    assert unnamed(tmp_path) and not list(tmp_path.iterdir())
    del file
    assert not unnamed(tmp_path)


def test_the_same_bytes_never_look_the_same_and_an_old_block_is_noticed(tmp_path: Path) -> None:
    file, seen = SpillFile(Spill(tmp_path, SpillLimits()), 0), []
    for _ in range(2):
        file.clear()
        for _ in range(2):
            file.write(bytes(2 * BLOCK_BYTES), 0)
            seen.append(unnamed(tmp_path)[0].read_bytes())
    assert len({each[begin : begin + 16] for each in seen for begin in (0, SEALED_BYTES)}) == 8
    unnamed(tmp_path)[0].write_bytes(seen[-2])
    with pytest.raises(SqlError, match="temporary file is corrupt"):
        file.read(1, 0)


@pytest.mark.parametrize(
    "query",
    [
        f"{wide()} ORDER BY k",
        f"SELECT DISTINCT k, t FROM ({wide()}) w",
        f"SELECT min(k), min(t) FROM ({wide()}) w GROUP BY t || k",
        f"WITH w AS MATERIALIZED ({wide()}) SELECT a.k, b.t FROM w a JOIN w b USING (k)",
        f"{wide()} UNION {wide()}",
    ],
    ids=["sort", "distinct", "groups", "materialized", "union"],
)
async def test_a_query_spills_nothing_in_plain_and_within_the_limit(tmp_path: Path, query: str) -> None:
    session = await short_of_memory(tmp_path)
    execution = await session.execute(await session.prepare(query, ()), (), is_last=True)
    rows = [*await execution.fetch(COUNT - 10)]
    written = b"".join(file.read_bytes() for file in unnamed(tmp_path))
    assert len(written) > MIB and b"secret" not in written
    rows += await execution.fetch(COUNT)
    assert (rows if "ORDER" in query else sorted(rows)) == [(k, "secret" * 150) for k in range(COUNT)]
    assert not unnamed(tmp_path)

    spill = session.state.shared.access.spill
    spill.limits = replace(spill.limits, bytes_max=MIB)
    execution = await session.execute(await session.prepare(query, ()), (), is_last=True)
    with pytest.raises(SqlError, match="sql_spill_mib") as told:
        await execution.fetch(COUNT)
    assert told.value.hint == Limit.SPILL.hint
    assert told.value.sqlstate == "53400" and not spill.used_bytes and not unnamed(tmp_path)


async def test_room_is_left_for_the_ledger_and_the_transaction_keeps_its_rows(tmp_path: Path) -> None:
    session = await short_of_memory(tmp_path, free_bytes_min=1 << 60)
    for text in ("CREATE TABLE t (k int, t text)", "BEGIN ISOLATION LEVEL REPEATABLE READ", f"INSERT INTO t {wide()}"):
        await say(session, text)
    await say(session, "SAVEPOINT s")
    assert await refusal(session, "SELECT * FROM t ORDER BY k") == "53100"
    await say(session, "ROLLBACK TO s")
    with pytest.raises(SqlError, match=r"limit\.sql-disk"):
        await say(session, "SELECT count(DISTINCT t || k) FROM t")
    await say(session, "ROLLBACK TO s")
    assert await say(session, "SELECT count(*) FROM t") == [(COUNT,)]


@pytest.mark.parametrize(("number", "sqlstate"), [(errno.ENOSPC, "53100"), (errno.EIO, "58030")])
async def test_a_failing_disk_is_told(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int, sqlstate: str
) -> None:
    def fail(*_: object) -> int:
        raise OSError(number, os.strerror(number))

    session = await short_of_memory(tmp_path)
    monkeypatch.setattr(os, "pwrite", fail)
    assert await refusal(session, f"{wide()} ORDER BY k") == sqlstate
    assert not unnamed(tmp_path)


async def test_the_views_of_many_changed_tables_stay_in_memory(tmp_path: Path) -> None:
    sqlite = (await short_of_memory(tmp_path, bytes_max=0)).state.connection.sqlite
    for number in range(100):
        sqlite.execute(f"CREATE TEMP VIEW v{number} AS SELECT '{'x' * 5000}'")
    sqlite.execute("BEGIN;" + "".join(f"DROP VIEW v{number};" for number in range(100)) + "ROLLBACK")
    assert sqlite.execute("SELECT count(*) FROM temp.sqlite_schema").get == 100


async def test_a_write_that_must_not_be_ended_does_not_spill(tmp_path: Path) -> None:
    session = await short_of_memory(tmp_path, bytes_max=0)
    writes = UninterruptibleWrites(session.state.connection.sqlite)
    writes.run("CREATE TABLE main.x (t)")
    writes.run_all("INSERT INTO x VALUES (?)", [("secret" * 150,)] * COUNT)
    writes.run_sorting("CREATE INDEX i ON x (t)")
    assert await refusal(session, f"{wide()} ORDER BY k") == "53400"


async def test_a_sort_in_memory_is_made_of_short_runs_between_which_it_can_be_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    session = await short_of_memory(tmp_path, sort_bytes=64 * MIB, bytes_max=0)
    query = f"{wide(20_000)} ORDER BY k"  # 17 MiB
    execution = await session.execute(await session.prepare(query, ()), (), is_last=True)
    assert [row[0] for row in await execution.fetch(20_001)] == list(range(20_000))
    written = []

    def cancel(file: SpillFile, payload: bytes, offset: int) -> None:
        written.append(len(payload))
        if not offset:
            trio.from_thread.run_sync(session.cancel)

    monkeypatch.setattr("query.spill.connections._File.xWrite", cancel)
    monkeypatch.setattr(SlowStatements, "gives", lambda *_: False)  # it is in a thread, however quick the machine is
    assert await refusal(session, query) == "57014"
    assert sum(written) < 5 * MIB


async def test_a_sort_that_spills_can_be_cancelled(tmp_path: Path) -> None:
    session = await short_of_memory(tmp_path)

    async def cancel() -> None:
        await trio.to_thread.run_sync(wait_until, "it spills", lambda: unnamed(tmp_path))
        session.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(cancel)
        assert await refusal(session, f"{ENDLESS} ORDER BY k") == "57014"
    assert not unnamed(tmp_path)


@pytest.mark.parametrize("text", ["FETCH ALL c", "MOVE ALL c", "FETCH LAST c", "COMMIT", f"{ENDLESS} ORDER BY k"])
async def test_what_has_no_end_is_ended_in_time(tmp_path: Path, text: str) -> None:
    session = await short_of_memory(tmp_path)
    for before in ("BEGIN", "SET statement_timeout = 300", f"DECLARE c CURSOR WITH HOLD FOR {ENDLESS}"):
        await say(session, before)
    assert await refusal(session, text) == "57014"
    await say(session, "ROLLBACK")
    assert not unnamed(tmp_path)


async def test_a_held_cursor_goes_both_ways_on_the_disk(tmp_path: Path) -> None:
    session, keys = await short_of_memory(tmp_path), [n * 7919 % COUNT for n in range(1, COUNT + 1)]
    for text in ("BEGIN", f"DECLARE c SCROLL CURSOR WITH HOLD FOR {wide()}", "COMMIT"):
        await say(session, text)
    (file,) = unnamed(tmp_path)
    assert b"secret" not in file.read_bytes()
    ways = {
        "ALL": keys,
        "BACKWARD 2500": keys[:-2501:-1],
        "ABSOLUTE 2001": [keys[2000]],
        "BACKWARD ALL": keys[1999::-1],
    }
    for way, expected in ways.items():
        execution = await session.execute(await session.prepare(f"FETCH {way} c", ()), (), is_last=True)
        assert [row[0] for row in await execution.fetch(COUNT + 1)] == expected
    await session.close()
    assert not unnamed(tmp_path)


async def test_only_a_cursor_that_has_to_keep_its_rows_meets_the_limit(tmp_path: Path) -> None:
    session = await short_of_memory(tmp_path, bytes_max=0)
    declare = f"NO SCROLL CURSOR FOR {wide()}"
    for text in ("BEGIN", f"DECLARE a {declare}", "MOVE ALL a", f"DECLARE b {declare}", "SELECT 1"):
        await say(session, text)
    assert await refusal(session, "MOVE ALL b") == "53400"


@pytest.mark.nightly
@pytest.mark.slow
async def test_a_node_sorts_more_than_its_memory_and_a_killed_process_leaves_nothing(tmp_path: Path) -> None:
    limits = NodeLimits(sql_memory_mib=160, sql_spill_mib=300)
    limits = replace(limits, disk_copies_percent=100, disk_writes_percent=100, disk_lead_percent=100)

    def ask() -> None:
        with node.connect() as connection:
            rows = connection.cursor().stream(f"{wide(40_000, 800)} ORDER BY k".encode())  # 183 MiB
            assert [int(row[0]) for row in rows] == list(range(40_000))
            with pytest.raises(psycopg.errors.ConfigurationLimitExceeded, match="300 MiB"):
                connection.execute(f"{wide(10**9, 8000)} ORDER BY k".encode())
            connection.execute(f"BEGIN; DECLARE c CURSOR FOR {wide(20_000)} ORDER BY k".encode())
            assert unnamed(tmp_path, "[0-9]*")
            os.kill(node.database.statistics().pid, signal.SIGKILL)
            wait_until("the files are gone", lambda: not unnamed(tmp_path, "[0-9]*"))
            connection.close()

    async with served(tmp_path, limits, program=(sys.executable, "-m", "query.process")) as node:
        await trio.to_thread.run_sync(ask)


def test_a_state_file_that_was_replaced_is_a_temporary_sql_error(tmp_path: Path) -> None:
    connections = Connections(str(tmp_path / "replaced.state"), bytes(32), Spill(tmp_path, SpillLimits()))
    with pytest.raises(SqlError, match="cannot open this node's tables") as raised:
        connections.connect()
    assert raised.value.sqlstate == "57P03"
