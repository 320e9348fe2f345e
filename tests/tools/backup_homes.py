"""The backup data of a stored home: what a restore wrote, the marker of an unfinished restore, and a schedule."""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path

from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.s3_multipart_double import S3MultipartDouble

BACKUP_LEVEL = 21
PASSPHRASE = "the fixture's backup; this is no secret"

APP = "revived"
PAGES = ("first", "second")
"""The page of each release."""

BUCKET, KEY = "diaries-6", "diary.txt"
"""The bucket shares the index group of `files`."""

VERSIONS = ("monday", "tuesday")
"""A delete marker follows them."""

INTERVAL_S, KEEP = 366 * 86_400, 3
DESTINATION = ("127.0.19.2", 6721)
"""The schedule's S3 endpoint. Nothing listens there when the home is opened, so a due backup writes nothing."""

RESTORE_WITHOUT_FINISHING = """
import sys
from cli.main import main
try:
    from cli.backup import target  # 0.2.0 and earlier
except ImportError:
    from daemon.backup.archiving import target
target.finish = lambda context: None
sys.exit(main(sys.argv[1:]))
"""


def run(node: Daemon, *words: str, stdin: str = "") -> str:
    done = node.run(*words, stdin=stdin)
    assert done.status == 0, done.err
    return done.out


def deploy_releases(node: Daemon, folder: Path, more_keys: str = "") -> None:
    (app := folder / APP).mkdir()
    (app / "app.yaml").write_text(f'name: {APP}\nruntime: static\nrelease_command: "true"\n{more_keys}')
    for page in PAGES:
        (app / "index.html").write_text(page)
        run(node, "deploy", str(app))


def put_versions(node: Daemon, folder: Path) -> None:
    run(node, "storage", "mb", BUCKET)
    run(node, "storage", "versioning", BUCKET, "on")
    for content in VERSIONS:
        (folder / KEY).write_text(content)
        run(node, "storage", "upload", str(folder / KEY), "--bucket", BUCKET)
    run(node, "storage", "rm", KEY, "--bucket", BUCKET)


def use_backups(node: Daemon, folder: Path, vercel_token: str) -> None:
    """Restore another mesh's backup into the empty node, up to the removal of the marker. Then set a schedule."""
    archive, environment = str(folder / "source.fcbackup"), {"FREECLOUD_BACKUP_PASSPHRASE": PASSPHRASE}
    node = replace(node, environment=node.environment | environment)
    with cluster(folder / "source") as mesh:
        ports = ("FREECLOUD_INGRESS", "FREECLOUD_HTTPS")
        mesh.environment = {name: value for name, value in node.environment.items() if name not in ports}
        source = mesh.add()
        run(source, "auth", "login", "--provider", "vercel", "--token", vercel_token)
        deploy_releases(source, folder)
        put_versions(source, folder)
        run(source, "backup", "create", archive)
    run(replace(node, command=(sys.executable, "-c", RESTORE_WITHOUT_FINISHING)), "backup", "restore", archive)
    with S3MultipartDouble(*DESTINATION) as double:
        node.environment |= {f"AWS_{name.upper()}": value for name, value in double.credential.items()}
        flags = ("--endpoint", double.url, "--every", f"{INTERVAL_S}s", "--keep", str(KEEP))
        run(node, "backup", "schedule", "set", f"s3://{double.settings['bucket']}/home/", *flags)
        wait_until("the first backup", lambda: node.client.get("/v1/backup/schedule")["schedule"]["last_success"])


def check_releases(node: Daemon) -> None:
    wait_until("the restored app runs", lambda: node.get(APP)[2] == PAGES[-1].encode())
    app = node.client.get(f"/v1/apps/{APP}")
    assert (app["release"], sorted(each["release"] for each in app["releases"])) == (2, [1, 2])


def check_versions(node: Daemon) -> None:
    versions = node.client.get(f"/v1/versions/{BUCKET}")["versions"]
    assert [each["etag"] is None for each in versions] == [True, False, False]
    read = [run(node, "storage", "cat", KEY, "--bucket", BUCKET, "--version", one["version"]) for one in versions[1:]]
    assert tuple(reversed(read)) == VERSIONS


def check_backups(node: Daemon) -> None:
    """Check the restored app and objects, the marker and the schedule."""
    check_releases(node)
    check_versions(node)
    assert node.client.get("/v1/backup/restore")["finished"] == ["settings", "databases", "files", "apps"]
    schedule = node.client.get("/v1/backup/schedule")["schedule"]
    endpoint = "http://{}:{}".format(*DESTINATION)
    assert (schedule["endpoint"], schedule["every_s"], schedule["keep"]) == (endpoint, INTERVAL_S, KEEP)
    assert schedule["last_success"]["location"].startswith(schedule["location"])
