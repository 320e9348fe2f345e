"""`freecloud volumes` on an app that keeps notes in SQLite. Each command's JSON is checked against its schema."""

import sqlite3
import tarfile
from contextlib import closing
from functools import partial

from tests.e2e.cluster import wait_until
from tests.e2e.notes_app import ask, deploy
from tests.e2e.volume_commands import run_volumes
from tests.tools.restic import require_restic
from tests.tools.schema_check import misfits_printed


def test_notes_survive_a_restart_a_restore_an_import_a_move_and_the_apps_removal(mesh, node, tmp_path):
    require_restic()
    volumes, notes = partial(run_volumes, node), partial(ask, node, "notes")
    deploy(node, tmp_path, "notes")
    notes("/add/1")
    assert node.client.post("/v1/apps/notes/restart")["outcome"] == "restarted"
    first = volumes("snapshot", "notes")["snapshot"]
    notes("/add/2")

    replaced = volumes("restore", "notes", first)["replaced"]
    assert notes("/notes") == [1]
    volumes("export", "notes/data", "--snapshot", replaced, "-o", tmp_path / "notes.tar")
    with tarfile.open(tmp_path / "notes.tar") as archive:
        for member in archive:
            archive.extract(member, tmp_path / "copy")
    with closing(sqlite3.connect(tmp_path / "copy" / "notes.db", isolation_level=None)) as database:
        database.execute("INSERT INTO notes VALUES (3)")
    imported = volumes("import", "notes", tmp_path / "copy")
    assert (notes("/notes"), imported["warnings"]) == ([1, 2, 3], [])
    reasons = {each["number"]: each["reason"] for each in volumes("snapshots", "notes")["snapshots"]}
    assert [reasons[each] for each in (first, replaced, imported["snapshot"])] == ["manual", "restore", "manual"]

    notes("/add/4")
    moved = volumes("move", "notes")
    assert moved["node"] != imported["node"]
    assert moved["downtime_s"] is not None
    assert notes("/notes") == [1, 2, 3, 4]
    losses = [{"node": moved["node"], "fail_over": ["notes"], "need_recovery": [], "lose_writes": []}]
    wait_until("the app could fail over", lambda: node.status()["tolerance"]["volumes"] == losses)
    assert not misfits_printed("status", node.run("status", "--json").out)

    other = next(each for each in mesh.nodes if each.name != moved["node"])
    assert "has the volumes of notes" in other.run("nodes", "remove", moved["node"]).err
    assert "the app uses it" in node.run("volumes", "rm", "notes", "--yes").err
    assert "kept the volume notes/data" in node.run("apps", "remove", "notes").out
    assert [(each["node"], each["state"]) for each in volumes("list")["volumes"]] == [(moved["node"], "unused")]
    wait_until("the replica is unassigned", lambda: not node.client.get(f"/v1/nodes/{moved['node']}")["replicas"])
    assert "add --yes" in node.run("volumes", "rm", "notes").err
    assert volumes("rm", "notes", "--yes")["done"]
    assert volumes("list")["volumes"] == []
