"""The owner's commands with replicated volumes: takeovers, forced recoveries, backups and a data disk."""

from __future__ import annotations

import tarfile
from contextlib import ExitStack

import pytest

from bench.meshes import scratch
from cli.backup.passphrase import VARIABLE
from tests.acceptance.test_data_disk import Machine
from tests.acceptance.test_part_time import ok, refusal
from tests.e2e import notes_app
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.leftovers import members_in
from tests.e2e.mounts import PowerDisk
from tests.e2e.notes_app import Writer, ask
from tests.e2e.replicated_volumes import APP, check, deploy, logs_on_failure, require_mounts, wait_for_copies
from tests.tools.restic import require_restic
from tests.tools.schema_check import misfits_printed

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(900)]


@pytest.fixture
def mesh():
    require_mounts()
    with scratch() as folder, cluster(folder) as made:
        made.environment[VARIABLE] = "correct horse battery staple"
        yield made
    wait_until("no member is left", lambda: not members_in(folder), 5)


def start(mesh, count):
    deploy(mesh.start(count)[0], mesh.folder)
    return wait_for_copies(mesh, count)


def listed(node):
    done = ok(node, "volumes", "list", "--json")
    assert not misfits_printed("volumes list", done.out)
    return done.json


def exported_notes(node, store, archive):
    ok(node, "volumes", "export", APP, "--set-aside", store["id"], "-o", str(archive))
    with tarfile.open(archive) as tar:
        names = [name.rpartition("/") for name in tar.getnames()]
    return {int(name) for folder, _, name in names if folder.endswith("files") and name != "new"}


@pytest.mark.parametrize("holder", ["main", "second"])
def test_a_takeover_loses_no_synced_write_and_keeps_the_old_store(mesh, tmp_path, holder):
    with logs_on_failure(mesh):
        start(mesh, 2)
        main, second = mesh.nodes
        primary = main if holder == "main" else second
        if wait_for_copies(mesh, 2)[0] is not primary:
            assert f"moved notes/data to {primary.name}" in ok(main, "volumes", "move", APP, primary.name).out
        effect = "would wait for a recovery, and keep every synced write" if primary is main else "would fail over"
        wait_until("status names the cost", lambda: f"notes {effect}" in ok(second, "status").out)
        mesh_id = second.status()["mesh"]["id"]
        with Writer(mesh, APP, per_node=True) as writer:
            writer.wait_for_more()
            main.destroy()
            before = set(writer.acknowledged.copy())
            done = wait_until(
                "the takeover is accepted", lambda: ok(second, "recover", "--yes", mesh_id, "--json"), 300
            )
            assert "volume notes/data" in done.err and "continues from this node's store" in done.err
            assert not done.json["takeover"]["problems"]
            assert "recovered the volumes of notes from this node's store" in done.json["takeover"]["completed"]
            writer.wait_for_more()
            check(writer, second)
            assert main.up().status == 0
            wait_for_copies(mesh, 2, second)
            check(writer, second)
        (store,) = listed(second)["kept_stores"]
        assert store["node"] == main.name and store["id"] in ok(second, "status").err
        assert before <= exported_notes(second, store, tmp_path / "old.tar")
        ok(second, "volumes", "rm", APP, "--set-aside", store["id"], "--yes")
        wait_until("the store is deleted", lambda: not list(main.home.glob(f"volumes/*/stores/{store['id']}*")))
        assert "kept_stores" not in listed(second)


def test_the_last_node_of_three_continues_from_its_store(mesh):
    with logs_on_failure(mesh):
        primary, standby, last = start(mesh, 3)
        wait_until("any node can be lost", lambda: len(last.status()["tolerance"]["can_lose"]) == 3)
        assert "is up" in refusal(last, "volumes", "recover", APP, "--yes")
        standby.destroy()  # so that the last node has to acknowledge every write
        wait_until("it is needed", lambda: last.status().get("tolerance", {}).get("volumes_need") == [primary.name])
        with Writer(mesh, APP, per_node=True) as writer:
            writer.wait_for_more()
            primary.destroy()
            recover = ("recover", "--yes", last.status()["mesh"]["id"], "--replace")
            done = wait_until("the recovery is accepted", lambda: ok(last, *recover), 300)
            assert "from their snapshots" not in done.err
            writer.wait_for_more()
            check(writer, last)
        assert [each["node"] for each in listed(last)["volumes"][0]["replication"]["copies"]] == [last.name]


def test_a_forced_recovery_names_its_store_and_keeps_the_others(mesh, tmp_path):
    with logs_on_failure(mesh):
        primary, standby, _ = start(mesh, 3)
        ask(standby, APP, "/add/1")
        assert "has every synced write" in refusal(standby, "volumes", "recover", APP, "--force")
        done = ok(standby, "volumes", "recover", APP, "--force", "--yes")
        assert "recovered notes/data on" in done.out and primary.name not in done.out
        assert ask(standby, APP, "/notes") == [1]
        wait_for_copies(mesh, 3)
        assert [exported_notes(standby, each, tmp_path / each["id"]) for each in listed(standby)["kept_stores"]] == [
            {1},
            {1},
        ]
        ok(standby, "volumes", "rm", APP, "--set-aside", "--yes")
        ok(standby, "volumes", "snapshot", APP)
        ask(standby, APP, "/add/2")
        done = ok(standby, "volumes", "recover", APP, "--force", "--from-snapshot", "--yes")
        assert "the stores of notes are kept" in done.err
        assert ask(standby, APP, "/notes") == [1]
        kept = listed(standby)["kept_stores"]
        assert {1, 2} in [exported_notes(standby, each, tmp_path / each["id"]) for each in kept]


def test_a_restored_backup_replicates_the_volume_again(mesh, tmp_path):
    archive = str(tmp_path / "mesh.fcbackup")
    with logs_on_failure(mesh):
        _, node = start(mesh, 2)
        with Writer(mesh, APP, per_node=True) as writer:
            writer.wait_for_more()
            saved = set(writer.acknowledged.copy())
            report = ok(node, "backup", "create", archive, "--json").json
            assert (report["counts"]["volumes"], report["warnings"]) == (1, [])
    mesh.stop()
    with scratch() as folder, cluster(folder) as restored, logs_on_failure(restored):
        restored.environment[VARIABLE] = mesh.environment[VARIABLE]
        node = restored.start(2)[0]
        ok(node, "backup", "restore", archive)
        wait_for_copies(restored, 2)
        assert saved <= set(ask(node, APP, "/notes", timeout=60))
        assert ask(node, APP, "/damage", timeout=60) == []


def test_a_drained_standby_can_be_removed_and_each_command_names_the_stores(mesh):
    with logs_on_failure(mesh):
        primary, standby, last = start(mesh, 3)
        ask(primary, APP, "/add/1")
        wait_until("it has heard the stores", lambda: "failover is automatic" in ok(last, "apps", "show", APP).out)
        assert "this node can mount replicated volumes" in last.run("doctor").out
        checked = wait_until("the primary can stop", lambda: ok(primary, "health", "--can-stop"), 120)
        assert "notes starts again on a standby" in checked.out + checked.err
        for node in (standby, primary):
            ok(last, "nodes", "drain", node.name, "--wait")
            assert node.name not in [each["node"] for each in listed(last)["volumes"][0]["replication"]["copies"]]
            ok(last, "nodes", "remove", node.name)
            assert ask(last, APP, "/notes") == [1]
        assert "new writes are only on" in ok(last, "volumes", "list").out


@pytest.mark.skipif(not PowerDisk.works(), reason="needs loop devices")
def test_the_stores_move_to_a_data_disk():
    require_mounts()
    with scratch() as folder, ExitStack() as stack:
        disk = Machine(folder, stack).disk()
        mesh = stack.enter_context(cluster(folder / "mesh"))
        stack.enter_context(logs_on_failure(mesh))
        nodes = start(mesh, 2)
        with Writer(mesh, APP, per_node=True) as writer:
            for node in nodes:
                writer.wait_for_more()
                ok(node, "disk", "move", str(disk.folder / node.name))
                assert list((disk.folder / node.name).glob("volumes/notes/stores/*/meta.db"))
                wait_for_copies(mesh, 2)
                writer.wait_for_more()
                check(writer, node)
        kinds = {each["kind"]: each for each in ok(nodes[0], "disk", "--json").json["nodes"][0]["kinds"]}
        assert kinds["volumes"]["size_bytes"] >= 64 << 20
        assert "kept_stores" not in listed(nodes[0])


def test_a_plain_volume_is_saved_soon_after_a_change():
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        node = mesh.start(2)[0]
        notes_app.deploy_plain(node, folder, APP)
        wait_until("it has a first snapshot", lambda: listed(node)["volumes"][0]["snapshot"], 120)
        ask(node, APP, "/add/1")
        snapshots = f"/v1/volumes/{APP}/snapshots"
        wait_until("the change is saved", lambda: node.client.get(snapshots)["snapshots"][0]["reason"] == "change", 120)
        assert "notes would stop, and may lose recent writes" in ok(node, "status").out
