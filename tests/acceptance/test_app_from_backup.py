"""The owner restores or clones one app from a backup, while the mesh and its other apps go on."""

from __future__ import annotations

import io
import json
import shlex
import signal
import threading
import time
from contextlib import contextmanager

import pytest

from bench.meshes import scratch
from daemon.backup.archiving.archive import Entry, Reader, Writer
from daemon.backup.archiving.encryption import ArchiveKey
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.ledger_app import SERVER, LedgerApp, succeeded
from tests.tools.backup_homes import PASSPHRASE
from tests.tools.package_cache import package_cache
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
    moved.run(*shlex.split(advice.split("`")[1])[1:])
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


def rewritten(archive, target, change):
    """Write a copy of an archive. `change` returns each entry, another in its place, or None."""
    with archive.open("rb") as source, target.open("wb") as file:
        reader = Reader(source, lambda: PASSPHRASE)
        writer = Writer(file.write, ArchiveKey.new(PASSPHRASE), reader.manifest)
        for entry in filter(None, map(change, reader.entries())):
            writer.add(entry.section, entry.kind, entry.header, [entry.body.read()])
        writer.finish(reader.summary)
    return str(target)


def test_an_incomplete_or_damaged_backup_starts_nothing(node, stranger, tmp_path):
    def lose_volume(entry):
        header = entry.header | {"why": "its node was down"}
        return Entry("volumes", "missing-volume", header, io.BytesIO()) if entry.kind == "volume" else entry

    app, moved = LedgerApp(node, "notes"), LedgerApp(stranger, "notes")
    app.deploy(tmp_path / "notes", "only in this test")
    app.run("backup", "create", str(archive := tmp_path / "whole.fcbackup"))
    (cut := tmp_path / "cut.fcbackup").write_bytes(archive.read_bytes()[:-10])
    no_source = rewritten(archive, tmp_path / "a.fcbackup", lambda entry: None if entry.kind == "bundle" else entry)
    no_volume = rewritten(archive, tmp_path / "b.fcbackup", lose_volume)

    assert "it ends after" in stranger.run("apps", "restore", "notes", "--yes", "--from", str(cut)).err
    assert "lacks the source of notes" in stranger.run("apps", "restore", "notes", "--yes", "--from", no_source).err
    assert "no app or project" in stranger.run("apps", "history", "notes").err
    for name, words in (("notes", ["restore", "notes", "--yes"]), ("notes-2", ["clone", "notes", "notes-2"])):
        assert "lacks the volume notes/data (its node was down)" in moved.run("apps", *words, "--from", no_volume).err
        assert stranger.client.get(f"/v1/apps/{name}")["stopped"]


def test_a_restore_from_s3_survives_an_interrupt_and_the_death_of_its_node(node, stranger, tmp_path):
    def begin_until(text):
        command = stranger.begin("apps", "restore", "crm", "--yes", "--json", *source)
        assert any(text in line for line in command.stdout), command.stderr.read()
        return command

    key = node.run("storage", "keys", "create", "--bucket", "backups", "--json").json
    (secret := tmp_path / "secret").write_text(key["secret_access_key"])
    flags = ["--endpoint", key["endpoint"], "--access-key-id", key["access_key_id"], "--secret-file", str(secret)]
    app, source = LedgerApp(stranger, "crm"), ["--from", "s3://backups/home/", *flags]
    app.deploy(tmp_path / "crm", "1")
    app.add("a")
    app.run("backup", "create", "s3://backups/home/", *flags)
    app.deploy(tmp_path / "crm", "2")
    app.add("b")

    with begin_until("copying the volume"):
        stranger.kill_daemon()
    succeeded(stranger.up())
    undo = restore(app, *source)["rollback"].split()[4:]
    assert (app.version(), app.entries()) == ("1", ["a"])
    restore(app, *undo)
    assert (app.version(), app.entries()) == ("2", ["a", "b"])

    with begin_until("stopping") as command:
        command.send_signal(signal.SIGINT)
        command.communicate()
    wait_until(
        "the restore has ended", lambda: stranger.run("apps", "exec", "crm", "--", "cat", "VERSION").out == "1", 300
    )
    assert app.entries() == ["a"]


PING = """\
import os, socket, sys
from urllib.parse import urlsplit
url = urlsplit(os.environ["REDIS_URL"])
server = socket.create_connection((url.hostname, url.port))
server.sendall(f"AUTH {url.password}\\r\\n{sys.argv[1]}\\r\\nSAVE\\r\\nQUIT\\r\\n".encode())
print(server.makefile().read())
"""


def test_an_app_comes_back_with_its_processes_and_its_redis(tmp_path):
    def ask(app, command):
        return succeeded(node.run("apps", "exec", app, "--", "python3", "ping.py", command)).out

    (shop := tmp_path / "shop").mkdir()
    (shop / "server.py").write_text(SERVER)
    (shop / "ping.py").write_text(PING)
    (shop / "app.yaml").write_text(
        "name: shop\ncommand: exec python3 server.py\nredis: true\nprocesses: {worker: sleep 999999}"
    )
    require_restic()
    with scratch() as folder, package_cache() as cache, cluster(folder) as mesh:
        mesh.environment |= cache.environment | {"FREECLOUD_BACKUP_PASSPHRASE": PASSPHRASE}
        (node,) = mesh.start(1)
        succeeded(node.run("deploy", str(shop)))
        ask("shop", "SET bird heron")
        backup = back_up(node, tmp_path / "backups")
        succeeded(node.run("apps", "remove", "shop"))
        succeeded(node.run("apps", "purge", "shop", "--yes"))

        restored = restore(LedgerApp(node, "shop"), "--from", backup)
        states = {each["app"]: each["state"] for each in restored["services"]}
        assert states == dict.fromkeys(("shop", "shop-redis", "shop-worker"), "healthy")
        assert "heron" in ask("shop-worker", "GET bird")
        succeeded(node.run("apps", "clone", "shop-worker", "trial", "--from", backup))
        assert "heron" in ask("trial", "GETDEL bird") and "heron" in ask("shop", "GET bird")
