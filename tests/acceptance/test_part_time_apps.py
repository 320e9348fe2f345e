"""Apps on a server with a part-time laptop: they run on the server, and on the laptop after a recovery."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from daemon.config.home import Home
from tests.acceptance.test_part_time import mesh, ok, suspended
from tests.acceptance.test_part_time_files import wait_mirrored
from tests.e2e import notes_app
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.volume_commands import run_volumes

__all__ = ["mesh"]

pytestmark = pytest.mark.deadline(900)

SOURCE = """\
import http.server, os

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{VERSION} {os.environ['FREECLOUD_NODE']}".encode())

print("started", VERSION, flush=True)
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


def deploy(node: Daemon, folder: Path, version: int, more: str = "") -> str:
    source = folder / "web"
    source.mkdir(exist_ok=True)
    (source / "web.py").write_text(f"VERSION = {version}\n{SOURCE}")
    (source / "app.yaml").write_text(f"name: web\ncommand: exec python web.py\n{more}")
    done = ok(node, "deploy", str(source))
    return done.out + done.err


def page(node: Daemon) -> str:
    status, _, body = node.get("web")
    return body.decode() if status == 200 else f"status {status}"


def sources_on(node: Daemon) -> int:
    return len(list(Home(node.home).root.glob("**/*.bundle")))


def recover(laptop: Daemon, server: Daemon) -> str:
    server.destroy()
    wait_until("no quorum", lambda: not laptop.status()["quorum"]["has_quorum"])
    return ok(laptop, "recover", "--yes", laptop.status()["mesh"]["id"]).out


@pytest.mark.nightly
@pytest.mark.default_timing
def test_nothing_waits_for_the_laptop_and_it_runs_the_apps_after_a_recovery(mesh: Cluster) -> None:
    server, laptop = mesh.add(), mesh.add("--part-time")
    mesh.settle()
    deploy(laptop, mesh.folder, 1, "replicas: 2\nrelease_command: 'true'\n")
    assert sources_on(server) == 1 and {page(server) for _ in range(6)} == {"1 n1"}
    assert "part-time nodes are a last resort" in ok(server, "apps", "why", "web").out
    notes_app.deploy(laptop, mesh.folder, "notes")
    assert notes_app.ask(server, "notes", "/node") == "n1"

    with suspended(laptop):
        logs = ok(server, "apps", "logs", "web").out
        assert "started 1" in logs and "cannot get logs" not in logs
        assert "only one node" not in deploy(server, mesh.folder, 2)
        ok(server, "secrets", "set", "GREETING=hello", "--app", "web")
        notes_app.ask(server, "notes", "/add/7")
        run_volumes(server, "snapshot", "notes")
        server.environment = {**server.environment, "FREECLOUD_BACKUP_PASSPHRASE": "correct horse battery staple"}
        ok(server, "backup", "create", str(mesh.folder / "backup"))
        assert not [text for text in server.status()["warnings"] if "source" in text or "n2" in text]
        assert sources_on(laptop) < sources_on(server)
    wait_until("the laptop has every source", lambda: sources_on(laptop) == sources_on(server) == 3)
    wait_mirrored(server)
    mesh.wait_applied()

    assert "freecloud volumes recover notes" in recover(laptop, server)
    wait_until("the app runs on the laptop", lambda: page(laptop) == "2 n2", limit_s=120)
    ok(laptop, "apps", "rollback", "web", "--to", "1")
    wait_until("the older release runs", lambda: page(laptop) == "1 n2", limit_s=120)
    run_volumes(laptop, "recover", "notes", "--yes")
    assert notes_app.ask(laptop, "notes", "/notes") == [7]
    run_volumes(laptop, "snapshot", "notes")


@pytest.mark.nightly
def test_replicas_leave_a_node_that_becomes_part_time_and_volumes_wait_for_the_user(mesh: Cluster) -> None:
    laptop = mesh.add()
    for version in (1, 2, 3):
        deploy(laptop, mesh.folder, version)
    notes_app.deploy_plain(laptop, mesh.folder, "notes")
    notes_app.ask(laptop, "notes", "/add/7")
    server = mesh.add()
    mesh.settle()

    changing, seen = laptop.begin("nodes", "set", "n1", "--part-time", "--json"), set()
    while changing.poll() is None:
        seen.add(page(server))
    role = json.loads(changing.communicate()[0])
    assert seen <= {"3 n1", "3 n2"} and page(server) == "3 n2"
    assert any("`freecloud volumes move notes`" in text for text in role["warnings"])
    assert "part-time: the volumes of notes" in ok(server, "apps", "why", "notes").out
    assert notes_app.ask(server, "notes", "/node") == "n1"
    run_volumes(server, "move", "notes")
    wait_until("the server has every source", lambda: sources_on(server) == 4)
    with suspended(laptop):
        assert page(server) == "3 n2" and notes_app.ask(server, "notes", "/notes") == [7]
        ok(server, "apps", "rollback", "web", "--to", "1")
