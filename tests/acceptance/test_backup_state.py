"""The cluster state of three real nodes is backed up, and restored into one node while the original keeps running."""

from __future__ import annotations

import base64
import json
import re
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import psycopg
import pytest

from daemon.backup.archiving import apps, operations
from daemon.backup.archiving.locations import File
from daemon.backup.archiving.sections import Context
from daemon.client import Client
from daemon.providers.login import log_in_with_token
from daemon.providers.vault import open_with_passphrase
from mesh.errors import FreecloudError
from tests.acceptance.test_one_off_runs import CRON_WAIT_S, App
from tests.acceptance.test_remotes import add as add_remote
from tests.e2e.cluster import Cluster, Daemon, Done, cluster, wait_until
from tests.e2e.engine import Engine, engine_in
from tests.e2e.pebble import Pebble, needs_pebble, pebble, wait_for_certificate
from tests.e2e.receivers import WebhookDouble, webhook_double
from tests.e2e.s3 import create_key, s3_client
from tests.e2e.s3_double import S3Double
from tests.providers.double import cloud
from tests.providers.vercel import VercelDouble

pytestmark = [pytest.mark.nightly, needs_pebble]

PASSPHRASE = "correct horse battery"
SHOP = "shop.example.com"
WEB: dict[str, Any] = {
    "database": True,
    "bucket": "media",
    "secrets": ["SHARED"],
    "release_command": "python task.py",
    "cron": [{"name": "mail", "schedule": "* * * * *", "command": "python task.py"}],
}


def run(node: Daemon, *words: str, stdin: str = "", status: int = 0) -> Done:
    done = node.run(*words, stdin=stdin)
    assert done.status == status, done.out + done.err
    return done


def variable(node: Daemon, app: str, name: str) -> str:
    wait_until("a route to the app", lambda: node.get(app)[0] == 200)
    return node.get(app, f"/{name}")[2].decode()


@dataclass
class World:
    folder: Path
    mesh: Cluster
    ca: Pebble
    engine: Engine
    remote: S3Double
    hook: WebhookDouble
    vercel: VercelDouble
    token: str = ""
    key: Any = None
    warnings: str = ""

    @property
    def old(self) -> Daemon:
        return self.mesh.nodes[0]

    @property
    def archive(self) -> str:
        return str(self.folder / "mesh.fcbackup")

    def new_node(self, stack: ExitStack, name: str, *flags: str) -> Daemon:
        made = stack.enter_context(cluster(self.folder / name))
        made.environment = self.mesh.environment
        return made.add(*flags)


def fill_settings(world: World) -> None:
    old = world.old
    run(old, "vault", "init")
    vault = open_with_passphrase(old.client, PASSPHRASE)
    log_in_with_token(vault, "vercel", world.vercel.token)
    vault.allow("vercel")
    add_remote(old, world.remote)
    world.token = old.client.post("/v1/tokens", {"name": "ci", "scopes": ["deploy"], "life_ms": 10**9})["token"]
    world.key = create_key(old, "site")
    s3_client(old, world.key).put_object(Bucket="site", Key="index.html", Body=b"hello")
    s3_client(old, world.key).put_object(Bucket="site", Key="large", Body=bytes(range(256)) * 2048)
    run(old, "storage", "public", "site", "--website")
    old.client.call("PUT", "/v1/cdn/site", body={"urls": ["http://127.0.0.1:9"]})
    old.client.post("/v1/telemetry", {"kind": "webhook", "url": world.hook.url})
    site = {"name": "docs-1", "previous": "", "workspace": "team", "site_id": "prj_1", "url": "http://127.0.0.1:9"}
    old.client.call("PUT", "/v1/sites/vercel/docs", body=site)
    old.client.post("/v1/nodes", {"provider": "manual", "url": "https://127.0.0.1:9", "name": "box"})
    direct = {"name": "ext", "url": world.engine.create("ext"), "role": "database", "allow_direct": True}
    old.client.post("/v1/db/instances", direct)
    holder = {"name": "cold", "url": world.engine.create("cold"), "role": "holder", "size_bytes": 10**8}
    old.client.post("/v1/db/instances", holder)
    old.client.post("/v1/db/instances", {"name": "gone", "url": world.engine.create("gone"), "role": "database"})
    world.engine.ask("DROP DATABASE gone WITH (FORCE)")


def fill_apps(world: World) -> None:
    old, made = world.old, {name: App(world.mesh, world.folder, name) for name in ("web", "ssd", "idle", "relay")}
    run(old, "secrets", "set", "SHARED", stdin="shared é")
    old.client.post("/v1/apps/web/secrets", {"values": {"OWN": "own"}})
    for number in range(1, 13):  # more than the mesh keeps, so that the first kept number is not 1
        (world.folder / "web" / "number").write_text(str(number))
        keys = WEB if number > 10 else {}
        assert made["web"].deploy(**keys, env={"MODE": f"v{number}"}).status == 0
    assert made["web"].deploy(**WEB | {"release_command": "python task.py fail"}).status != 0
    run(old, "apps", "scale", "web", "--replicas", "2")
    run(old, "nodes", "label", "n2", "disk=ssd")
    assert made["ssd"].deploy(constraints={"disk": "ssd"}).status == 0
    assert made["idle"].deploy(autoscale={"min": 1, "max": 3, "requests": 10}).status == 0
    assert made["relay"].deploy(database={"engine": "ext"}).status == 0
    world.ca.point(SHOP, 1)
    run(old, "domains", "add", SHOP, "--app", "web")
    run(old, "domains", "add", "was.example.test", "--dashboard")
    run(old, "domains", "remove", "was.example.test")
    wait_for_certificate(old, SHOP)


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        for name in ("ca", "pg", "cloud"):
            (folder / name).mkdir()
        ca, engine = stack.enter_context(pebble(folder / "ca")), stack.enter_context(engine_in(folder / "pg"))
        providers = stack.enter_context(cloud(folder / "cloud"))
        doubles = stack.enter_context(S3Double()), stack.enter_context(webhook_double()), providers.add(VercelDouble)
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        for name, value in providers.environment().items():
            patch.setenv(name, value)
        mesh = stack.enter_context(cluster(folder / "old"))
        passphrases = {"FREECLOUD_VAULT_PASSPHRASE": PASSPHRASE, "FREECLOUD_BACKUP_PASSPHRASE": PASSPHRASE}
        mesh.environment = ca.environment | providers.environment() | passphrases
        for number in (1, 2, 3):
            mesh.add(*ca.flags(number))
        mesh.wait_voters()
        made = World(folder, mesh, ca, engine, *doubles)
        fill_settings(made)
        fill_apps(made)
        counts = run(mesh.nodes[2], "backup", "create", made.archive, "--json").json["counts"]  # it lacks some sources
        expected = {"apps": 4, "releases": 13, "secrets": 2, "domains": 2, "tokens": 1, "vault_entries": 2}
        assert {name: counts[name] for name in expected} == expected
        yield made


@pytest.fixture(scope="module")
def new(world: World) -> Iterator[Daemon]:
    with ExitStack() as stack:
        node = world.new_node(stack, "new", *world.ca.flags(4))
        world.warnings = run(node, "backup", "restore", world.archive).err
        yield node


def test_apps_keep_their_releases_scale_and_secrets(world: World, new: Daemon) -> None:
    for name in ("web", "idle", "relay"):
        before, after = (node.client.get(f"/v1/apps/{name}") for node in (world.old, new))
        for field in ("release", "replicas", "previous_stable", "autoscale", "database", "bucket"):
            assert after[field] == before[field], (name, field)
        assert after["healthy"] == after["replicas"]
        kept = [[(each["release"], each["created_at"]) for each in app["releases"]] for app in (before, after)]
        assert kept[0] == kept[1]
    assert [variable(new, "web", name) for name in ("MODE", "SHARED", "OWN")] == ["v12", "shared é", "own"]
    assert variable(new, "web", "AWS_SECRET_ACCESS_KEY") == variable(world.old, "web", "AWS_SECRET_ACCESS_KEY")
    assert new.client.get("/v1/secrets") == world.old.client.get("/v1/secrets")


def test_database_urls_work(world: World, new: Daemon) -> None:
    with psycopg.connect(variable(new, "web", "DATABASE_URL")) as connection:
        assert connection.execute("SELECT current_user, current_schema()").fetchone() == ("app_web", "app_web")
    with psycopg.connect(variable(new, "relay", "DATABASE_URL")) as connection:
        assert connection.execute("SELECT current_database()").fetchone() == ("ext",)
    allowed = {each["name"]: each["allow_direct"] for each in new.client.get("/v1/db/instances")["instances"]}
    assert allowed == {"cold": False, "ext": True, "gone": False}
    assert "the attached database gone does not accept a login" in world.warnings
    assert "DROP SCHEMA freecloud_" in world.warnings


def test_cron_runs_and_a_rollback_runs_no_release_command(new: Daemon) -> None:
    def runs() -> list[dict[str, Any]]:
        return list(new.client.get("/v1/apps/web/runs")["runs"])

    wait_until("a cron run", lambda: any(each["state"] == "succeeded" for each in runs()), CRON_WAIT_S)
    assert "its release command did not succeed" in new.run("apps", "rollback", "web", "--to", "13").err
    for number in (11, 4, 12):
        run(new, "apps", "rollback", "web", "--to", str(number))
        wait_until("the rollback", lambda: new.client.get("/v1/apps/web")["state"] == "stable")
        assert variable(new, "web", "MODE") == f"v{number}"
    assert {each["job"] for each in runs()} == {"mail"}


def test_a_missing_label_is_named_and_the_app_starts_once_it_is_set(world: World, new: Daemon) -> None:
    assert "freecloud nodes label NODE disk=ssd" in world.warnings
    assert "only 0 of 1 replicas are healthy; see `freecloud apps why ssd`" in world.warnings
    assert "the hosted nodes of the old mesh (box) are not restored" in world.warnings
    assert "the labels of the old nodes are not restored (n2 disk=ssd)" in world.warnings
    run(new, "nodes", "label", new.name, "disk=ssd")
    assert variable(new, "ssd", "FREECLOUD_RELEASE") == "1"


def test_the_domain_is_served_with_its_old_certificate(world: World, new: Daemon) -> None:
    assert wait_until("a handshake", lambda: world.ca.served(new, SHOP)) == world.ca.served(world.old, SHOP)
    listed = [(each["name"], each["app"], "reserved" in each) for each in new.client.get("/v1/domains")["domains"]]
    assert listed == [(SHOP, "web", False), ("was.example.test", "", True)]


def test_a_token_works_with_the_pin_in_the_warning(world: World, new: Daemon) -> None:
    (pin,) = re.findall(r"last underscore with\s+([0-9a-f]{64})", world.warnings)
    fresh = new.client.post("/v1/tokens", {"name": "new", "scopes": ["admin"], "life_ms": 10**6})["token"]
    assert fresh.endswith(f"_{pin}")
    address, token = f"http://{new.addresses['http']}", f"{world.token.rpartition('_')[0]}_{pin}"
    assert Client(Path(), node=address, token=token).get("/v1/apps")["apps"]
    with pytest.raises(FreecloudError) as refusal:
        list(Client(Path(), node=address, token=fresh).lines("GET", "/v1/backup/state?section=apps"))
    assert refusal.value.stable_code == "backup.local-only"


def test_storage_settings_destinations_and_sites_are_back(world: World, new: Daemon) -> None:
    assert s3_client(new, world.key).get_object(Bucket="site", Key="index.html")["Body"].read() == b"hello"
    assert [each["name"] for each in new.client.get("/v1/public")["buckets"]] == ["site"]
    assert new.client.get("/v1/cdn/site")["urls"] == ["http://127.0.0.1:9"]
    assert [each["site_id"] for each in new.client.get("/v1/sites")["sites"]] == ["prj_1"]
    before = len(world.hook.requests)
    run(new, "telemetry", "test")
    assert len(world.hook.requests) > before


def test_the_vault_opens_and_the_copy_rotates_no_token_by_itself(world: World, new: Daemon) -> None:
    def token() -> str:
        entry = open_with_passphrase(new.client, PASSPHRASE).read("vercel")
        assert entry is not None
        return entry.credential.token

    assert "freecloud vault allow vercel" in world.warnings
    run(new, "vault", "unlock")
    run(new, "vault", "allow", "vercel")
    time.sleep(5)  # a due rotation would begin three seconds after the unlock
    assert token() == world.vercel.token and world.vercel.token in world.vercel.tokens
    assert any("restored from a backup" in each for each in new.status()["warnings"])
    new.run("vault", "rotate", "vercel")
    assert token() != world.vercel.token
    assert not any("restored from a backup" in each for each in new.status()["warnings"])


def test_the_copy_uses_its_own_folder_at_a_remote_and_deletes_only_that(world: World, new: Daemon) -> None:
    def chunks(prefix: str) -> list[str]:
        return [key for key in list(world.remote.objects) if key.startswith(f"{prefix}chunks/")]

    old, own = (node.client.get("/v1/remotes")["remotes"][0]["prefix"] for node in (world.old, new))
    assert own == f"{old}restored/{new.status()['mesh']['id']}/"
    before = wait_until("the original has copied its chunk", lambda: chunks(old))
    run(new, "vault", "allow", "remote-far")
    wait_until("the copy has copied its chunk", lambda: chunks(own))
    run(new, "storage", "remote", "remove", "far", "--delete-data")
    assert (chunks(old), chunks(own)) == (before, [])


def test_a_mesh_with_data_is_refused_by_name(world: World, new: Daemon) -> None:
    done = new.run("backup", "restore", world.archive)
    assert done.status != 0
    assert all(each in done.err for each in ("apps (idle, relay, ssd, web)", "secrets (SHARED)", "a vault"))
    assert not any("restore has not finished" in each for each in new.status()["warnings"])


def test_an_interrupted_restore_is_repeated_and_another_archive_is_refused(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    restore_record, other = apps.restore_record, str(world.folder / "other.fcbackup")

    def interrupted(context: Context, kind: str, fields: dict[str, Any]) -> None:
        if kind == "release" and (fields["app"]["name"], fields["release"]["number"]) == ("web", 8):
            raise KeyboardInterrupt
        restore_record(context, kind, fields)

    with ExitStack() as stack:
        node = world.new_node(stack, "twice")
        run(node, "backup", "create", other)
        monkeypatch.setattr(apps, "restore_record", interrupted)
        with pytest.raises(KeyboardInterrupt):
            operations.restore(File(Path(world.archive)), lambda: PASSPHRASE, Context(node.client, node.home, str, str))
        assert any("restore has not finished" in each for each in node.status()["warnings"])
        assert "unfinished restore of the backup with the id" in node.run("backup", "restore", other).err
        secret = {"name": "bucket:1", "value": base64.b64encode(b"x").decode(), "updated_ms": 1}
        for kind, fields, cause in (("secret", secret, "do not copy"), ("secret", {}, "missing"), ("x", {}, "unknown")):
            with pytest.raises(FreecloudError, match=cause):
                node.client.post("/v1/backup/state", {"kind": kind, "fields": json.dumps(fields)})
        node.client.post("/v1/db/query", {"sql": "CREATE TABLE since (n int)"})
        node.kill_daemon()
        assert replace(node).up().status == 0
        assert "start a node with `--https`" in run(node, "backup", "restore", world.archive).err
        assert node.client.post("/v1/db/query", {"sql": "SELECT count(*) FROM since"})["rows"] == [[0]]
        web = node.client.get("/v1/apps/web")
        assert (web["healthy"], sorted(each["release"] for each in web["releases"])) == (2, list(range(4, 14)))
        assert not any("restore has not finished" in each for each in node.status()["warnings"])
