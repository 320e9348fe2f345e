"""A real PostgreSQL holds shards beside nodes, and instead of them."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import msgpack
import pytest

from mesh.errors import ConflictError
from query.errors import SqlUnavailable
from query.shards.holding import instance_pool
from query.shards.holding.instance import InstanceCopy, schema_of
from query.shards.messages import Erase, Erased, Measure, Poll
from tests.attached import attach, detach
from tests.e2e.cluster import wait_until
from tests.e2e.engine import PASSWORD, Engine, engine_in
from tests.postgres import START_S_MAX
from tests.tiers import sized
from tests.unit.query.clients import refusal, say
from tests.unit.query.holding.rig import ALL, Rig, check_values_and_filters, rig_in, run_history

pytestmark = pytest.mark.slow

NODE, PG = "node-1", "pg:free"
MIB = 1024 * 1024
SCHEMAS = "SELECT nspname::text FROM pg_namespace WHERE nspname LIKE 'freecloud%' ORDER BY 1"


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Engine]:
    with engine_in(tmp_path_factory.mktemp("engine")) as made:
        made.ask("CREATE DATABASE held OWNER tenant TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'")
        yield made


@pytest.fixture
def database(engine: Engine) -> str:
    """Return the name of an empty database whose encoding has few characters."""
    for (schema,) in engine.ask(SCHEMAS, "held"):
        engine.ask(f"DROP SCHEMA {schema} CASCADE", "held")
    return "held"


def attached(rig: Rig, engine: Engine, database: str, size: int = 100 * MIB) -> InstanceCopy:
    """Attach the database, and return a second writer's access to it."""
    return InstanceCopy(attach(rig.store, "free", engine.url(database), size), rig.store.instance_urls)


def kill_and_restart(engine: Engine) -> None:
    data = engine.server.socket_folder / "cluster"
    postmaster = int((data / "postmaster.pid").read_text().split()[0])
    os.kill(postmaster, signal.SIGSTOP)  # so that it starts no further process
    children = Path(f"/proc/{postmaster}/task/{postmaster}/children").read_text().split()
    for process in (*map(int, children), postmaster):
        with suppress(ProcessLookupError):
            os.kill(process, signal.SIGKILL)
    start = [engine.server.programs / "pg_ctl", "start", "--wait", "--pgdata", data, "--log", data / "restart.log"]
    owner = {"user": data.stat().st_uid, "group": data.stat().st_gid, "cwd": data}
    (data / "postmaster.pid").unlink()  # the killed process may not have been reaped
    for lock in engine.server.socket_folder.glob(".s.PGSQL.*.lock"):
        lock.unlink()
    wait_until(
        "PostgreSQL has restarted",
        lambda: subprocess.run(start, stdout=subprocess.DEVNULL, timeout=START_S_MAX, **owner).returncode == 0,
        START_S_MAX,
    )


async def test_values_of_every_stored_type_are_returned_and_filtered(
    tmp_path: Path, engine: Engine, database: str
) -> None:
    async with rig_in(tmp_path, 1) as rig:
        attached(rig, engine, database)
        await check_values_and_filters(rig, PG)


async def test_it_answers_for_stopped_nodes_and_is_erased_when_detached(
    tmp_path: Path, engine: Engine, database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(instance_pool, "IDLE_S", 0.2)
    async with rig_in(tmp_path, 1) as rig:
        await rig.create()
        await rig.fill(1, 1500, width=200)
        rig.store.drain()
        attached(rig, engine, database)
        rig.place(NODE, PG)
        assert rig.ask(PG, Measure()) == rig.ask(NODE, Measure())
        rig.store.stop_holder(NODE)
        await rig.both("UPDATE @ SET v = 'new' WHERE id = 7")
        assert await say(rig.session, "SELECT count(*), min(v) FROM t") == [(1500, "new")]
        assert await refusal(rig.session, "INSERT INTO t VALUES (9, 0)") == "23505"
        rig.store.start_holder(NODE)
        detach(rig.store, "free", only_mark=True)
        with pytest.raises(ConflictError, match="still in use"):
            rig.ask(PG, Erase())
        rig.place(NODE)
        assert rig.ask(PG, Erase()) == Erased()
        rig.store.drain()
        assert engine.ask(SCHEMAS, database) == [] and rig.check(NODE) is None
        sessions = f"SELECT pid FROM pg_stat_activity WHERE datname = '{database}' AND usename = 'tenant'"
        wait_until("the idle connections are closed", lambda: not engine.ask(sessions))


async def test_a_kill_during_a_drain_loses_no_row(tmp_path: Path, engine: Engine, database: str) -> None:
    async with rig_in(tmp_path, 1) as rig:
        schema = schema_of(attached(rig, engine, database).instance)
        await rig.create()
        await rig.fill(1, 100)
        rig.place(PG)
        await rig.fill(101, 400, width=10_000)
        await rig.both("UPDATE @ SET v = 'new' WHERE id < 50")
        with ThreadPoolExecutor(1) as pool, engine.admin(database) as blocker:
            # The second transaction of the drain waits for this uncommitted row.
            blocker.execute(f"BEGIN; INSERT INTO {schema}.t{rig.table().oid} VALUES (400, 0, 0, 0)")
            draining = pool.submit(rig.store.drain)
            wait_until("the drain waits", lambda: engine.ask("SELECT pid FROM pg_locks WHERE NOT granted"))
            kill_and_restart(engine)
            blocker.close()
            draining.result()
        assert rig.check(PG) is None
        rig.store.drain()
        kill_and_restart(engine)  # the server does not wait for its log unless a transaction asks it to
        assert (rig.marks, rig.check(PG)) == (0, None)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", range(sized(1, full=4)))
@pytest.mark.usefixtures("small_steps", "failing_writes")
async def test_every_accepted_read_is_right_amid_moves_stops_and_failed_writes(
    tmp_path: Path, engine: Engine, database: str, seed: int
) -> None:
    async with rig_in(tmp_path, 2) as rig:
        attached(rig, engine, database)
        outcomes = await run_history(rig, (PG, NODE, "node-2"), seed, 120)
        assert outcomes["read"] > outcomes["refused"]


async def test_a_writer_with_an_old_state_is_fenced(tmp_path: Path, engine: Engine, database: str) -> None:
    async with rig_in(tmp_path, 1) as rig:
        other = attached(rig, engine, database)
        empty = other.state()
        await rig.create()
        rig.place(PG)
        old = other.state()
        await rig.fill(1, 10)
        rig.store.drain()
        for state in (empty, old):
            with pytest.raises(ConflictError):
                other.write(state, replace(state, changes=state.changes + 1, tables=()), ())
        other.close()
        assert rig.check(PG) is None


@pytest.mark.nightly
async def test_its_size_is_kept_and_deleted_rows_make_room(tmp_path: Path, engine: Engine, database: str) -> None:
    random_text = "(SELECT string_agg(md5(g || '.' || n), '') FROM generate_series(1, 30) n)"
    rows = "INSERT INTO @ SELECT g, g, " + random_text + " FROM generate_series({}, {}) g"
    async with rig_in(tmp_path, 1) as rig:
        attached(rig, engine, database, MIB // 2)
        await rig.create()
        await rig.both(rows.format(1, 200))
        rig.place(PG)
        await rig.both(rows.format(201, 450))
        rig.store.drain()
        report = rig.poll(PG)
        assert report.is_full and 'instance "free" is full' in report.problem and report.used_bytes <= MIB // 2
        assert (rig.marks, rig.check(PG)) == (250, None)
        await rig.both("DELETE FROM @ WHERE id <= 200")
        wait_until("the rows fit", lambda: rig.store.drain() or rig.marks == 0)
        assert rig.check(PG) is None and rig.poll(PG).used_bytes <= MIB // 2


@pytest.mark.nightly
@pytest.mark.parametrize(
    "harm",
    [
        "DROP TABLE {schema}.t{oid}",
        "DROP TABLE {schema}.copy_state",
        "DROP SCHEMA {schema} CASCADE",
        "UPDATE {schema}.copy_state SET state = 'x'",
    ],
)
async def test_a_harmed_schema_is_copied_again(tmp_path: Path, engine: Engine, database: str, harm: str) -> None:
    async with rig_in(tmp_path, 1) as rig:
        schema = schema_of(attached(rig, engine, database).instance)
        await rig.create()
        await rig.fill(1, 20)
        rig.place(NODE, PG)
        engine.ask(harm.format(schema=schema, oid=rig.table().oid), database)
        assert rig.check(PG) is not None
        rig.store.drain()
        assert rig.check(PG) is None


@pytest.mark.nightly
async def test_a_table_may_be_wider_than_a_page(tmp_path: Path, engine: Engine, database: str) -> None:
    async with rig_in(tmp_path, 1) as rig:
        attached(rig, engine, database)
        await rig.create("k int PRIMARY KEY" + "".join(f", v{n} numeric DEFAULT 1234567890.{n}" for n in range(600)))
        await rig.both("INSERT INTO @ (k) VALUES (1), (2)")
        rig.place(PG)
        await rig.both("ALTER TABLE @ ADD COLUMN last text UNIQUE")
        await rig.both("UPDATE @ SET last = 'x' WHERE k = 1")
        rig.store.drain()
        assert (rig.marks, rig.check(PG)) == (0, None)
        assert msgpack.unpackb(rig.ask(PG, replace(rig.request(ALL), columns=(602,))).rows)[0][3:] == ["x"]


async def test_a_refused_login_is_an_unavailable_holder(tmp_path: Path, engine: Engine) -> None:
    async with rig_in(tmp_path, 1) as rig:
        attach(rig.store, "free", engine.url(password=PASSWORD + "!"), MIB)
        await rig.create()
        for request in (Poll(0, 0), rig.request()):
            with pytest.raises(SqlUnavailable, match=r'"free" is not available.*authentication failed') as raised:
                rig.ask(PG, request)
            assert raised.value.sqlstate == "57P03" and PASSWORD not in str(raised.value)
