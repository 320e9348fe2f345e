"""A real daemon's work with credentials, against the providers' doubles: rotation, tasks and waking."""

from __future__ import annotations

import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from daemon.providers.login import log_in_with_token
from daemon.providers.login_refresh import now_ms, with_grant
from daemon.providers.vault import create_vault
from mesh.errors import FreecloudError
from scheduler.providers.credential import Credential
from scheduler.providers.oauth.polling import DeviceLogin
from tests.acceptance.test_hosted import APP, ON_HOSTED
from tests.e2e.cluster import Daemon, Done, cluster, wait_until
from tests.e2e.dialog import dialog
from tests.providers.double import Cloud, cloud
from tests.providers.fly import FlyDouble
from tests.providers.oidc import CLIENT_ID, OidcFront, approve, oidc_provider
from tests.providers.railway import RailwayDouble
from tests.providers.render import RenderDouble
from tests.providers.site_server import fetch
from tests.providers.vercel import VercelDouble

PASSPHRASE = "a long vault passphrase"
IMAGE = "registry.example/owner/freecloud:1"
TASKS = "/v1/provider-tasks"
DAY_MS = 24 * 3600 * 1000


def children_of(node: Daemon) -> list[int]:
    found = []
    for listing in Path(f"/proc/{node.pid}/task").glob("*/children"):
        with suppress(FileNotFoundError, ProcessLookupError):
            pids = listing.read_text().split()
            found += [
                int(pid)
                for pid in pids
                if b"daemon.providers.keeper.child" in Path(f"/proc/{pid}/cmdline").read_bytes()
            ]
    return found


class World:
    def __init__(self, node: Daemon, doubles: dict[str, Any]) -> None:
        self.node, self.doubles, self.client = node, doubles, node.client
        self.vault = create_vault(self.client, PASSPHRASE)

    def log_in(self, provider: str, age_days: int = 0) -> Any:
        double = self.doubles[provider]
        double.tokens.clear()
        double.tokens.add(double.token)
        entry = log_in_with_token(self.vault, provider, double.token)
        self.vault.write(replace(entry.credential, issued_ms=now_ms() - age_days * DAY_MS), entry.revision)
        return double

    def token(self, provider: str) -> str:
        return self.vault.read(provider).credential.token

    def ok(self, *words: str, stdin: str = "") -> Done:
        done = self.node.run(*words, stdin=stdin)
        assert done.status == 0, done.err
        return done

    def warnings(self) -> str:
        return "\n".join(self.node.status()["warnings"])

    def start(self, action: str, **fields: Any) -> dict[str, Any]:
        return self.client.post(TASKS, {"action": action, **fields})

    def end_of(self, task: dict[str, Any]) -> dict[str, Any]:
        def ended() -> Any:
            shown = self.client.get(f"{TASKS}/{task['id']}")
            return shown["state"] != "running" and shown

        return wait_until("the task has ended", ended)

    def done(self, action: str, **fields: Any) -> dict[str, Any]:
        task = self.end_of(self.start(action, **fields))
        assert task["state"] == "done", task
        return task["result"]

    def refusal(self, action: str, **fields: Any) -> str:
        with pytest.raises(FreecloudError) as raised:
            self.start(action, **fields)
        return raised.value.stable_code


@contextmanager
def new_world(oauth_server: Any = None) -> Iterator[tuple[World, Cloud]]:
    with (
        tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as name,
        cluster(Path(name)) as mesh,
        cloud(Path(name)) as made,
        pytest.MonkeyPatch.context() as patch,
    ):
        doubles = {kind.provider: made.add(kind) for kind in (RenderDouble, RailwayDouble, FlyDouble, VercelDouble)}
        if oauth_server:
            front = made.add(OidcFront)
            front.upstream, doubles["vercel"].accepts = oauth_server, front.is_live
        for variable, value in made.environment().items():
            patch.setenv(variable, value)
        mesh.environment = made.environment() | {"FREECLOUD_VAULT_PASSPHRASE": PASSPHRASE}
        (Path(name) / "n1").mkdir(mode=0o711)
        (Path(name) / "n1" / "freecloud.toml").write_text("[limits]\nsleep_idle_s = 2\n")
        yield World(mesh.start(1)[0], doubles), made


@pytest.fixture(scope="module")
def shared() -> Iterator[World]:
    with new_world() as (world, _):
        yield world


@pytest.fixture
def world(shared: World) -> Iterator[World]:
    yield shared
    shared.client.post("/v1/vault/lock")
    for name in shared.vault.names():
        shared.doubles[name].clear_faults()
        shared.vault.delete(name, shared.vault.revision(name))


def test_a_locked_keeper_rotates_an_old_token_by_itself(world: World) -> None:
    railway = world.log_in("railway", age_days=31)
    assert "the Railway token is 31 days old" in world.warnings()
    assert not children_of(world.node)
    held = railway.hold("apiTokenCreate")
    world.vault.allow("railway")
    held.wait()
    (child,) = children_of(world.node)
    assert "Max core file size        0                    0" in Path(f"/proc/{child}/limits").read_text()
    held.released.set()
    log = world.node.home / "daemon.log"
    wait_until("the rotation is logged", lambda: "rotated the Railway credential" in log.read_text())
    assert railway.tokens == {world.token("railway")} != {railway.token}
    assert "Railway" not in world.warnings()
    assert not children_of(world.node)
    assert world.token("railway") not in log.read_text()


def test_tasks_need_the_unlocked_vault_and_report_their_results(world: World) -> None:
    vercel = world.doubles["vercel"]
    world.vault.write(Credential("vercel", vercel.token, now_ms()), 0)
    assert world.refusal("check-login", provider="vercel") == "vault.locked"
    world.vault.unlock()
    assert world.refusal("rotate") == world.refusal("paint") == world.refusal("add-node", provider="vercel") == "usage"
    assert world.done("check-login", provider="vercel")["name"] == world.vault.read("vercel").credential.account != ""
    world.done("rotate", provider="vercel")
    assert vercel.tokens == {world.token("vercel")} != {vercel.token}
    assert "revoking the old token" in world.client.get(TASKS)["tasks"][0]["progress"]
    world.done("logout", provider="vercel")
    assert (vercel.tokens, world.vault.names()) == (set(), [])


def test_locking_stops_a_task_and_the_command_finishes_its_rotation(world: World) -> None:
    railway = world.log_in("railway")
    world.vault.unlock()
    held, task = railway.hold("apiTokenCreate"), world.start("rotate", provider="railway")
    held.wait()
    assert world.refusal("rotate", provider="railway") == "conflict"
    world.client.post("/v1/vault/lock")
    assert not children_of(world.node)
    assert world.end_of(task)["problem"]["code"] == "vault.locked"
    assert world.ok("vault", "rotate", "--json").json["rotations"][0]["outcome"] == "rotated"
    assert railway.tokens == {world.token("railway")}


@pytest.mark.nightly
def test_unlock_rotates_what_is_due_and_doctor_asks_for_the_rest(world: World) -> None:
    vercel, render = world.log_in("vercel", age_days=30), world.log_in("render", age_days=45)
    assert "rotated the Vercel token" in world.ok("vault", "unlock").err
    assert vercel.tokens == {world.token("vercel")} != {vercel.token}
    assert "the Render token is 45 days old; create a new token" in world.node.run("doctor").out
    refused = world.node.run("vault", "rotate")
    assert refused.status == 1
    assert "vault rotate render --token -" in refused.err
    render.tokens.add("rnd_second")
    assert "delete it at" in world.ok("vault", "rotate", "render", "--token", "-", stdin="rnd_second\n").err
    assert "token" not in world.warnings()
    assert "no credential is due" in world.ok("vault", "rotate").err


@pytest.mark.nightly
def test_a_keeper_refreshes_an_oauth_login_before_its_refresh_token_expires() -> None:
    with oidc_provider() as server, new_world(server) as (world, _):
        login = DeviceLogin("vercel", CLIENT_ID)
        approve(login.url)
        empty = Credential("vercel", "", 0, "oauth", account="owner", client_id=CLIENT_ID)
        old = world.vault.write(with_grant(empty, login.wait(), now_ms() - 15 * DAY_MS), 0).credential
        assert "the Vercel login is 15 days old" in world.warnings()
        world.vault.allow("vercel")
        wait_until("the warning has ended", lambda: "Vercel" not in world.warnings())
        assert world.vault.read("vercel").credential.refresh_token != old.refresh_token
        assert world.doubles["vercel"].accepts(world.token("vercel"))


@pytest.mark.nightly
def test_a_task_removes_a_site(world: World, tmp_path: Path) -> None:
    vercel = world.log_in("vercel")
    world.vault.unlock()
    (tmp_path / "app.yaml").write_text("name: shop\nruntime: static\n")
    (tmp_path / "index.html").write_text("home")
    world.ok("deploy", str(tmp_path), "--provider", "vercel")
    assert vercel.resources()
    assert world.done("remove-site", name="shop")["summary"] == "removed the site of shop at Vercel"
    assert not vercel.resources()


@pytest.mark.nightly
def test_a_terminal_asks_for_the_token_that_cannot_be_created(world: World) -> None:
    world.log_in("render").tokens.add("rnd_second")
    with dialog(world.node, "vault", "rotate", "render") as user:
        user.expect("its API cannot create tokens")
        user.answer("Paste", "rnd_second")
        assert user.finish() == 0, user.shown
    assert "the old token is still valid" in user.shown
    assert world.token("render") == "rnd_second"


@pytest.mark.nightly
def test_a_failed_rotation_becomes_a_warning(world: World) -> None:
    world.log_in("vercel", age_days=31).tokens.clear()
    world.vault.allow("vercel")
    wait_until("the warning", lambda: "automatic rotation of the Vercel credential failed" in world.warnings())


@pytest.mark.nightly
def test_tasks_are_bounded_can_be_cancelled_and_end_with_the_daemon() -> None:
    with new_world() as (world, _):
        doubles = [world.log_in(name) for name in ("render", "railway", "vercel")]
        world.vault.unlock()
        holds = [double.hold(".") for double in doubles]
        tasks = []
        for double, held in zip(doubles, holds, strict=True):
            tasks.append(world.start("check-login", provider=double.provider))
            held.wait()
        assert world.refusal("check-login", provider="fly") == "limit.provider-tasks"
        assert world.client.delete(f"{TASKS}/{tasks[0]['id']}")["problem"]["code"] == "task.cancelled"
        crashing, last = children_of(world.node)
        os.kill(crashing, signal.SIGKILL)
        running = wait_until("one runs", lambda: len(children_of(world.node)) == 1 and children_of(world.node))
        assert running == [last]
        wait_until("the crash is reported", lambda: "keeper.crashed" in str(world.client.get(TASKS)))
        world.node.kill_daemon()
        wait_until("the child has ended", lambda: not _is_running(last))


def _is_running(pid: int) -> bool:
    with suppress(FileNotFoundError, ProcessLookupError):
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    return False


@pytest.mark.nightly
@pytest.mark.skipif(not shutil.which("nginx"), reason="nginx is not installed")
def test_a_node_that_costs_money_is_added_after_consent_then_refreshed_and_removed(world: World) -> None:
    fly = world.log_in("fly")
    world.vault.unlock()
    asked = world.end_of(world.start("add-node", provider="fly", image=IMAGE, accept_cost="yes"))
    assert (asked["state"], fly.resources()) == ("question", [])
    added = world.done(**asked["request"] | {"accept_cost": asked["question"]})
    assert added["url"] == fly.container.url
    world.done("refresh-node", name=added["name"])
    assert "deleted its service" in world.done("remove-node", name=added["name"])["summary"]
    assert not fly.resources()


@pytest.mark.nightly
@pytest.mark.skipif(not shutil.which("nginx"), reason="nginx is not installed")
def test_a_keeper_polls_the_log_of_a_sleeping_node_and_wakes_it(tmp_path: Path) -> None:
    with new_world() as (world, made):
        render = world.log_in("render")
        world.vault.unlock()
        assert world.done("add-node", provider="render", image=IMAGE, keeper=True)["sleeps"]
        world.client.post("/v1/vault/lock")
        (tmp_path / "app.py").write_text(APP)
        (tmp_path / "app.yaml").write_text(f"name: web\ncommand: python3 app.py\npublic: true\n{ON_HOSTED}")
        world.ok("deploy", str(tmp_path))
        log = world.node.home / "daemon.log"

        def polls() -> int:
            return sum(request.path.endswith("/logs") for request in render.requests)

        (child,) = wait_until("the child runs", lambda: children_of(world.node))
        os.kill(child, signal.SIGKILL)
        wait_until("the crash is an event", lambda: "killed by signal 9" in log.read_text())
        render.container.sleep()
        before, received = polls(), render.container.inbound_bytes
        wait_until("a new child has polled twice", lambda: polls() >= before + 2)
        status = Path(f"/proc/{children_of(world.node)[0]}/status").read_text()
        print("the child's memory:", *(line for line in status.splitlines() if line.startswith(("VmRSS", "RssAnon"))))
        assert render.container.inbound_bytes == received
        assert "cannot wake" not in world.warnings()
        assert world.client.get("/v1/nodes/render")["sleep"]["paused"]
        status, page = fetch(made, render.container.url + "/apps/web/")
        assert (status, '"render"' in page) == (200, True), page
