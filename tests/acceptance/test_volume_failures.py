"""Plain volumes when nodes die, folders vanish and disks fill."""

from __future__ import annotations

import itertools
import json
import shutil
import sqlite3
import tarfile
from contextlib import closing

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import Cluster, cluster, wait_until
from tests.e2e.mounts import can_mount, small_disk
from tests.e2e.notes_app import Writer, ask, deploy_plain, writers
from tests.tools.restic import require_restic

pytestmark = pytest.mark.deadline(600)

APP = "notes"


@pytest.fixture
def mesh():
    require_restic()
    with scratch() as folder, cluster(folder) as made:
        yield made


def run(node, *words):
    done = node.run(*map(str, words))
    assert done.status == 0, done.err + Cluster._log(node)
    return done


def listed(node):
    return node.client.get("/v1/volumes")


def holder(mesh, node):
    return next(each for each in mesh.nodes if each.name == listed(node)["volumes"][0]["node"])


def wait_for_phases(node, phases):
    wait_until(str(phases), lambda: [each["phase"] for each in listed(node)["operations"]] == phases, 120, 0.01)


def notes_in(archive):
    """Check an exported database, and return its notes."""
    folder = archive.with_suffix("")
    with tarfile.open(archive) as opened:
        for member in filter(tarfile.TarInfo.isfile, opened):
            folder.mkdir(exist_ok=True)
            (folder / member.name.rpartition("/")[2]).write_bytes(opened.extractfile(member).read())
    with closing(sqlite3.connect(folder / "notes.db")) as db:
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return {number for (number,) in db.execute("SELECT number FROM notes")}


def test_a_recovery_continues_from_the_snapshot_and_the_old_node_keeps_its_folder(mesh):
    deploy_plain(mesh.start(3)[0], mesh.folder, APP, "snapshots: off")
    old = holder(mesh, mesh.nodes[0])
    other = next(node for node in mesh.nodes if node is not old)
    ask(other, APP, "/add/1")
    run(other, "volumes", "snapshot", APP)
    ask(other, APP, "/add/2")
    old.destroy()
    wait_until("status names the cure", lambda: "volumes recover" in " ".join(other.status()["warnings"]))
    run(other, "volumes", "recover", APP, "--yes")
    ask(other, APP, "/add/3")
    assert old.up().status == 0
    wait_until("it is back", lambda: listed(other)["set_aside"][0]["node_up"])
    assert ask(old, APP, "/notes") == [1, 3]
    run(other, "volumes", "export", APP, "--set-aside", "-o", mesh.folder / "old.tar")
    assert notes_in(mesh.folder / "old.tar") == {1, 2}
    run(other, "volumes", "rm", APP, "--set-aside", "--yes")
    wait_until("the folder is deleted", lambda: not (old.home / "volumes" / APP).exists())
    run(other, "volumes", "move", APP, old.name)
    assert (ask(other, APP, "/node"), ask(other, APP, "/notes")) == (old.name, [1, 3])
    tolerance = other.status()["tolerance"]
    assert (tolerance["volumes_need"], tolerance["volumes"][0]["lose_writes"]) == ([old.name], [APP])


@pytest.mark.nightly
@pytest.mark.deadline(3000)
@pytest.mark.parametrize(("blow", "stays_down"), [("destroy", False), ("destroy", True), ("kill_daemon", False)])
def test_a_kill_at_each_step_of_a_move_loses_nothing_and_leaves_one_writer(mesh, blow, stays_down):
    deploy_plain(mesh.start(3)[0], mesh.folder, APP)
    ask(mesh.nodes[0], APP, "/write/0/20")
    with Writer(mesh, APP) as writer:
        for role, phase in itertools.product(
            ("source", "target", "leader"), ("saving", "copying", "stopping", "finishing")
        ):
            if role == "leader" and holder(mesh, mesh.leader()) is mesh.leader():
                run(mesh.leader(), "volumes", "move", APP)
            leader, source = mesh.leader(), holder(mesh, mesh.leader())
            target = next(node for node in mesh.nodes if node not in (source, leader))
            victim = {"source": source, "target": target, "leader": leader}[role]
            witness = next(node for node in mesh.nodes if node is not victim)
            writer.wait_for_more()
            with witness.begin("volumes", "move", APP, target.name) as move:
                wait_for_phases(witness, [phase])
                getattr(victim, blow)()
                if role == "leader":
                    assert move.wait() == 0, move.stderr.read()
                elif stays_down:
                    assert (move.wait() == 0) == ((role, phase) == ("source", "finishing"))
                    if holder(mesh, witness) is not victim:
                        writer.wait_for_more()
                assert victim.up().status == 0
                print(role, phase, *move.communicate(), sep="\n")
            mesh.settle()
            wait_for_phases(witness, [])
            writer.wait_for_more()
            writer.check(witness)
    assert not listed(mesh.nodes[0])["set_aside"]
    wait_until("one folder is left", lambda: len(list(mesh.folder.glob(f"n*/volumes/{APP}/data.*"))) == 1)


@pytest.mark.nightly
def test_fifty_snapshots_of_a_busy_database_are_sound(mesh):
    (node,) = mesh.start(1)
    deploy_plain(node, mesh.folder, APP)
    ask(node, APP, "/write/0/20")
    with Writer(mesh, APP) as writer:
        for number in range(50):
            writer.wait_for_more()
            before = set(writer.acknowledged.copy())
            run(node, "volumes", "export", APP, "-o", mesh.folder / f"{number}.tar")
            assert before <= notes_in(mesh.folder / f"{number}.tar")
            (mesh.folder / f"{number}.tar").unlink()
            shutil.rmtree(mesh.folder / str(number))
    assert len(node.client.get(f"/v1/volumes/{APP}/snapshots")["snapshots"]) <= 9
    assert not [line for line in run(node, "events").out.splitlines() if "failed" in line]


@pytest.mark.nightly
def test_a_failover_replaces_a_dead_node_and_a_drain_moves_the_volume(mesh):
    deploy_plain(mesh.start(3)[0], mesh.folder, APP, "failover: 30s")
    first = holder(mesh, mesh.nodes[0])
    witness = next(node for node in mesh.nodes if node is not first)
    ask(witness, APP, "/add/1")
    run(witness, "volumes", "snapshot", APP)
    first.destroy()
    wait_until("it fails over", lambda: holder(mesh, witness) is not first, 120)
    assert ask(witness, APP, "/notes") == [1]
    assert first.up().status == 0
    mesh.settle()
    second = holder(mesh, witness)
    with Writer(mesh, APP) as writer:
        writer.wait_for_more()
        run(first, "nodes", "drain", second.name, "--wait")
        assert holder(mesh, first) is not second
        writer.wait_for_more()
        writer.check(first)


@pytest.mark.nightly
def test_a_missing_folder_is_an_error_that_a_restore_cures(mesh):
    (node,) = mesh.start(1)
    deploy_plain(node, mesh.folder, APP)
    ask(node, APP, "/add/1")
    run(node, "volumes", "snapshot", APP)
    number = listed(node)["volumes"][0]["snapshot"]
    run(node, "apps", "stop", APP)
    (folder,) = node.home.glob(f"volumes/{APP}/data.*")
    shutil.rmtree(folder)
    with node.begin("apps", "start", APP):
        wait_until("the replica says so", lambda: "is missing" in run(node, "apps", "why", APP).out)
        wait_until("status says so", lambda: "is missing" in " ".join(node.status()["warnings"]))
        assert not folder.exists()
        run(node, "volumes", "restore", APP, number, "--yes")
    assert ask(node, APP, "/notes") == [1]


@pytest.mark.nightly
def test_a_volume_that_fills_the_disk_stops_its_app_and_loses_nothing(tmp_path):
    if not can_mount(tmp_path):
        pytest.skip("needs root, to mount a small file system")
    with scratch() as folder, small_disk(folder / "disk", 1 << 30) as disk, cluster(disk) as mesh:
        (node,) = mesh.start(1)
        deploy_plain(node, folder, APP, "size: 10Mi, snapshots: off")
        ask(node, APP, "/add/1")
        ask(node, APP, "/files/0/20")
        wait_until("status warns", lambda: "10Mi" in " ".join(node.status()["warnings"]).replace("10.0 MiB", "10Mi"))
        assert writers(APP, disk)
        (disk / "filler").write_bytes(bytes(shutil.disk_usage(disk).free - (90 << 20)))
        wait_until("the app stops", lambda: not writers(APP, disk))
        wait_until("status says why", lambda: "disk is nearly full" in " ".join(node.status()["warnings"]))
        assert len(list(node.home.glob(f"volumes/{APP}/data.*/file-*"))) == 20
        run(node, "apps", "exec", APP, "-n", "--", "sh", "-c", "rm data/file-*")
        assert ask(node, APP, "/notes") == [1]


@pytest.mark.nightly
def test_another_app_cannot_read_a_volume_or_its_mirror(mesh):
    (node,) = mesh.start(1)
    for name in (APP, "other"):
        deploy_plain(node, mesh.folder, name)
    run(node, "volumes", "snapshot", APP)
    databases = list(node.home.glob(f"volumes/{APP}/**/notes.db"))
    assert len(databases) == 2
    for database in databases:
        done = node.run("apps", "exec", "other", "-n", "--", "head", "-c6", str(database))
        assert (done.status, done.out) == (1, "")
    assert run(node, "apps", "exec", APP, "-n", "--", "head", "-c6", "data/notes.db").out.strip() == "SQLite"


@pytest.mark.nightly
def test_a_file_saved_by_renaming_is_kept_and_a_restore_saves_a_locked_file(mesh):
    (node,) = mesh.start(1)
    (source := mesh.folder / "source").mkdir()
    save = "(cat state; echo {}) > new; mv new state"
    command = f"trap '{save.format('stop')}; exit' TERM; sleep 600 & wait"
    (source / "app.yaml").write_text(
        f"name: {APP}\nkind: worker\nvolumes: {{data: {{file: state}}}}\n"
        f"release_command: {json.dumps(save.format('release'))}\ncommand: {json.dumps(command)}\n"
    )
    run(node, "deploy", source)
    run(node, "apps", "restart", APP)
    assert run(node, "apps", "exec", APP, "-n", "--", "cat", "state").out.split() == ["release", "stop"]
    run(node, "volumes", "snapshot", APP)
    number = listed(node)["volumes"][0]["snapshot"]
    run(node, "apps", "exec", APP, "-n", "--", "sh", "-c", "cd $FREECLOUD_VOLUME_DATA; echo x > locked; chmod 0 locked")
    assert f"snapshot {number + 1} holds what was replaced" in run(node, "volumes", "restore", APP, number).out
    assert run(node, "apps", "exec", APP, "-n", "--", "cat", "state").out.split() == ["release", "stop"]
    run(node, "volumes", "restore", APP, number + 1)
    unlock = "cd $FREECLOUD_VOLUME_DATA; chmod u+r locked; cat locked"
    assert run(node, "apps", "exec", APP, "-n", "--", "sh", "-c", unlock).out == "x\n"


@pytest.mark.nightly
def test_a_deploy_with_a_release_command_and_a_new_volume_waits_for_a_move(mesh):
    node = mesh.start(3)[0]
    deploy_plain(node, mesh.folder, APP, "snapshots: off")
    ask(node, APP, "/write/0/100", timeout=60)
    source = mesh.folder / f"source-{APP}"
    text = (source / "app.yaml").read_text().replace("volumes: {", "volumes: {more: {path: more, replicate: false}, ")
    (source / "app.yaml").write_text(text + "release_command: touch more/released\n")
    with Writer(mesh, APP) as writer, node.begin("volumes", "move", APP) as move:
        wait_for_phases(node, ["saving"])
        run(node, "deploy", source)
        assert move.wait() == 0, move.stderr.read()
        writer.wait_for_more()
        writer.check(node)
    run(node, "apps", "exec", APP, "-n", "--", "ls", "more/released")
