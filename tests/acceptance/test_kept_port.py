"""An app that saves its `$PORT` in a volume is served for as long as that volume exists."""

from __future__ import annotations

import socket

import pytest

from bench.meshes import scratch
from cli.backup.passphrase import VARIABLE
from tests.acceptance.test_released_mesh import start, stop, use_released_version
from tests.e2e.cluster import cluster
from tests.e2e.notes_app import ask
from tests.old_versions import LAST_RELEASE
from tests.tools.restic import require_restic

pytestmark = pytest.mark.deadline(600)

APP = """
import http.server, json, os, pathlib, socketserver

saved = pathlib.Path("data/port")
if not saved.exists():
    saved.write_text(os.environ["PORT"])

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps([int(saved.read_text()), int(os.environ["PORT"])]).encode())

# Unlike HTTPServer, this does not set SO_REUSEADDR.
socketserver.TCPServer(("127.0.0.1", int(saved.read_text())), Handler).serve_forever()
"""


@pytest.fixture
def mesh():
    require_restic()
    with scratch() as folder, cluster(folder) as made:
        made.environment[VARIABLE] = "correct horse battery staple"
        yield made


def run(node, *words):
    done = node.run(*map(str, words))
    assert done.status == 0, done.err + done.out
    return done.out


def deploy(mesh, code=APP):
    """Deploy the app, and return its first port."""
    source = mesh.folder / "books"
    source.mkdir(exist_ok=True)
    (source / "app.py").write_text(code)
    (source / "app.yaml").write_text("name: books\ncommand: exec python app.py\nvolumes: {data: data}\n")
    run(mesh.nodes[0], "deploy", source)
    return ask(mesh.nodes[0], "books", "/")[0]


def test_the_port_outlasts_a_restart_a_reboot_and_another_programs_use_of_it(mesh):
    (node,) = mesh.start(1)
    port = deploy(mesh)
    run(node, "apps", "restart", "books")
    assert ask(node, "books", "/") == [port, port]
    run(node, "down")
    with socket.create_server(("127.0.0.1", port)):
        assert node.up().status == 0
        saved, given = ask(node, "books", "/")
    assert saved == port != given
    assert f"usual $PORT, {port}, is taken" in run(node, "apps", "logs", "books")
    run(node, "apps", "restart", "books")
    assert ask(node, "books", "/") == [port, port]


@pytest.mark.nightly
def test_an_app_of_the_last_release_keeps_its_port_and_the_paths_that_it_resolved(mesh):
    use_released_version(mesh, mesh.folder, LAST_RELEASE)
    (node,) = mesh.start(1)
    port = deploy(mesh, APP.replace("socketserver.TCPServer", "http.server.HTTPServer"))

    def inside(script):
        return run(node, "apps", "exec", "books", "-n", "--", "sh", "-c", script).strip()

    resolved = inside("realpath data/port")
    stop(node)
    start(node)
    assert ask(node, "books", "/") == [port, port]
    assert inside("echo kept > data/note; realpath data/port") == resolved
    run(node, "apps", "restart", "books")
    assert ask(node, "books", "/") == [port, port]
    assert inside(f"realpath data/port; cat data/note {resolved}").split() == ["/app/data/port", "kept", str(port)]


@pytest.mark.nightly
def test_the_port_follows_a_move_and_a_restored_backup(mesh):
    node, _ = mesh.start(2)
    port = deploy(mesh)
    run(node, "volumes", "move", "books")
    assert ask(node, "books", "/") == [port, port]
    run(node, "backup", "create", mesh.folder / "backup")
    run(node, "apps", "stop", "books")
    with scratch() as folder, cluster(folder) as other:
        other.environment |= mesh.environment
        (new,) = other.start(1)
        run(new, "backup", "restore", mesh.folder / "backup")
        assert ask(new, "books", "/") == [port, port]
