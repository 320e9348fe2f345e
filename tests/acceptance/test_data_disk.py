"""A real node whose volumes, files and PostgreSQL move to a file system of their own."""

from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
import time
from collections import Counter
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

import pytest

from bench.meshes import scratch
from daemon.config.data_record import MARKER, Phase, read_record
from daemon.config.home import DATA_FOLDERS, Home
from daemon.local.app_processes import shims_of
from mesh.errors import FreecloudError
from tests import old_versions
from tests.e2e import images, mounts, notes_app
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.groups import get, put
from tests.e2e.managed_postgres import connect, postgres_cluster, wait_for_copies
from tests.e2e.mounts import PowerDisk
from tests.e2e.ordinary_user import OWNER, as_ordinary_user
from tests.e2e.scribe_app import Scribe
from tests.e2e.scribe_container import ContainerScribe
from tests.tools.odd_trees import describe, make_odd_tree
from tests.tools.restic import require_restic
from tests.tools.schema_check import misfits_printed

pytestmark = [pytest.mark.deadline(900), pytest.mark.skipif(not PowerDisk.works(), reason="needs loop devices")]

CONTENT = random.Random(0).randbytes(3 << 20)


class Machine:
    """A folder for nodes, and disks that are unmounted at the end."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack = folder, stack

    def disk(self, name: str = "disk", size_bytes: int = 4 << 30) -> PowerDisk:
        disk = PowerDisk(self.folder / name)
        disk.make(size_bytes)
        self.stack.callback(subprocess.run, ["umount", "-l", str(disk.folder)], capture_output=True)
        return disk

    def node(self, *flags: str) -> Daemon:
        self.mesh = self.stack.enter_context(cluster(self.folder / "mesh"))
        return self.mesh.start(1, *flags)[0]


@pytest.fixture
def machine():
    with scratch() as folder, ExitStack() as stack:
        yield Machine(folder, stack)


def must(node: Daemon, *words: object) -> str:
    done = node.run(*map(str, words))
    assert done.status == 0, done.out + done.err + Cluster._log(node)
    return " ".join((done.out + done.err).split())


def refused(node: Daemon, *words: object) -> str:
    done = node.run(*map(str, words))
    assert done.status != 0, done.out + done.err
    assert "Traceback" not in done.err
    return " ".join((done.out + done.err).split())


def store_file(node: Daemon) -> None:
    node.client.call("PUT", "/v1/buckets/photos")
    put(node, "photos", "cat", CONTENT)


def has_file(node: Daemon) -> bool:
    return wait_until("the file is served", lambda: get(node, "photos", "cat")) == CONTENT


def open_files(node: Daemon, folder: Path) -> list[str]:
    """Return the files below a folder that the daemon has open or mapped, even deleted ones."""
    found = Path(f"/proc/{node.pid}/maps").read_text().splitlines()
    found += [os.path.realpath(link) for link in Path(f"/proc/{node.pid}/fd").iterdir()]
    return [each for each in found if str(folder) in each]


def assert_only_in(node: Daemon, directory: Path, *emptied: Path) -> None:
    assert {(node.home / name).resolve().parent for name in DATA_FOLDERS} == {directory}
    assert read_record(Home(node.home)).phase is Phase.NONE
    assert not [
        name for name in ("moved", "incoming", ".move") for top in (node.home, directory) if (top / name).exists()
    ]
    assert not [path for folder in emptied for path in folder.iterdir()]


def test_a_running_node_moves_its_data_and_waits_for_its_disk(machine):
    require_restic()
    disk = machine.disk()
    mesh = machine.stack.enter_context(postgres_cluster(machine.folder / "mesh", 1))
    node, directory = mesh.nodes[0], disk.folder / "freecloud"
    store_file(node)
    with connect(node) as database:
        database.execute("CREATE TABLE kept AS SELECT generate_series(1, 1000) AS number")
    notes_app.deploy(node, machine.folder, "notes")
    scribe = Scribe(node, machine.folder, "scribe")
    scribe.deploy("volumes: {pictures: {writes: pictures}}")
    scribe.ask("put", "pictures/cat.png", "cat")

    def check() -> None:
        writer.wait_for_more()
        writer.check(node)
        assert has_file(node)
        assert scribe.ask("files", ".png") == {"pictures/cat.png": "cat"}
        wait_for_copies(mesh, 1)
        with connect(node) as database:
            assert database.execute("SELECT count(*) FROM kept").fetchone() == (1000,)

    with notes_app.Writer(mesh, "notes") as writer:
        writer.wait_for_more()
        done = node.run("disk", "move", str(directory), "--json")
        assert done.status == 0, done.err + Cluster._log(node)
        assert not misfits_printed("disk move", done.out)
        assert done.json == {"directory": str(directory), "warnings": []}
        assert_only_in(node, directory)
        assert open_files(node, node.home / "moved") == [], "the old copy's space is free"
        check()
        times = sorted(writer.acknowledged.copy().values())
        print(f"the app took no writes for {max(b - a for a, b in pairwise(times)):.1f} s")
        (picture,) = directory.glob("volumes/scribe/pictures.*/cat.png")
        assert picture.stat().st_nlink == 2, "the replica and its volume share the file"

        usage = node.run("disk", "--json")
        assert not misfits_printed("disk", usage.out)
        (measured,) = usage.json["nodes"]
        assert measured["data_disk"]["size_bytes"] == shutil.disk_usage(directory).total
        assert len(CONTENT) < measured["data_disk"]["used_bytes"] < measured["used_bytes"]
        assert {"files", "volumes", "postgres"} <= {each["kind"] for each in measured["kinds"]}
        assert f"data disk {directory}" in must(node, "disk")
        assert node.client.get("/v1/nodes")["nodes"][0]["disk_free_bytes"] <= shutil.disk_usage(directory).total
        assert "keys and data" in refused(node, "shares", "add", disk.folder)
        assert str(directory) not in node.run("apps", "exec", "scribe", "--", "find", str(directory / "chunks")).out
        assert "already" in must(node, "disk", "move", directory)

        must(node, "down")
        disk.remove()
        assert "waiting for its data disk" in refused(node, "up", "--detach")
        for command in ("status", "doctor"):
            assert f"the node's data is not in {directory}" in refused(node, command)
        assert "waiting for its data disk" in Home(node.home).daemon_log.read_text()
        assert not list(disk.folder.iterdir())
        disk.restore()
        check()
    must(node, "volumes", "snapshot", "notes")


@pytest.mark.nightly
@pytest.mark.parametrize("is_running", [True, False], ids=["running", "stopped"])
def test_the_data_is_whole_after_kills_at_random_moments(machine, is_running):
    require_restic()
    disks = [machine.disk(name).folder / "data" for name in ("first", "second")]
    mesh = machine.stack.enter_context(postgres_cluster(machine.folder / "mesh", 1))
    node, rng, struck = mesh.nodes[0], random.Random(), Counter()
    home = Home(node.home)
    store_file(node)
    notes_app.deploy(node, machine.folder, "notes")
    (volume,) = home.volumes.glob("notes/data.*")
    make_odd_tree(volume / "odd", small_files=1000, large_bytes=20 << 20)
    expected, rows = describe(volume / "odd"), 0

    def strike(place: Path, phase: Phase) -> None:
        """Kill the mover some time after the move has reached a phase."""
        if not is_running:
            must(node, "down")
        with node.begin("disk", "move", str(place)) as command:
            while command.poll() is None and read_record(home).phase is not phase:
                time.sleep(0.001)
            time.sleep(0 if phase is Phase.SWITCHING else rng.random() * (0.3 if phase is Phase.DELETING else 2))
            command.kill()
            node.kill_daemon()
        struck[read_record(home).phase.value] += 1
        assert node.up().status == 0, Cluster._log(node)

    with notes_app.Writer(mesh, "notes") as writer:
        for place, emptied in ((disks[0], []), (disks[1], disks[:1]), (node.home, disks)):
            for phase in (Phase.COPYING, Phase.FINISHING, rng.choice((Phase.SWITCHING, Phase.DELETING))):
                wait_for_copies(mesh, 1)
                with connect(node) as database:
                    database.execute("CREATE TABLE IF NOT EXISTS kept (number int); INSERT INTO kept VALUES (1)")
                    rows += 1
                    assert database.execute("SELECT count(*) FROM kept").fetchone() == (rows,)
                if phase is not Phase.COPYING and home.chunks.resolve().parent == place:
                    wait_until("the old copy is deleted", lambda: read_record(home).phase is Phase.NONE)
                    must(node, "disk", "move", disks[1] if place == disks[0] else disks[0])
                strike(place, phase)
                assert describe(volume / "odd") == expected
                assert has_file(node)
                writer.wait_for_more()
                writer.check(node)
            wait_until("no deletion runs", lambda: read_record(home).phase is not Phase.DELETING)
            must(node, "disk", "move", place)
            assert_only_in(node, place, *emptied)
    assert describe(volume / "odd") == expected
    wait_for_copies(mesh, 1)
    with connect(node) as database:
        assert database.execute("SELECT count(*) FROM kept").fetchone() == (rows,)
    assert not list(home.lost_and_found.iterdir()), "the node did not take itself for a copy"
    print(dict(struck))


@pytest.mark.nightly
def test_the_members_of_a_mesh_join_with_a_data_disk_or_move_while_the_others_serve(machine):
    disk = machine.disk().folder
    mesh = machine.stack.enter_context(postgres_cluster(machine.folder / "mesh", 2))
    third = mesh.add("--data-dir", str(disk / "third"))
    mesh.settle()
    primary = wait_for_copies(mesh, 3)[0]
    store_file(third)
    with connect(third) as database:
        database.execute("CREATE TABLE kept AS SELECT 1")
    copies = {path.parent.name for node in mesh.nodes for path in Home(node.home).postgres.glob("*/work")}
    must(primary, "disk", "move", disk / "primary")
    assert_only_in(primary, disk / "primary")
    wait_for_copies(mesh, 3)
    mesh.settle()
    assert copies == {path.parent.name for node in mesh.nodes for path in Home(node.home).postgres.glob("*/work")}
    with connect(primary) as database:
        assert database.execute("SELECT * FROM kept").fetchall() == [(1,)]
    assert has_file(primary)
    assert not list(Home(primary.home).lost_and_found.iterdir())
    measured = {each["node"] for each in third.run("disk", "--json").json["nodes"] if "data_disk" in each}
    assert measured == {primary.name, third.name}


@pytest.mark.nightly
def test_an_interrupted_move_shows_in_status_and_survives_a_power_cut(machine):
    disk, node = machine.disk(), machine.node()
    directory, home = disk.folder / "data", Home(node.home)
    store_file(node)
    make_odd_tree(home.volumes / ".odd", small_files=5000)
    expected = describe(home.volumes / ".odd")

    def interrupt() -> None:
        with node.begin("disk", "move", str(directory)) as command:
            wait_until("the copy has begun", (directory / "volumes").exists, poll_s=0.005)
            command.send_signal(signal.SIGINT)
            assert "repeat the command" in command.communicate()[1]
        wait_until("status tells", lambda: any("has stopped" in each for each in node.status()["warnings"]))

    interrupt()
    assert "is unfinished" in refused(node, "disk", "move", disk.folder / "other")
    must(node, "disk", "move", "--cancel")
    assert_only_in(node, node.home, directory)
    interrupt()
    disk.cut()
    disk.restore()
    must(node, "disk", "move", directory)
    node.kill_daemon()
    disk.cut()
    disk.restore()
    assert node.up().status == 0
    assert describe(home.volumes / ".odd") == expected
    assert has_file(node)


@pytest.mark.nightly
def test_a_wrong_target_is_refused_and_nothing_changes(machine):
    disk, small, node = machine.disk().folder, machine.disk("small", 4 << 20).folder, machine.node()
    memory = machine.stack.enter_context(mounts.small_disk(machine.folder / "memory", 64 << 20))
    store_file(node)
    for name in ("full", "shared", "no-exec", "read-only"):
        (disk / name).mkdir()
    (disk / "full/letter").write_text("mine")
    for name, option in (("no-exec", "noexec"), ("read-only", "ro")):
        subprocess.run(["mount", "--bind", "-o", option, disk / name, disk / name], check=True)
    must(node, "shares", "add", disk / "shared")
    machine.mesh.nodes.append(other := machine.mesh.new_node("other"))
    assert other.up("--data-dir", str(disk / "other")).status == 0
    for path, why in {
        machine.folder / "beside": "same file system",
        node.home / "inner": "holds a node's data",
        disk / "full": "not empty",
        disk / "full/letter": "not a directory",
        disk / "absent/data": "not a directory",
        disk / "shared/data": "shared folder",
        disk / "no-exec/data": "noexec",
        disk / "read-only/data": "Read-only",
        disk / "other": "another node",
        disk / "other/volumes/inner": "holds a node's data",
        memory / "data": "a reboot empties",
        small / "data": "too small",
    }.items():
        assert why in refused(node, "disk", "move", path), path
        assert_only_in(node, node.home)
    assert not list((small / "data").iterdir())
    assert (disk / "full/letter").read_text() == "mine"
    assert has_file(node)


@pytest.mark.nightly
def test_only_the_data_that_belongs_to_a_state_directory_is_used(machine):
    disk = machine.disk().folder
    directory, node = disk / "data", machine.node("--data-dir", str(disk / "data"))
    assert_only_in(node, directory)

    def copy(source: Path, target: Path) -> None:
        subprocess.run(["cp", "-a", source, target], check=True)

    def swap(name: str) -> None:
        directory.rename(disk / "aside")
        (disk / name).rename(directory)
        (disk / "aside").rename(disk / name)

    copy(directory, disk / "hot")
    store_file(node)
    copy(node.home, (twin := machine.mesh.new_node("twin")).home)
    assert "another node is using" in refused(twin, "up", "--detach")
    node.kill_daemon()
    swap("hot")
    assert "made while the node was running" in refused(node, "up", "--detach")
    swap("hot")
    must(node, "up", "--detach")
    must(node, "down")
    assert "another copy of this state directory" in refused(twin, "up", "--detach")
    swap("hot")
    assert "an older copy" in refused(node, "up", "--detach")
    assert "an older copy" in refused(node, "doctor")
    swap("hot")
    machine.mesh.nodes.append(other := machine.mesh.new_node("other"))
    assert other.up("--data-dir", str(disk / "other")).status == 0
    must(other, "down")
    swap("other")
    assert "belongs to another node" in refused(node, "up", "--detach")
    assert "does not hold" in refused(node, "disk", "move", directory, "--accept")
    swap("other")

    machine.mesh.nodes.append(restored := machine.mesh.new_node("restored"))
    copy(node.home, restored.home)
    copy(directory, disk / "cold")
    must(restored, "up", "--detach", "--data-dir", disk / "cold")
    assert_only_in(restored, disk / "cold")
    assert has_file(restored)
    must(restored, "down")

    must(node, "disk", "move", disk / "later")
    assert "data_dir is ignored" in must(node, "up", "--detach", "--data-dir", directory)
    assert_only_in(node, disk / "later", directory)
    assert has_file(node)
    must(node, "down")
    assert "another copy of this state directory" in refused(twin, "disk", "move", disk / "cold")
    must(twin, "disk", "move", disk / "cold", "--accept")
    assert_only_in(twin, disk / "cold")


@pytest.mark.nightly
@pytest.mark.parametrize("fault", ["unmounted", "dead"])
def test_a_node_whose_disk_vanishes_stops_its_apps_and_goes_on_when_it_is_back(machine, fault):
    require_restic()
    disk = machine.disk()
    mesh = machine.stack.enter_context(postgres_cluster(machine.folder / "mesh", 1, "--data-dir", str(disk.folder)))
    node = mesh.nodes[0]
    store_file(node)
    with connect(node) as database:
        database.execute("CREATE TABLE kept AS SELECT 1")
    notes_app.deploy(node, machine.folder, "notes")
    with notes_app.Writer(mesh, "notes") as writer:
        writer.wait_for_more()
        if fault == "dead":
            disk.cut()
        else:
            subprocess.run(["umount", "-l", disk.folder], check=True)
        wait_until("the node waits", lambda: "waiting for its data disk" in node.run("status").err, 120)
        assert not shims_of(Home(node.home))
        assert open_files(node, disk.folder) == []
        disk.remove()
        assert not list(disk.folder.iterdir())
        disk.restore()
        writer.wait_for_more()
        writer.check(node)
    assert has_file(node)
    wait_for_copies(mesh, 1)
    with connect(node) as database:
        assert database.execute("SELECT * FROM kept").fetchall() == [(1,)]
    must(node, "down")
    disk.remove()
    refused(node, "up", "--detach")
    must(node, "down")
    assert node.pid is None


@pytest.mark.nightly
def test_a_full_data_disk_refuses_files_but_not_secrets_and_raises_an_alert(machine):
    disk = machine.disk(size_bytes=600 << 20).folder
    mesh = machine.stack.enter_context(cluster(machine.folder / "mesh"))
    mesh.with_quick_alerts(1)
    (node,) = mesh.start(1, "--data-dir", str(disk))
    store_file(node)
    filler = mounts.fill(disk)
    wait_until("status tells", lambda: any("data disk is full" in each for each in node.status()["warnings"]))
    with pytest.raises(FreecloudError, match="its data disk is full"):
        put(node, "photos", "dog", b"dog")
    assert node.run("secrets", "set", "KEY", stdin="value").status == 0
    wait_until("the alert is open", lambda: "data disk of node n1 is full" in node.run("alerts").out, 120)
    must(node, "down")
    must(node, "up", "--detach")
    assert has_file(node)
    filler.unlink()
    wait_until("files are accepted", lambda: put(node, "photos", "dog", b"dog") or True)


@pytest.mark.nightly
@pytest.mark.parametrize("user", ["root", "ordinary"])
@pytest.mark.skipif(bool(images.missing()), reason=str(images.missing()))
def test_a_container_keeps_the_owners_of_its_files(machine, user):
    require_restic()
    directory = machine.disk().folder / "data"
    mesh = machine.stack.enter_context(cluster(machine.folder / "mesh"))
    mesh.nodes.append(node := mesh.new_node("n1"))
    if user == "ordinary":
        node.prefix, node.environment["HOME"] = as_ordinary_user(machine.folder / "etc"), str(mesh.folder)
        os.chown(mesh.folder, OWNER, OWNER)
    assert node.up().status == 0
    app = ContainerScribe(node, machine.folder, "box")
    app.deploy("volumes: {data: /data}")
    fill = "mkdir -m 700 /data/own && echo one > /data/own/row && chown -R 999:998 /data/own"
    show = "stat -c '%n %u:%g %a %Y' /data/own /data/own/row; cat /data/own/row"
    app.must("apps", "exec", "box", "--", "sh", "-c", f"{fill} && rm /www/cgi-bin/delete")
    before = app.must("apps", "exec", "box", "--", "sh", "-c", show)
    if user == "ordinary":
        assert "sudo install -d" in refused(node, "disk", "move", directory)
        directory.mkdir()
        os.chown(directory, OWNER, OWNER)
    for place in (directory, node.home):
        must(node, "disk", "move", place)
        assert_only_in(node, place)
        assert wait_until("it runs", lambda: app.must("apps", "exec", "box", "--", "sh", "-c", show)) == before
        if user == "root":  # the tests' restic is in root's cache
            must(node, "volumes", "snapshot", "box")
    assert not list(directory.iterdir())


@pytest.mark.nightly
@pytest.mark.parametrize("level", ["uid", "landlock"])
def test_apps_run_from_the_data_disk_at_the_other_sandbox_levels(machine, level):
    require_restic()
    directory = machine.disk().folder / "data"
    mesh = machine.stack.enter_context(cluster(machine.folder / "mesh"))
    mesh.nodes.append(node := mesh.new_node("n1"))
    node.environment["FREECLOUD_SANDBOX"] = level
    if level == "landlock":
        node.prefix, node.environment["HOME"] = as_ordinary_user(machine.folder / "etc"), str(mesh.folder)
        for folder in (mesh.folder, directory.parent):
            os.chown(folder, OWNER, OWNER)
    assert node.up().status == 0
    if not node.status()["node"]["sandbox"].startswith(level):
        pytest.skip(f"this machine lacks the {level} level")
    notes_app.deploy(node, machine.folder, "notes")
    notes_app.ask(node, "notes", "/add/7")
    must(node, "apps", "exec", "notes", "--", "sh", "-c", "mkdir data/shut; echo a > data/shut/a")
    must(node, "down")
    (shut,) = Home(node.home).volumes.glob("notes/data.*/shut")
    for path in (shut / "a", shut):
        path.chmod(0)
    expected = describe(shut.parent)
    must(node, "disk", "move", directory)
    assert_only_in(node, directory)
    assert describe(shut.parent) == expected
    must(node, "up", "--detach")
    assert notes_app.ask(node, "notes", "/notes") == [7]
    assert node.run("apps", "exec", "notes", "--", "cat", str(directory / MARKER)).status != 0


@pytest.mark.nightly
def test_the_last_release_uses_the_moved_data_and_does_not_start_without_it(machine):
    disk = machine.disk()
    mesh = machine.stack.enter_context(cluster(machine.folder / "mesh"))
    try:
        old = old_versions.unpack(machine.folder / "old", old_versions.LAST_RELEASE)
    except old_versions.NoHistory as error:
        pytest.skip(str(error))
    mesh.environment |= old
    (node,) = mesh.start(1)
    store_file(node)
    must(node, "down")
    must(Daemon(node.name, node.home), "disk", "move", disk.folder)
    disk.remove()
    assert "cannot use" in refused(node, "up", "--detach")
    disk.restore()
    must(node, "up", "--detach")
    assert has_file(node)
