"""The owner restores or clones one app from a backup, while the mesh and its other apps go on."""

from __future__ import annotations

import io
import json
import threading
import time
from contextlib import contextmanager

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import cluster
from tests.e2e.ledger_app import LedgerApp, succeeded
from tests.tools.backup_homes import PASSPHRASE
from tests.tools.postgres_mirror import mirror_environment
from tests.tools.restic import require_restic
from tests.tools.schema_check import misfits_printed

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(900)]

ENGINES = ["built-in", "postgres"]


@contextmanager
def started(count):
    require_restic()
    with scratch() as folder, cluster(folder) as made:
        made.environment |= mirror_environment() | {"FREECLOUD_BACKUP_PASSPHRASE": PASSPHRASE}
        made.start(count)
        yield made


@pytest.fixture(scope="module")
def node():
    with started(2) as mesh:
        yield mesh.nodes[1]


@pytest.fixture(scope="module")
def stranger():
    """The node of another mesh."""
    with started(1) as mesh:
        yield mesh.nodes[0]


def back_up(node, folder, *flags):
    folder.mkdir(exist_ok=True)
    succeeded(node.run("backup", "create", str(folder), *flags))
    return str(folder)


def restore(app, *words):
    """Restore an app, and return the last line of the progress."""
    began = time.monotonic()
    done = app.run("apps", "restore", app.name, "--yes", "--json", *words)
    print(f"restored {app.name} in {time.monotonic() - began:.1f} s")
    assert not misfits_printed("apps restore", done.out)
    return json.loads(done.out.splitlines()[-1])


@contextmanager
def taking_writes(app):
    """Add entries to an app during the block, and check afterwards that it has all."""
    added, failures, stop = app.entries(), [], threading.Event()

    def write():
        try:
            while not stop.is_set():
                app.add(entry := f"w{len(added):04}")
                added.append(entry)
                stop.wait(3)
        except AssertionError as error:
            failures.append(error)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()
    assert not failures and len(added) > 2 and app.entries() == added


def test_an_app_returns_to_an_incremental_backup_and_its_clone_cannot_harm_it(node, tmp_path):
    app, copy = LedgerApp(node, "shop", "postgres"), LedgerApp(node, "staging", "postgres")
    other = LedgerApp(node, "other", "postgres")
    other.deploy(tmp_path / "other", "1")
    other.add("a")
    app.deploy(tmp_path / "shop", "1", "generated_secrets: [KEY]")
    app.add("a")
    app.sql("ALTER DATABASE shop SET statement_timeout = '77s'")
    backup = back_up(node, tmp_path / "backups", "--incremental")
    app.deploy(tmp_path / "shop", "2", "generated_secrets: [KEY]")
    app.add("b")
    app.sql("ALTER DATABASE shop RESET statement_timeout")
    history = app.history()

    unasked = node.run("apps", "restore", "shop", "--from", backup)
    assert unasked.status == 2 and unasked.err.count("is undone") == 3, unasked.err
    assert app.history() == history
    with taking_writes(other):
        undo = restore(app, "--from", backup)["rollback"].split()[4:]
        assert (app.version(), app.entries()) == ("1", ["a"])
        assert "77s" in app.sql("SHOW statement_timeout")
        restore(app, *undo)
        assert (app.version(), app.entries()) == ("2", ["a", "b"])

        app.run("apps", "clone", "shop", "staging", "--from", backup)
    assert (copy.version(), copy.entries()) == ("1", ["a"])
    copy.wreck()
    assert (app.version(), app.entries()) == ("2", ["a", "b"])


@pytest.mark.parametrize("engine", ENGINES)
def test_an_app_of_another_mesh_comes_back_private_with_its_secrets(node, stranger, tmp_path, engine):
    name = f"wiki-{engine}"
    app, moved, copy = LedgerApp(node, name, engine), LedgerApp(stranger, name, engine), f"copy-{engine}"
    app.run("secrets", "set", "SHARED=both")
    app.run("secrets", "set", "OWN=mine", "--app", name)
    app.deploy(tmp_path / "wiki", "1", f"secrets: [SHARED]\npublic: true\ndomains: [{name}.example.com]")
    app.add("a")
    backup = back_up(node, tmp_path / "backups")

    assert repr(name) in stranger.run("apps", "restore", "wiki", "--from", backup).err
    assert "comes back with release" in moved.run("apps", "restore", name, "--from", backup, "--dry-run").out
    assert "no app or project" in stranger.run("apps", "history", name).err
    moved.run("apps", "clone", name, copy, "--from", backup, "--keep-secret", "OWN", "--keep-secret", "SHARED")
    assert LedgerApp(stranger, copy, engine).entries() == ["a"]

    (advice,) = restore(moved, "--from", backup)["warnings"]
    assert (moved.entries(), moved.shell("echo $OWN $SHARED")) == (["a"], "mine both\n")
    assert f"{name}.example.com" not in moved.run("domains", "list").out
    moved.run(*advice.split("`")[1].split()[1:])
    assert f"{name}.example.com" in moved.run("domains", "list").out


def test_a_purged_app_comes_back_and_keep_data_changes_only_the_release(node, tmp_path):
    app, large = LedgerApp(node, "blog"), bytes(range(256)) * 12_000
    app.deploy(tmp_path / "blog", "1")
    app.add("a")
    app.shell("echo big > data/big")
    app.sql(f"INSERT INTO {app.table} (entry) VALUES ('big')")  # noqa: S608
    node.client.send_file("PUT", f"/v1/buckets/{app.bucket}/big", io.BytesIO(large))
    backup = back_up(node, tmp_path / "backups")
    app.run("apps", "remove", "blog")
    app.run("apps", "purge", "blog", "--yes")

    restore(app, "--from", backup)
    assert app.entries() == ["a", "big"]
    assert b"".join(node.client.content("GET", f"/v1/buckets/{app.bucket}/big")) == large

    app.deploy(tmp_path / "blog", "2")
    app.add("c")
    restore(app, "--from", backup, "--keep-data")
    assert (app.version(), app.entries()) == ("1", ["a", "big", "c"])
    restore(app, "--from", backup)
    assert app.entries() == ["a", "big"]
