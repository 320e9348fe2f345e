"""What `down` and a shutdown of the machine do with apps that can move, and with those that cannot."""

import os
import signal
from contextlib import suppress
from pathlib import Path

import pytest

from bench.meshes import scratch
from cli.service.processes import stop_apps
from daemon.config.home import Home
from scheduler.runtimes.procfs import processes_with, read_file
from tests.e2e import notes_app
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.notes_app import ask, runs_in, writers
from tests.e2e.shutdown import AS_SERVICE, shutting_down
from tests.e2e.volume_commands import run_volumes
from tests.tools.restic import require_restic

pytestmark = pytest.mark.deadline(600)

WEB = """\
import http.server, json, os, signal
node = os.environ["FREECLOUD_NODE"]
if node != os.environ["FIRST"]:  # the test decides when the move ends
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGWINCH])
    signal.sigwait([signal.SIGWINCH])
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(node).encode())
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


@pytest.fixture
def mesh(tmp_path):
    with scratch() as folder, cluster(folder) as made:
        made.environment |= {**AS_SERVICE, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
        made.start(3)
        yield made


def deploy_web(mesh, home, folder):
    """Deploy an app whose only replica runs on `home`, and which no other node may run yet."""
    (source := folder / "web").mkdir()
    (source / "web.py").write_text(WEB)
    manifest = f"name: web\ncommand: exec python web.py\nenv: {{FIRST: {home.name}}}\nconstraints: {{role: web}}\n"
    (source / "app.yaml").write_text(manifest)
    allow_web(home)
    assert (done := home.run("deploy", str(source))).status == 0, done.err
    mesh.wait_applied()


def allow_web(node):
    assert node.run("nodes", "label", node.name, "role=web").status == 0


def finish_move(mesh, target):
    def is_healthy():
        for pid in processes_with("FREECLOUD_APP=web"):
            is_ours = runs_in(pid, mesh.folder)
            if is_ours and read_file(f"/proc/{pid}/cmdline").split(b"\0")[:2] == [b"python", b"web.py"]:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGWINCH)
        return replicas(target, "web").get(target.name) == "healthy"

    wait_until("the successor is healthy", is_healthy)


def replicas(node, app):
    return {each["node"]: each["health"] for each in node.client.get(f"/v1/apps/{app}")["placed"]}


def state_of(name, node):
    return next(each["state"] for each in node.client.get("/v1/nodes")["nodes"] if each["name"] == name)


def log_of(node):
    return Home(node.home).daemon_log.read_text()


def begin_with_both_apps(mesh, folder: Path):
    require_restic()
    notes_app.deploy_plain(mesh.nodes[0], folder, "notes")
    name = ask(mesh.nodes[0], "notes", "/node")
    home, other, _ = sorted(mesh.nodes, key=lambda node: node.name != name)
    deploy_web(mesh, home, folder)
    allow_web(other)
    mesh.wait_applied()
    return home, other


def check_volume_serves_during_move(mesh, home, other):
    wait_until("the move has begun", lambda: other.name in replicas(other, "web"))
    assert other.get("notes", "/add/7")[0] == 200
    assert (replicas(other, "notes"), ask(other, "web", "/")) == ({home.name: "healthy"}, home.name)
    finish_move(mesh, other)


def test_a_shutdown_moves_apps_first_while_a_volume_keeps_serving(mesh, tmp_path):
    home, other = begin_with_both_apps(mesh, tmp_path)
    home.signal_daemon(signal.SIGTERM)  # a restart of the service moves nothing
    wait_until("the daemon exits", lambda: home.pid is None)
    assert list(replicas(other, "web")) == [home.name]
    assert home.up().status == 0
    assert home.run("health", "--can-stop", "--wait").status == 0

    with shutting_down(tmp_path):
        home.signal_daemon(signal.SIGTERM)
        check_volume_serves_during_move(mesh, home, other)
        wait_until("the daemon exits", lambda: home.pid is None)
    assert replicas(other, "web") == {other.name: "healthy"}
    assert writers("notes", mesh.folder) and stop_apps(Home(home.home))
    assert other.get("web")[0] == 200
    # It does not count as stopped on purpose, so alerts and failover work if the machine never returns.
    wait_until("the drain has ended", lambda: state_of(home.name, other) == "away")
    assert home.up().status == 0
    assert ask(other, "notes", "/notes") == [7]


@pytest.mark.nightly
def test_a_move_that_outlasts_the_wait_continues_without_the_node(mesh, tmp_path):
    home, other, _ = mesh.nodes
    deploy_web(mesh, home, tmp_path)
    allow_web(other)
    mesh.wait_applied()
    with shutting_down(tmp_path):
        home.signal_daemon(signal.SIGTERM)
        wait_until("the daemon exits", lambda: home.pid is None, 120)
    assert "not all apps have moved" in log_of(home)
    wait_until("the drain has ended", lambda: state_of(home.name, other) == "away")
    assert [each["id"] for each in other.client.get("/v1/apps/web")["placed"]] == ["web-2"]
    finish_move(mesh, other)


@pytest.mark.nightly
def test_down_stops_and_saves_a_volume_only_after_the_other_apps_have_moved(mesh, tmp_path):
    home, other = begin_with_both_apps(mesh, tmp_path)
    with home.begin("down") as stopping:
        check_volume_serves_during_move(mesh, home, other)
        said = stopping.communicate(timeout=300)[1]
    assert stopping.returncode == 0 and not writers("notes", mesh.folder), said
    run_volumes(other, "recover", "notes", "--to", other.name, "--yes")
    assert ask(other, "notes", "/notes") == [7]

    (third,) = [node for node in mesh.nodes if node not in (home, other)]
    for node in (other, third):  # the old machine boots without a link to them
        node.signal_daemon(signal.SIGSTOP)
    try:
        assert home.up().status == 0
        wait_until("its replica needs a quorum", lambda: replicas(home, "notes") == {home.name: "backing-off"})
        assert len(writers("notes", mesh.folder)) == 1
    finally:
        for node in (other, third):
            node.signal_daemon(signal.SIGCONT)


@pytest.mark.nightly
def test_a_machine_that_stays_away_after_a_shutdown_without_a_quorum_is_missed(mesh, tmp_path):
    home, other, third = mesh.nodes
    deploy_web(mesh, home, tmp_path)
    allow_web(other)
    mesh.wait_applied()
    with shutting_down(tmp_path):
        home.signal_daemon(signal.SIGTERM)
        wait_until("the move has begun", lambda: other.name in replicas(other, "web"))
        for node in (other, third):
            node.kill_daemon()
        wait_until("the daemon exits", lambda: home.pid is None)
    assert Home(home.home).drained.exists() and stop_apps(Home(home.home))
    for node in (other, third):
        assert node.up().status == 0
    wait_until("an alert opens", lambda: "node-down" in other.run("alerts").out, 300, poll_s=2)


@pytest.mark.nightly
def test_an_interrupted_down_starts_the_app_of_a_volume_again(mesh, tmp_path):
    require_restic()
    notes_app.deploy_plain(mesh.nodes[0], tmp_path, "notes")
    name = ask(mesh.nodes[0], "notes", "/node")
    home = next(node for node in mesh.nodes if node.name == name)
    ask(home, "notes", "/files/0/100")  # so that the snapshot takes a while
    before = writers("notes", mesh.folder)
    lines = home.client.lines("POST", "/v1/daemon/stop", body={"drain": True}, timeout=120)
    assert any("taking a snapshot" in line["text"] for line in lines)
    lines.close()
    assert ask(home, "notes", "/node") == name
    assert writers("notes", mesh.folder).isdisjoint(before)


@pytest.mark.nightly
@pytest.mark.parametrize("obstacle", ["no other place", "no majority", "all shut down"])
def test_a_shutdown_does_not_wait_for_an_app_that_cannot_move(mesh, tmp_path, obstacle):
    home, other, third = mesh.nodes
    deploy_web(mesh, home, tmp_path)
    if obstacle != "no other place":
        allow_web(other)
        mesh.wait_applied()
    for node in (other, third) if obstacle == "no majority" else ():
        node.kill_daemon()
    stopping = mesh.nodes if obstacle == "all shut down" else [home]
    with shutting_down(tmp_path):
        for node in stopping:
            node.signal_daemon(signal.SIGTERM)
        wait_until("the daemons exit", lambda: all(node.pid is None for node in stopping))
    assert not any("not all apps have moved" in log_of(node) for node in stopping)
    assert obstacle != "no other place" or "moving apps" not in log_of(home)
    for node in mesh.nodes:
        assert stop_apps(Home(node.home)) if node.pid is None else node is not home
    for node in mesh.nodes:
        assert node.pid is not None or node.up().status == 0
    wait_until("all are in service", lambda: {state_of(node.name, home) for node in mesh.nodes} == {"alive"})
    assert ask(third, "web", "/") == home.name
