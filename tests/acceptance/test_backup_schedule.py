"""Backups to S3 buckets and on a schedule, and a drill, with real daemons."""

from __future__ import annotations

import hashlib
import os
import shutil
import signal
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from cli.storage.remote_removal import _delete_chunks
from daemon.backup.archiving import catalog
from daemon.backup.archiving.s3_locations import Access, Prefix
from daemon.backup.command_lock import restoring
from daemon.backup.schedule.child import check, scheduled_name
from daemon.config.home import Home, daemon_pid
from daemon.files.object_paths import path_of
from daemon.files.remotes.login import RemoteLogin
from mesh.errors import EXIT_STATUS, ConflictError, Kind
from storage.backends import s3
from tests.e2e.cluster import Cluster, Daemon, Done, cluster, freecloud, wait_until
from tests.e2e.garage import garage, needs_garage
from tests.e2e.partitions import WHEREAMI
from tests.e2e.s3 import create_key, endpoint_of
from tests.e2e.s3_multipart_double import S3MultipartDouble
from tests.e2e.storage_double import BUCKET, Request, Response
from tests.providers.double import NO_PROVIDERS
from tests.tools import archives, homes

PASSPHRASE = "correct horse battery"
URL = f"s3://{BUCKET}/our home/"
PATH = "/v1/backup/schedule"
CONFLICT = EXIT_STATUS[Kind.CONFLICT]


@contextmanager
def new_mesh(count: int) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as mesh:
        mesh.environment = dict(NO_PROVIDERS)
        if count:
            mesh.start(count)
        yield mesh


@pytest.fixture(scope="module")
def node() -> Iterator[Daemon]:
    """A node that holds a drill of a released archive."""
    with new_mesh(1) as mesh:
        words = "backup", "restore", str(min(archives.ARCHIVES.glob("*.fcbackup"))), "--no-apps"
        done = freecloud(*words, home=mesh.nodes[0].home, extra={"FREECLOUD_BACKUP_PASSPHRASE": archives.PASSPHRASE})
        assert done.status == 0 and "left out the apps: filer, revived" in done.err, done.err
        yield mesh.nodes[0]


def backup(node: Daemon, *words: object, service: Any = None, status: int = 0) -> Done:
    """Run a backup command. The variables are the command's alone: the daemon has never seen them."""
    extra = {"FREECLOUD_BACKUP_PASSPHRASE": PASSPHRASE}
    if service is not None:
        extra |= {f"AWS_{name.upper()}": value for name, value in service.credential.items()}
        words = (*words, "--endpoint", service.settings["endpoint"])
    done = freecloud("backup", *map(str, words), home=node.home, extra=extra, timeout=300)
    assert done.status == status, done.err
    return done


def schedule_of(node: Daemon) -> dict[str, Any]:
    return node.client.get(PATH)["schedule"]


def problems(node: Daemon) -> list[str]:
    return [each for each in node.status()["warnings"] if "scheduled backup" in each]


def test_a_drill_restores_the_data_and_nothing_that_acts_outside(node: Daemon) -> None:
    for path in ("apps", "db/instances", "remotes", "sites", "domains"):
        assert node.client.get(f"/v1/{path}")[path.removeprefix("db/")] == []
    assert node.client.get("/v1/telemetry")["destinations"] == []
    assert node.client.get("/v1/backup/restore")["archive_id"] is None
    assert node.client.post("/v1/db/query", {"sql": "SELECT count(*) FROM orders"})["rows"] == [[4]]
    assert b"".join(node.client.content("GET", path_of("files", "letter.txt"))) == homes.FILES["letter.txt"]


def test_a_scheduled_backup_reaches_the_bucket_and_replaces_the_oldest(node: Daemon) -> None:
    mesh_id = node.status()["mesh"]["id"]
    oldest, old, killed = (f"our home/{scheduled_name(mesh_id, day * 86_400)}" for day in (1, 2, 3))
    with S3MultipartDouble() as service:
        service.objects |= {oldest: b"", old: b"", "our home/notes.txt": b""}
        service.uploads["killed"] = killed, {}
        of_bucket = Access({"endpoint": f"{service.url}/{BUCKET}"}, service.credential)
        backup(node, "schedule", "set", URL, "--every", "24h", "--keep", "2", service=of_bucket)
        success = wait_until("the backup is made", lambda: schedule_of(node)["last_success"], 120)
        assert set(service.objects) == {old, "our home/notes.txt", success["location"].removeprefix(f"s3://{BUCKET}/")}
        assert not service.uploads
        assert schedule_of(node)["last_verification"]["error"] is None and "verification" not in str(
            success["warnings"]
        )
        verified = backup(node, "verify", URL, "--json", service=service).json
        assert (verified["location"], verified["mesh"]) == (success["location"], mesh_id)
        visible = str([node.client.get(path) for path in (PATH, "/v1/secrets", "/v1/status")])
        assert service.credential["secret_access_key"] not in visible
        assert "backup:schedule" not in visible
    assert node.client.delete(PATH) == node.client.get(PATH) == {"schedule": None}


@pytest.mark.nightly
def test_the_verification_loads_the_built_in_databases(tmp_path: Path) -> None:
    function = "CREATE OR REPLACE FUNCTION f(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN {}; END'"
    with new_mesh(1) as mesh:
        (node,) = mesh.nodes
        for sql in (
            function.format("n"),
            "CREATE TABLE sharded (n int PRIMARY KEY) WITH (shard_key = 'n')",
            "INSERT INTO sharded SELECT generate_series(1, 100)",
            "CREATE TABLE keyed AS SELECT generate_series(1, 2) AS n",
            "CREATE UNIQUE INDEX by_f ON keyed (f(n))",
            function.format("1"),
        ):
            node.client.post("/v1/db/query", {"sql": sql})
        backup(node, "schedule", "set", tmp_path, "--every", "24h")
        checked = wait_until("the backup is verified", lambda: schedule_of(node)["last_verification"], 120)
        assert "freecloud was restored only in part" in checked["error"] and "by_f" in str(problems(node))
        node.client.post("/v1/db/query", {"sql": "DROP INDEX by_f"})
        backup(node, "schedule", "run")
        assert schedule_of(node)["last_verification"]["error"] is None
        assert not schedule_of(node)["last_success"]["warnings"] and not problems(node)
        assert not Home(node.home).scratch.exists()


@pytest.mark.nightly
def test_a_scratch_node_does_not_outlive_a_killed_daemon(tmp_path: Path) -> None:
    with new_mesh(1) as mesh:
        (node,) = mesh.nodes
        scratch = Home(Home(node.home).scratch)
        node.client.post("/v1/db/query", {"sql": "CREATE TABLE t AS SELECT 1 AS n"})
        backup(node, "schedule", "set", tmp_path, "--every", "24h")
        os.kill(wait_until("the scratch node runs", lambda: daemon_pid(scratch), 120), signal.SIGSTOP)
        node.kill_daemon()
        wait_until("the scratch node has ended", lambda: daemon_pid(scratch) is None)
        (left := scratch.root / "left").touch()
        node.up()
        wait_until("its files are deleted", lambda: not left.exists())


@pytest.mark.nightly
def test_a_restored_schedule_touches_nothing_until_it_is_resumed(tmp_path: Path) -> None:
    with new_mesh(1) as mesh:
        backup(original := mesh.nodes[0], "schedule", "set", tmp_path, "--every", "24h", "--keep", "1")
        wait_until("the backup is made", lambda: schedule_of(original)["last_success"], 120)
    before = set(tmp_path.iterdir())
    with new_mesh(1) as mesh:
        (restored,) = mesh.nodes
        assert "run `freecloud backup schedule resume`" in backup(restored, "restore", tmp_path).err
        wait_until("the alert opens", lambda: [each["code"] for each in restored.status()["alerts"]])
        assert [each["code"] for each in restored.status()["alerts"]] == ["paused-after-restore"]
        assert "is paused" in restored.run("backup", "schedule", "run", "--yes").err
        assert schedule_of(restored)["paused"] and set(tmp_path.iterdir()) == before
        backup(restored, "schedule", "resume")
        success = wait_until("the backup is made", lambda: schedule_of(restored)["last_success"], 120)
        assert set(tmp_path.iterdir()) == {*before, Path(success["location"])} and not problems(restored)
        backup(restored, "verify", success["location"])


@pytest.mark.nightly
def test_one_restore_runs_at_a_time_and_one_that_has_ended_blocks_nothing(tmp_path: Path) -> None:
    with new_mesh(2) as mesh:
        first, second = mesh.nodes
        begin = {"archive_id": backup(first, "create", tmp_path, "--json").json["id"]}
        with restoring(first.home / "run" / "daemon.sock"):  # a restore that has come this far
            first.client.call("PUT", "/v1/backup/restore", body=begin)
            assert "another restore is running on this node" in backup(first, "restore", tmp_path, status=CONFLICT).err
            assert f"is running on {first.name}" in backup(second, "restore", tmp_path, status=CONFLICT).err
            with pytest.raises(ConflictError, match="cannot restore into this mesh"):
                second.client.call("PUT", "/v1/backup/restore", body=begin)
        second.client.call("PUT", "/v1/backup/restore", body=begin)
        with pytest.raises(ConflictError, match="has taken over"):
            first.client.call("PUT", "/v1/backup/restore", body=begin | {"finished": "settings"})
        backup(first, "restore", tmp_path)


def test_a_deletion_in_a_bucket_with_versioning_frees_the_space(node: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    def stored() -> list[str]:
        return [each["key"] for each in node.client.get("/v1/versions/versioned")["versions"]]

    monkeypatch.setattr(s3, "PAGE_ENTRIES", 2)
    node.client.call("PUT", "/v1/buckets/versioned")
    node.client.call("PATCH", "/v1/buckets/versioned", body={"versioning": "on"})
    key, settings = create_key(node), {"endpoint": endpoint_of(node), "bucket": "versioned"}
    credential = {name: key[name] for name in ("access_key_id", "secret_access_key")}
    check(Prefix(Access(settings, credential), "our home/é+/", print))
    assert stored() == []
    login = RemoteLogin("s3", settings, "mesh/", credential)
    live, hidden = (login.key_of(bytes([byte]) * 32) for byte in (1, 2))
    with login.open() as backend:
        for name in (live, live, live, hidden, foreign := f"{live}.txt"):
            backend.put(name, b"content")
    for name in (hidden, foreign):
        node.client.delete(path_of("versioned", name))
    assert _delete_chunks(login, "far") == 1
    assert stored() == [foreign, foreign]


@pytest.mark.nightly
def test_status_warns_without_a_run_while_the_disk_is_away(node: Daemon, tmp_path: Path) -> None:
    (folder := tmp_path / "mounted").mkdir()
    backup(node, "schedule", "set", folder, "--cron", "@yearly")
    away = folder.rename(tmp_path / "away")
    assert "it does not exist" in schedule_of(node)["problem"]
    folder.mkdir()
    wait_until("status warns", lambda: "is not on the disk" in str(problems(node)))
    assert not list(folder.iterdir()) and schedule_of(node)["last_error"] is None
    shutil.copytree(away, folder, dirs_exist_ok=True)
    wait_until("the warning ends", lambda: not problems(node))
    node.client.delete(PATH)


@pytest.mark.nightly
def test_status_warns_of_a_schedule_whose_folder_is_in_the_state_directory(node: Daemon, tmp_path: Path) -> None:
    (folder := tmp_path / "backups").mkdir()
    backup(node, "schedule", "set", folder, "--cron", "@yearly")
    folder.symlink_to(shutil.move(folder, node.home / "backups"))
    wait_until("status warns", lambda: f"is in the state directory {node.home}" in str(problems(node)))
    node.client.delete(PATH)


@pytest.mark.nightly
def test_a_change_keeps_the_key_and_names_the_backups_that_would_go(node: Daemon, tmp_path: Path) -> None:
    assert "no backup schedule" in backup(node, "schedule", "change", "--keep", "1", status=3).err
    backup(node, "schedule", "set", tmp_path, "--cron", "@yearly", "--timezone", "Asia/Tokyo")
    (finding,) = (each for each in node.run("doctor", "--json").json["findings"] if each.get("is_warning"))
    assert finding["ok"] and "its first scheduled backup has not been made yet" in finding["text"]
    backup(node, "schedule", "run")
    (first,), before = tmp_path.glob("*.fcbackup"), schedule_of(node)
    for words, message in (
        ((), "nothing to change"),
        (("--keep", "1"), f"its next backup deletes {first.name}"),
        (("--keep", "0"), "cannot keep 0"),
        (("--every", "5s"), "between 1m and"),
        (("--every", "1h", "--timezone", "UTC"), "needs a cron expression"),
    ):
        assert message in backup(node, "schedule", "change", *words, status=2).err
    assert schedule_of(node) == before
    backup(node, "schedule", "change", "--cron", "0 0 2 1 *", "--keep", "1", "--yes")
    next_at = schedule_of(node)["next_at"]
    assert schedule_of(node) == before | {"cron": "0 0 2 1 *", "keep": 1, "next_at": next_at}
    assert next_at.endswith("-01-01T15:00:00Z")
    backup(node, "schedule", "run", "--yes")
    assert not first.exists() and "verified" in backup(node, "verify", tmp_path).out
    node.client.delete(PATH)


@pytest.mark.nightly
def test_a_wrong_schedule_is_refused_and_changes_nothing(node: Daemon, tmp_path: Path) -> None:
    backup(node, "schedule", "set", tmp_path, "--cron", "@yearly", "--timezone", "asia/tokyo")
    before = schedule_of(node)
    assert before["timezone"] == "Asia/Tokyo" and "-12-31T15:00:00" in before["next_at"]
    assert (before["cron"], before["node"], [each.name[:15] for each in tmp_path.iterdir()]) == (
        "0 0 1 1 *",
        node.name,
        [".freecloud-disk"],
    )
    for words, status, message in (
        ((tmp_path / "absent", "--every", "1h"), 3, "does not exist"),
        ((node.home / "logs", "--every", "1h"), 4, "is in the state directory"),
        ((tmp_path, "--every", "5s"), 2, "between 1m and"),
        ((tmp_path, "--cron", "61 * * * *"), 2, "invalid cron"),
        ((tmp_path, "--cron", "@daily", "--timezone", "Mars/Olympus"), 2, "not the name of a time zone"),
        ((tmp_path, "--every", "1h", "--timezone", "Asia/Tokyo"), 2, "needs a cron expression"),
        ((tmp_path, "--every", "1h", "--keep", "0"), 2, "cannot keep 0"),
        ((tmp_path, "--every", "1h", "--on", "nobody"), 3, "not found"),
        (("-", "--every", "1h"), 2, "stdout"),
    ):
        assert message in backup(node, "schedule", "set", *words, status=status).err
    with S3MultipartDouble() as service:
        service.revoked = True
        assert "403" in backup(node, "schedule", "set", URL, "--every", "1h", service=service, status=4).err
    assert schedule_of(node) == before
    backup(node, "schedule", "remove")
    assert "no backup schedule" in backup(node, "schedule", "remove", status=3).err


@pytest.mark.nightly
def test_a_failure_is_shown_and_retried_and_deletes_nothing(node: Daemon) -> None:
    old = f"our home/{scheduled_name(node.status()['mesh']['id'], 0)}"
    with S3MultipartDouble() as service:
        service.objects[old] = b""
        service.intercept = lambda each: Response(507) if each.method == "PUT" and "scheduled" in each.path else None
        backup(node, "schedule", "set", URL, "--every", "24h", "--keep", "1", service=service)
        assert "507" in wait_until("status warns", lambda: problems(node), 120)[0]
        assert (list(service.objects), service.uploads) == ([old], {})
        assert "507" in backup(node, "schedule", "show").out
        wait_until(
            "the alert opens", lambda: "backup-failed" in [each["code"] for each in node.status()["alerts"]], 120
        )
        service.intercept = lambda each: None
        wait_until("a retry succeeds", lambda: schedule_of(node)["last_success"], 300)
        assert not problems(node)
        assert old not in service.objects
    node.client.delete(PATH)


@pytest.mark.nightly
def test_the_newest_complete_archive_outlives_archives_with_omissions(tmp_path: Path) -> None:
    def back_up() -> dict[str, Any]:
        before = (schedule_of(node) or {}).get("last_success")
        backup(node, "schedule", "set", tmp_path, "--every", "24h", "--keep", "1")
        return wait_until("a backup", lambda: (last := schedule_of(node)["last_success"]) != before and last, 120)

    def kept() -> list[str]:
        return sorted(map(str, tmp_path.glob("*.fcbackup")))

    with new_mesh(1) as mesh:
        (node,) = mesh.nodes
        assert node.run("deploy", "--manifest", str(WHEREAMI)).status == 0
        complete = back_up()["location"]
        for path in filter(Path.is_file, list((node.home / "bundles").rglob("*"))):
            path.unlink()
        for _ in range(2):
            partial = back_up()
            assert kept() == [complete, partial["location"]]
            assert "is not in the backup" in partial["warnings"][0] and not partial["complete"]
        wait_until(
            "the alert opens", lambda: "backup-failed" in [each["code"] for each in node.status()["alerts"]], 120
        )
        assert problems(node)[0] in node.status()["alerted_warnings"]
        assert f"complete one is {Path(complete).name}" in backup(node, "verify", tmp_path).err
        assert node.run("deploy", "--manifest", str(WHEREAMI)).status == 0  # uploads the source again
        last = back_up()
        assert (kept(), last["warnings"], problems(node)) == ([last["location"]], [], [])


@pytest.mark.nightly
def test_the_removal_of_the_node_that_makes_the_backups_is_reported(tmp_path: Path) -> None:
    def alerts() -> list[str]:
        return [each["code"] for each in new.status()["alerts"]]

    with new_mesh(0) as mesh:
        mesh.with_quick_alerts(2)
        new, old = mesh.start(2)
        backup(old, "schedule", "set", tmp_path, "--cron", "@yearly")
        assert new.run("nodes", "drain", old.name, "--wait").status == 0
        removal = new.run("nodes", "remove", old.name)
        assert removal.status == 0 and f"only {old.name} makes the scheduled backups" in removal.err
        assert f"its node {old.name} was removed" in wait_until("status warns", lambda: problems(new))[0]
        shown, refused = backup(new, "schedule", "show"), backup(new, "schedule", "run", "--yes", status=5)
        assert "never, because the node was removed" in shown.out
        for advice in (shown.err, refused.err):
            assert "was removed" in advice and "`freecloud backup schedule set`" in advice
        wait_until("the alert opens", lambda: "backup-failed" in alerts())
        backup(new, "schedule", "set", tmp_path, "--cron", "@yearly")
        wait_until("the alert resolves", lambda: "backup-failed" not in alerts())


@pytest.mark.nightly
def test_another_node_takes_over_and_a_folder_stays_with_its_node(tmp_path: Path) -> None:
    reached, released = threading.Event(), threading.Event()

    def hold_the_first_archive(request: Request) -> Response | None:
        if request.method == "PUT" and "scheduled" in request.path and not reached.is_set():
            reached.set()
            released.wait(120)
        return None

    with new_mesh(3) as mesh, S3MultipartDouble() as service:
        mesh.wait_voters()
        service.intercept = hold_the_first_archive
        backup(mesh.nodes[0], "schedule", "set", URL, "--every", "24h", service=service)
        assert reached.wait(120)
        name = wait_until("the run is seen", lambda: schedule_of(mesh.nodes[0])["running"])["node"]
        runner, first, second = sorted(mesh.nodes, key=lambda each: each.name != name)
        assert "backup.scheduled" in [job["name"] for job in runner.client.get("/v1/jobs")["jobs"]]
        runner.kill_daemon()
        released.set()
        success = wait_until("another node has made it", lambda: schedule_of(first)["last_success"], 300)
        assert success["node"] != name == schedule_of(second)["last_error"]["node"]
        assert (len(service.objects), service.uploads) == (1, {}), "the child died with its daemon"

        on_second = "--every", "1h", "--on", second.name
        assert f"{second.name} ran this" in backup(first, "schedule", "set", tmp_path / "no", *on_second, status=3).err
        backup(first, "schedule", "set", tmp_path, *on_second)
        success = wait_until("the folder has an archive", lambda: schedule_of(first)["last_success"], 120)
        assert success["node"] == second.name
        assert backup(first, "verify", tmp_path, "--json").json["location"] == success["location"]


@pytest.mark.nightly
def test_a_backup_is_started_and_followed_through_another_node(tmp_path: Path) -> None:
    reached, released = threading.Event(), threading.Event()

    def hold_the_archive(request: Request) -> None:
        if request.method == "PUT" and "scheduled" in request.path:
            reached.set()
            released.wait(120)

    def kept() -> list[str]:
        return sorted(map(str, folder.glob("*.fcbackup")))

    (folder := tmp_path / "mounted").mkdir()
    with new_mesh(3) as mesh, S3MultipartDouble() as service:
        mesh.wait_voters()
        asked, writer, _ = mesh.nodes
        assert "has no backup schedule" in backup(asked, "schedule", "run", status=3).err
        service.intercept = hold_the_archive
        backup(writer, "schedule", "set", URL, "--cron", "@yearly", "--on", writer.name, service=service)
        assert backup(asked, "schedule", "run", "--no-wait", "--json").json["schedule"]["requested_at"]
        assert reached.wait(120)
        assert schedule_of(asked)["progress"] == schedule_of(writer)["progress"] is not None
        assert f"already running on {writer.name}" in backup(asked, "schedule", "run", "--yes", status=1).err
        released.set()
        wait_until("the backup is made", lambda: schedule_of(asked)["last_success"], 120)
        assert len(service.objects) == asked.client.get(f"{PATH}/archives")["total"] == 1

        due = backup(writer, "schedule", "set", folder, "--cron", "@yearly", "--keep", "1", "--json").json["schedule"]
        first = backup(asked, "schedule", "run", "--json").json["schedule"]
        assert (first["last_success"]["node"], first["next_at"]) == (writer.name, due["next_at"])
        assert kept() == [oldest := first["last_success"]["location"]]
        assert f"this backup deletes {Path(oldest).name}" in backup(asked, "schedule", "run", status=4).err
        assert kept() == [oldest]
        second = backup(asked, "schedule", "run", "--yes", "--json").json["schedule"]
        assert kept() == [second["last_success"]["location"]] != [oldest]
        assert backup(asked, "verify", folder, "--json").json["location"] == kept()[0]

        folder.rename(tmp_path / "away")
        folder.mkdir()
        assert "is not on the disk" in backup(asked, "schedule", "run", status=1).err
        assert f"the backup failed on {writer.name}" in backup(asked, "schedule", "run", "--yes", status=1).err
        writer.kill_daemon()
        wait_until("the node is down", lambda: asked.status()["nodes"]["down"] and asked.status()["quorum"]["leader"])
        assert "and it is not running" in backup(asked, "schedule", "run", "--yes", status=5).err


def round_trip(node: Daemon, service: Any) -> None:
    """Use a real server: several parts, a leftover, the commands, and a restore."""
    prefix, content = Prefix(Access(service.settings, service.credential), "our home/", print), os.urandom(40 << 20)
    check(prefix)
    with prefix.at("large").create() as write:
        write(content)
    with prefix.at("large").open() as file:
        assert hashlib.file_digest(file, "sha256").digest() == hashlib.sha256(content).digest()
    bucket = prefix.at("").bucket
    bucket.upload(f"our home/{scheduled_name(node.status()['mesh']['id'], 0)}")
    assert len(list(bucket.unfinished("our home/"))) == 1
    backup(node, "schedule", "set", URL, "--every", "24h", service=service)
    assert wait_until("the backup is made", lambda: schedule_of(node)["last_success"], 120)["warnings"] == []
    node.client.delete(PATH)
    assert not list(bucket.unfinished("our home/"))
    assert node.run("secrets", "set", "CARRIED", stdin="value").status == 0
    made = backup(node, "create", URL, "--json", service=service).json
    listed = backup(node, "list", URL, "--json", service=service).json["archives"]
    assert [each["scheduled"] for each in listed] == [True, False]
    assert listed[1]["name"].endswith(catalog.SUFFIX)
    with new_mesh(1) as fresh:
        assert backup(fresh.nodes[0], "restore", URL, "--json", service=service).json["id"] == made["id"]
        assert "CARRIED" in fresh.nodes[0].run("secrets", "list").out


@pytest.mark.nightly
def test_another_mesh_can_be_the_destination_but_not_the_mesh_itself(node: Daemon) -> None:
    with new_mesh(1) as other:
        (holder,) = other.nodes
        holder.client.call("PUT", f"/v1/buckets/{BUCKET}")
        key = create_key(holder)
        credential = {name: key[name] for name in ("access_key_id", "secret_access_key")}
        service = Access({"endpoint": endpoint_of(holder), "bucket": BUCKET}, credential)
        for words in (("create", URL), ("schedule", "set", URL, "--every", "1h")):
            assert "into itself" in backup(holder, *words, service=service, status=4).err
        round_trip(node, service)


@pytest.mark.nightly
@needs_garage
def test_garage_can_be_the_destination(node: Daemon) -> None:
    with garage() as service:
        round_trip(node, service)
