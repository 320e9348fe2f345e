"""The state directories of every released feature level open whole.

`tests.tools.homes` made them, and describes their content. A daemon silently rebuilds much of what it cannot read, so
each part is first opened by itself, and then the current daemon starts on all of it.
"""

from __future__ import annotations

import base64
import hashlib
import http.client
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import closing, nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import apsw
import pytest

from consensus.groups.state import GroupState, genesis
from consensus.ledger import boot
from consensus.ledger.features.alerts import OPENING_DUE
from consensus.ledger.features.sleep import Phase
from consensus.ledger.ledger_state import LedgerState
from consensus.log.disk import RealDisk
from consensus.log.log_store import LogStore
from consensus.log.snapshot_store import SnapshotStore
from consensus.raft.messages import EntryKind
from consensus.replica.epochs import LEDGER_GROUP
from daemon.apps.domains.certificates import Certificates
from daemon.backup.archiving.postgres_api import managed_databases
from daemon.cluster.membership import load_mesh_file
from daemon.config.home import Home, load_ports
from daemon.config.network_settings import load_network_settings
from daemon.dashboard.browser_keys import key_hash
from daemon.files.remotes.login import login_in
from daemon.monitoring.export import destinations
from daemon.monitoring.export.messages import RECORD
from daemon.providers.vault import open_as_keeper, open_with_passphrase
from daemon.secrets.keys import KeyHolder
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.security import key_file
from mesh.security.identity import load_identity
from query.attached.address import parse_url
from query.attached.instances import read_instances
from query.shards.snapshot import buffer_size
from query.store.entries import PART as SQL
from query.store.tables import open_store
from scheduler.manifest.manifest import Autoscaling, decode_manifest
from storage.chunks.chunk_store import ChunkStore
from storage.chunks.lmdb_index import LmdbIndex
from storage.index.index_rules import PART as INDEX
from storage.index.index_rules import part_of
from storage.index.index_tables import open_index
from storage.index.indexes import slot_of
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.engine import PASSWORD
from tests.e2e.opened_home import OpenedHome
from tests.e2e.s3 import s3_client
from tests.e2e.s3_double import S3Double
from tests.e2e.shards import wait_placed
from tests.e2e.sql import ask
from tests.providers.double import NO_PROVIDERS
from tests.tools import (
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
from tests.tools.homes import FILES, HOMES, has_sql, level_of

GUESTS = sorted(HOMES.glob("guest-*.tar.xz"))
FIXTURES = sorted(set(HOMES.glob("*.tar.xz")) - set(GUESTS))
REKEYS = sorted(HOMES.glob("rekey-*.tar.xz"))

RELEASES = (Path(__file__).parents[2] / "docs/compatibility.md").read_text().partition("## Releases")[2]
RELEASED_LEVELS = [int(level) for level in re.findall(r"^\| \d+\.\d.*\| (\d+) \|$", RELEASES, re.MULTILINE)]

REMOTE_ENTRY = f"remote-{s3_homes.REMOTE}"


def short(fixture: Path) -> str:
    return fixture.name.removesuffix(".tar.xz")


def has_site(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= homes.APPS_LEVEL


def has_hosted_node(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= homes.HOSTED_LEVEL


def has_providers(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= homes.PROVIDERS_LEVEL


def has_shards(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= homes.SHARDS_LEVEL


def has_telemetry(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= homes.TELEMETRY_LEVEL


def has_s3(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= s3_homes.S3_LEVEL


def has_sql_objects(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= sql_homes.SQL_OBJECTS_LEVEL


def has_pending_secrets(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= deploy_homes.PENDING_LEVEL


def has_postgres(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= postgres_homes.POSTGRES_LEVEL


def has_images(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= image_homes.CONTAINERS_LEVEL


def has_volumes(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= volume_homes.VOLUMES_LEVEL


def has_packages(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= package_homes.PACKAGES_LEVEL


def has_backups(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= backup_homes.BACKUP_LEVEL


def has_accounts(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= owner_homes.OWNER_LEVEL


def has_dashboard(fixture: Path) -> bool:
    return fixture.name.startswith("level-") and level_of(fixture) >= homes.DASHBOARD_LEVEL


@pytest.fixture
def home(fixture: Path) -> Iterator[Home]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    homes.give_key(folder / "n1")
    subprocess.run(["tar", "x", "--no-same-owner", "-f", fixture, "-C", folder / "n1"], check=True)
    yield Home(folder / "n1")
    shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture
def remote(fixture: Path) -> Iterator[S3Double | None]:
    with s3_homes.remote_double() if has_s3(fixture) else nullcontext() as double:
        yield double


@pytest.fixture
def node(home: Home, remote: S3Double | None) -> Iterator[Daemon]:
    """Today's, started on it."""
    homes.claim(home.root)
    node = Daemon("n1", home.root, environment=dict(NO_PROVIDERS))  # a keeper polls logs and rotates unasked
    node.environment["FREECLOUD_PACKAGE_MIRROR"] = "none"  # the managed server's member would download PostgreSQL
    try:
        done = node.up()
        assert done.status == 0, done.err
        yield node
    finally:
        node.destroy()


def check_files(node: Daemon, folder: Path) -> None:
    folder.mkdir(exist_ok=True)
    for name, content in FILES.items():
        done = node.run("storage", "download", name, "--to", str(folder))
        assert done.status == 0, done.err
        assert (folder / name).read_bytes() == content


def check_site(node: Daemon) -> None:
    wait_until("its site is built with its secret", lambda: node.get("site", "/any/page")[2] == b"hi\n")
    site = node.client.get("/v1/apps/site")
    assert [job["name"] for job in site["cron"]] == ["yearly"]
    assert [run["state"] for run in site["runs"] if run["job"] != "yearly"] == ["succeeded"]


def check_provider_records(state: LedgerState, me: str, fixture: Path) -> None:
    keepers = {"render": (me,), "vercel": ()} | ({REMOTE_ENTRY: (me,)} if has_s3(fixture) else {})
    assert {name: entry.keepers for name, entry in state.vault.entries.items()} == keepers
    (service,) = state.services.records.values()
    assert (service.name, service.source.image, service.sleeps) == ("render", homes.IMAGE, True)
    assert state.hosted[service.node_id].service_id == service.service_id != ""
    sleep = state.sleep.nodes[service.node_id]
    assert (sleep.phase, sleep.provider) == (Phase.ASLEEP, "render") and sleep.awake_ms > 0
    assert {key: bool(site.url) for key, site in state.sites.records.items()} == {("shop", "vercel"): True}


def check_providers(node: Daemon, keeper: str = "") -> None:
    vault = open_with_passphrase(node.client, homes.PASSPHRASE)
    assert {name: vault.read(name).credential.token for name in set(vault.names()) - {REMOTE_ENTRY}} == homes.TOKENS
    assert open_as_keeper(node.client, homes.key_seed(keeper)).read("render") == vault.read("render")
    (service,) = node.client.get("/v1/services")["services"]
    assert (service["name"], service["state"], service["source"]["image"]) == ("render", "connected", homes.IMAGE)
    assert node.client.get("/v1/nodes/render")["asleep"]
    assert [(site["app"], site["state"]) for site in node.client.get("/v1/sites")["sites"]] == [("shop", "live")]


def check_shard_records(connection: apsw.Connection, secrets: SealedSecrets) -> None:
    assert buffer_size(connection)[0] == 3, "the changes of homes.BUFFERED"
    (instance,) = [each for each in read_instances(connection) if each.role != "managed"]
    assert (instance.name, instance.role, instance.database) == (homes.INSTANCE, "database", "postgres")
    address = parse_url(secrets.plain(instance.secret).decode(), "")
    assert (address.port, address.password) == (instance.port, PASSWORD)


def check_shards(node: Daemon) -> None:
    """Check the sharded rows, also once the buffered changes have reached the stored holder file."""
    with connect(node) as session:
        assert {query: session.execute(query.encode()).fetchall() for query in homes.SHARDED_ROWS} == homes.SHARDED_ROWS
        wait_placed(node, [node])
        assert {query: session.execute(query.encode()).fetchall() for query in homes.SHARDED_ROWS} == homes.SHARDED_ROWS
    found = node.client.get("/v1/db/shards")
    assert [(holder["state"], holder["rows"]) for holder in found["holders"]] == [("ok", homes.DRAINED_ROWS)]
    assert [(one["name"], one["pinned"], one["rows"]) for one in found["shards"] if one["name"]] == [("eu", ["n1"], 2)]
    assert [instance["name"] for instance in node.client.get("/v1/db/instances")["instances"]] == [homes.INSTANCE]
    assert all(path.name.startswith("rows-") for path in Home(node.home).shards.iterdir())


def check_autoscaling_and_alert_records(state: LedgerState) -> None:
    settings = Autoscaling(min=0, max=3, requests=2.5, cpu_percent=70, memory_percent=80, cooldown_s=3)
    assert decode_manifest(state.releases["napper", 1].manifest).autoscale == settings
    last = state.autoscale.changes("napper")[-1]
    assert (last.before, last.after, state.apps["napper"].replicas) == (1, 0, 0)
    assert "no requests" in last.reason
    (alert,) = [each for each in state.alerts.records.values() if each.key == homes.ALERT]
    assert not alert.resolved_ms
    assert [(name, step, bool(error)) for name, step, error in alert.progress] == [("webhook", OPENING_DUE, True)]


def check_destination_records(secrets: SealedSecrets) -> None:
    stored = destinations.decode(secrets.plain(RECORD))
    assert {name: each.target for name, each in stored.items()} == {
        kind: target for kind, (target, _) in homes.DESTINATIONS.items()
    }
    assert (stored["otlp"].sample_rate, stored["otlp"].interval_s) == (0.25, 60)


def check_telemetry(node: Daemon) -> None:
    """Check that the stored alert is still open, the destinations are in use, and a request wakes the idle app."""
    assert len(homes.delivery_states(node)) == 1
    listed = node.client.get("/v1/telemetry")["destinations"]
    assert {each["name"]: each["origin"] for each in listed} == dict.fromkeys(homes.DESTINATIONS, homes.CLOSED_ORIGIN)
    wait_until("the idle app wakes", lambda: node.get("napper")[2] == b"awake")
    changes = node.client.get("/v1/apps/napper")["autoscaler"]["changes"]
    assert [(each["before"], each["after"]) for each in reversed(changes)][:2] == [(1, 0), (0, 1)]


def crc32(content: bytes) -> bytes:
    return zlib.crc32(content).to_bytes(4)


def md5(content: bytes) -> bytes:
    return hashlib.md5(content, usedforsecurity=False).digest()


def check_s3_objects(node: Daemon) -> None:
    """Read the objects, their headers and their checksums with the stored access key."""
    bucket, parts = s3_homes.BUCKET, s3_homes.PARTS
    client = s3_client(node, json.loads(node.run("storage", "cat", s3_homes.KEY_OBJECT, "--bucket", bucket).out))
    note, large = (client.get_object(Bucket=bucket, Key=key) for key in ("note.txt", "complete"))
    for found, content in ((note, s3_homes.NOTE), (large, b"".join(parts))):
        assert found["Body"].read() == content
        assert {name: found[name] for name in s3_homes.NOTE_HEADERS} == s3_homes.NOTE_HEADERS
    assert note["ChecksumSHA256"] == base64.b64encode(hashlib.sha256(s3_homes.NOTE).digest()).decode()
    assert large["ETag"] == f'"{md5(b"".join(map(md5, parts))).hex()}-2"'
    assert client.get_bucket_cors(Bucket=s3_homes.WEBSITE)["CORSRules"] == [s3_homes.CORS_RULE]
    assert [each["Name"] for each in client.list_buckets()["Buckets"]] == [bucket, s3_homes.WEBSITE]


def check_website(node: Daemon) -> None:
    origin = "http://localhost:3000"
    with closing(http.client.HTTPConnection(node.addresses["s3"], timeout=30)) as connection:
        connection.request("GET", "/", headers={"Host": f"{s3_homes.WEBSITE}.localhost", "Origin": origin})
        response = connection.getresponse()
        assert (response.read(), response.headers["access-control-allow-origin"]) == (s3_homes.PAGE, origin)
    assert [each["name"] for each in node.client.get("/v1/public")["buckets"]] == [s3_homes.WEBSITE]
    cdn = node.client.get(f"/v1/cdn/{s3_homes.WEBSITE}")
    assert (cdn["urls"], cdn["addresses"], cdn["cache_s"]) == ([s3_homes.CDN_URL], [s3_homes.CDN_NETWORK], 600)


def check_app_with_bucket(node: Daemon) -> None:
    """Check that the app starts with its stored key, and that this key opens its bucket."""
    wait_until("the app with a bucket runs", lambda: node.get(s3_homes.APP)[0] == 200)
    names = ("BUCKET_NAME", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
    bucket, key_id, secret = node.run("apps", "exec", s3_homes.APP, "--", "printenv", *names).out.split()
    (listed,) = [key for key in node.client.get("/v1/s3/keys")["keys"] if key["app"] == s3_homes.APP]
    assert (bucket, key_id) == (s3_homes.APP_BUCKET, listed["access_key_id"])
    s3_client(node, {"access_key_id": key_id, "secret_access_key": secret}).head_bucket(Bucket=bucket)


def check_remote(node: Daemon, double: S3Double) -> None:
    """Check that the keeper uses the stored credential, and the object keys under which earlier copies would be."""
    (remote,) = node.client.get("/v1/remotes")["remotes"]
    assert (remote["name"], remote["endpoint"]) == (s3_homes.REMOTE, double.url)
    assert remote["cap_bytes"] == s3_homes.REMOTE_CAP_BYTES
    entry = open_with_passphrase(node.client, homes.PASSPHRASE).read(REMOTE_ENTRY)
    assert login_in(entry.credential).credential == double.credential
    folder = f"freecloud/{node.status()['mesh']['id']}/chunks/"
    wait_until("a chunk is copied", lambda: any(key.startswith(folder) for key in list(double.objects)))


def under_old_keys(node: Daemon) -> int:
    objects: int = node.client.get("/v1/files")["under_old_keys"]
    return objects


@pytest.mark.parametrize("fixture", FIXTURES, ids=short)
def test_the_log_the_snapshot_and_the_parts_say_what_was_agreed_on(home: Home, fixture: Path) -> None:
    me = load_identity(home.identity)
    with closing(LogStore.open(RealDisk(home.log), me.derive_key("log"), random_bytes=os.urandom)) as log:
        recovered, store_id = log.recovered(LEDGER_GROUP), log.store_id
    index = open_index(home.parts / INDEX, me.derive_key(f"part:{INDEX}:{store_id.hex()}"), has_others=lambda: False)
    tables = open_store(home.parts / SQL, me.derive_key(f"part:{SQL}:{store_id.hex()}"), has_others=lambda: False)
    assert (tables.applied > 0) == has_sql(fixture)
    snapshots = SnapshotStore(RealDisk(home.snapshots), me.derive_key("snapshots"), random_bytes=os.urandom)
    snapshot = snapshots.newest(LEDGER_GROUP, covering=recovered.base)
    assert snapshot is not None
    state = LedgerState(parts=[index, tables])
    state.restore(snapshot[1])
    if has_providers(fixture):  # the snapshot alone has them
        check_provider_records(state, me.node_id, fixture)
    if has_telemetry(fixture):
        check_autoscaling_and_alert_records(state)
    assert recovered.entries
    for entry in recovered.entries:
        if entry.index > state.applied and entry.kind is EntryKind.NORMAL:
            state.apply(entry.index, entry.term, entry.payload)
    ledger: Any = SimpleNamespace(state=state)
    secrets = SealedSecrets(ledger, KeyHolder(me))
    assert {name: secrets.plain(name).decode() for name in homes.SECRETS} == homes.SECRETS
    apps = [s3_homes.APP] * has_s3(fixture) + ["napper"] * has_telemetry(fixture) + ["site"] * has_site(fixture)
    if has_pending_secrets(fixture):
        apps.append(deploy_homes.APP)
        assert decode_manifest(state.releases[deploy_homes.APP, 1].manifest).stop.grace_s == 7
    apps += [package_homes.APP] * has_packages(fixture) + [volume_homes.APP] * has_volumes(fixture)
    apps += [image_homes.APP] * has_images(fixture)
    apps += [git_homes.APP] * (has_sql(fixture) and level_of(fixture) >= git_homes.GIT_LEVEL)
    apps += owner_homes.APPS * has_accounts(fixture)
    if has_postgres(fixture):
        apps.append(postgres_homes.APP)
        postgres_homes.check_state(state)
    assert sorted(state.apps) == sorted([*apps, *[backup_homes.APP] * has_backups(fixture), "whereami"])
    if has_site(fixture):
        assert state.domains.records[homes.SITE_DOMAIN].app == "site"
        has_keys = level_of(fixture) < homes.KEYLESS_LEVEL
        assert list(Certificates(ledger, secrets).issued()) == [homes.SITE_DOMAIN] * has_keys
        assert has_keys or not any(b"PRIVATE KEY" in secrets.plain(name) for name in state.secrets)
        assert state.runs.of("site").release_run(1) is not None
    if has_dashboard(fixture):
        assert homes.recorded_requests(home.root) >= 1  # a daemon deletes history that is two days old
        # It has expired by now, so no daemon would accept it.
        (sign_in,) = (each for each in state.tokens.values() if each.name != git_homes.APP and not each.user)
        assert sign_in.secret_hash == key_hash(bytes(homes.BROWSER_KEY.verify_key), me.node_id, homes.BROWSER_ORIGIN)
    if has_hosted_node(fixture):
        assert sorted(each.provider for each in state.hosted.values()) == ["manual"] + ["render"] * has_providers(
            fixture
        )
        assert [each.url for each in state.hosted.values() if each.provider == "manual"] == [homes.HOSTED_URL]
        manifest = decode_manifest(state.releases["site", 1].manifest)
        assert (manifest.public, manifest.hosted) == (True, True)
    if has_providers(fixture):
        check_provider_records(state, me.node_id, fixture)
    if has_shards(fixture):
        with tables.reading() as store:
            check_shard_records(store.connection, secrets)
    if has_telemetry(fixture):
        check_autoscaling_and_alert_records(state)
        check_destination_records(secrets)
    start = boot.begin_boot(RealDisk(home.root), store_id, os.urandom)
    assert start.follows == (state.members[me.node_id].boot,)
    known = load_mesh_file(home)
    assert known is not None and state.mesh is not None
    assert (known.mesh_id, known.name) == (state.mesh.mesh_id, "n1")
    assert "mesh" in load_ports(home)
    index.close_file()
    tables.close_file()


@pytest.mark.parametrize("fixture", FIXTURES, ids=short)
def test_the_logs_and_files_of_groups_say_which_objects_there_are(home: Home, fixture: Path) -> None:
    with closing(OpenedHome(home.root)) as opened:
        for name, content in FILES.items():
            assert opened.find("files", name).content.size_bytes == len(content)
    assert not list(home.parts.glob("*.damaged"))


@pytest.mark.parametrize("fixture", list(filter(has_s3, FIXTURES)), ids=short)
def test_an_incomplete_upload_is_in_the_index_with_its_part(home: Home, fixture: Path) -> None:
    """No daemon is started, because it would abort an upload that is more than a week old."""
    with closing(OpenedHome(home.root)) as opened:
        ((upload, (part,)),) = opened.uploads(s3_homes.BUCKET)
    start, content = upload.start, s3_homes.PARTS[0]
    assert (start.key, start.content_type, start.checksum_algorithm.upper()) == ("incomplete", "text/plain", "CRC32")
    assert ("x-amz-meta-bird", "heron") in start.fields
    assert upload.size_bytes == part.stored.content.size_bytes == len(content)
    assert (part.number, part.stored.etag) == (1, md5(content).hex())
    assert base64.b64encode(crc32(content)).decode() in dict(part.stored.fields).values()


@pytest.mark.parametrize("fixture", list(filter(has_backups, FIXTURES)), ids=short)
def test_the_log_entries_of_a_restore_are_applied_again(home: Home, fixture: Path, tmp_path: Path) -> None:
    """A start skips these entries, because the snapshots cover them."""
    me, slot = load_identity(home.identity), slot_of(backup_homes.BUCKET)

    def replay(state: LedgerState | GroupState, group: int) -> None:
        for entry in log.recovered(group).entries:
            if entry.index > state.applied and entry.kind is EntryKind.NORMAL:
                state.apply(entry.index, entry.term, entry.payload)

    for name in (INDEX, SQL, "group"):
        (tmp_path / name).mkdir()
    parts = [open_index(tmp_path / INDEX, bytes(32)), open_store(tmp_path / SQL, bytes(32))]
    ledger, index = LedgerState(parts=parts), open_index(tmp_path / "group", bytes(32), name=part_of(slot))
    with closing(LogStore.open(RealDisk(home.log), me.derive_key("log"), random_bytes=os.urandom)) as log:
        replay(ledger, LEDGER_GROUP)
        group, record = GroupState(index), ledger.directory.groups[slot]
        group.restore(genesis(record)[1])
        replay(group, record.number)
    assert (ledger.apps[backup_homes.APP].current, sorted(ledger.runs.of(backup_homes.APP).released)) == (2, [1, 2])
    check_provider_records(ledger, me.node_id, fixture)
    with index.reading() as tables:
        bucket = tables.bucket(backup_homes.BUCKET)
    assert bucket is not None and (bucket.objects, bucket.old_versions) == (0, 3)
    for part in (*parts, index):
        part.close_file()


@pytest.mark.parametrize("fixture", [*FIXTURES, *GUESTS], ids=short)
def test_the_index_of_chunks_is_used_as_it_is_and_says_what_a_scan_finds(home: Home, fixture: Path) -> None:
    with closing(LmdbIndex(home.chunks / "index")) as index:
        assert index.is_current
    found = []
    for _ in ("as it was left", "without an index"):
        with closing(ChunkStore.open(home.chunks, reserve_bytes=0)) as store:
            found.append({name: store.get(name) for name in store.names()})
        shutil.rmtree(home.chunks / "index")
    assert found[0] == found[1]
    assert len(found[0]) >= 3


@pytest.mark.deadline(900)
@pytest.mark.nightly_except(f"^level-{max(RELEASED_LEVELS)}-")  # the releases have meshes of their own
@pytest.mark.parametrize("fixture", FIXTURES, ids=short)
def test_a_daemon_starts_on_it_and_has_everything(
    node: Daemon, home: Home, remote: S3Double | None, fixture: Path, tmp_path: Path
) -> None:
    level = level_of(fixture)
    check_files(node, tmp_path)
    assert node.run("storage", "cat", "letter.txt", "--version", "null").out == "dear"
    if has_sql(fixture):
        assert ask(node, "SELECT * FROM shown ORDER BY id", "--csv") == homes.ROWS
        assert ask(node, "SELECT id FROM kept WHERE name = 'Ada'", "--csv") == "id\n1\n"
        assert ask(node, "SELECT nextval('kept_id_seq') > 2 AS later", "--csv") == "later\nt\n"
    wait_until("its app runs from the bundle that was kept", lambda: node.get("whereami")[0] == 200)
    if has_site(fixture):
        check_site(node)
    if has_dashboard(fixture):
        assert node.client.get("/v1/nodes/n1")["api_url"] == f"https://{homes.API_NAME}"
    if has_hosted_node(fixture):
        box = node.client.get("/v1/nodes/box")
        assert (box["hosted"], box["url"]) == (True, homes.HOSTED_URL)
        assert not load_network_settings(home.root, {}, {}, {}).webrtc
    if has_providers(fixture):
        check_providers(node)
    if has_shards(fixture):
        check_shards(node)
        (instance,) = node.client.get("/v1/db/instances")["instances"]
        assert instance["allow_direct"] == (homes.level_of(fixture) >= homes.DIRECT_LEVEL)
    if has_sql_objects(fixture):
        sql_homes.check_sql_objects(node)
        if level >= sql_homes.DEFAULT_PRIVILEGES_LEVEL:
            sql_homes.check_default_privileges(node)
    if has_telemetry(fixture):
        check_telemetry(node)
    if has_backups(fixture):
        backup_homes.check_backups(node)
    if has_pending_secrets(fixture):
        deploy_homes.check_pending_secrets(node)
    if has_packages(fixture):
        package_homes.check_packages(node)
    if has_volumes(fixture):
        volume_homes.check_volumes(node, has_snapshots=True)
    if has_images(fixture):
        image_homes.check_images(node)
    if has_sql(fixture) and level >= git_homes.GIT_LEVEL:
        git_homes.check_git(node, with_key=level < homes.KEYLESS_LEVEL)
    if has_postgres(fixture):
        assert managed_databases(node.client) == {postgres_homes.APP: postgres_homes.APP}
        postgres_homes.check_full_access(node)
    if remote is not None:
        check_s3_objects(node)
        check_website(node)
        check_app_with_bucket(node)
        check_remote(node, remote)
    if has_accounts(fixture):
        owner_homes.check_all(node, is_restored=False)
    assert not list(home.lost_and_found.iterdir())


@pytest.mark.nightly
@pytest.mark.parametrize("fixture", list(filter(has_sql, FIXTURES)), ids=short)
def test_a_stored_table_is_sharded_and_keeps_its_rows(node: Daemon, fixture: Path) -> None:
    homes.convert_kept([node])


@pytest.mark.parametrize("fixture", REKEYS, ids=short)
def test_a_rekey_that_was_under_way_is_finished_unasked(node: Daemon, fixture: Path, tmp_path: Path) -> None:
    with tarfile.open(fixture) as archive:
        assert archive.getmember("rekey").size
    wait_until("nothing is old", lambda: not under_old_keys(node))
    check_files(node, tmp_path)


@pytest.mark.parametrize("fixture", GUESTS, ids=short)
def test_a_guest_starts_on_its_home_and_holds_what_it_held(node: Daemon, home: Home, fixture: Path) -> None:
    known, status = load_mesh_file(home), node.status()
    assert known is not None and sorted(member.trusted for member in known.members) == [False, True]
    assert (status["node"]["trusted"], status["mesh"]["id"]) == (False, known.mesh_id)
    node.kill_daemon()
    with closing(ChunkStore.open(home.chunks, reserve_bytes=0)) as store:
        assert len([store.get(name) for name in store.names()]) == 3


def test_the_key_file_is_written_as_it_always_was() -> None:
    """No fixture holds one. The programs that made the homes have read this very text, and nothing else is read."""
    digest = hashlib.sha256(homes.key_text().encode()).hexdigest()
    assert digest == "428847ccf973cba9dd08fe3be3dd7098b677de9acc542bdda15a1a5779ae9676"


def test_what_was_put_under_a_passphrase_opens() -> None:
    """The bytes are those within `key_file.seal("a sentence, and no key", b"heron")`."""
    body = base64.b64encode((HOMES / "under-a-passphrase-1").read_bytes()).decode()
    text = f"{key_file.BEGIN}\n{body}\n{key_file.END}\n"
    assert key_file.decrypt(text, b"heron", HOMES) == "a sentence, and no key"
