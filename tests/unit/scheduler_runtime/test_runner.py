"""The runner: what the ledger assigns runs, once, through daemons' deaths, and nothing else does."""

from __future__ import annotations

import json
import os
import random
import re
import signal
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from consensus.ledger.ledger_entries import MarkBack, MarkOut
from gossip.record import ReplicaHealth
from mesh.errors import FailedError
from scheduler import ports
from scheduler.agent import replica_files
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.runtimes import procfs
from scheduler.runtimes.logs import RUN_STARTED, log_path, read_tail
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources, get
from tests.unit.scheduler_runtime.users import closed_to_its_user


@pytest.fixture
def ledger() -> LocalLedger:
    return LocalLedger()


@pytest.fixture
def sources() -> Sources:
    made = Sources()
    made.bundles["source"] = {"app.py": SERVER}
    return made


async def end(node: Node) -> None:
    await node.runner.stop_all(deadline=trio.current_time() + 30)


async def test_an_assigned_replica_runs_becomes_healthy_and_is_reported(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST, "source")
        assert ledger.assign("web", 1) == "web-1"
        report = await node.until_healthy("web-1")
        environment = json.loads(await get(report.port, "/env"))
        assert report.assignment_index == ledger.state.assignments["web-1"].index
        assert node.runner.local_port("web-1", report.assignment_index) == report.port
        assert node.runner.local_port("web-1", report.assignment_index + 1) is None
        await end(node)
    told = {name: value for name, value in environment.items() if name.startswith("FREECLOUD_")}
    told.pop("FREECLOUD_RUN")
    assert told == {
        "FREECLOUD_APP": "web",
        "FREECLOUD_ASSIGNMENT": str(report.assignment_index),
        "FREECLOUD_NODE": "node1",
        "FREECLOUD_RELEASE": "1",
        "FREECLOUD_REPLICA": "web-1",
        "FREECLOUD_ZONE": "zone1",
    }
    assert environment["PORT"] == str(report.port)


async def test_an_unassigned_replica_ends_and_only_its_log_stays(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST, "source")
        ledger.assign("web", 1)
        report = await node.until_healthy("web-1")
        pid = int(await get(report.port, "/"))
        ledger.unassign("web-1")
        reports = await node.until(lambda reports: reports[0].health is ReplicaHealth.STOPPING)
        assert reports[0].port == report.port  # it still serves those who have not heard
        await node.until_gone()
    assert procfs.start_time_of(pid) == 0
    assert not (tmp_path / "apps" / "web-1").exists()
    records, _ = read_tail(log_path(tmp_path / "logs", "web", "web-1"), 100, 1 << 20)
    assert "served /" in [record.text for record in records]


async def test_a_daemon_that_goes_leaves_its_apps_and_the_next_one_adopts_them(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    ledger.deploy(MANIFEST, "source")
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.assign("web", 1)
        before = await node.until_healthy("web-1")
        pid = await get(before.port, "/")
    assert await get(before.port, "/") == pid
    async with Node(tmp_path, ledger, sources).running() as node:
        after = await node.until_healthy("web-1")
        assert await get(after.port, "/") == pid
        assert (after.port, after.restarts) == (before.port, 0)
        await end(node)


async def test_what_was_taken_away_while_the_daemon_was_gone_is_ended(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    ledger.deploy(MANIFEST, "source")
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.assign("web", 1)
        report = await node.until_healthy("web-1")
        pid = int(await get(report.port, "/"))
    ledger.unassign("web-1")
    async with Node(tmp_path, ledger, sources).running() as node:
        await node.until_gone()
    assert procfs.start_time_of(pid) == 0
    assert not (tmp_path / "apps" / "web-1").exists()


async def test_a_daemon_with_an_old_copy_of_the_ledger_leaves_its_apps_alone(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    ledger.deploy(MANIFEST, "source")
    old = LocalLedger()
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.assign("web", 1)
        await node.until_healthy("web-1")
    assert old.state.applied < ledger.state.assignments["web-1"].index
    async with Node(tmp_path, old, sources).running() as node:
        report = await node.until_healthy("web-1")
        assert await get(report.port, "/")
        await end(node)


async def test_a_port_that_one_replica_has_yet_to_open_is_given_to_no_other(
    tmp_path: Path, ledger: LocalLedger, sources: Sources, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever opened it first would be taken for both, and answer for the other app."""
    only = ports.free_port(random.Random())
    monkeypatch.setattr(ports, "PORT_FIRST", only)
    monkeypatch.setattr(ports, "PORT_LAST", only)
    sources.bundles["slow"] = {"app.py": "import time\ntime.sleep(600)\n"}
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST, "slow")
        ledger.assign("web", 1)
        await node.until(lambda reports: bool(reports) and reports[0].port == only)
        ledger.assign("web", 1)
        reports = await node.until(lambda reports: any(each.restarts for each in reports))
        assert [(each.replica_id, each.port) for each in reports] == [("web-1", only), ("web-2", 0)]
        assert reports[1].detail.startswith("no free port")
        await end(node)


async def test_an_app_that_crashes_is_started_again(tmp_path: Path, ledger: LocalLedger, sources: Sources) -> None:
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST, "source")
        ledger.assign("web", 1)
        report = await node.until_healthy("web-1")
        await get(report.port, "/crash")
        reports = await node.until(lambda reports: reports[0].health is ReplicaHealth.BACKING_OFF)
        assert re.fullmatch(r"exit status 9; restarting in \d+ s", reports[0].detail)
        assert reports[0].port == 0
        await node.until_healthy("web-1", restarts=1)
        await end(node)


async def test_an_app_that_stays_unhealthy_is_unrouted_and_then_started_again(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST, "source")
        ledger.assign("web", 1)
        report = await node.until_healthy("web-1")
        await get(report.port, "/sick")
        reports = await node.until(lambda reports: reports[0].health is ReplicaHealth.UNHEALTHY)
        assert reports[0].detail == "GET / returned 500"
        await node.until(lambda reports: reports[0].health is ReplicaHealth.BACKING_OFF)
        (tmp_path / "apps" / "web-1" / "work" / "sick").unlink()
        await node.until_healthy("web-1", restarts=1)
        await end(node)


async def test_an_app_gives_up_when_its_manifest_says_so(tmp_path: Path, ledger: LocalLedger, sources: Sources) -> None:
    manifest = MANIFEST.replace("python app.py", "exit 3").replace("100ms..1s", "100ms..1s, give_up_after: 1")
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(manifest, "source")
        ledger.assign("web", 1)
        reports = await node.until(lambda reports: bool(reports) and reports[0].health is ReplicaHealth.FAILED)
        assert reports[0].detail == "gave up restarting: exit status 3"
        await end(node)


async def test_a_source_that_nobody_has_yet_is_waited_for(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST, "later")
        ledger.assign("web", 1)
        reports = await node.until(lambda reports: bool(reports) and reports[0].health is ReplicaHealth.BACKING_OFF)
        assert reports[0].detail.startswith("nobody has the bundle later; ")
        sources.bundles["later"] = {"app.py": SERVER}
        await node.until_healthy("web-1")
        await end(node)


async def test_a_replica_retired_before_it_ran_leaves_nothing(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST, "later")
        ledger.assign("web", 1)
        await node.until(lambda reports: bool(reports) and reports[0].health is ReplicaHealth.BACKING_OFF)
        ledger.unassign("web-1")
        await node.until_gone()
    assert not (tmp_path / "apps" / "web-1").exists()


async def test_a_lost_shim_takes_its_app_along_and_the_replica_starts_anew(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST, "source")
        ledger.assign("web", 1)
        report = await node.until_healthy("web-1")
        old_pid = int(await get(report.port, "/"))
        status = json.loads((tmp_path / "apps" / "web-1" / "run" / "status.json").read_text())
        os.kill(status["shim_pid"], signal.SIGKILL)
        again = await node.until_healthy("web-1", restarts=1)
        assert int(await get(again.port, "/")) != old_pid
        assert procfs.start_time_of(old_pid) == 0
        await end(node)


async def test_secrets_reach_the_app_by_file_and_variable_and_no_disk(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    manifest = MANIFEST + "secrets: [API_KEY]\n"
    node = Node(tmp_path, ledger, sources, API_KEY="hidden-in-memory")
    async with node.running():
        ledger.deploy(manifest, "source")
        ledger.assign("web", 1)
        report = await node.until_healthy("web-1")
        environment = json.loads(await get(report.port, "/env"))
        folder = Path(environment["SECRETS_DIR"])
        assert environment["API_KEY"] == "hidden-in-memory"
        assert (folder / "API_KEY").read_text() == "hidden-in-memory"
        assert (folder / "API_KEY").stat().st_mode & 0o777 == 0o400
        await end(node)
    assert not folder.exists()
    written = b"".join(path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())
    assert b"hidden-in-memory" not in written


async def test_a_secret_that_no_variable_can_hold_comes_by_file_alone(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    async with Node(tmp_path, ledger, sources, KEY="a\0b").running() as node:
        ledger.deploy(MANIFEST + "secrets: [KEY]\n", "source")
        ledger.assign("web", 1)
        report = await node.until_healthy("web-1", restarts=0)
        environment = json.loads(await get(report.port, "/env"))
        assert "KEY" not in environment
        assert (Path(environment["SECRETS_DIR"]) / "KEY").read_text() == "a\0b"
        await end(node)


def test_secrets_that_cannot_all_be_written_leave_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replica_files, "memory_folder", lambda: tmp_path)
    with pytest.raises(FailedError):
        replica_files.write_secrets({"KEY": "hidden", "../KEY": "hidden"}, None)
    assert not list(tmp_path.iterdir())


async def test_an_exclusive_replica_starts_only_on_the_leaders_word(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    ledger.has_quorum = False
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST + "exclusive: true\n", "source")
        ledger.assign("web", 1)
        reports = await node.until(lambda reports: bool(reports) and reports[0].health is ReplicaHealth.BACKING_OFF)
        assert reports[0].detail.startswith("no quorum; ")
        ledger.has_quorum = True
        await node.until_healthy("web-1")
        await end(node)


async def test_an_exclusive_replica_that_was_moved_meanwhile_does_not_start(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    """A daemon that was away decides by an old copy of the ledger, and learns of the move only by the leader's word."""
    ledger.deploy(MANIFEST + "exclusive: true\n", "source")
    ledger.assign("web", 1)
    ledger.catch_up = lambda: "web-1" in ledger.state.assignments and ledger.unassign("web-1")
    async with Node(tmp_path, ledger, sources).running() as node:
        await node.until(lambda reports: not reports)
        assert "web-1" not in ledger.state.assignments
        assert RUN_STARTED not in log_path(tmp_path / "logs", "web", "web-1").read_text()


async def test_a_node_that_was_given_up_ends_its_exclusive_replicas_and_keeps_the_others(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST + "exclusive: true\n", "source")
        ledger.assign("web", 1)
        ledger.deploy(MANIFEST.replace("name: web", "name: many"), "source")
        ledger.assign("many", 1)
        await node.until_healthy("web-1")
        await node.until_healthy("many-1")
        ledger.say(MarkOut(ledger.me.node_id, "down too long"))
        reports = await node.until(lambda reports: len(reports) == 1)
        assert reports[0].replica_id == "many-1"
        ledger.say(MarkBack(ledger.me.node_id))
        await node.until_healthy("web-1")
        await end(node)


async def test_ordinary_replicas_start_and_go_on_without_a_quorum(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    ledger.has_quorum = False
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST, "source")
        ledger.assign("web", 1)
        await node.until_healthy("web-1")
        await end(node)


@pytest.mark.parametrize("hidden", [False, True])
async def test_an_app_that_floods_the_disk_is_ended_and_starts_without_its_temporary_files(
    tmp_path: Path, ledger: LocalLedger, sources: Sources, hidden: bool
) -> None:
    flood = f"""
import os
floods = []
if not os.path.exists("../flooded"):
    open("notes.txt", "w").write("data")
    for number in range(20):
        floods.append(open(f"flood-{{number}}.tmp", "wb", 0))
        floods[-1].write(bytes(1 << 20))
        if {hidden}:
            os.unlink(f"flood-{{number}}.tmp")
"""
    sources.bundles["flood"] = {"app.py": flood + SERVER}
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.deploy(MANIFEST + "resources: {disk: 10Mi}\n", "flood")
        ledger.assign("web", 1)
        reports = await node.until(lambda reports: bool(reports) and reports[0].health is ReplicaHealth.BACKING_OFF)
        assert "MiB of disk used, 10 MiB allowed" in reports[0].detail
        (tmp_path / "apps" / "web-1" / "flooded").touch()
        await node.until_healthy("web-1", restarts=1)
        assert not (tmp_path / "apps" / "web-1" / "work" / "flood-1.tmp").exists()
        assert (tmp_path / "apps" / "web-1" / "work" / "notes.txt").read_text() == "data"
        await end(node)


@pytest.mark.parametrize("clear", [replica_files.remove_work, replica_files.remove_folder])
def test_folders_that_an_app_has_closed_go_like_others(open_home: Path, clear: Callable[[ReplicaFolder], None]) -> None:
    """Go does so with its modules. Half of a source that stays would be taken for all of it at the next start."""
    folder = ReplicaFolder(open_home / "web-1")
    (folder.work / "go" / "pkg").mkdir(parents=True)
    (folder.work / "go" / "pkg" / "module.go").touch()
    (folder.work / "link").symlink_to(open_home)
    with closed_to_its_user(folder.path, folder.work / "go" / "pkg", folder.work / "go", folder.work):
        clear(folder)
    assert not folder.work.exists()
    assert open_home.stat().st_mode & 0o777 == 0o711


async def test_a_folder_without_a_readable_record_loses_its_processes(
    tmp_path: Path, ledger: LocalLedger, sources: Sources
) -> None:
    ledger.deploy(MANIFEST, "source")
    async with Node(tmp_path, ledger, sources).running() as node:
        ledger.assign("web", 1)
        report = await node.until_healthy("web-1")
        pid = int(await get(report.port, "/"))
    (tmp_path / "apps" / "web-1" / "record.bin").write_bytes(b"damaged")
    async with Node(tmp_path, ledger, sources).running() as node:
        report = await node.until_healthy("web-1")
        assert int(await get(report.port, "/")) != pid
        assert procfs.start_time_of(pid) == 0
        await end(node)
