"""The repository's image, built by podman and run with Docker's default capabilities and seccomp rules."""

from __future__ import annotations

import json
import shutil
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.e2e import container_app, containers, internet
from tests.e2e.cluster import Done, wait_until
from tests.e2e.containers import REMAPPED, ROOT, Container, Engine
from tests.e2e.internet import Internet, Machine, Node
from tests.tiers import missing_in_kernel

pytestmark = [pytest.mark.nightly, pytest.mark.root, pytest.mark.deadline(900)]

MIB = 1 << 20
GUESTBOOK = ROOT / "cli/demo/guestbook"
PRIVATE = ("/data", "/data/node", "/data/node/identity", "/data/node/mesh")


@dataclass(frozen=True)
class World:
    folder: Path
    net: Internet
    engine: Engine

    def app(self, name: str, manifest: str = "", command: str = "python app.py") -> Path:
        """Write an app that runs `container_app.py`, and return its manifest's path."""
        source = self.folder / "apps" / name
        source.mkdir(parents=True)
        shutil.copy(container_app.__file__, source / "app.py")
        (source / "app.yaml").write_text(f"name: {name}\ncommand: {command}\n{manifest}")
        return source / "app.yaml"

    @property
    def apps(self) -> tuple[str, ...]:
        """Return the options that mount the apps at /apps."""
        return ("--volume", f"{self.folder}/apps:/apps:ro")


@pytest.fixture(scope="module", autouse=True)
def _image() -> None:
    if missing := containers.missing() or internet.missing():
        pytest.skip(missing)
    containers.image()


@pytest.fixture
def world() -> Iterator[World]:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as made:
        folder = Path(made)
        with internet.internet(folder) as net, containers.containers(folder) as engine:
            yield World(folder, net, engine)


def ok(done: Done) -> Done:
    assert done.status == 0, done.out + done.err
    return done


def inspect_app(fetch: Callable[[str], bytes], url: str) -> dict[str, Any]:
    """Ask `container_app.py` for its user, and check that it cannot read the node's secrets."""
    body = fetch(f"{url}/?{','.join((*PRIVATE, '/etc/passwd'))}")
    assert body.startswith(b'{"uid"'), body
    answer: dict[str, Any] = json.loads(body)
    assert (answer["readable"], answer["variables"]) == (["/etc/passwd"], [])
    return answer


def zombies(container: Container) -> list[str]:
    states = container.exec("sh", "-c", "cat /proc/[0-9]*/stat").out.splitlines()
    assert states
    return [line for line in states if line.rpartition(") ")[2].startswith("Z")]


@pytest.mark.parametrize(
    ("options", "sandbox", "uids"),
    [
        ((), "uid", range(10**9, 2 * 10**9)),
        (REMAPPED, "uid", range(1000, 65534)),
        (("--entrypoint", '["freecloud", "up"]'), "uid", range(10**9, 2 * 10**9)),
        (("--user", "1234:1234"), "landlock", range(1234, 1235)),
    ],
    ids=["default", "remapped", "no init", "not root"],
)
def test_a_container_serves_an_app_leaves_no_zombies_and_stops(
    world: World, options: tuple[str, ...], sandbox: str, uids: range
) -> None:
    world.app("web")
    world.app("crashes", "restart: {backoff: 1s..1s}\nrollout: {deadline: 10s}\n", "exit 1")
    container = world.engine.run(None, options=(*options, *world.apps), variables={"NODE_SECRET": "x"})
    status = container.wait_ready()
    if status["node"]["sandbox"] == "none" and "Landlock" in container.logs() and sandbox == "landlock":
        missing_in_kernel("this kernel has no Landlock")
    assert status["node"]["sandbox"].startswith(sandbox)
    ok(container.freecloud("deploy", "--manifest", "/apps/web/app.yaml"))
    assert inspect_app(container.fetch, "http://127.0.0.1:6781/apps/web")["uid"] in uids
    assert container.freecloud("deploy", "--manifest", "/apps/crashes/app.yaml").status != 0
    wait_until("no process is a zombie", lambda: not zombies(container))

    assert container.stop() == 0
    container.start()
    assert container.wait_ready()["node"]["id"] == status["node"]["id"]
    wait_until("the app serves again", lambda: inspect_app(container.fetch, "http://127.0.0.1:6781/apps/web"))
    assert "shut down cleanly" in ok(container.freecloud("apps", "logs", "web")).out


def test_a_node_reports_its_quota_and_builds_a_node_js_app(world: World) -> None:
    machine = world.net.machine()
    source = world.app("js", "install: package.json\n", "npm start").parent
    (source / "greeting").mkdir()
    (source / "greeting/package.json").write_text('{"name": "greeting", "version": "1.0.0"}')
    (source / "greeting/index.js").write_text('module.exports = "hello from node"')
    package = {"dependencies": {"greeting": "file:greeting"}, "scripts": {"start": "node server.js"}}
    (source / "package.json").write_text(json.dumps(package))
    serve = 'require("http").createServer((_, out) => out.end(require("greeting"))).listen(process.env.PORT)'
    (source / "server.js").write_text(serve)
    container = world.engine.run(machine, "--name", "box", options=("--memory", "512m", "--cpus", "0.5", *world.apps))
    container.wait_ready()

    def reported() -> tuple[float, int]:
        [node] = ok(container.freecloud("nodes", "list", "--json")).json["nodes"]
        return node["cpus"], node["memory_bytes"]

    assert reported() == (0.5, 512 * MIB)
    ok(container.freecloud("deploy", "--manifest", "/apps/js/app.yaml"))
    assert machine.fetch("http://127.0.0.1:6781/apps/js/")[2] == b"hello from node"
    [figures] = ok(container.freecloud("top", "--json", "--once")).json["nodes"]
    assert 40 * MIB < figures["memory_used_bytes"] < figures["memory_total_bytes"] == 512 * MIB


@pytest.mark.parametrize("kind", ["trusted", "hosted"])
def test_without_capabilities_the_node_says_why_it_takes_no_apps(world: World, kind: str) -> None:
    host, variables = world.net.machine("hosted"), {}
    if kind == "hosted":
        laptop, url = world.net.node(world.net.machine("cone"), "laptop"), world.net.edge(host, 8080).url
        ok(laptop.up())
        variables = ok(laptop.run("nodes", "add", "--provider", "manual", "--url", url, "--json")).json["variables"]
    container = world.engine.run(host, capabilities="", variables=variables)
    assert container.wait_ready()["node"]["sandbox"] == "none"
    for text in (container.logs(), container.freecloud("doctor").out):
        assert "--cap-add CHOWN" in text and "--user 1000" in text


def test_the_build_context_leaves_out_secrets_and_state(tmp_path: Path) -> None:
    for name in (".env", ".git/config", ".demo/n1/mesh", ".venv/bin/python", "node.env", "cli/.env", "cli/main.py"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    shutil.copy(ROOT / ".dockerignore", tmp_path)
    steps = "COPY . /context\nRUN find /context -type f -printf 'found %P\\n'\n"
    (tmp_path / "Dockerfile").write_text(f"FROM {containers.BASE}\n{steps}")
    built = ok(containers.podman("build", "--pull-never", "--no-cache", "--network", "none", str(tmp_path)))
    found = {line for line in built.out.splitlines() if line.startswith("found ")}
    assert found == {"found Dockerfile", "found cli/main.py"}


def test_a_container_joins_and_its_volume_keeps_the_member(world: World) -> None:
    first, second = world.net.machine(), world.net.machine()
    laptop = world.net.node(first, "laptop")
    ok(laptop.up("--listen", f"{first.address}:6700"))
    token, volume = ok(laptop.run("invite")).out.strip(), world.engine.volume()
    command = ("freecloud", "join", token, "--listen", f"{second.address}:6700")
    container = world.engine.run(second, *command, options=volume)
    joined = container.wait_ready()["node"]
    wait_until("both are alive", lambda: world.net.cluster.alive(laptop) == 2)
    assert token not in container.exec("sh", "-c", "cat /proc/[0-9]*/cmdline").out
    assert container.stop() == 0
    container.remove()

    again = world.engine.run(second, *command, options=volume).wait_ready()["node"]
    assert (again["id"], again["name"]) == (joined["id"], joined["name"])
    wait_until("both are alive again", lambda: world.net.cluster.alive(laptop) == 2)


def test_a_wiped_hosted_container_returns_as_the_same_member_and_serves_the_guestbook(world: World) -> None:
    host, visitor = world.net.machine("hosted"), world.net.machine()
    url = world.net.edge(host, 8080).url
    laptop = world.net.node(world.net.machine("cone"), "laptop")
    ok(laptop.up())
    added = ok(laptop.run("nodes", "add", "--provider", "manual", "--url", url, "--json")).json
    options = ("--memory", "512m", *containers.offline_packages(world.folder, GUESTBOOK / "src/requirements.txt"))
    container = world.engine.run(host, options=options, variables=added["variables"])

    ok(laptop.run("nodes", "label", added["name"], "site=host"))
    on_host = "untrusted: hosted\npublic: true\nconstraints: {site: host}\n"
    manifest = (GUESTBOOK / "app.yaml").read_text().replace("replicas: 3\n", on_host)
    shutil.copytree(GUESTBOOK / "src", world.folder / "guestbook/src")
    (world.folder / "guestbook/app.yaml").write_text(manifest)
    wait_until("the laptop has dialled it", lambda: row_of(laptop, added["id"])["memory_bytes"] == 512 * MIB, 180)
    ok(laptop.run("deploy", "--manifest", str(world.folder / "guestbook/app.yaml")))
    sign(visitor, url, added["name"], "before")
    ok(laptop.run("deploy", "--manifest", str(world.app("web", on_host))))
    web = wait_until("web is public", lambda: inspect_app(lambda page: visitor.fetch(page)[2], f"{url}/apps/web"))
    assert web["uid"] != 0
    check_that_another_role_is_refused(world, laptop)

    container.remove()
    container = world.engine.run(host, options=options, variables=added["variables"])
    assert container.wait_ready()["node"]["id"] == added["id"]
    sign(visitor, url, added["name"], "after")
    lines = json.loads(visitor.fetch(f"{url}/apps/guestbook/lines")[2])["lines"]
    assert lines[:2] == [["visitor", "after"], ["visitor", "before"]]
    assert len(laptop.client.get("/v1/nodes")["nodes"]) == 2
    assert container.stop() == 0


def row_of(node: Node, node_id: str) -> dict[str, Any]:
    return next(row for row in node.client.get("/v1/nodes")["nodes"] if row["id"] == node_id)


def sign(visitor: Machine, url: str, node: str, line: str) -> None:
    """Wait until this node serves the guestbook at the URL, and write a row."""
    page = f"{url}/apps/guestbook/"
    wait_until("the guestbook is served", lambda: f" on {node}.".encode() in visitor.fetch(page)[2], 240, 0.5)
    form = f"token=t&name=visitor&line={line}".encode()
    assert visitor.fetch(page, method="POST", body=form, headers={"Cookie": "guestbook=t"})[0] == 303


def check_that_another_role_is_refused(world: World, laptop: Node) -> None:
    """Log in from the container with the right password of an app that runs on the laptop."""
    ok(laptop.run("deploy", "--manifest", str(world.app("payroll", "database: true\n"))))
    own, other = (
        urlsplit(ok(laptop.run("apps", "exec", app, "--", "printenv", "DATABASE_URL")).out.strip())
        for app in ("guestbook", "payroll")
    )
    script = "import psycopg; print(*psycopg.connect(input()).execute('SELECT current_user').fetchone())"

    def log_in(user: str | None, password: str | None) -> Done:
        target = own._replace(netloc=f"{user}:{password}@{own.hostname}:{own.port}").geturl()
        return laptop.run("apps", "exec", "guestbook", "-i", "--", "python", "-c", script, stdin=target + "\n")

    assert ok(log_in(own.username, own.password)).out.strip() == own.username
    refused = log_in(other.username, other.password)
    assert refused.status != 0 and "FATAL" in refused.err and str(other.username) in refused.err
