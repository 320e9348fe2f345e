"""The CLI refuses a daemon that is too old, before it changes anything there."""

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from cli.main import main
from mesh.levels import MINIMUM_LEVEL

LIST, SCALE = ("apps", "list"), ("apps", "scale", "web", "--replicas", "2")
DOCUMENTS = {"GET /v1/apps": {"apps": [], "sites": []}, "POST /v1/apps/web/scale": {"name": "web", "replicas": 2}}


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        request = f"{self.command} {self.path}"
        self.server.requests.append(request)
        document = self.server.documents.get(request, {"code": "not-found", "kind": "missing", "title": "no route"})
        self.send_response(400 if "code" in document else 200)
        if self.server.announced:
            self.send_header("Freecloud-Feature-Level", str(self.server.announced))
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())

    do_GET = do_POST = respond  # noqa: N815

    def log_message(self, *details):
        pass


@pytest.fixture
def daemon(monkeypatch):
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.requests, server.documents, server.announced = [], dict(DOCUMENTS), None
        monkeypatch.setenv("FREECLOUD_NODE", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("FREECLOUD_TOKEN", f"fct_ab12_{'x' * 24}_{'0' * 64}")
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def test_a_read_needs_no_further_request_if_the_daemon_announces_its_level(daemon):
    daemon.announced = MINIMUM_LEVEL
    assert (main(LIST), daemon.requests) == (0, ["GET /v1/apps"])


@pytest.mark.parametrize("command", [LIST, SCALE])
def test_a_daemon_that_announces_no_level_is_asked_once(daemon, command):
    daemon.documents["GET /v1/status"] = {"node": {"version": "0.3.0", "feature_level": MINIMUM_LEVEL}}
    assert (main(command), len(daemon.requests), daemon.requests.count("GET /v1/status")) == (0, 2, 1)


@pytest.mark.parametrize("command", [LIST, SCALE, ("alerts",)], ids=["a read", "a change", "an unknown route"])
@pytest.mark.parametrize("level", [{}, {"feature_level": MINIMUM_LEVEL - 1}])
def test_an_old_daemon_is_refused_and_gets_no_change(daemon, command, level, capsys):
    daemon.documents["GET /v1/status"] = {"node": {"version": "0.2.0", **level}}
    assert main(command) == 4
    printed = capsys.readouterr()
    assert (printed.out, "0.2.0" in printed.err, "`freecloud upgrade`" in printed.err) == ("", True, True)
    assert all(request.startswith("GET ") for request in daemon.requests)


@pytest.mark.parametrize(("level", "status"), [(MINIMUM_LEVEL, 0), (MINIMUM_LEVEL - 1, 4)])
def test_a_token_for_one_app_learns_the_level_from_its_session(daemon, level, status):
    daemon.documents["GET /v1/status"] = {"code": "scope", "kind": "refused", "title": "permission denied"}
    daemon.documents["GET /v1/session"] = {"feature_level": level}
    assert main(SCALE) == status
