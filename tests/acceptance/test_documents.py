"""What a real mesh answers is what its OpenAPI document says, and what the command prints is what its page says: every
operation is asked, every command is run, every field is looked at."""

from __future__ import annotations

import base64
import http.client
import io
import json
import shutil
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, is_typeddict

import pytest

from cli.documents import PRINTED
from daemon.apps.source.pack import pack
from daemon.documents import catalog, checkpoints, dns, git, projects, volumes
from daemon.files.remotes.login import new_login
from daemon.providers.vault import Vault, open_with_key
from scheduler.providers.credential import Credential
from scheduler.providers.vault.encryption import create_header
from storage.objects.multipart import multipart_etag
from tests.e2e import cloudflare
from tests.e2e.accounts import PASSWORD, code_of
from tests.e2e.cluster import WAIT_S, Cluster, Daemon, cluster, wait_until
from tests.e2e.engine import Engine, engine_in
from tests.e2e.images import make_image
from tests.e2e.receivers import WebhookDouble, webhook_double
from tests.e2e.s3 import create_key, s3_client
from tests.e2e.s3_double import S3Double
from tests.e2e.s3_multipart_double import S3MultipartDouble
from tests.e2e.signing_client import SigningClient
from tests.e2e.storage_double import BUCKET, Request
from tests.providers.double import cloud
from tests.providers.render import RenderDouble
from tests.providers.vercel import VercelDouble
from tests.tools.image_homes import store_image
from tests.tools.schema_check import SchemaCheck, misfits_printed

MANIFEST = "name: web\nsource: ./src\ncommand: python3 -m http.server $PORT\nsecrets: [KEY]\n"
WITH_RUNS = MANIFEST + "release_command: 'true'\ncron: [{name: yearly, schedule: '@yearly', command: 'true'}]\n"
AUTOSCALED = MANIFEST + "autoscale: {min: 0, max: 2, requests: 20, cpu: 70%, memory: 80%, cooldown: 2s}\n"
PASSPHRASE = "a long vault passphrase"
TOKEN = "5eed" * 8
"""Both doubles accept it."""

CLOSED_URL = "https://127.0.0.1:9"
SHARDED = """\
CREATE TABLE users (land text NOT NULL) WITH (shard_by = directory, shard_key = land, shard_map = '{"de": "eu"}')"""
IMAGE = "registry.example/owner/freecloud:1"
COMMANDS = (
    "status",
    "version",
    "completion",
    "doctor",
    "jobs",
    "health",
    "top",
    "dashboard",
    "nodes links",
    "nodes list",
    "nodes show n2",
    "nodes why n2",
    "nodes label n2 disk=ssd",
    "nodes reach n2 127.0.0.1:1",
    "nodes drain n2 --wait",
    "nodes drain n2 --off",
    "nodes set n2 --always-on",
    "nodes add --provider manual --url https://127.0.0.1:9 --name box",
    "nodes refresh box",
    "nodes standalone box",
    "nodes set box --traffic-allowance 10GB",
    "nodes remove box",
    "vault init",
    f"auth login --provider render --token {TOKEN}",
    f"auth login --provider vercel --token {TOKEN}",
    "auth status",
    "vault unlock",
    "vault allow render",
    "vault list",
    "vault disallow render",
    "vault rotate vercel",
    f"nodes add --provider render --image {IMAGE} --no-wait",
    "nodes wake render --no-wait",
    "nodes refresh render",
    "nodes remove render",
    "deploy {manifest.parent}/src --provider vercel --name SITE",
    "apps list",
    "apps show SITE",
    "apps remove SITE --provider vercel",
    "auth logout --provider vercel",
    "storage remote add s3 --endpoint {remote.url} --bucket copies --access-key-id TESTKEY",
    "storage remote list",
    "storage remote cap s3 2GB",
    "storage remote rotate s3 --access-key-id TESTKEY",
    "storage remote remove s3 --delete-data",
    "backup schedule set {migrations} --cron @yearly --passphrase-file {manifest}.passphrase",
    "backup schedule change --keep 9",
    "backup schedule show",
    "backup schedule resume",
    "backup schedule run",
    "backup schedule remove",
    "backup create {migrations} --passphrase-file {manifest}.passphrase",
    "backup verify {migrations} --passphrase-file {manifest}.passphrase",
    "backup extract {migrations} --database freecloud -o {manifest}.extracted --passphrase-file {manifest}.passphrase",
    "backup list {migrations}",
    "vault lock",
    "vault passphrase",
    "vault reset --yes",
    "invite",
    "auth tokens create ci --scope read",
    "users add ada --scope read",
    "users list",
    "users reset ada",
    "users remove ada",
    "auth tokens list",
    "auth tokens revoke ci",
    "secrets set KEY",
    "secrets set OTHER",
    "secrets rm OTHER",
    "secrets discard --app web",
    "registry login 127.0.0.1:2 --username ada --no-check",
    "registry list",
    "images list",
    "images prune",
    "disk",
    "disk prune",
    "registry logout 127.0.0.1:2",
    "deploy --plan --manifest {manifest}",
    "deploy --manifest {manifest}",
    "deploy --manifest {manifest}",
    "secrets list",
    "storage upload {manifest}",
    "storage buckets",
    "storage ls",
    "storage cat app.yaml",
    "storage share app.yaml --expires 1h",
    "storage shares",
    "storage unshare unlisted",
    "storage download app.yaml --to {manifest}.back",
    "storage sync {manifest}.back",
    "storage versioning files on",
    "storage expire files --keep 3",
    "storage versions",
    "storage restore app.yaml --version null",
    "storage mv app.yaml moved.yaml",
    "storage rm moved.yaml",
    "storage restore moved.yaml",
    "storage purge-old /",
    "storage old-copies files off",
    "storage status",
    "storage mb other --quota 1Gi",
    "storage quota other 2Gi",
    "storage min-copies other 1",
    "storage check",
    "storage rekey",
    "storage keys create --bucket other --name laptop",
    "storage keys list",
    "storage keys certificate",
    "storage keys rm laptop",
    "storage uploads --bucket unfinished",
    "storage uploads --bucket unfinished --abort-all",
    "storage public BUCKET --website",
    f"storage cdn other --url {CLOSED_URL} --cloudflare {cloudflare.ZONE} --cloudflare-api {{cdn.api}}",
    "storage public",
    "storage purge other",
    "storage cdn other",
    "storage public BUCKET --off",
    "storage cdn other --off",
    "storage rb other",
    "db query VALUES(1)",
    "db url",
    "db shards",
    "db tables",
    "db backup {backup}",
    "db restore {backup}",
    "db migrate {migrations}",
    "db history save",
    "db history",
    "db history tables",
    "db history restore guests",
    "db import {sheet}",
    "db shell",
    "db attach engine --database",
    "db attach engine --allow-direct",
    "db shards pin eu --on n1,n2",
    "db shards --all --table users",
    "db shards unpin eu",
    "db shards forget --lost --yes",
    "db instances",
    "db detach engine",
    "apps list",
    "apps show web",
    "apps why web",
    "apps logs web",
    "apps logs web --requests",
    "apps runs web",
    "apps restart web",
    "apps set web env.MODE=live --plan",
    "apps set web env.MODE=live",
    "apps unset web env.MODE",
    "apps releases web",
    "apps packages web",
    "apps stop web",
    "apps start web",
    "domains add web.example.com --app web",
    "domains retry web.example.com",
    "domains list",
    "domains remove web.example.com",
    "init {manifest.parent}/src",
    "apps exec web -- echo said",
    "apps scale web --replicas 2",
    "apps rollback web --to 1",
    "deploy --manifest {manifest.parent}/autoscaled.yaml",
    "apps list",
    "apps show web",
    "apps why web",
    "apps remove web",
    "telemetry add webhook",
    "telemetry test",
    "telemetry list",
    "telemetry rm webhook",
    "alerts --all",
    "events",
    "audit",
    "down",
    "up --detach",
    "nodes main",
    "nodes remove n2",
)
"""Every command that takes one node, with what it needs."""

RUN_ELSEWHERE = (
    *("join", "recover"),  # after `COMMANDS`, in the same test
    *("users sessions", "users end-session"),  # they need a session; test_accounts.py
    *("auth login --mesh", "auth logout --mesh", "auth status --mesh", "auth meshes"),  # test_mesh_login.py
    *("apps removed", "apps purge"),  # see OF_REMOVED_APPS
    *("apps history", "apps checkpoint", "apps restore", "apps clone", "apps rename"),  # see OF_CHECKPOINTS
    "secrets confirm",  # the same
    "apps cp",  # test_project_habits.py
    "health --can-stop",  # test_stops_and_outages.py
    "demo",  # test_first_mesh.py
    "backup remove",  # it needs restic; test_backup_incremental.py
    "backup restore",  # it needs an empty mesh; test_old_archives.py
    "service",  # test_systemd.py, in a VM
    "proxy",  # it runs until it is interrupted; shared/test_ports.py
    "volumes",  # see OF_VOLUMES
    *("projects", "deploy --compose"),  # see OF_PROJECTS
    *("db postgres", "db move"),  # see ASKED_ELSEWHERE
    "git",  # see OF_GIT
    "dns",  # see OF_DNS
    "shares",  # see OF_SHARES
    "catalog",  # see OF_CATALOG
    "nodes keepalived",  # it needs a LAN; test_keepalived.py
    "nodes add --ssh",  # test_nodes_add_ssh.py
    "upgrade",  # test_upgrade_command.py
    "nodes replace",  # test_replace.py
    "disk move",  # it needs a second disk; test_data_disk.py
)
"""The first words of the commands whose output another test checks."""

ALIASES = {
    "debts": "warnings",
    "pieces": "chunks",
    "pieces_here": "chunks_here",
    "on_guests": "on_untrusted_nodes",
    "by_hearsay": "leader_known_indirectly",
    "story": "history",
}

NEVER_MET = {
    *("DataDisk", "DiskMoveLine", "DiskMoveCancelled"),  # they need a second disk; test_data_disk.py
    "FilesCopied",
    "AppContainer",
    "AppImage",
    "AppLogin",
    "BackupFailure",
    "ExtraCopies",
    "Front",
    "ImageRelease",
    "Job",
    "Keepalived",
    "LevelHold",
    "DependencyLock",
    "LockedDependency",
    "LockedPackage",
    "LostObject",
    "MissingBackup",  # this mesh has a backup before it has data; shared/test_volume_commands.py
    "Observed",
    "Obstacle",
    "PackageLock",
    "PartTimeCopies",
    "Replacement",
    "ReplacementPlan",
    "PartTimeCopy",
    "PlannedPort",
    "PlannedVolume",
    "PublishedPort",
    "RedirectLoop",
    "SharedNetwork",
    "Survival",
    "Takeover",
    "TakeoverData",
    "TakeoverPlan",
    "UnansweredNode",
    "Upgrade",
    "UploadedImage",
    "UploadedImages",
    "UsedService",
}
"""Documents that an idle, healthy mesh of always-on nodes of one version, with plain apps, never returns."""

OF_VOLUMES = {name for name, kind in vars(volumes).items() if is_typeddict(kind)} | {"VolumeLoss"}
"""Volumes need restic, so the tests that use tests/e2e/volume_commands.py check these documents and commands."""

OF_PROJECTS = {
    name for name, kind in vars(projects).items() if is_typeddict(kind) and kind.__module__ == projects.__name__
}
"""Projects need containers, so test_projects.py checks these documents and commands."""

OF_GIT = {name for name, kind in vars(git).items() if is_typeddict(kind)}
"""test_git_deploys.py has a Git server, and checks these documents and commands."""

OF_DNS = {name for name, kind in vars(dns).items() if is_typeddict(kind)}
"""test_dns.py has a name server, and checks these documents and commands."""

OF_REMOVED_APPS = {"AppsPurged", "KeptApp", "KeptData", "RemovedApps", "RestorableApp"}
"""test_removed_apps.py checks these documents and commands."""

OF_CHECKPOINTS = {
    name for name, kind in vars(checkpoints).items() if is_typeddict(kind) and kind.__module__ == checkpoints.__name__
}
"""test_app_history.py and test_app_from_backup.py check these documents and commands."""

OF_SHARES = {"HostShare", "HostShares"}
"""test_shares.py checks these documents and commands."""

OF_CATALOG = {name for name, kind in vars(catalog).items() if is_typeddict(kind)}
"""test_catalog.py checks these documents and commands."""

ASKED_ELSEWHERE = ("/v1/catalog", "/v1/installations", "/v1/dns", "/v1/folders", "/v1/removed-apps")
ASKED_ELSEWHERE += ("/v1/ingress/keepalived", "/v1/nodes/{name}/replacement", "/v1/takeover")
ASKED_ELSEWHERE += ("/v1/images/archive", "/v1/projects", "/v1/volumes/", "/v1/db/postgres")
ASKED_ELSEWHERE += ("/v1/apps/{name}/files", "/v1/imports/check")  # test_project_habits.py
ASKED_ELSEWHERE += tuple(f"/v1/apps/{{name}}/{end}" for end in ("checkpoints", "restore", "clone", "rename"))
ASKED_ELSEWHERE += ("/v1/apps/{name}/confirmed-secrets", "/v1/backup/apps/")  # see OF_CHECKPOINTS
ASKED_ELSEWHERE += ("/v1/disk/move",)  # test_data_disk.py
ASKED_ELSEWHERE += ("/v1/git", "/v1/hooks/git", "/v1/apps/{name}/follow", "/v1/jobs/{id}")
"""The managed PostgreSQL needs its packages, so its own tests check its documents and commands."""

MAYBE_MET = {"SandboxProblem", "SetupStep"}
"""Documents that depend on the machine and the user."""


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)  # an app's own user passes through
    try:
        with cluster(folder) as made, cloud(folder, run_nodes=False) as providers:
            providers.containers.fixed_url = CLOSED_URL
            for kind in (RenderDouble, VercelDouble):
                providers.add(kind).tokens.add(TOKEN)
            passphrases = {"FREECLOUD_VAULT_PASSPHRASE": PASSPHRASE, "FREECLOUD_VAULT_NEW_PASSPHRASE": PASSPHRASE + "!"}
            made.environment = providers.environment() | passphrases
            (folder / "n1").mkdir(mode=0o711)
            (folder / "n1" / "freecloud.toml").write_text("[limits]\nalert_after_s = 1\n")
            made.start(2)
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Engine]:
    with engine_in(tmp_path_factory.mktemp("engine")) as started:
        yield started


@pytest.fixture
def hook() -> Iterator[WebhookDouble]:
    with webhook_double() as double:
        yield double


@pytest.fixture
def remote() -> Iterator[S3Double]:
    with S3Double() as double:
        yield double


@pytest.fixture
def cdn() -> Iterator[cloudflare.CloudflareDouble]:
    with cloudflare.cloudflare() as double:
        yield double


def check_aliases(value: Any) -> None:
    """Check that each field with two names has the same value under both, at any depth."""
    if isinstance(value, dict):
        for old in value.keys() & ALIASES.keys():
            assert value[ALIASES[old]] == value[old], old
        value = list(value.values())
    for item in value if isinstance(value, list) else ():
        check_aliases(item)


class Asker:
    """Asks one node over TCP and holds each answer to what the node's own document says of it."""

    def __init__(self, node: Daemon) -> None:
        self._node = node
        self._host, _, self._port = node.addresses["http"].rpartition(":")
        wanted = {"name": "test", "scopes": ["admin"], "life_ms": 3_600_000}
        self.token = node.client.post("/v1/tokens", wanted)["token"]
        self.headers: dict[str, str] = {}
        self.paths: dict[str, Any] = {}
        document = self._send("GET", "/v1/openapi.json", None)[2][0]
        self.paths = document["paths"]
        self.check = SchemaCheck(document["components"]["schemas"])
        self.asked: set[tuple[str, str]] = set()

    def __call__(self, method: str, path: str, body: Any = None, *, status: int = 200, endless: bool = False) -> Any:
        """The last document of the answer, or the first of an endless one; fails for the first misfit."""
        template = next(each for each in self.paths if method.lower() in self.paths[each] and _fits(path, each))
        told, media_type, documents = self._send(method, path, body, endless)
        assert told == status, documents
        return self._check(method, template, status, media_type, documents)

    def as_owner(self, method: str, path: str, body: Any = None) -> Any:
        """Check the answer over the local socket, for a route that refuses every token."""
        return self._check(method, path, 200, "application/json", [self._node.client.call(method, path, body=body)])

    def _check(self, method: str, template: str, status: int, media_type: str, documents: list[Any]) -> Any:
        responses = self.paths[template][method.lower()]["responses"]
        described = responses["200" if status == 200 else "default"]["content"]
        assert media_type in described, template
        for document in documents:
            assert not list(self.check.misfits(document, described[media_type]["schema"])), (template, document)
            check_aliases(document)
        if status == 200:
            self.asked.add((method, template))
        return documents[-1]

    def _send(self, method: str, path: str, body: Any, endless: bool = False) -> tuple[int, str, list[Any]]:
        content = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        connection = http.client.HTTPConnection(self._host, int(self._port), timeout=60)
        try:
            connection.request(method, path, content, {"Authorization": f"Bearer {self.token}", **self.headers})
            response = connection.getresponse()
            media_type, content = (
                response.headers.get_content_type(),
                response.readline() if endless else response.read(),
            )
            if media_type == "text/plain":
                return response.status, media_type, [content.decode()]
            return response.status, str(response.headers["content-type"]), list(map(json.loads, content.splitlines()))
        finally:
            connection.close()


def _fits(path: str, template: str) -> bool:
    given, wanted = path.partition("?")[0].split("/"), template.split("/")
    return len(given) == len(wanted) and all(
        word == part or part.startswith("{") for word, part in zip(given, wanted, strict=True)
    )


def test_every_answer_is_as_the_document_of_the_api_says(
    mesh: Cluster,
    engine: Engine,
    hook: WebhookDouble,
    remote: S3Double,
    cdn: cloudflare.CloudflareDouble,
    tmp_path: Path,
) -> None:
    first, second = mesh.nodes
    ask = Asker(first)
    _backup_state(ask, first)
    _images(ask, first, tmp_path / "image")
    _members(ask, second)
    _credentials(ask)
    _sign_in(ask, first)
    _accounts(ask, first)
    _apps(ask, first, tmp_path)
    _files(ask)
    _s3(ask, first)
    _public_bucket(ask, cdn)
    _services(ask)
    _sites(ask)
    _vault(ask, first, remote)
    assert ask("POST", "/v1/db/query", {"sql": "SELECT 1"})["rows"] == [[1]]
    _sql_clients(ask)
    _instances(ask, engine)
    _shards(ask)
    _sql_history(ask)
    assert ask("GET", "/v1/metrics?current=1")["series"]
    assert "freecloud_has_quorum" in ask("GET", "/metrics")
    _telemetry(ask, hook)
    _refusals(ask)
    _the_end(ask, second)
    every = {(method.upper(), path) for path, methods in ask.paths.items() for method in methods}
    assert ask.asked == {(method, path) for method, path in every if not path.startswith(ASKED_ELSEWHERE)}
    of_postgres = {name for name in ask.check.schemas if name.startswith("Postgres")}
    elsewhere = OF_VOLUMES | OF_PROJECTS | OF_GIT | OF_DNS | OF_CATALOG | OF_SHARES | OF_REMOVED_APPS | of_postgres
    elsewhere |= OF_CHECKPOINTS
    assert set(ask.check.schemas) - ask.check.met - MAYBE_MET - elsewhere == NEVER_MET


def _members(ask: Asker, second: Daemon) -> None:
    ask("GET", "/v1/status")
    ask("GET", "/v1/nodes")
    ask("GET", "/v1/nodes/n2")
    ask("GET", "/v1/links")
    ask("GET", "/v1/certificate")
    ask("GET", "/v1/certificate-proofs/00000000")
    ask("GET", "/v1/containers/support")
    ask("GET", "/v1/replication/support")
    assert ask("GET", "/v1/main-node")["main"] == ask("POST", "/v1/main-node", {"node": "n1"})["preferred"] == "n1"
    ask("POST", "/v1/nodes/n2/labels", {"labels": ["disk=ssd"]})
    ask("POST", "/v1/nodes/n2/reach", {"address": second.addresses["mesh"]})
    ask("POST", "/v1/nodes", {"provider": "manual", "url": "https://127.0.0.1:9", "name": "box"})
    ask("GET", "/v1/nodes/box/variables")
    assert ask("GET", "/v1/nodes/box/why")["unused"]
    assert ask("POST", "/v1/nodes/box/traffic-allowance", {"allowance": "10GB"})["traffic"]["allowance_bytes"]
    ask("DELETE", "/v1/nodes/box")
    assert not ask("GET", "/v1/nodes/n2/drain")["draining"]
    notices = ask("GET", "/v1/nodes/n2/removal")["notices"]
    assert "without n2, the mesh tolerates no failure" in notices[-1]
    ask("POST", "/v1/nodes/n2/drain", {"on": True})
    wait_until("every answer says so", lambda: _states_of_the_other(ask) == {"draining"})
    left = ask("GET", "/v1/nodes/n2/leaving")
    assert left["empty"] and left["removal_notices"] == notices
    ask("POST", "/v1/nodes/n2/drain", {"on": False})
    ask("POST", "/v1/nodes/n2/role", {"part_time": False})
    ask("GET", "/v1/nodes/n2/role")
    ask("POST", "/v1/invites", {"uses": 1, "life_ms": 60_000})


def _states_of_the_other(ask: Asker) -> set[str]:
    """What each answer that tells of it calls its state."""
    status = ask("GET", "/v1/status")
    counted = {state for state, count in status["nodes"].items() if count and state not in ("total", "alive")}
    told = [*status["sees"], ask("GET", "/v1/nodes/n2"), ask("GET", "/v1/nodes/n2/why")]
    return counted | {each["state"] for each in told}


def _credentials(ask: Asker) -> None:
    for name in ("KEY", "OTHER"):
        ask("PUT", f"/v1/secrets/{name}", {"value": "quiet"})
    ask("DELETE", "/v1/secrets/OTHER")
    ask("PUT", "/v1/registries/127.0.0.1:2", {"username": "ada", "password": "quiet", "check": False})
    assert ask("GET", "/v1/registries")["registries"]
    ask("DELETE", "/v1/registries/127.0.0.1:2")
    made = ask("POST", "/v1/tokens", {"name": "ci", "scopes": ["read"], "life_ms": 60_000})
    ask("GET", "/v1/tokens")
    ask("DELETE", f"/v1/tokens/{made['id']}")


def _services(ask: Asker) -> None:
    assert ask("GET", "/v1/providers")["providers"]
    assert ask("POST", "/v1/services/lock", endless=True)["held"]
    reserved = ask("POST", "/v1/services", {"provider": "render", "name": "free", "image": IMAGE, "sleeps": True})
    path = f"/v1/services/{reserved['service']['service_name']}"
    admitted = ask("POST", f"{path}/admit", {"id": reserved["service"]["id"], "service_id": "srv-1", "url": CLOSED_URL})
    assert admitted["state"] == "deploying"
    assert ask("POST", f"{path}/source")["sources"]
    ask("POST", f"{path}/refreshed", {"members": reserved["variables"]["FREECLOUD_MEMBERS"]})
    assert ask("GET", "/v1/services")["services"]
    assert ask("POST", "/v1/nodes/free/wake")["sleep"]
    ask("DELETE", "/v1/nodes/free")
    assert ask("POST", f"{path}/deleting")["state"] == "orphaned"
    assert not ask("DELETE", path)["services"]


def _backup_state(ask: Asker, node: Daemon) -> None:
    assert ask.as_owner("PUT", "/v1/backup/restore", {"archive_id": "a1"})["archive_id"] == "a1"
    records = list(node.client.lines("GET", "/v1/backup/state?section=settings"))
    token = ask._check("GET", "/v1/backup/state", 200, "application/x-ndjson", records)
    assert ask.as_owner("POST", "/v1/backup/state", token) == {"warnings": []}
    ask.as_owner("DELETE", "/v1/backup/restore")
    assert ask.as_owner("GET", "/v1/backup/restore")["archive_id"] is None
    bundle = node.client.send_file("POST", "/v1/bundles", io.BytesIO(b"source"))["bundle"]
    assert b"".join(node.client.content("GET", f"/v1/backup/bundles/{bundle}")) == b"source"
    ask.asked.add(("GET", "/v1/backup/bundles/{bundle}"))


def _images(ask: Asker, node: Daemon, folder: Path) -> None:
    make_image(folder, busybox=False)
    blob = f"/v1/backup/blobs/{store_image(node, folder)}"
    content = b"".join(node.client.content("GET", blob))
    ask.asked.add(("GET", "/v1/backup/blobs/{digest}"))
    stored = node.client.send_file("PUT", f"{blob}?size_bytes={len(content)}", io.BytesIO(content))
    ask._check("PUT", "/v1/backup/blobs/{digest}", 200, "application/json", [stored])
    assert [each["state"] for each in ask("GET", "/v1/images")["images"]] == ["deploying"]
    assert ask("POST", "/v1/images/prune", {})["spared"]
    assert ask("GET", "/v1/disk")["nodes"] and ask("POST", "/v1/disk/prune", {})["nodes"]


def _sites(ask: Asker) -> None:
    site = {"name": "shop-1", "previous": "", "workspace": "team", "site_id": "prj_1", "url": CLOSED_URL}
    ask("PUT", "/v1/sites/vercel/shop", site)
    assert [each["state"] for each in ask("GET", "/v1/sites")["sites"]] == ["live"]
    assert ask("GET", "/v1/apps")["sites"]
    ask("DELETE", "/v1/sites/vercel/shop")


def _vault(ask: Asker, node: Daemon, remote: S3Double) -> None:
    header, key = create_header(PASSPHRASE)
    version, encoded_key = ask("GET", "/v1/vault")["version"], base64.b64encode(key).decode()
    ask("PUT", "/v1/vault", {"version": version, "header": base64.b64encode(header.encode()).decode()})
    client = node.client
    client.call = lambda method, path, body=None, **_: ask(method, path, body)  # so that each answer is checked
    open_with_key(client, key).write(Credential("render", TOKEN, time.time_ns() // 1_000_000), 0)
    assert ask("POST", "/v1/vault/unlock", {"key": encoded_key})["unlocked"]
    assert ask("GET", "/v1/vault/key", status=403)["code"] == "vault.local-only"
    assert ask.as_owner("GET", "/v1/vault/key")["key"] == encoded_key
    task = ask("POST", "/v1/provider-tasks", {"action": "check-login", "provider": "render"})
    path = f"/v1/provider-tasks/{task['id']}"
    wait_until("the task has ended", lambda: ask("GET", path)["state"] != "running")
    assert [(each["state"], each["problem"]) for each in ask("GET", "/v1/provider-tasks")["tasks"]] == [("done", None)]
    ask("DELETE", path)
    _remotes(ask, open_with_key(client, key), remote)
    _backup_schedule(ask, node)
    assert not ask("POST", "/v1/vault/lock")["unlocked"]
    (entry,) = ask("GET", "/v1/vault")["entries"]
    ask("DELETE", f"/v1/vault/entries/render?revision={entry['revision']}")
    assert not ask("DELETE", f"/v1/vault?version={ask('GET', '/v1/vault')['version']}")["exists"]


def _remotes(ask: Asker, vault: Vault, remote: S3Double) -> None:
    wanted = {"name": "far", "kind": "s3", "settings": remote.settings, "cap_bytes": 10**9}
    planned = ask("POST", "/v1/remotes", wanted | {"dry_run": True})
    login = new_login("s3", planned["settings"], planned["prefix"], remote.credential)
    vault.write(Credential(planned["vault_entry"], login.encode(), time.time_ns() // 1_000_000), 0)
    vault.allow(planned["vault_entry"], ask("GET", "/v1/status")["node"]["id"])
    ask("POST", "/v1/remotes", wanted)
    wait_until("the keeper has listed it", lambda: ask("GET", "/v1/remotes")["remotes"][0]["state"] == "ok")
    assert ask("PUT", "/v1/remotes/far/cap", {"cap_bytes": 10**7})["cap_bytes"] == 10**7
    ask("POST", "/v1/nodes", {"provider": "manual", "url": CLOSED_URL, "name": "alone"})
    assert ask("PUT", "/v1/nodes/alone/standalone", {"remote": "far"})["bucket"]
    assert ask("GET", "/v1/nodes/alone/standalone")["bucket"]["remote"] == "far"
    assert ask("GET", "/v1/nodes/alone")["standalone"]["state"] == "behind"
    assert ask("DELETE", "/v1/nodes/alone/standalone")["bucket"] is None
    ask("DELETE", "/v1/nodes/alone")
    ask("DELETE", "/v1/remotes/far")


def _backup_schedule(ask: Asker, node: Daemon) -> None:
    path = "/v1/backup/schedule"
    key = f"65536:3:{'0' * 32}:{'0' * 64}"
    wanted = {"location": str(node.home.parent), "cron": "@yearly", "keep": 1, "key": key}
    assert ask("PUT", path, wanted, status=403)["code"] == "backup.local-only"
    assert ask.as_owner("PUT", path, wanted) == ask("GET", path) == ask("POST", f"{path}/resume")
    assert ask("PATCH", path, {"keep_weekly": 2})["schedule"]["keep_weekly"] == 2
    assert ask.as_owner("POST", "/v1/backup/manual")["last_manual_at"]
    was_seen = threading.Event()

    def hold_the_archive(request: Request) -> None:
        if request.method == "PUT" and "scheduled" in request.path:
            was_seen.wait(WAIT_S)

    with S3MultipartDouble() as service:
        service.intercept = hold_the_archive
        bucket = {"location": f"s3://{BUCKET}/", "settings": service.settings, "credential": service.credential}
        ask.as_owner("PUT", path, bucket | {"node": node.name, "every_s": 86_400, "keep": 1, "key": key})
        wait_until("the first backup runs", lambda: ask.as_owner("GET", path)["schedule"]["running"])
        assert ask("POST", f"{path}/run", status=409)["code"] == "backup.running"
        was_seen.set()
        wait_until("the backup succeeds", lambda: ask.as_owner("GET", path)["schedule"]["last_success"])
        assert ask("GET", f"{path}/archives")["archives"][0]["expires_next"]
        assert ask("GET", "/v1/backup/coverage")["last_success_at"]
        assert ask("POST", f"{path}/run")["schedule"]["requested_at"]
    assert ask("DELETE", path) == {"schedule": None}


def _sign_in(ask: Asker, node: Daemon) -> None:
    browser = SigningClient(node)
    code = ask("POST", "/v1/sign-in-links", {"scopes": ["read"]})["url"].partition("#code=")[2]
    wanted = {"code": code, "public_key": bytes(browser.key.verify_key).hex(), "origin": browser.origin}
    granted = ask("POST", "/v1/sign-in/redeem", wanted)
    browser.id, browser.home_node = granted["sign_in"]["id"], granted["node_id"]
    ask("POST", "/v1/sign-in/nonce")
    owners_token, ask.token = ask.token, ask("POST", "/v1/sign-in/renew", browser.proof(node))["access_token"]
    assert ask("GET", "/v1/session")["kind"] == "browser"
    ask("DELETE", "/v1/session")
    ask.token = owners_token


def _accounts(ask: Asker, node: Daemon) -> None:
    ask("POST", "/v1/users", {"name": "ada", "scope": "read"})
    link = ask("POST", "/v1/users/ada/reset")["url"].partition("#welcome=")[2]
    ask("POST", "/v1/sign-in/password", {"link": link, "password": PASSWORD})
    login, browser = {"name": "ada", "password": PASSWORD}, SigningClient(node)
    key = {"public_key": bytes(browser.key.verify_key).hex(), "origin": browser.origin}
    other = ask("POST", "/v1/sign-in/browser", login | key)["access"]["sign_in"]["id"]
    owners_token, ask.token = ask.token, ask("POST", "/v1/sign-in", login)["token"]
    ask("GET", "/v1/account")
    ask("DELETE", f"/v1/account/sessions/{other}")
    totp = ask("GET", "/v1/account/totp-key")["key"]
    ask("POST", "/v1/account/totp", {"password": PASSWORD, "key": totp, "code": code_of(totp)})
    ask("POST", "/v1/account/totp/remove", {"password": PASSWORD})
    ask("POST", "/v1/account/password", {"password": PASSWORD, "new_password": PASSWORD + "!"})
    ask("POST", "/v1/sign-out")
    ask.token = owners_token
    assert ask("GET", "/v1/users")["users"]
    ask("DELETE", "/v1/users/ada")


def _apps(ask: Asker, first: Daemon, folder: Path) -> None:
    (folder / "index.html").write_text("here")
    source = io.BytesIO()
    pack(folder, source, warn=print)
    ask("POST", "/v1/apps/check", {"manifest": MANIFEST})
    ask("POST", "/v1/apps/plan", {"manifest": MANIFEST})
    bundle = ask("POST", "/v1/bundles", source.getvalue())["bundle"]
    assert ask("POST", "/v1/apps/detect", {"folder": "site", "files": ["index.html"]})["manifest"]
    built = {"manifest": "name: built\ndockerfile: true", "dockerfile_text": "FROM scratch\nCOPY src /"}
    assert ask("POST", "/v1/apps/plan", built)["container"]["sources"] == ["src"]
    ask("POST", "/v1/apps/web/secrets", {"values": {"A": "1", "OLD": "1"}})
    for manifest in (MANIFEST, WITH_RUNS):
        assert ask("POST", "/v1/apps", {"manifest": manifest, "bundle": bundle})["outcome"] == "healthy"
    ask("POST", "/v1/apps/web/restart")
    ask("POST", "/v1/apps/web/stop")
    assert ask("POST", "/v1/apps/web/settings/plan", {"set": {"env.MODE": "live"}, "secrets": {"B": "2"}})["changes"]
    change = {"set": {"env.MODE": "live"}, "remove_secrets": ["OLD"]}
    assert ask("POST", "/v1/apps/web/settings", change)["outcome"] == "stopped"
    assert ask("GET", "/v1/secrets")["pending_removals"]
    ask("GET", "/v1/apps/web")
    assert ask("POST", "/v1/apps/web/start")["outcome"] == "healthy"
    assert ask("GET", "/v1/apps/web/packages")["locks"] == []
    assert ask("GET", "/v1/apps/web/releases")["releases"][0]["changes"]
    assert ask("GET", "/v1/apps/web/runs")["runs"]
    ask("POST", "/v1/domains", {"name": "web.example.com", "app": "web"})
    ask("POST", "/v1/domains/web.example.com/retry")
    assert ask("GET", "/v1/domains")["domains"]
    ask("DELETE", "/v1/domains/web.example.com")
    ask("GET", "/v1/apps")
    ask("GET", "/v1/secrets")
    ask("POST", "/v1/apps/web/secrets", {"values": {"A": "later"}, "pending": True})
    ask("DELETE", "/v1/apps/web/pending-secrets")
    ask("DELETE", "/v1/apps/web/secrets/A")
    ask("GET", "/v1/status")
    assert ask("GET", "/v1/apps/web")["placed"]
    assert ask("GET", "/v1/apps/web")["kind"] == "web"
    wait_until("its replica has a score", lambda: ask("GET", "/v1/apps/web/why")["scores"])
    assert [each for name in ("n1", "n2") for each in ask("GET", f"/v1/nodes/{name}/replicas")["replicas"]]
    assert first.get("web")[0] == 200
    assert first.get("nothing")[0] == 404
    assert ask("GET", "/v1/ingress")["failed"]
    ask("GET", "/v1/apps/web/logs")
    assert ask("GET", "/v1/apps/web/requests")["request"]
    assert ask("POST", "/v1/apps/web/exec", {"command": ["sh", "-c", "echo said; exit 3"]})["exit_code"] == 3
    ask("POST", "/v1/apps/web/scale", {"replicas": 2})
    ask("POST", "/v1/apps/web/rollback", {"to": 1})
    _autoscaling(ask, first, bundle)
    assert ask("GET", "/v1/apps/web/removal")["effects"]["releases"]
    ask("DELETE", "/v1/apps/web")
    ask("GET", "/v1/events")
    assert ask("GET", "/v1/audit")["entries"]
    ask("GET", "/v1/jobs")
    ask("GET", "/v1/daemon/can-stop")
    ask("GET", "/v1/volumes")


def _autoscaling(ask: Asker, node: Daemon, bundle: str) -> None:
    ask("POST", "/v1/apps/plan", {"manifest": AUTOSCALED})
    assert ask("POST", "/v1/apps", {"manifest": AUTOSCALED, "bundle": bundle})["outcome"] == "healthy"
    assert ask("POST", "/v1/apps/web/scale", {"replicas": 2}, status=403)["code"] == "app.autoscaled"
    wait_until(
        "the leader sends the signals",  # an idle app has none, so a request keeps it awake
        lambda: node.get("web") and ask("GET", "/v1/apps/web")["autoscaler"]["signals"],
    )
    wait_until("the idle app has shrunk", lambda: ask("GET", "/v1/apps/web/why")["autoscaler"]["changes"])
    assert ask("GET", "/v1/apps")["apps"][0]["autoscale"]["max"] == 2


def _telemetry(ask: Asker, hook: WebhookDouble) -> None:
    """Leave the webhook in place, so that the alert of `_the_end` has a delivery."""
    ask("POST", "/v1/telemetry", {"kind": "webhook", "url": hook.url})
    assert ask("POST", "/v1/telemetry/webhook/test")["results"]
    ask("POST", "/v1/telemetry", {"kind": "influx", "url": CLOSED_URL + "/write?db=mesh", "skip_test": True})
    assert [each["name"] for each in ask("GET", "/v1/telemetry")["destinations"]] == ["influx", "webhook"]
    ask("DELETE", "/v1/telemetry/influx")


def _files(ask: Asker) -> None:
    """An object that is itself a document, for its bytes are looked at as such here."""
    ask("PUT", "/v1/buckets/photos")
    ask("PUT", "/v1/buckets/photos/one.json", b'{"taken": "at the sea"}')
    assert ask("GET", "/v1/buckets/photos/one.json") == {"taken": "at the sea"}
    ask.headers = {"x-amz-meta-place": "sea"}
    assert ask("PATCH", "/v1/buckets/photos/one.json")["metadata"] == {"place": "sea"}
    ask.headers = {}
    assert ask("GET", "/v1/buckets/photos?metadata=true")["objects"][0]["metadata"] == {"place": "sea"}
    url = ask("POST", "/v1/shares", {"bucket": "photos", "key": "one.json", "life_ms": 60_000})["url"]
    assert ask("GET", f"/v1/shared/photos/{url.partition('/v1/shared/photos/')[2]}") == {"taken": "at the sea"}
    assert ask("GET", "/v1/dependents?token=test")["dependents"]
    ask("DELETE", f"/v1/shares/{ask('GET', '/v1/shares')['shares'][0]['id']}")
    ask("PATCH", "/v1/buckets/photos", {"quota_bytes": 1_000, "versioning": "on", "expiry": [{"after_s": 60}]})
    ask("POST", "/v1/versions/photos", {"key": "one.json", "version": "null"})
    assert ask("GET", "/v1/backup/files/photos")["versions"][0]["headers"] == {"x-amz-meta-place": "sea"}
    assert ask("POST", "/v1/backup/files/photos", b'{"key": "one.json", "number": 1, "modified_ms": 1}\n')["imported"]
    ask("GET", "/v1/buckets")
    ask("GET", "/v1/files/check")
    ask("POST", "/v1/files/rekey", {})
    assert ask("GET", "/v1/buckets/photos?prefix=one")["objects"]
    ask("GET", "/v1/files")
    assert ask("GET", "/v1/groups")["groups"]
    assert ask("POST", "/v1/renames/photos", {"key": "one.json", "to": "two.json"})["done"]
    assert ask("POST", "/v1/old-copies/photos/restore", {"path": "/"})["files"] == 1
    assert ask("POST", "/v1/old-copies/photos/purge", {"path": "/"})["done"]
    for each in ask("GET", "/v1/versions/photos")["versions"]:
        ask("DELETE", f"/v1/buckets/photos/{each['key']}?version={each['version']}")
    ask("DELETE", "/v1/buckets/photos")
    ask("PUT", "/v1/buckets/drafts")
    ask("PUT", "/v1/buckets/drafts/one.json", b"{}")
    ask("DELETE", "/v1/buckets/drafts/one.json")
    assert ask("GET", "/v1/versions/drafts")["versions"][0]["old_copy"]["cause"] == "deleted"
    ask("DELETE", "/v1/buckets/drafts")
    assert ask("GET", "/v1/buckets?name=drafts")["removed"]


def _s3(ask: Asker, node: Daemon) -> None:
    key = ask("POST", "/v1/s3/keys", {"name": "laptop", "buckets": ["videos"]})
    assert ask("GET", "/v1/s3")["endpoint"] == key["endpoint"]
    assert [each["name"] for each in ask("GET", "/v1/s3/keys")["keys"]] == ["laptop"]
    s3_client(node, key).create_multipart_upload(Bucket="videos", Key="long.mp4")
    (upload,) = ask("GET", "/v1/uploads/videos")["uploads"]
    ask("DELETE", f"/v1/uploads/videos?key=long.mp4&id={upload['id']}")
    named = f"key=short.mp4&id={ask('POST', '/v1/uploads/videos', {'key': 'short.mp4', 'size_bytes': 1})['id']}"
    part = ask("PUT", f"/v1/uploads/videos?{named}&part=1", b"x")
    assert ask("POST", f"/v1/uploads/videos/complete?{named}", {"parts_etag": multipart_etag([part["etag"]])})["object"]
    ask("DELETE", "/v1/buckets/videos/short.mp4")
    ask("DELETE", f"/v1/s3/keys/{key['access_key_id']}")


def _public_bucket(ask: Asker, cdn: cloudflare.CloudflareDouble) -> None:
    ask("PUT", "/v1/buckets/site")
    assert ask("PUT", "/v1/public/site", {"website": True, "cache_s": 60})["website_urls"]
    assert ask("GET", "/v1/public/site/withheld")["is_complete"]
    zone = {"cloudflare_zone": cloudflare.ZONE, "cloudflare_token": cloudflare.TOKEN, "cloudflare_api": cdn.api}
    ask("PUT", "/v1/cdn/site", {"urls": [CLOSED_URL], "addresses": ["127.0.0.2"], **zone})
    assert ask("POST", "/v1/cdn/site/purge", {"keys": ["a.css"]})["error"] is None
    assert ask("GET", "/v1/cdn/site")["counts"]
    assert [each["cdn_urls"] for each in ask("GET", "/v1/public")["buckets"]] == [[CLOSED_URL]]
    assert ask("DELETE", "/v1/cdn/site")["method"] == "none"
    assert not ask("DELETE", "/v1/public/site")["public"]


def _sql_clients(ask: Asker) -> None:
    ask("GET", "/v1/db/url")
    ask("GET", "/v1/db/logins")
    assert ask("POST", "/v1/db/logins/password", {"role": "freecloud"})["password"]
    assert ask("POST", "/v1/db/import?name=guests.csv", b"name\nAda\n")["rows"] == 1
    assert ask("POST", "/v1/db/import?name=guests.csv", b"name\nAda\n", status=400)["choices"]


def _instances(ask: Asker, engine: Engine) -> None:
    ask("POST", "/v1/db/instances", {"name": "engine", "url": engine.url(), "role": "database"})
    assert ask("GET", "/v1/db/instances")["instances"]
    assert ask("PUT", "/v1/db/instances/engine/direct", {"allow_direct": True})["instance"]["allow_direct"]
    assert ask("DELETE", "/v1/db/instances/engine")["detached"]


def _sql_history(ask: Asker) -> None:
    ask("POST", "/v1/db/query", {"sql": "CREATE TABLE saved (id int PRIMARY KEY)"})
    point = ask("POST", "/v1/db/history", {})["id"]
    assert point in [each["id"] for each in ask("GET", "/v1/db/history")["points"]]
    assert ask("GET", f"/v1/db/history/tables?point={point}")["tables"]
    assert ask("POST", "/v1/db/history/restore", {"table": "saved"})["restored"]


def _shards(ask: Asker) -> None:
    assert ask("GET", "/v1/db/shards")["buffer"] is None
    ask("POST", "/v1/db/query", {"sql": SHARDED})
    ask("POST", "/v1/db/query", {"sql": "INSERT INTO users VALUES ('de')"})
    assert ask("POST", "/v1/db/shards/pin", {"name": "eu", "holders": ["n1", "n2"]})["pinned"] == ["n1", "n2"]
    wait_until("the shards have holders", lambda: ask("GET", "/v1/db/shards")["holders"])
    assert ask("POST", "/v1/db/shards/forget", {"lost": True})["shards"] == []


def _refusals(ask: Asker) -> None:
    """The problem document, as the API makes it and as the HTTP engine does, and the line that ends a broken stream."""
    ask("GET", "/v1/nodes/nothing", status=404)
    assert ask("POST", "/v1/apps/check", {"manifest": "name: web\ncommand: x\nprot: 1"}, status=400)["line"] == 3
    ask("GET", f"/v1/nodes/{'x' * 100_000}", status=414)
    assert "problem" in ask("GET", "/v1/apps/nothing/logs")


def _the_end(ask: Asker, second: Daemon) -> None:
    """One of two is lost for good, the other goes on alone, and stops."""
    ask("POST", "/v1/main-node", {"wait_for_both": True})
    wait_until("writes wait for both", lambda: not ask("GET", "/v1/main-node")["is_changing"])
    second.destroy()
    wait_until("nobody leads", lambda: ask("GET", "/v1/recover")["leaderless"])
    assert ask("GET", "/v1/nodes/n2/why")["story"]
    wait_until("an alert opens", lambda: "no-quorum" in [each["code"] for each in ask("GET", "/v1/status")["alerts"]])
    assert any(each["deliveries"] for each in ask("GET", "/v1/alerts?all=true")["alerts"])
    plan = ask("GET", "/v1/recover")
    ask("POST", "/v1/recover", {"mesh_id": plan["mesh_id"], "epoch": plan["next_epoch"]})
    wait_until("it decides alone", lambda: ask("GET", "/v1/status")["quorum"]["has_quorum"])
    ask("DELETE", "/v1/nodes/n2")
    ask("POST", "/v1/daemon/stop", {"drain": True})


def command_of(line: str) -> str:
    """Return the key in `PRINTED` for a line of `COMMANDS`."""
    return max((each for each in PRINTED if set(each.split()) <= set(line.split())), key=len)


@pytest.mark.nightly
@pytest.mark.deadline(600)
def test_every_command_prints_what_its_page_says(
    mesh: Cluster,
    engine: Engine,
    hook: WebhookDouble,
    remote: S3Double,
    cdn: cloudflare.CloudflareDouble,
    tmp_path: Path,
) -> None:
    first, _ = mesh.nodes
    (tmp_path / "src").mkdir()
    (tmp_path / "src" / "index.html").write_text("here")
    (tmp_path / "app.yaml").write_text(MANIFEST)
    (tmp_path / "app.yaml.passphrase").write_text("correct horse battery")
    (tmp_path / "autoscaled.yaml").write_text(AUTOSCALED)
    migrations = tmp_path / "migrations"
    migrations.mkdir()
    (migrations / "001_guests.sql").write_text("CREATE TABLE guests (id int PRIMARY KEY)")
    (migrations / "002_users.sql").write_text(SHARDED)
    s3_client(first, create_key(first, "unfinished")).create_multipart_upload(Bucket="unfinished", Key="long.mp4")
    typed = {"db attach": engine.url(), "telemetry add": hook.url, "storage cdn": cloudflare.TOKEN}
    typed |= dict.fromkeys(("storage remote add", "storage remote rotate"), remote.credential["secret_access_key"])
    paths = {"manifest": tmp_path / "app.yaml", "migrations": migrations, "backup": tmp_path / "all.sql"}
    paths["sheet"] = tmp_path / "prices.csv"
    paths["sheet"].write_text("item;price\npen;1,5\n")
    for line in COMMANDS:
        name = command_of(line)
        if name == "apps logs --requests":
            first.get("web")
        words = [
            word.format(**paths, remote=remote, cdn=cdn)
            for word in line.replace("SITE", "shop").replace("BUCKET", "other").split()
        ]
        at = words.index("--") if "--" in words else len(words)
        done = first.run(*words[:at], "--json", *words[at:], stdin=typed.get(name, "SELECT 1"))
        assert done.status == 0 or name == "doctor", (line, done.err)
        assert done.out, line
        assert not misfits_printed(name, done.out), line
    joiner = Daemon("n3", tmp_path / "n3")
    mesh.nodes.append(joiner)
    joined = joiner.join(mesh.token())
    assert not misfits_printed("join", joined.out)
    voters = ["n1", "n3"]  # a join returns before the node votes, and until then its loss leaves nothing to recover
    wait_until("the joiner votes", lambda: sorted(first.status()["quorum"]["voters"]) == voters)
    assert first.run("nodes", "main", "--wait-for-both").status == 0
    joiner.destroy()
    words = ("recover", "--json", "--yes", first.status()["mesh"]["id"])
    recovered = wait_until("nobody leads", lambda: (done := first.run(*words)).status == 0 and done)
    assert not misfits_printed("recover", recovered.out)
