"""Makes the fixture of a backup archive with the program of a commit: `python -m tests.tools.archives COMMIT`.

The archive has every kind of entry. All its addresses are on loopback, and its credentials work only with test doubles.
`tests/acceptance/test_old_archives.py` restores every archive; an existing one is never made again.
From level 30 on, a tar file beside it has two incremental backups, of which the newer one has the same data.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from daemon.backup.archiving.archive import Reader
from tests.e2e.cluster import Daemon
from tests.e2e.pebble import wait_for_certificate
from tests.e2e.sql import ask
from tests.old_versions import ROOT, unpack
from tests.tools import backup_homes, homes, owner_homes
from tests.tools.backup_homes import PASSPHRASE, run
from tests.tools.deploy_homes import PENDING_LEVEL, use_pending_secrets
from tests.tools.git_homes import GIT_LEVEL, use_git, with_git
from tests.tools.image_homes import CONTAINERS_LEVEL, use_images
from tests.tools.package_homes import PACKAGES_LEVEL, use_packages, with_mirror
from tests.tools.postgres_homes import POSTGRES_LEVEL, use_postgres
from tests.tools.s3_homes import use_s3
from tests.tools.sql_homes import use_sql_objects
from tests.tools.volume_homes import VOLUMES_LEVEL, use_volumes, with_restic

ARCHIVES = ROOT / "tests" / "acceptance" / "archives"

APP_KEYS = f"""\
database: true
secrets: [SHARED]
domains: [{homes.SITE_DOMAIN}]
cron: [{{name: yearly, schedule: "@yearly", command: "true"}}]
"""
SECRETS = {"SHARED": "héron", "OWN": "egret"}

TOKEN_OBJECT = "token.json"
"""Holds the API token, because it is random."""

SITE = {"name": "shop-1", "previous": "", "workspace": "team", "site_id": "prj_1", "url": homes.CLOSED_ORIGIN}

BUCKET_SETTINGS = {"quota_bytes": 1_000_000, "expiry": [{"prefix": "logs/", "after_s": 3600}]}

READER_PASSWORD = "only the fixture accepts this"
ACCESS = (
    "CREATE ROLE warden",
    f"CREATE ROLE reader LOGIN PASSWORD '{READER_PASSWORD}'",
    "GRANT SELECT ON shown TO warden WITH GRANT OPTION",
    "SET ROLE warden; GRANT SELECT ON shown TO reader",
    "CREATE DATABASE annex OWNER warden",
)


def fill(node: Daemon, folder: Path, level: int) -> None:
    run(node, "auth", "login", "--provider", "vercel", "--token", homes.TOKENS["vercel"])
    run(node, "secrets", "set", "SHARED", stdin=SECRETS["SHARED"])
    node.client.post(f"/v1/apps/{backup_homes.APP}/secrets", {"values": {"OWN": SECRETS["OWN"]}})
    backup_homes.deploy_releases(node, folder, APP_KEYS)
    if level < homes.KEYLESS_LEVEL:
        wait_for_certificate(node, homes.SITE_DOMAIN)
    node.client.call("PUT", "/v1/sites/vercel/shop", body=SITE)
    node.client.post("/v1/nodes", {"provider": "manual", "url": homes.HOSTED_URL, "name": "box"})
    run(node, "telemetry", "add", "webhook", "--no-test", "--url", homes.CLOSED_ORIGIN)

    use_s3(node, folder)
    backup_homes.put_versions(node, folder)
    node.client.call("PATCH", f"/v1/buckets/{backup_homes.BUCKET}", body=BUCKET_SETTINGS)
    token = node.client.post("/v1/tokens", {"name": "ci", "scopes": ["read"], "life_ms": 3650 * 86_400_000})
    for name, content in (homes.FILES | {TOKEN_OBJECT: json.dumps(token).encode()}).items():
        (folder / name).write_bytes(content)
        run(node, "storage", "upload", str(folder / name))

    for statement in (*homes.STATEMENTS, *ACCESS):
        ask(node, statement)
    use_sql_objects(node)
    homes.use_shards(node, folder, [node])
    ask(node, homes.BUFFERED)


def read_entries(archive: Path) -> list[tuple[str, str, bytes]]:
    """Return the section and kind of each entry, and its header and body as one text."""
    with archive.open("rb") as source:
        entries = Reader(source, lambda: PASSPHRASE).entries()
        return [(each.section, each.kind, json.dumps(each.header).encode() + each.body.read()) for each in entries]


def repository_of(archive: Path) -> Path:
    return archive.with_suffix(".incremental.tar")


def make(commit: str) -> Path:
    named = subprocess.run(["git", "rev-parse", commit], cwd=ROOT, capture_output=True, text=True, check=True)
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as temporary:
        folder = Path(temporary)
        folder.chmod(0o711)
        node = Daemon("n1", folder / "n1", environment=unpack(folder / "program", commit))
        node.environment["FREECLOUD_BACKUP_PASSPHRASE"] = PASSPHRASE
        node.home.mkdir(mode=0o711)
        with_restic(node)
        level, archive = homes.level_of_program(folder / "program"), folder / "mesh.fcbackup"
        with (
            homes.with_providers(node, level, "level", folder),
            homes.with_authority(node, level, folder),
            with_mirror(node, level),
            with_git(node, folder) as git,
            homes.running(node),
        ):
            fill(node, folder, level)
            if level >= PENDING_LEVEL:
                use_pending_secrets(node, folder)
            if level >= PACKAGES_LEVEL:
                use_packages(node, folder)
            if level >= VOLUMES_LEVEL:
                use_volumes(node, folder)
            if level >= POSTGRES_LEVEL:
                use_postgres(node, folder)
            if level >= CONTAINERS_LEVEL:
                use_images(node, folder)
            if level >= GIT_LEVEL:
                use_git(node, git, with_key=level < homes.KEYLESS_LEVEL)
            if level >= owner_homes.OWNER_LEVEL:
                (disk := folder / "disk").mkdir()
                run(node, "backup", "create", str(disk), "--incremental")
                owner_homes.use_all(node, folder)
                owner_homes.use_database(node)
                run(node, "backup", "create", str(disk), "--incremental")
            run(node, "backup", "create", str(archive))
        for _, kind, text in read_entries(archive):
            assert temporary.encode() not in text and bytes(ROOT) not in text, f"a {kind} has a path of this machine"
        ARCHIVES.mkdir(exist_ok=True)
        fixture = ARCHIVES / f"level-{level}-{named.stdout[:10]}.fcbackup"
        with fixture.open("xb") as file:
            file.write(archive.read_bytes())
        if level >= owner_homes.OWNER_LEVEL:
            with tarfile.open(repository_of(fixture), "x") as packed:
                packed.add(disk, ".")
    return fixture


if __name__ == "__main__":
    print(make(*sys.argv[1:]))
