"""`freecloud volumes` on an app that keeps notes in SQLite. Each command's JSON is checked against its schema."""

import io
import os
import random
import sqlite3
import tarfile
from contextlib import closing
from functools import partial

import pytest

from scheduler.volumes.tools.browsing import PAGE_ENTRIES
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
    assert "notes.db" in [each["name"] for each in volumes("files", "notes")["entries"]]
    saved = node.run(
        "volumes", "files", "notes", "notes.db", "--snapshot", str(replaced), "-o", str(tmp_path), "--json"
    )
    assert saved.status == 0 and not misfits_printed("volumes files --output", saved.out)
    assert (tmp_path / "notes.db").read_bytes() == (tmp_path / "copy" / "notes.db").read_bytes()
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


def names_in(folder):
    return sorted(each.name for each in folder.iterdir())


@pytest.mark.nightly
def test_a_file_or_folder_of_a_snapshot_is_saved_without_following_links_or_overwriting(node, tmp_path):
    require_restic()
    source, large = tmp_path / "source", random.Random(1).randbytes(5 << 20)
    odd = os.fsdecode(b"caf\xe9")
    for name, content in {"a:b [*]/-large": large, f"docs/{odd}": b"odd", "docs/deep/empty": b"", "top": b"1"}.items():
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        (source / name).write_bytes(content)
    (source / "many").mkdir()
    for number in range(PAGE_ENTRIES + 1):
        (source / "many" / f"{number:05}").touch()
    for name, target in {"docs/out": str(source), "docs/up": "../top", "docs/in": "deep/empty"}.items():
        (source / name).symlink_to(target)
    (source / "top").chmod(0o640)
    os.utime(source / "top", (10**9, 10**9))
    first = run_volumes(node, "import", "papers/data", source, "--create")["snapshot"]
    (nothing := tmp_path / "nothing").mkdir()
    run_volumes(node, "import", "papers/data", nothing)
    (out := tmp_path / "out").mkdir()

    def files(*words, status=0):
        done = node.run("volumes", "files", "papers", *map(str, words), "--snapshot", str(first))
        assert done.status == status, done.err
        return done

    assert run_volumes(node, "files", "papers")["entries"] == []
    assert "has no 'top'" in node.run("volumes", "files", "papers", "top").err
    assert [line.split()[0] for line in files("/docs/").out.splitlines()[1:]] == [
        "caf\ufffd",
        "deep/",
        "in@",
        "out@",
        "up@",
    ]
    assert [each["name"] for each in files("many", "--json").json["entries"]] == names_in(source / "many")
    for path in ("a:b [*]/-large", "top", "docs/deep/empty"):
        files(path, "-o", out)
    assert {each.name: each.read_bytes() for each in out.iterdir()} == {"-large": large, "top": b"1", "empty": b""}
    assert ((out / "top").stat().st_mode & 0o777, (out / "top").stat().st_mtime) == (0o640, 10**9)
    assert files("top", "-o", "-").out == "1"
    assert files("docs", "-o", out, status=1).err.count("may be outside the folder") == 2
    assert names_in(out / "docs") == [odd, "deep", "in"]
    files("a:b [*]", "-o", out / "a.tar")
    with tarfile.open(fileobj=io.BytesIO((out / "a.tar").read_bytes())) as archive:
        assert archive.getnames() == ["-large"]

    (out / "top").write_text("mine")
    (out / "link").symlink_to("absent")
    before = sorted(out.iterdir())
    for path, target, message in (
        ("top", out, "already exists"),
        ("top", out / "link", "already exists"),
        ("docs", out, "already exists"),
        ("top", out / "no" / "folder", "does not exist"),
        ("docs/up", out, "it is a symbolic link"),
        ("docs/out/top", out / "new", "has no 'docs/out/top'"),
        ("docs/../top", out / "new", "invalid path"),
    ):
        done = node.run("volumes", "files", "papers", path, "--snapshot", str(first), "-o", str(target))
        assert done.status != 0 and message in done.err
    assert sorted(out.iterdir()) == before and (out / "top").read_text() == "mine"
    run_volumes(node, "rm", "papers", "--yes")
