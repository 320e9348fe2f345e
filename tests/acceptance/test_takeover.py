"""The main node of two dies, `freecloud recover` takes over on the other, and the old main node returns."""

from __future__ import annotations

import json
import random
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from datetime import datetime
from pathlib import Path

import psycopg
import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from daemon.postgres.data_directory import CONTROL_BACKUP_START
from mesh.errors import ConflictError, RefusedError
from tests.acceptance.postgres.test_part_time import is_archived
from tests.acceptance.test_missing_sql_file import voters
from tests.acceptance.test_part_time import ok, refusal
from tests.acceptance.test_replace import advised, said_by_status
from tests.e2e import bank_clients, notes_app
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.dialog import dialog
from tests.e2e.groups import get, put
from tests.e2e.managed_postgres import PATH, connect, wait_for_copies
from tests.e2e.namespaces import missing, network_cluster
from tests.e2e.sql import ask
from tests.e2e.volume_commands import run_volumes
from tests.tools.postgres_mirror import mirror_environment
from tests.tools.schema_check import misfits_printed

pytestmark = [pytest.mark.default_timing, pytest.mark.deadline(900)]

BUCKET = "photos"
SCHEDULE = "snapshots: 1h"
"""With the default, a change would be saved at a time that the tests do not choose."""

TIME = r"\d{4}-\d\d-\d\dT[\d:]{8}Z"
COMPACTED_ENTRIES = 1200
NO_WRITES = psycopg.OperationalError, psycopg.errors.ReadOnlySqlTransaction


def photo(number: int) -> bytes:
    return random.Random(number).randbytes(1_500_000)


@contextmanager
def two_nodes(make=cluster) -> Iterator[tuple[Cluster, Daemon, Daemon]]:
    """Start two nodes with a table, a bucket, PostgreSQL and a volume on the first. Each has the number 1."""
    with scratch() as folder, make(folder) as mesh:
        mesh.environment |= mirror_environment()
        main = mesh.add()
        notes_app.deploy_plain(main, folder, "notes", SCHEDULE)
        second = mesh.add()
        mesh.settle()
        ok(main, "db", "postgres", "create", "first")
        assert wait_for_copies(mesh, 2) == [main, second]
        with connect(main) as session:
            session.execute("CREATE TABLE orders (id int PRIMARY KEY)")
        ok(main, "db", "query", "CREATE TABLE visits (id int PRIMARY KEY)")
        main.client.call("PUT", f"/v1/buckets/{BUCKET}")
        write(main, 1)
        ok(main, "volumes", "snapshot", "notes")
        wait_until("the second node has the source", lambda: any(Home(second.home).bundles.glob("*.bundle")))
        yield mesh, main, second


def write(node: Daemon, number: int) -> None:
    """Store a number in all four places, waiting until each takes writes."""

    def commits() -> bool:
        with suppress(*NO_WRITES), connect(node, connect_timeout=5) as session:
            return bool(session.execute("INSERT INTO orders VALUES (%s) ON CONFLICT DO NOTHING", [number]))
        return False

    insert = f"INSERT INTO visits VALUES ({number}) ON CONFLICT DO NOTHING"  # noqa: S608
    wait_until("SQL takes writes", lambda: ok(node, "db", "query", insert))
    wait_until("files take writes", lambda: put(node, BUCKET, str(number), photo(number)) is None)
    wait_until("PostgreSQL takes writes", commits)
    notes_app.ask(node, "notes", f"/add/{number}")


def sql_and_files(node: Daemon) -> dict[str, list[int]]:
    rows = ok(node, "db", "query", "SELECT id FROM visits ORDER BY id").out
    keys = sorted(int(each["key"]) for each in node.client.get(f"/v1/buckets/{BUCKET}")["objects"])
    assert all(get(node, BUCKET, str(key)) == photo(key) for key in keys)
    return {"sql": [int(each) for each in re.findall(r"^\s*(\d+)\s*$", rows, re.MULTILINE)], "files": keys}


def orders(node: Daemon) -> list[int]:
    with connect(node) as session:
        return [row for (row,) in session.execute("SELECT id FROM orders ORDER BY id")]


def check(node: Daemon, numbers: list[int], notes: list[int]) -> None:
    assert sql_and_files(node) == {"sql": numbers, "files": numbers}
    assert orders(node) == numbers
    assert notes_app.ask(node, "notes", "/notes") == notes


def wait_in_sync(second: Daemon) -> float:
    """Return the present time, to the second, once the node has saved that it was in sync after it."""
    now = int(time.time()) + 1

    def is_saved() -> bool:
        ok(second, "db", "query", "UPDATE visits SET id = id")
        saved = json.loads(Home(second.home).synced.read_text())
        return min(saved["state_ms"], saved["index_ms"], saved["postgres_ms"]) >= now * 1000

    wait_until("the node has checked", is_saved, poll_s=1)
    return now


def wait_without_quorum(node: Daemon) -> None:
    wait_until("no quorum", lambda: not node.status()["quorum"]["has_quorum"])
    wait_until("there is a plan", lambda: node.client.get("/v1/recover").get("takeover_from"))


def seconds(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def check_rejoined(mesh: Cluster, old: Daemon, survivor: Daemon) -> Path:
    """Wait until the old main node is the second, and return the folder in which it has set its changes aside."""
    folder = wait_until("status names it", lambda: re.search(r"files are in (\S+);", said_by_status(old)), limit_s=120)
    mesh.settle()
    mesh.nodes.sort(key=lambda node: node is not survivor)
    assert wait_for_copies(mesh, 2) == [survivor, old]
    wait_until("the survivor knows", lambda: f"{old.name} has set aside changes" in said_by_status(survivor))
    (kept,) = survivor.client.get(PATH)["kept_copies"]
    assert str(Home(old.home).postgres / kept["id"]) in said_by_status(old) and Path(kept["path"]).is_dir()
    assert f"{old.name} keeps a former folder of the volume notes/data" in said_by_status(survivor)
    assert survivor.status()["quorum"]["leader"] == survivor.name
    return Path(folder[1])


def test_the_second_takes_over_and_the_old_main_node_sets_its_later_writes_aside() -> None:
    with two_nodes() as (mesh, main, second):
        mesh_id = second.status()["mesh"]["id"]
        assert "nothing to recover" in refusal(second, "recover", "--yes", mesh_id)
        with pytest.raises(RefusedError, match="n1 answers"):
            second.client.get("/v1/takeover")
        write(main, 2)
        in_sync_at = wait_in_sync(second)
        second.destroy()
        parted_at = time.time()
        write(main, 3)
        main.destroy()
        assert second.up().status == 0
        wait_without_quorum(second)

        with dialog(second, *advised(said_by_status(second), "recover")) as user:
            user.answer(r"type the mesh ID \(\w+\)", mesh_id)
            began = time.monotonic()
            assert user.finish() == 0, user.shown
        print(f"the takeover took {time.monotonic() - began:.1f} s:\n{user.shown}")
        for kind in ("cluster state and SQL", "files", "PostgreSQL", "volume notes/data"):
            shown = re.search(rf"^{kind} +({TIME})", user.shown, re.MULTILINE)
            assert shown and seconds(shown[1]) <= parted_at, user.shown
            assert (seconds(shown[1]) < in_sync_at) == kind.startswith("volume"), user.shown
        assert "warning" not in user.shown.partition("type the mesh ID")[2]
        check(second, [1, 2], notes=[1])
        write(second, 4)

        assert main.up().status == 0
        folder = check_rejoined(mesh, main, second)
        for node in mesh.nodes:
            check(node, [1, 2, 4], notes=[1, 4])
        folder = folder.rename(mesh.folder / "saved")
        wait_until("the folder is forgotten", lambda: "has set aside changes" not in said_by_status(second))
        assert "has set aside its former copy of PostgreSQL" in said_by_status(main)
        mesh.stop()
        assert read_set_aside(mesh, main, folder) == {"sql": [1, 2, 3], "files": [1, 2, 3]}


def read_set_aside(mesh: Cluster, old: Daemon, folder: Path) -> dict[str, list[int]]:
    """Open a set-aside folder as the guide says. The other nodes must be out of reach."""
    reader = Daemon(old.name, mesh.folder / "reader", environment=old.environment, prefix=old.prefix)
    mesh.nodes.append(reader)
    shutil.copytree(folder, reader.home)
    shutil.copytree(Home(old.home).identity, Home(reader.home).identity)
    shutil.copy(Home(old.home).mesh, Home(reader.home).mesh)
    assert reader.up().status == 0
    wait_without_quorum(reader)
    plan = reader.client.get("/v1/recover")
    reader.client.post("/v1/recover", {"mesh_id": plan["mesh_id"], "epoch": plan["next_epoch"]}, timeout=60)
    return sql_and_files(reader)


@pytest.mark.nightly
def test_a_main_node_behind_a_partition_gives_up_its_writes_when_the_two_meet() -> None:
    if why := missing():
        pytest.skip(why)
    with two_nodes(network_cluster) as (mesh, main, second):
        in_sync_at = wait_in_sync(second)
        mesh.cut([main], [second])
        parted_at = time.time()
        write(main, 2)
        wait_without_quorum(second)
        assert "freecloud recover" in refusal(second, "apps", "restart", "notes")
        second.destroy()
        assert second.up().status == 0
        wait_without_quorum(second)
        for each in second.client.get("/v1/takeover")["data"]:
            assert in_sync_at <= seconds(each["in_sync_at"]) <= parted_at or each["kind"] == "volume", each
        done = ok(second, "recover", "--yes", second.status()["mesh"]["id"], "--json")
        assert not misfits_printed("recover", done.out) and not done.json["takeover"]["problems"]
        write(second, 3)
        write(main, 4)

        mesh.heal()
        began = time.monotonic()
        wait_until("it has stopped", lambda: any(Home(main.home).lost_and_found.glob("*/log")), limit_s=120)
        print(f"the old main node noticed the takeover after {time.monotonic() - began:.1f} s")
        check_rejoined(mesh, main, second)
        for node in mesh.nodes:
            check(node, [1, 3], notes=[1, 3])
        assert len(notes_app.writers("notes", mesh.folder)) == 1
        ok(second, "volumes", "export", "notes", "--set-aside", "-o", str(mesh.folder / "old.tar"))


def chunk_files(node: Daemon) -> set[Path]:
    return {path for path in Home(node.home).chunks.glob("??/*") if path.suffix != ".new"}


@pytest.mark.nightly
def test_an_interrupted_takeover_promotes_only_what_has_arrived_completely() -> None:
    with two_nodes() as (mesh, main, second):
        with connect(main) as session:
            (segment,) = session.execute("SELECT pg_walfile_name(pg_current_wal_lsn())").fetchone()
            session.execute("CREATE TABLE filler AS SELECT md5(n::text) FROM generate_series(1, 150000) AS n")
        wait_until("the commit is archived", lambda: is_archived(main, segment), limit_s=120)
        wait_until("all chunks have two copies", lambda: not ok(main, "storage", "check", "--json").json["short"])
        arrived = chunk_files(second)
        put(main, BUCKET, "late", photo(9))
        notes_app.ask(main, "notes", "/add/2")
        notes_app.ask(main, "notes", "/files/0/3")
        late = run_volumes(main, "snapshot", "notes")["snapshot"]
        mesh.wait_applied()
        ok(main, "invite")  # a node stores its commit index with the next entry
        mesh.wait_applied()
        mesh.stop()
        for path in chunk_files(second) - arrived:  # as if the index had arrived before the chunks
            path.unlink()
        shutil.rmtree(Home(second.home).chunks / "index")
        (control,) = Home(second.home).postgres.glob("*/work/data/global/pg_control")
        assert CONTROL_BACKUP_START.unpack_from(control.read_bytes()) == (0,)
        (control.parents[1] / "backup_label").touch()  # as pg_rewind leaves it
        for bundle in Home(second.home).bundles.glob("*.bundle"):
            bundle.unlink()
        assert second.up().status == 0
        wait_without_quorum(second)

        plan = second.client.get("/v1/takeover")
        texts = {each["kind"]: each["text"] for each in plan["data"]}
        assert f"{BUCKET}/late" in texts["files"] and "rebuilt from its archive" in texts["postgres"], plan
        assert f"because snapshot {late} has not arrived" in texts["volume"], plan
        assert plan["warnings"] == ["notes stays down: this node lacks its source; deploy it again"]
        with pytest.raises(ConflictError, match="has changed since the plan"):
            second.client.post("/v1/takeover", {"mesh_id": plan["mesh_id"], "plan": "another"})
        body = {"mesh_id": plan["mesh_id"], "plan": plan["id"]}
        with closing(second.client.lines("POST", "/v1/takeover", body=body)) as lines:
            next(line for line in lines if line["completed"])
            second.kill_daemon()
        assert second.up().status == 0
        assert "the takeover from n1 has not finished" in said_by_status(second)

        done = ok(second, "recover", "--yes", plan["mesh_id"], "--replace")
        assert "removed n1" in done.err and "freecloud join" in done.out
        assert "has not finished" not in said_by_status(second)
        notes_app.deploy_plain(second, mesh.folder, "notes", SCHEDULE)
        assert orders(second) == [1] and notes_app.ask(second, "notes", "/notes") == [1]
        number = run_volumes(second, "snapshot", "notes")["snapshot"]
        notes_app.ask(second, "notes", "/add/5")
        ok(second, "volumes", "restore", "notes", str(number), "--yes")
        assert notes_app.ask(second, "notes", "/notes") == [1]


@pytest.mark.nightly
def test_a_main_node_that_returns_after_the_log_was_compacted_keeps_its_changes_too() -> None:
    with scratch() as folder, cluster(folder) as mesh:
        main, second = voters(mesh)
        ask(main, "CREATE TABLE t AS SELECT 'both' AS word")
        mesh.wait_applied()
        second.destroy()
        wait_until("the main node is alone", lambda: ask(main, "UPDATE t SET word = 'main' RETURNING word"))
        ends_at = main.status()["quorum"]["index"]
        main.destroy()
        assert second.up().status == 0
        wait_without_quorum(second)
        ok(second, "recover", "--yes", second.status()["mesh"]["id"])
        with bank_clients.connect(second) as session:
            while second.status()["quorum"]["index"] < ends_at + COMPACTED_ENTRIES:
                session.execute("UPDATE t SET word = 'second' || clock_timestamp()")
        assert main.up().status == 0
        wait_until("it has set its state aside", lambda: "was the only voter" in Home(main.home).daemon_log.read_text())
        wait_until("it has the survivor's rows", lambda: "second" in ask(main, "TABLE t"))
        assert "this node has set aside its changes" in said_by_status(main)
