"""Incremental backups with real daemons and restic, to folders and to Garage."""

from __future__ import annotations

import json
import os
import random
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.meshes import scratch
from cli.backup.passphrase import VARIABLE
from daemon.backup.archiving.repository import FOLDER, SALT
from daemon.files.object_paths import path_of
from scheduler.runtimes.procfs import read_file, start_time_of
from scheduler.runtimes.shim_memory import descendants
from tests.acceptance.test_backup_volumes import CONTENT, PASSPHRASE, deploy, new_mesh, run
from tests.e2e import managed_postgres
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import freecloud, wait_until
from tests.e2e.garage import garage, needs_garage
from tests.e2e.groups import get, put
from tests.e2e.s3 import create_key, endpoint_of
from tests.e2e.storage_double import BUCKET
from tests.tools import restic
from tests.tools.package_cache import package_cache
from tests.tools.schema_check import misfits_printed

pytestmark = pytest.mark.deadline(900)

MB = 1_000_000
HALF_A_CHUNK = 256 * 1024  # of the smallest that restic cuts
PATH = "/v1/backup/schedule"
NEVER = "--cron", "0 3 29 2 *"
OTHER = {VARIABLE: "another long passphrase"}


def used(folder: Path) -> int:
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())


def store(node, key: str, size_bytes: int) -> bytes:
    if not node.client.get("/v1/buckets", name="photos")["buckets"]:
        node.client.call("PUT", "/v1/buckets/photos")
    put(node, "photos", key, content := os.urandom(size_bytes))
    return content


def create(node, place):
    words = "backup", "create", str(place), "--incremental", "--json"
    done = freecloud(*words, home=node.home, extra=node.environment, timeout=600)
    assert done.status == 0, done.err
    return done.json


def run_schedule(node):
    done = run(node, "backup", "schedule", "run", "--yes", "--json")
    assert not misfits_printed("backup schedule run", done.out)
    return done.json["schedule"]


def without_node(home: Path, *words, status=0, extra=None):
    done = freecloud("backup", *map(str, words), home=home / "absent", extra={VARIABLE: PASSPHRASE} | (extra or {}))
    assert done.status == status, done.err
    return done


def listed(place: Path) -> list[str]:
    return [each["location"] for each in without_node(place, "list", place, "--json").json["archives"]]


def problems(node) -> list[str]:
    return [each for each in node.status()["warnings"] if "scheduled backup" in each]


def restic_writing(pid: int, place: Path | None = None) -> int:
    """Wait until a descendant of this process has begun a backup, with restic's lock if in a folder. Return it."""

    def found():
        with_stdin = [each for each in descendants(pid) if b"--stdin\0" in read_file(f"/proc/{each}/cmdline")]
        is_locked = place is None or list((place / FOLDER).glob("locks/" + "?" * 64))
        return with_stdin[0] if with_stdin and is_locked else None

    return wait_until("restic writes", found, 120, 0.01)


@pytest.fixture(scope="module")
def node():
    with new_mesh() as mesh:
        yield mesh.nodes[0]


def test_a_second_backup_adds_little_and_restores_a_mesh(tmp_path):
    (disk := tmp_path / "disk").mkdir()
    with new_mesh() as mesh:
        photo = store(node := mesh.nodes[0], "heron.jpg", 24 * MB)
        first, before = create(node, disk), used(disk)
        store(node, "new.jpg", 1000)
        run(node, "db", "query", "CREATE TABLE birds AS SELECT 1 AS n")
        run(node, "backup", "schedule", "set", disk, *NEVER, "--incremental", "--keep", "1", "--keep-weekly", "4")
        schedule = run_schedule(node)
        assert first["added_bytes"] > 24 * MB and used(disk) - before < 17 * MB  # two chunks of at most 8 MiB
        assert (schedule["last_verification"]["error"], schedule["problem"]) == (None, None)
        assert not schedule["last_success"]["warnings"]
    assert listed(disk) == [first["location"], schedule["last_success"]["location"]]
    assert not any(photo[5000:5032] in path.read_bytes() for path in disk.rglob("*") if path.is_file())
    with new_mesh() as mesh:
        run(node := mesh.nodes[0], "backup", "restore", disk)
        assert (get(node, "photos", "heron.jpg"), len(get(node, "photos", "new.jpg"))) == (photo, 1000)


@pytest.mark.nightly
def test_volumes_sources_and_both_kinds_of_databases_are_deduplicated(tmp_path):
    """Each kind has 40 MB that do not compress, and gets an insertion near its start."""
    restic.require_restic()
    (disk := tmp_path / "disk").mkdir()
    fill = "INSERT INTO {} SELECT n, %s::bytea FROM generate_series(%s::int, %s::int) n"
    with scratch() as folder, managed_postgres.postgres_cluster(folder, 1) as mesh:
        (node := mesh.nodes[0]).environment[VARIABLE] = PASSPHRASE
        deploy(node, tmp_path, "wiki")
        (tmp_path / "wiki" / "large").write_bytes(os.urandom(40 * MB))
        run(node, "deploy", "--manifest", tmp_path / "wiki" / "app.yaml")
        (volume,) = {path.parent for path in node.home.rglob("note") if (path.parent / "found").exists()}
        for number in range(5000):
            (volume / f"photo{number:05}").write_bytes(os.urandom(random.randint(2000, 14_000)))
        with connect(node) as built_in, managed_postgres.connect(node) as managed:
            tables = (built_in, "whole", ""), (built_in, "sharded", "WITH (shard_key = id)"), (managed, "managed", "")
            for session, table, options in tables:
                session.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, body bytea) {options}")
                for start in range(0, 10_000, 1000):
                    with session.cursor().copy(f"COPY {table} FROM STDIN") as copy:
                        for number in range(start, start + 1000):
                            copy.write_row((number, os.urandom(4000)))
            first, same = create(node, disk), create(node, disk)
            assert first["added_bytes"] > 200 * MB and same["added_bytes"] < 17 * MB
            for session, table, _ in tables:
                session.execute(f"DELETE FROM {table} WHERE id = 3")  # noqa: S608
                session.execute(fill.format(table), (b"new", 10_000, 10_001))
        for number in range(30):
            (volume / f"photo00010-{number}").write_bytes(os.urandom(8000))
        changed = create(node, disk)
        print([each["added_bytes"] for each in (first, same, changed)])
        assert changed["added_bytes"] < 39 * MB
    without_node(disk, "extract", first["location"], "--volume", "wiki/data", "-o", tmp_path / "out")
    assert ((tmp_path / "out" / "note").read_bytes(), len([*(tmp_path / "out").iterdir()])) == (CONTENT, 5002)
    without_node(disk, "extract", disk, "--database", "first", "-o", tmp_path / "dump")
    assert (tmp_path / "dump").read_bytes().startswith(b"PGDMP")


@pytest.mark.nightly
def test_a_kill_leaves_no_backup_and_no_lock_that_stops_the_next(node, tmp_path):
    store(node, "large", 60 * MB)
    made = [create(node, tmp_path)["location"]]
    for victim in ("command", "restic"):
        with node.begin("backup", "create", str(tmp_path), "--incremental") as command:
            pid = restic_writing(command.pid, tmp_path)
            assert PASSPHRASE not in (words := Path(f"/proc/{pid}/cmdline").read_text())
            password = Path(f"/proc/{pid}/environ").read_text().partition("RESTIC_PASSWORD=")[2][:64]
            assert len(password) == 64 and password not in words
            os.kill(command.pid if victim == "command" else pid, signal.SIGKILL)
            errors = command.communicate()[1]
        assert command.returncode != 0 and (victim == "command" or "killed by signal 9" in errors), errors
        wait_until("restic ends", lambda pid=pid: not start_time_of(pid))
        assert listed(tmp_path) == made and len([*(tmp_path / FOLDER / "snapshots").iterdir()]) == len(made)
        made.append(create(node, tmp_path)["location"])

    run(node, "backup", "schedule", "set", tmp_path, *NEVER, "--incremental")
    run(node, "backup", "schedule", "run", "--no-wait")
    pid = restic_writing(node.pid, tmp_path)
    node.kill_daemon()
    wait_until("restic ends", lambda: not start_time_of(pid))
    assert listed(tmp_path) == made
    assert node.up().status == 0
    wait_until("the retry succeeds", lambda: node.client.get(PATH)["schedule"]["last_success"], 180)
    assert len(listed(tmp_path)) == 4 and not [*tmp_path.glob(f"{FOLDER}/l*/*")]
    assert not any(password in path.read_text(errors="replace") for path in node.home.rglob("*.log"))
    node.client.delete(PATH)
    node.client.delete(path_of("photos", "large"))


@pytest.mark.nightly
def test_the_locks_of_another_machine_are_removed_once_its_heartbeat_has_stopped(node, tmp_path):
    store(node, "large", 30 * MB)
    with node.begin("backup", "create", str(tmp_path), "--incremental") as command:
        restic_writing(command.pid, tmp_path)
        command.kill()
    for lease in list(tmp_path.glob(f"{FOLDER}/leases/[!.]*")):
        lease.rename(lease.with_name("f" * 16 + lease.name[16:]))
    assert [*tmp_path.glob(f"{FOLDER}/locks/*")] and [*tmp_path.glob(f"{FOLDER}/leases/ffff*")]
    made = create(node, tmp_path)["location"]
    without_node(tmp_path, "remove", made)  # pruning needs restic's exclusive lock
    assert used(tmp_path) < MB and not [*tmp_path.glob(f"{FOLDER}/l*/[!.]*")]
    node.client.delete(path_of("photos", "large"))


@pytest.mark.nightly
def test_a_full_disk_fails_the_backup_and_gets_its_space_back(node, tmp_path):
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=60m", "tmpfs", tmp_path], check=False).returncode:
        pytest.skip("needs root, to mount a small disk")
    try:
        first, before = create(node, tmp_path), used(tmp_path)
        store(node, "large", 90 * MB)
        done = node.run("backup", "create", str(tmp_path), "--incremental")
        assert done.status == 1 and "no space left on device" in done.err, done.err
        assert listed(tmp_path) == [first["location"]] and used(tmp_path) < before + MB
        node.client.delete(path_of("photos", "large"))
        without_node(tmp_path, "verify", create(node, tmp_path)["location"])
    finally:
        subprocess.run(["umount", tmp_path], check=True)


@pytest.mark.nightly
def test_retention_frees_space_and_spares_manual_backups_and_other_meshes(node, tmp_path):
    with new_mesh() as other:
        run(other.nodes[0], "backup", "schedule", "set", tmp_path, *NEVER, "--incremental")
        foreign = run_schedule(other.nodes[0])["last_success"]["location"]
    manual = create(node, tmp_path)["location"]
    run(node, "backup", "schedule", "set", tmp_path, *NEVER)
    run_schedule(node)
    run(node, "backup", "schedule", "set", tmp_path, *NEVER, "--incremental", "--keep", "1", "--keep-daily", "1")
    store(node, "large", 30 * MB)
    old, before = run_schedule(node)["last_success"]["location"], used(tmp_path)
    node.client.delete(path_of("photos", "large"))
    stored = node.client.get(f"{PATH}/archives")["archives"]
    assert [(each["name"], each["size_bytes"] > 30 * MB) for each in stored if each["expires_next"]] == [
        (Path(old).name, True)
    ]
    new = run_schedule(node)["last_success"]["location"]
    assert set(listed(tmp_path)) == {foreign, manual, new} and used(tmp_path) < before - 25 * MB
    for each in (foreign, manual, new):
        without_node(tmp_path, "verify", each)
    assert not misfits_printed("backup remove", without_node(tmp_path, "remove", foreign, "--json").out)
    assert "does not exist" in without_node(tmp_path, "remove", foreign, status=3).err
    assert listed(tmp_path) == [manual, new] and len([*(tmp_path / FOLDER / "snapshots").iterdir()]) == 2
    node.client.delete(PATH)


@pytest.mark.nightly
def test_a_scheduled_backup_that_was_renamed_stays_until_it_is_removed(node, tmp_path):
    run(node, "backup", "schedule", "set", tmp_path, *NEVER, "--incremental", "--keep", "1")
    kept = Path(run_schedule(node)["last_success"]["location"]).rename(tmp_path / "before the move.fcsnapshot")
    run_schedule(node)
    node.client.delete(PATH)
    without_node(tmp_path, "verify", kept)
    without_node(tmp_path, "remove", kept)
    assert len(listed(tmp_path)) == len([*(tmp_path / FOLDER / "snapshots").iterdir()]) == 1


@pytest.mark.nightly
def test_a_failed_verification_opens_the_alert_and_stops_retention(node, tmp_path):
    store(node, "large", 20 * MB)
    create(node, tmp_path)
    packs = {path: path.read_bytes() for path in tmp_path.glob(f"{FOLDER}/data/*/*")}
    for pack, whole in packs.items():  # damage every chunk, because later backups share neither the first nor the last
        damaged = bytearray(whole)
        for offset in range(HALF_A_CHUNK, len(whole) - HALF_A_CHUNK, HALF_A_CHUNK):
            damaged[offset] ^= 1
        pack.chmod(0o600)
        pack.write_bytes(damaged)
    assert "restic" in without_node(tmp_path, "verify", tmp_path, status=1).err
    run(node, "backup", "schedule", "set", tmp_path, *NEVER, "--incremental", "--keep", "1")
    for _ in range(2):
        done = node.run("backup", "schedule", "run", "--yes")
        assert done.status == 1 and "failed its verification" in done.err, done.err
    assert len(listed(tmp_path)) == 3
    wait_until("the alert opens", lambda: "backup-failed" in str(node.client.get("/v1/alerts")["alerts"]), 120)
    assert "failed its verification" in run(node, "status").out + run(node, "status").err
    for pack, whole in packs.items():
        pack.write_bytes(whole)
    schedule = run_schedule(node)
    assert (schedule["problem"], problems(node), len(listed(tmp_path))) == (None, [], 2)
    node.client.delete(PATH)
    node.client.delete(path_of("photos", "large"))


@pytest.mark.nightly
def test_another_passphrase_and_missing_files_are_named(node, tmp_path):
    (disk := tmp_path / "disk").mkdir()
    pointer = Path(create(node, disk)["location"])
    before = sorted(disk.rglob("*"))
    for words in (
        ("create", disk, "--incremental"),
        ("schedule", "set", disk, *NEVER, "--incremental"),
        ("verify", disk),
    ):
        done = freecloud("backup", *map(str, words), home=node.home, extra=OTHER)
        assert done.status == 4 and "wrong passphrase" in done.err, done.err
    assert sorted(disk.rglob("*")) == before
    (disk / SALT).unlink()
    without_node(disk, "verify", disk)
    create(node, disk)
    assert json.loads((disk / SALT).read_text())["key"] == json.loads(pointer.read_text())["key"]
    assert "only names a snapshot" in without_node(disk, "verify", shutil.copy(pointer, tmp_path), status=1).err
    assert "is missing" in node.run("backup", "create", str(tmp_path), "--incremental").err
    assert "does not exist" in node.run("backup", "create", str(tmp_path / "typo"), "--incremental").err


@pytest.mark.nightly
def test_a_machine_without_restic_installs_it_or_says_how(node, tmp_path):
    if shutil.which("restic", path="/usr/local/bin:/usr/bin:/bin"):
        pytest.skip("this machine has its own restic")
    (disk := tmp_path / "disk").mkdir()
    create(node, disk)
    fresh = {"PATH": "/usr/bin:/bin", "XDG_CACHE_HOME": str(tmp_path / "cache")}
    done = without_node(disk, "verify", disk, status=1, extra=fresh | {"FREECLOUD_PACKAGE_MIRROR": "none"})
    assert "need restic 0.17.1" in done.err and "https://restic.net" in done.err
    with package_cache() as cache:
        assert "installed restic" in without_node(disk, "verify", disk, extra=fresh | cache.environment).err
    assert not (disk / "absent").exists()
    elsewhere = sys.executable, "-m", "tests.tools.other_system", "windows"
    done = freecloud("backup", "verify", str(disk), home=disk / "absent", extra=node.environment, command=elsewhere)
    assert done.status == 0, done.err


@contextmanager
def using(nodes, credential):
    variables = {f"AWS_{name.upper()}": credential[name] for name in ("access_key_id", "secret_access_key")}
    before = [each.environment for each in nodes]
    for each in nodes:
        each.environment = each.environment | variables
    yield variables
    for each, environment in zip(nodes, before, strict=True):
        each.environment = environment


@pytest.mark.nightly
@needs_garage
def test_a_bucket_gets_its_backup_from_another_node_after_the_first_dies(tmp_path):
    url = f"s3://{BUCKET}/our home/é+/"
    with garage() as service, new_mesh(3) as mesh, using(mesh.nodes, service.credential) as variables:
        flags, node = ("--endpoint", service.url, "--region", "garage"), mesh.nodes[0]
        photo = store(node, "large", 40 * MB)
        run(node, "backup", "schedule", "set", url, *flags, *NEVER, "--incremental", "--keep", "1")
        first = run_schedule(node)["last_success"]
        (writer,) = (each for each in mesh.nodes if each.name == first["node"])
        node = next(each for each in mesh.nodes if each is not writer)
        run(node, "backup", "schedule", "run", "--yes", "--no-wait")
        restic_writing(writer.pid)
        writer.destroy()

        def later():
            found = node.client.get(PATH)["schedule"]["last_success"]
            return found if found["node"] != writer.name else None

        second = wait_until("another node makes the backup", later, 300)
        assert second["added_bytes"] < 17 * MB and second["warnings"] == []
        found = without_node(tmp_path, "list", url, *flags, "--json", extra=variables).json["archives"]
        assert [each["location"] for each in found] == [second["location"]]
        reader = {f"AWS_{name.upper()}": value for name, value in service.read_only.items()}
        words = "--bucket", "photos", "--file", "large", "-o", tmp_path / "large"
        without_node(tmp_path, "extract", url, *flags, *words, extra=reader)
        assert (tmp_path / "large").read_bytes() == photo

        service.run("bucket", "set-quotas", BUCKET, "--max-size", "80MB")
        store(node, "larger", 60 * MB)
        done = node.run("backup", "create", url, "--incremental", *flags)
        assert done.status == 1 and "free some space" in done.err and "still takes" not in done.err, done.err
        assert without_node(tmp_path, "list", url, *flags, "--json", extra=variables).json["archives"] == found


@pytest.mark.nightly
def test_retention_frees_the_space_in_a_bucket_with_versioning(node):
    with new_mesh() as other:
        (host := other.nodes[0]).client.call("PUT", "/v1/buckets/versioned")
        host.client.call("PATCH", "/v1/buckets/versioned", body={"versioning": "on"})
        with using([node], create_key(host)):
            words = "s3://versioned/", "--endpoint", endpoint_of(host), *NEVER, "--incremental", "--keep", "1"
            run(node, "backup", "schedule", "set", *words)
        store(node, "large", 30 * MB)
        run_schedule(node)
        node.client.delete(path_of("photos", "large"))
        assert run_schedule(node)["last_success"]["warnings"] == []
        versions = host.client.get("/v1/versions/versioned")["versions"]
        assert sum(each["size_bytes"] or 0 for each in versions) < 5 * MB
    node.client.delete(PATH)
