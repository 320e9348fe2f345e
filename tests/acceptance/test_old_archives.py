"""Every backup archive that an earlier version wrote can be restored. `tests.tools.archives` made them."""

from __future__ import annotations

import json
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from daemon.client import Client
from daemon.files.remotes.login import login_in
from daemon.providers.vault import open_with_passphrase
from tests.acceptance.test_old_homes import REMOTE_ENTRY, check_app_with_bucket, check_s3_objects, check_website
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Daemon, cluster, freecloud
from tests.e2e.sample_app import worked
from tests.providers.double import NO_PROVIDERS
from tests.tools import (
    archives,
    backup_homes,
    deploy_homes,
    git_homes,
    homes,
    image_homes,
    owner_homes,
    package_homes,
    postgres_homes,
    s3_homes,
    sql_homes,
    volume_homes,
)
from tests.tools.backup_homes import APP, run
from tests.tools.postgres_homes import POSTGRES_LEVEL, check_data, check_records
from tests.tools.postgres_mirror import mirror_environment
from tests.tools.restic import require_restic
from tests.tools.schema_check import misfits_printed

pytestmark = pytest.mark.deadline(900)

FIXTURES = sorted(archives.ARCHIVES.glob("*.fcbackup"))
WITH_REPOSITORY = [each for each in FIXTURES if homes.level_of(each) >= owner_homes.OWNER_LEVEL]


@pytest.fixture
def node(fixture: Path) -> Iterator[Daemon]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as mesh:
            mesh.environment = NO_PROVIDERS | {
                "FREECLOUD_ACME_DIRECTORY": homes.HOSTED_URL,
                "FREECLOUD_BACKUP_PASSPHRASE": backup_homes.PASSPHRASE,
            }
            if homes.level_of(fixture) >= POSTGRES_LEVEL:
                mesh.environment |= mirror_environment()
            yield mesh.add()
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def read_object(node: Daemon, key: str) -> bytes:
    return b"".join(node.client.content("GET", f"/v1/buckets/files/{key}"))


def check_settings(node: Daemon, fixture: Path) -> None:
    vault = open_with_passphrase(node.client, homes.PASSPHRASE)
    assert vault.read("vercel").credential.token == homes.TOKENS["vercel"]
    assert login_in(vault.read(REMOTE_ENTRY).credential).credential["access_key_id"] == "TESTKEY"
    for path, key, field, expected in (
        ("/v1/db/instances", "instances", "name", homes.INSTANCE),
        ("/v1/remotes", "remotes", "cap_bytes", s3_homes.REMOTE_CAP_BYTES),
        ("/v1/telemetry", "destinations", "origin", homes.CLOSED_ORIGIN),
        ("/v1/sites", "sites", "site_id", archives.SITE["site_id"]),
    ):
        assert [each[field] for each in node.client.get(path)[key]] == [expected]
    domains = {homes.SITE_DOMAIN}
    if homes.level_of(fixture) >= owner_homes.OWNER_LEVEL:
        domains |= {owner_homes.ROUTE, *owner_homes.DOMAINS}
    assert {each["name"] for each in node.client.get("/v1/domains")["domains"]} == domains
    token = json.loads(read_object(node, archives.TOKEN_OBJECT))
    tokens = [json.loads(text) for _, kind, text in archives.read_entries(fixture) if kind == "token"]
    (stored,) = [each for each in tokens if each["id"] == token["id"]]
    if time.time() + 3600 < stored["expires_ms"] / 1000:  # a token lasts at most ten years
        fresh = node.client.post("/v1/tokens", {"name": "new", "scopes": ["read"], "life_ms": 10**6})["token"]
        repinned = f"{token['token'].rpartition('_')[0]}_{fresh.rpartition('_')[2]}"
        assert Client(Path(), node=f"http://{node.addresses['http']}", token=repinned).get("/v1/apps")["apps"]


def check_databases(node: Daemon) -> None:
    sql_homes.check_sql_objects(node, is_refreshed=True)
    with connect(node) as session:
        assert {query: session.execute(query.encode()).fetchall() for query in homes.SHARDED_ROWS} == homes.SHARDED_ROWS
        assert session.execute("SELECT nextval('kept_id_seq') > 2").fetchone() == (True,)
        owner = "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = 'annex'"
        assert session.execute(owner).fetchone() == ("warden",)
        with pytest.raises(psycopg.errors.ForeignKeyViolation):
            session.execute("INSERT INTO orders VALUES (6, 'nobody')")
        database = session.info.dbname
    assert [each["name"] for each in node.client.get("/v1/db/shards")["shards"] if each["name"]] == ["eu"]
    host, _, port = node.addresses["sql"].rpartition(":")
    login = {"user": "reader", "password": archives.READER_PASSWORD}
    with psycopg.connect(host=host, port=port, dbname=database, **login) as session:
        rows = session.execute("SELECT name, price::text, notes FROM shown ORDER BY id").fetchall()
        assert rows == [("Ada", "1.50", {"a": 1}), (None, None, None)]
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute("SELECT * FROM kept")


def check_files(node: Daemon) -> None:
    assert {key: read_object(node, key) for key in homes.FILES} == homes.FILES
    backup_homes.check_versions(node)
    (bucket,) = [each for each in node.client.get("/v1/buckets")["buckets"] if each["name"] == backup_homes.BUCKET]
    assert (bucket["versioning"], bucket["quota_bytes"]) == ("on", archives.BUCKET_SETTINGS["quota_bytes"])
    assert [(rule["prefix"], rule["after_s"]) for rule in bucket["expiry"]] == [("logs/", 3600)]
    check_s3_objects(node)
    check_website(node)


def check_apps(node: Daemon) -> None:
    backup_homes.check_releases(node)
    check_app_with_bucket(node)
    *values, url = run(node, "apps", "exec", APP, "--", "printenv", *archives.SECRETS, "DATABASE_URL").split()
    assert values == list(archives.SECRETS.values())
    with psycopg.connect(url) as session:
        assert session.execute("SELECT current_user").fetchone() == (f"app_{APP}",)
    assert [job["name"] for job in node.client.get(f"/v1/apps/{APP}")["cron"]] == ["yearly"]


def restore_and_check(node: Daemon, source: Path, fixture: Path) -> None:
    """Restore a backup that has the contents of the archive `fixture`."""
    words = "backup", "restore", str(source), "--json"
    printed = worked(freecloud(*words, home=node.home, extra=node.environment, timeout=600))
    assert not misfits_printed("backup restore", printed)
    warnings = "\n".join(json.loads(printed)["warnings"])
    assert "the shard eu is no longer pinned to n1" in warnings
    assert "the hosted nodes of the old mesh (box) are not restored" in warnings
    check_settings(node, fixture)
    check_databases(node)
    check_files(node)
    check_apps(node)
    if homes.level_of(fixture) >= deploy_homes.PENDING_LEVEL:
        deploy_homes.check_pending_secrets(node)
    if homes.level_of(fixture) >= package_homes.PACKAGES_LEVEL:
        package_homes.check_packages(node)
    if homes.level_of(fixture) >= volume_homes.VOLUMES_LEVEL:
        volume_homes.check_volumes(node, has_snapshots=False)
    if homes.level_of(fixture) >= POSTGRES_LEVEL:
        check_records(node)
        check_data(node)
    if homes.level_of(fixture) >= image_homes.CONTAINERS_LEVEL:
        image_homes.check_images(node)
    if homes.level_of(fixture) >= git_homes.GIT_LEVEL:
        git_homes.check_git(node, with_key=homes.level_of(fixture) < homes.KEYLESS_LEVEL)
    if homes.level_of(fixture) >= owner_homes.OWNER_LEVEL:
        owner_homes.check_database(node)
        owner_homes.check_all(node, is_restored=True)


@pytest.mark.nightly_except("^level-21-66b1")
@pytest.mark.parametrize("fixture", FIXTURES, ids=lambda fixture: fixture.stem)
def test_an_archive_is_restored_with_all_its_contents(node: Daemon, fixture: Path) -> None:
    restore_and_check(node, fixture, fixture)


@pytest.mark.nightly
@pytest.mark.parametrize("fixture", FIXTURES, ids=lambda fixture: fixture.stem)
def test_single_apps_of_an_archive_are_restored(node: Daemon, fixture: Path) -> None:
    def restore(name: str) -> None:
        words = "apps", "restore", name, "--from", str(fixture), "--yes"
        worked(freecloud(*words, home=node.home, extra=node.environment, timeout=600))

    level = homes.level_of(fixture)
    restore(APP)
    values = run(node, "apps", "exec", APP, "--", "printenv", *archives.SECRETS).split()
    assert values == list(archives.SECRETS.values())
    if level >= package_homes.PACKAGES_LEVEL:
        restore(package_homes.APP)
        package_homes.check_packages(node)
    if level >= volume_homes.VOLUMES_LEVEL:
        restore(volume_homes.APP)
        assert volume_homes.exported_note(node) == b"later\n"
    if level >= POSTGRES_LEVEL:
        restore(postgres_homes.APP)
        check_records(node)
        query = "SELECT place::text || current_setting('timezone') FROM places"
        assert "[1,2]Asia/Tokyo" in run(node, "db", "query", query, "--database", postgres_homes.APP)
    if level >= image_homes.CONTAINERS_LEVEL:
        restore(image_homes.APP)
        assert [each["state"] for each in node.client.get("/v1/images")["images"]] == ["in-use"]
    if level >= owner_homes.OWNER_LEVEL:
        restore(owner_homes.APP)
        restore(f"{owner_homes.PROGRAM}-clock")
        owner_homes.check_catalog(node, has_checkpoint=False)
        assert {each["name"] for each in node.client.get("/v1/apps")["apps"]} >= set(owner_homes.APPS)
    assert not node.client.get("/v1/domains")["domains"]


@pytest.fixture
def repository(fixture: Path, tmp_path: Path) -> Path:
    require_restic()
    (folder := tmp_path / "disk").mkdir()
    subprocess.run(["tar", "x", "--no-same-owner", "-f", archives.repository_of(fixture), "-C", folder], check=True)
    return folder


@pytest.mark.parametrize("fixture", WITH_REPOSITORY, ids=lambda fixture: fixture.stem)
def test_each_incremental_backup_is_read_without_a_node(repository: Path, fixture: Path, tmp_path: Path) -> None:
    def backup(*words: str) -> str:
        passphrase = {"FREECLOUD_BACKUP_PASSPHRASE": backup_homes.PASSPHRASE}
        return worked(freecloud("backup", *words, home=tmp_path / "absent", extra=passphrase))

    older, newer = (each["location"] for each in json.loads(backup("list", str(repository), "--json"))["archives"])
    assert backup("extract", older, "--file", "letter.txt", "-o", "-") == "dear heron"
    backup("verify", newer)
    backup("extract", newer, "--volume", f"{owner_homes.PROGRAM}/data", "-o", str(tmp_path / "data"))
    assert (tmp_path / "data" / "notes").read_text() == "before after "


@pytest.mark.nightly
@pytest.mark.parametrize("fixture", WITH_REPOSITORY, ids=lambda fixture: fixture.stem)
def test_a_repository_is_restored_with_all_its_contents(node: Daemon, repository: Path, fixture: Path) -> None:
    restore_and_check(node, repository, fixture)
