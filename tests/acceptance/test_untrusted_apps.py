"""Apps on untrusted and hosted nodes, over loopback."""

from __future__ import annotations

import json
import shutil
import signal
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.acceptance.test_app_databases import GUESTBOOK, sign
from tests.e2e.canaries import found_in_memory, found_on_disk
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.internet import internet, missing
from tests.e2e.live import Live, new_token
from tests.e2e.terminal import in_terminal

APP = """
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

NAME = f"{os.environ['FREECLOUD_NODE']} {os.urandom(4).hex()}"

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(NAME.encode())

print("hello \\x1b[2J", flush=True)
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
PINNED = "untrusted: true\nconstraints: {place: far}\n"
SECRET = {"secret": "the-heron-has-the-key-91ab"}


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def ok(node: Daemon, *words: str, stdin: str = "") -> str:
    done = node.run(*words, stdin=stdin)
    assert done.status == 0, done.out + done.err
    return done.out + done.err


def add_untrusted(mesh: Cluster, *flags: str, **environment: str) -> Daemon:
    node = Daemon("far", mesh.folder / "far", environment=environment)
    token = mesh.nodes[0].run("invite", "--untrusted", "--label", "place=far").out.strip()
    mesh.nodes.append(node)
    done = node.join(token, *flags)
    assert done.status == 0, done.err
    wait_until("it has reported", lambda: mesh.nodes[0].client.get("/v1/nodes/far")["takes_apps"])
    return node


def manifest(mesh: Cluster, lines: str, name: str = "web", command: str = "python app.py") -> str:
    folder = mesh.folder / f"source-{name}"
    folder.mkdir(exist_ok=True)
    (folder / "app.py").write_text(APP)
    (folder / "app.yaml").write_text(f"name: {name}\ncommand: {command}\n{lines}")
    return str(folder / "app.yaml")


def replicas(node: Daemon, app: str = "web") -> list[tuple[str, str]]:
    return sorted((each["node"], each["health"]) for each in node.client.get(f"/v1/apps/{app}")["placed"])


def answer(node: Daemon) -> str:
    """Wait for the app's response, which names its node and its process."""
    return wait_until("the app responds", lambda: (got := node.get("web"))[0] == 200 and got[2].decode())


def test_an_app_is_built_served_inspected_and_moved(mesh: Cluster) -> None:
    (first,) = mesh.start(1)
    far = add_untrusted(mesh)
    ok(first, "secrets", "set", "KEY", "--app", "web", stdin=SECRET["secret"])
    steps = "build: echo built on $FREECLOUD_NODE$KEY\nrelease_command: echo released on $FREECLOUD_NODE\n"
    assert "released on n1" in ok(first, "deploy", "--manifest", manifest(mesh, PINNED + steps))
    assert replicas(first) == [("far", "healthy")]
    process = answer(first)
    assert process.startswith("far ")
    logs = ok(first, "apps", "logs", "web", "--replica", "web-1")
    assert "built on" in logs and "hello \\x1b[2J" in logs
    assert first.run("apps", "exec", "web", "--", "cat", stdin="piped").out == "piped"
    assert far.status()["apps"] == {"total": 1, "replicas": 1, "healthy": 1, "asleep": 0}
    assert found_on_disk(far.home, SECRET) | found_in_memory(far.pid or 0, SECRET) == set()

    far.signal_daemon(signal.SIGTERM)
    wait_until("it is away", lambda: far.pid is None and first.client.get("/v1/nodes/far")["state"] == "away")
    assert far.up().status == 0
    assert answer(first) == process

    ok(first, "deploy", "--manifest", manifest(mesh, "untrusted: true\nreplicas: 2\n"))
    wait_until("they are spread", lambda: replicas(first) == [("far", "healthy"), ("n1", "healthy")])
    ok(first, "nodes", "drain", "far", "--wait")
    assert replicas(first) == [("n1", "healthy")] * 2
    wait_until("its replicas have stopped", lambda: far.status()["apps"]["replicas"] == 0)


@pytest.mark.nightly
def test_an_untrusted_node_runs_an_app_that_scales_to_zero(mesh: Cluster) -> None:
    (first,) = mesh.start(1)
    add_untrusted(mesh)
    scaling = "public: true\nautoscale: {min: 0, max: 2, requests: 20, cooldown: 2s}\nrollout: {deadline: 60s}\n"
    ok(first, "deploy", "--manifest", manifest(mesh, PINNED + scaling))
    wait_until("the app is idle", lambda: first.client.get("/v1/apps/web")["idle"])
    assert answer(first).startswith("far ")


@pytest.mark.nightly
def test_replicas_outlast_the_trusted_nodes_and_move_when_their_node_stays_away(mesh: Cluster) -> None:
    first, second = mesh.start(2)
    far = add_untrusted(mesh)
    ok(second, "deploy", "--manifest", manifest(mesh, PINNED))
    process = answer(first)
    assert answer(second) == process
    for node in (first, second):
        node.kill_daemon()
    wait_until("it is alone", lambda: far.status()["links"] == 0)
    assert far.status()["apps"]["healthy"] == 1
    assert (first.up().status, second.up().status) == (0, 0)
    assert answer(second) == process

    ok(first, "deploy", "--manifest", manifest(mesh, "untrusted: true\nreplicas: 3\n"))
    wait_until("each has one", lambda: [node for node, _ in replicas(first)] == ["far", "n1", "n2"])
    far.destroy()
    wait_until(
        "it has moved", lambda: [each for each in replicas(first) if each[0] != "far"][2:] == [("n2", "healthy")]
    )
    assert "far is out of service" in ok(second, "events")
    assert far.up().status == 0
    wait_until("it is back", lambda: not first.client.get("/v1/nodes/far")["out"])
    wait_until("it runs nothing", lambda: far.status()["apps"]["replicas"] == 0)


@pytest.mark.nightly
def test_a_failure_is_diagnosed_and_a_removed_node_stops_its_replicas(mesh: Cluster) -> None:
    (first,) = mesh.start(1)
    far = add_untrusted(mesh, "--unsandboxed", FREECLOUD_SANDBOX="none")
    failed = first.run("deploy", "--manifest", manifest(mesh, PINNED, command="python -c 'import absent'"))
    assert (failed.status != 0, "absent" in failed.err, "on far" in failed.err) == (True, True, True), failed.err
    ok(first, "deploy", "--manifest", manifest(mesh, PINNED))
    second = first.run("deploy", "--manifest", manifest(mesh, PINNED + "rollout: {deadline: 5s}", name="other"))
    assert "far has no sandbox, so it runs only one app" in second.err
    ok(first, "nodes", "remove", "far")
    wait_until("it has stopped", lambda: far.pid is None)
    assert not [path for path in (far.home / "apps").iterdir() if path.name.startswith("web")]


@pytest.mark.nightly
def test_live_logs_and_a_terminal_session_carry_only_harmless_text(mesh: Cluster) -> None:
    (first,) = mesh.start(1)
    add_untrusted(mesh)
    ok(first, "deploy", "--manifest", manifest(mesh, PINNED))
    with Live(first, new_token(first, "read")["token"]) as live:
        logs = live.subscribe("logs", app="web")
        live.lines(logs, lambda lines: ("far", "hello \\x1b[2J") in [(each["node"], each["text"]) for each in lines])
        answer(first)
        live.lines(logs, lambda lines: any("GET /" in each["text"] for each in lines))
    printed = r"\033[31mred\033]52;c;ZXZpbA==\007\033[6n!"
    shown = in_terminal("apps", "exec", "web", "-t", "--", "printf", printed, home=first.home)
    assert (shown.status, "\x1b[31mred!" in shown.raw) == (0, True), shown


@pytest.mark.nightly
@pytest.mark.skipif(bool(missing()), reason=missing())
def test_a_leader_without_a_direct_link_places_serves_and_shows_logs(mesh: Cluster) -> None:
    with internet(mesh.folder) as net:
        first, second, far = (net.node(net.machine("open"), name) for name in ("n1", "n2", "far"))
        first.machine.block(address=far.machine.address)
        assert first.up("--listen", f"{first.machine.address}:6700").status == 0
        for node, inviter, flags in ((second, first, ()), (far, second, ("--untrusted", "--label", "place=far"))):
            done = node.join(inviter.run("invite", *flags).out.strip(), "--listen", f"{node.machine.address}:6700")
            assert done.status == 0, done.err
        assert first.status()["quorum"]["leader"] == "n1"
        ok(first, "deploy", "--manifest", manifest(mesh, PINNED))
        assert answer(first).startswith("far ")
        wait_until("the logs arrive", lambda: "hello" in ok(first, "apps", "logs", "web"))


def start_hosted(mesh: Cluster, variables: dict[str, str]) -> Daemon:
    node = Daemon("box", mesh.folder / f"box{len(mesh.nodes)}", environment=variables)
    mesh.nodes.append(node)
    ok(node, "up", "--detach")
    return node


@pytest.mark.nightly
def test_the_guestbook_keeps_its_rows_when_its_hosted_node_is_wiped(mesh: Cluster, uplink: None) -> None:
    (first,) = mesh.start(1)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    added = first.run("nodes", "add", "--provider", "manual", "--url", f"http://127.0.0.1:{port}", "--name", "box")
    assert added.status == 0, added.err
    variables = dict(line.split("=", 1) for line in added.out.splitlines()) | {"PORT": str(port)}
    box = start_hosted(mesh, variables)
    source = shutil.copytree(GUESTBOOK.parent, mesh.folder / "guestbook") / "app.yaml"
    pinned = 'untrusted: hosted\nconstraints: {hosted: "true"}'
    source.write_text(source.read_text().replace("replicas: 3", pinned))
    ok(first, "secrets", "set", "KEY", "--app", "guestbook", stdin=SECRET["secret"])
    ok(first, "deploy", "--manifest", str(source))
    assert replicas(first, "guestbook") == [("box", "healthy")]
    assert sign(first, "Ada") == 303
    assert SECRET["secret"] in ok(first, "apps", "exec", "guestbook", "--", "printenv", "KEY")
    assert found_on_disk(box.home, SECRET) == set()

    box.destroy()
    start_hosted(mesh, variables)
    lines = wait_until("it serves", lambda: (got := first.get("guestbook", "/lines"))[0] == 200 and got[2], 180)
    assert json.loads(lines)["lines"] == [["Ada", "hello"]]
    assert [each["id"] for each in first.client.get("/v1/apps/guestbook")["placed"]] == ["guestbook-1"]
