"""Remembered meshes: their selection, their addresses, and when a request goes to another node."""

import http.server
import json
import threading
import time
from contextlib import ExitStack, contextmanager

import pytest

from cli.main import main
from cli.meshes import store
from cli.meshes.addresses import normal_url, with_nodes
from cli.meshes.client import MeshClient
from cli.meshes.store import Endpoint, Mesh
from mesh.errors import FreecloudError, UsageError

TOKEN = "fct_01_secret_" + "0" * 64


@pytest.fixture(autouse=True)
def laptop(tmp_path, monkeypatch):
    for name in ("NODE", "HOME", "MESH", "TOKEN", "TOKEN_FILE"):
        monkeypatch.delenv(f"FREECLOUD_{name}", raising=False)
    for name in ("XDG_CONFIG_HOME", "XDG_DATA_HOME"):
        monkeypatch.setenv(name, str(tmp_path))


@contextmanager
def double(behaviour, asked):
    """Run a double of a node that answers, hangs up, or refuses with the code in `behaviour`."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def respond(self):
            self.rfile.read(int(self.headers.get("content-length", 0)))
            asked.append(behaviour)
            if behaviour != "hang up":
                self.send_response(200 if behaviour == "answer" else 503)
                self.send_header("Content-Type", "application/json")
                self.end_headers()
                self.wfile.write(json.dumps({"code": behaviour}).encode())

        do_GET = do_POST = respond  # noqa: N815

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield Endpoint(f"http://127.0.0.1:{server.server_port}")
        finally:
            server.shutdown()


@pytest.mark.parametrize(
    ("method", "first", "code"),
    [
        ("GET", "hang up", "answer"),
        ("GET", "deadline", "answer"),
        ("POST", "no-quorum", "answer"),
        ("POST", "hang up", "outcome-unknown"),
        ("POST", "deadline", "deadline"),
        ("GET", "not-found", "not-found"),
    ],
)
def test_a_write_is_repeated_only_if_it_was_not_performed(method, first, code):
    asked = []
    with ExitStack() as stack:
        endpoints = [stack.enter_context(double(each, asked)) for each in (first, "answer")]
        client = MeshClient(Mesh("home", endpoints[0].url, endpoints, learned_at=time.time()), TOKEN)
        try:
            found = client.call(method, "/v1/x")["code"]
        except FreecloudError as error:
            found = error.stable_code
    assert (found, asked) == (code, [first, "answer"] if code == "answer" else [first])


@pytest.mark.parametrize(("host", "warns"), [("cloud.example.com", False), ("10.0.0.2:6780", True)])
def test_a_sign_in_link_at_the_domain_has_no_warning_about_the_nodes_certificate(host, warns, monkeypatch, capsys):
    url = "https://cloud.example.com:443"
    store.save(Mesh("home", url, [Endpoint(url, "cloud.example.com")], token=TOKEN))
    answer = {"url": f"https://{host}/#code=1", "expires_in_s": 60, "source": "self-signed", "fingerprint": "00"}
    monkeypatch.setattr(MeshClient, "call", lambda *request, **options: answer)
    assert main(["dashboard", "--print", "--mesh", "home"]) == 0
    assert ("self-signed" in capsys.readouterr().err) == warns


def node(name, http, mesh, *, trusted=True):
    addresses = {"http": http, "mesh": f"{mesh}:6700", "ingress": http and "0.0.0.0:80"}
    return {"id": name, "self": name == "a", "trusted": trusted, "addresses": addresses}


def test_nodes_are_learned_at_the_domain_and_at_their_own_ports():
    url, name = "https://cloud.example.com:443", "cloud.example.com"
    given, down, gone = Endpoint(url, name), Endpoint("https://c:443", name, "c"), Endpoint("https://e:443", name, "e")
    nodes = [node("a", "127.0.0.1:6780", "a"), node("b", "0.0.0.0:6780", "b"), node("c", None, "c")]
    assert with_nodes(url, [down, gone, given], [*nodes, node("d", "0.0.0.0:6780", "d", trusted=False)]) == [
        down,
        given,
        Endpoint("https://a:443", name, "a"),
        Endpoint("https://b:443", name, "b"),
        Endpoint("https://b:6780", "", "b"),
    ]


@pytest.mark.parametrize(("port", "machine", "count"), [(6780, "127.0.0.1", 2), (8000, "127.0.0.1", 1), (6780, "b", 1)])
def test_loopback_addresses_are_not_learned_through_a_tunnel(port, machine, count):
    url, nodes = (
        f"http://127.0.0.1:{port}",
        [node("a", "127.0.0.1:6780", machine), node("b", "127.0.0.1:6781", machine)],
    )
    assert len(with_nodes(url, [Endpoint(url)], nodes)) == count


@pytest.mark.parametrize(
    "text", ["http://cloud.example.com", "https://a:b@c", "https://c/#code=1", "https://c/x", "https://c:x", "c:6780"]
)
def test_an_unsafe_or_invalid_url_is_refused(text):
    with pytest.raises(UsageError):
        normal_url(text)


@pytest.mark.parametrize(
    ("line", "status", "problem"),
    [
        ("apps list --mesh other", 3, "no mesh named other"),
        ("apps list --mesh ../home", 2, "invalid mesh name"),
        ("apps list --mesh broken", 1, "not a saved sign-in"),
        ("apps stop shop --mesh home --home absent", 2, "--home takes precedence over --mesh home"),
        ("down --mesh home", 2, "--mesh"),
        ("db backup dump.sql --mesh home", 2, "remote mesh home"),
        ("auth login --user ada", 2, "--user needs --mesh"),
        ("auth login --mesh home --token x", 2, "--token needs --provider"),
    ],
)
def test_a_wrong_selection_is_explained(line, status, problem, capsys):
    store.save(Mesh("home", "http://127.0.0.1:1", [Endpoint("http://127.0.0.1:1")], token=TOKEN))
    store.path_of("broken").write_text("[]")
    assert main(line.split()) == status
    assert problem in capsys.readouterr().err
