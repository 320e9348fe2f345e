"""The dashboard and the API at a domain, with pebble's certificate, on one node with Caddy and one without."""

from __future__ import annotations

import http.client
import io
import json
import socket
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import pytest
from playwright.sync_api import expect

from cli.main import main
from daemon.client import Client
from daemon.client_websocket import open_websocket
from mesh.errors import FreecloudError
from tests.e2e.accounts import PASSWORD, add_user, choose_password
from tests.e2e.browser import chromium, chromium_path, sign_in_link, trusting
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.front import FRONT, deploy_app, wait_for_front
from tests.e2e.pebble import Pebble, needs_pebble, pebble, wait_for_certificate
from tests.e2e.signing_client import signed_in
from tests.tools.caddy import with_caddy

pytestmark = needs_pebble

CLOUD, OFFICE = "cloud.example.test", "office.example.test"
INSIDE, OUTSIDE = "127.0.0.1", "127.0.0.9"


@pytest.fixture(scope="module")
def ca(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pebble]:
    with pebble(tmp_path_factory.mktemp("ca")) as authority:
        yield authority


@pytest.fixture(scope="module")
def mesh(ca: Pebble, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    access = ("--inside", INSIDE)
    with cluster(tmp_path_factory.mktemp("mesh")) as made:
        made.environment |= ca.environment | with_caddy()
        first = made.add(*ca.flags(1), *FRONT, *access)
        made.add(*ca.flags(2), *access)
        made.settle()
        for words in ((CLOUD,), (OFFICE, "--inside")):
            done = first.run("domains", "add", *words, "--dashboard")
            assert done.out.strip() == f"https://{words[0]}:{ca.https_port}/", done.err
        deploy_app(first, "shop", public=True, domains=["*.example.test"])
        wait_for_front(first)
        for node in made.nodes:
            for name in (CLOUD, OFFICE):
                wait_for_certificate(node, name)
                wait_until("the certificate is presented", lambda node=node, name=name: ca.served(node, name))
        yield made


class Visitor(Client):
    """The API client, connected to one node as a browser is to https://NAME:PORT/."""

    def __init__(self, ca: Pebble, node: Daemon, token: str | None, name: str = CLOUD, source: str = OUTSIDE) -> None:
        super().__init__(Path(), node=name, token=token)
        self._ca, self._host, self._source = ca, node.addresses["https"].rpartition(":")[0], source

    def _connection(self) -> http.client.HTTPConnection:
        connection = http.client.HTTPSConnection(
            str(self._node), self._ca.https_port, context=self._ca.client_context()
        )
        connection._create_connection = lambda address, *_: socket.create_connection(
            (self._host, address[1]), 30, (self._source, 0)
        )
        return connection

    def page(self) -> http.client.HTTPResponse:
        with closing(self._connection()) as connection:
            connection.request("GET", "/")
            return connection.getresponse()

    def refusal(self, method: str, path: str, **options: Any) -> FreecloudError:
        with pytest.raises(FreecloudError) as caught:
            self.call(method, path, **options)
        return caught.value


def token_of(mesh: Cluster, name: str, scope: str) -> str:
    token = mesh.nodes[0].run("auth", "tokens", "create", name, "--scope", scope).out.strip()
    mesh.wait_applied()
    return token


@pytest.mark.parametrize("number", [0, 1], ids=["caddy", "built-in"])
def test_the_page_the_api_streams_and_terminals_work_at_the_name(ca: Pebble, mesh: Cluster, number: int) -> None:
    node, token = mesh.nodes[number], token_of(mesh, f"admin-{number}", "admin")
    admin, origin = Visitor(ca, node, token), f"https://{CLOUD}:{ca.https_port}"
    page = admin.page()
    assert (page.status, page.headers.get_content_type(), page.headers["Set-Cookie"]) == (200, "text/html", None)
    assert page.headers["Strict-Transport-Security"].startswith("max-age=")
    assert node.client.post("/v1/users", {"name": f"user-{number}", "scope": "read"})["url"].startswith(f"{origin}/#")
    assert admin.call("GET", "/v1/status", headers={"Origin": origin})["node"]["name"] == node.name
    assert admin.post("/v1/sign-in-links")["url"].startswith(f"{origin}/#code=")
    assert node.run("storage", "upload", __file__).status == 0
    link = admin.post("/v1/shares", {"bucket": "files", "key": Path(__file__).name, "life_ms": 60_000})["url"]
    assert link.startswith(f"{origin}/")
    assert b"".join(Visitor(ca, node, None).content("GET", link.removeprefix(origin))) == Path(__file__).read_bytes()
    with closing(admin.lines("GET", "/v1/events", query={"follow": 1}, timeout=30)) as events:
        assert next(events)["kind"]
    terminal = open_websocket(admin, "/v1/apps/shop/exec")
    terminal.send(json.dumps({"command": ["echo", "hello"], "tty": True}))
    assert json.loads(terminal.receive())["type"] == "started"
    assert terminal.receive().startswith(b"\x01hello")
    terminal.close()
    wait_until("the audit log has the address", lambda: OUTSIDE in node.run("audit", "--json").out)

    assert Visitor(ca, node, None, source=INSIDE).refusal("GET", "/v1/status").stable_code == "token"
    assert "machine" in str(admin.refusal("GET", "/v1/vault/key"))
    for foreign in ("https://shop.example.test", f"https://{CLOUD}:1", origin.replace("https", "http")):
        assert admin.refusal("GET", "/v1/status", headers={"Origin": foreign}).stable_code == "origin"
    assert Visitor(ca, node, token, OFFICE).refusal("GET", "/v1/status").stable_code == "dashboard.inside"
    assert Visitor(ca, node, token, OFFICE, INSIDE).page().status == 200

    guesser, neighbour = (Visitor(ca, node, "fct_0_0_0", source=f"127.0.0.{last}") for last in (10, 11))
    assert "limit.auth-failures" in (guesser.refusal("GET", "/v1/status").stable_code for _ in range(100))
    assert neighbour.refusal("GET", "/v1/status").stable_code == "token"


def test_the_name_is_only_for_https_and_only_an_admin_changes_it(ca: Pebble, mesh: Cluster) -> None:
    node, token = mesh.nodes[1], token_of(mesh, "deployer", "deploy")
    with httpx.Client(base_url=f"http://{node.addresses['ingress']}", trust_env=False) as plain:
        headers = {"Host": f"{CLOUD}:{ca.http_port}", "Authorization": f"Bearer {token}", "X-Forwarded-Proto": "https"}
        assert plain.get("/", headers=headers).headers["location"] == f"https://{CLOUD}:{ca.https_port}/"
        assert plain.get("/v1/status", headers=headers).json()["code"] == "dashboard.https"
    deployer = Visitor(ca, node, token)
    for body, code in (
        ({"name": "other.example.test", "dashboard": True}, "scope"),
        ({"name": CLOUD, "app": "shop"}, "domain.taken"),
        ({"name": f"{CLOUD}/assets", "app": "shop"}, "domain.taken"),
    ):
        assert deployer.refusal("POST", "/v1/domains", body=body).stable_code == code
    assert deployer.refusal("DELETE", f"/v1/domains/{CLOUD}").stable_code == "scope"
    assert "(the dashboard, inside only)" in node.run("domains", "list").out


def test_the_cli_signs_in_at_the_name_and_finds_the_nodes_without_it(
    ca: Pebble, mesh: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    records, resolve = {CLOUD: "127.0.0.1"}, socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *rest: resolve(records.get(host, host), *rest))
    monkeypatch.setattr("sys.stdin", io.StringIO(PASSWORD))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("FREECLOUD_HOME", raising=False)
    add_user(mesh.nodes[0], "ada", scope="read")
    login = ["auth", "login", "--mesh", f"https://{CLOUD}:{ca.https_port}", "--user", "ada", "--password-stdin"]
    assert main(login) == 5
    assert "cannot trust" in capsys.readouterr().err
    (tmp_path / "root.pem").write_text(ca.root)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "root.pem"))
    assert main(login) == 0, capsys.readouterr().err
    assert mesh.nodes[0].run("users", "reset", "ada").status == 0
    assert main(["apps", "list", "--mesh", CLOUD]) == 4
    assert "has ended" in capsys.readouterr().err
    assert choose_password(mesh.nodes[0], mesh.nodes[0].client.post("/v1/users/ada/reset")["url"]).status == 200
    monkeypatch.setattr("sys.stdin", io.StringIO(PASSWORD))
    assert main(["auth", "login", "--mesh", CLOUD, "--password-stdin"]) == 0, capsys.readouterr().err
    records[CLOUD] = "127.0.0.3"  # where nothing listens
    assert main(["apps", "list", "--mesh", CLOUD]) == 0, capsys.readouterr().err
    assert "shop" in capsys.readouterr().out


def test_an_app_that_gets_the_name_gets_neither_the_token_nor_the_password(
    ca: Pebble, mesh: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    node, name, resolve = mesh.nodes[0], "former.example.test", socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *rest: resolve(host.replace(name, "127.0.0.1"), *rest))
    monkeypatch.setattr("sys.stdin", io.StringIO(f"{PASSWORD}\n" * 2))
    (tmp_path / "root.pem").write_text(ca.root)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "root.pem"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("FREECLOUD_HOME", raising=False)
    add_user(node, "bob", scope="read")
    visitor = Visitor(ca, node, None, name)

    def serve(*use: str) -> None:
        assert node.run("domains", "add", name, *use).status == 0
        wait_for_certificate(node, name)
        wait_until("the certificate is presented", lambda: ca.served(node, name))
        kind = "application/json" if "--app" in use else "text/html"
        wait_until("the name is served", lambda: visitor.page().headers["Content-Type"].startswith(kind))

    serve("--dashboard")
    login = ["auth", "login", "--user", "bob", "--password-stdin", "--mesh"]
    assert main([*login, f"https://{name}:{ca.https_port}"]) == 0, capsys.readouterr().err
    assert "stays reserved" in node.run("domains", "remove", name).err
    assert "is reserved" in node.run("domains", "add", name, "--app", "shop").err
    with httpx.Client(base_url=f"http://{node.addresses['ingress']}", trust_env=False) as plain:
        wait_until("no app answers", lambda: plain.get("/", headers={"Host": name}).status_code == 404)
    deployer = Visitor(ca, node, token_of(mesh, "releaser", "deploy"))
    assert deployer.refusal("DELETE", f"/v1/domains/{name}", query={"release": "true"}).stable_code == "scope"
    assert node.run("domains", "remove", name, "--release").status == 0
    serve("--app", "shop")
    for words in (["apps", "list", "--json", "--mesh", name], [*login, name]):
        assert main(words) == 5
        assert "does not serve the dashboard" in capsys.readouterr().err
    assert b"".join(visitor.content("GET", "/posts")) == b"[]"
    relayed = {"Freecloud-Challenge": f"{name} 00"}
    assert Visitor(ca, node, None).refusal("GET", "/v1/certificate-proofs/0", headers=relayed).stable_code == "host"


@pytest.mark.nightly
@pytest.mark.skipif(chromium_path() is None, reason="needs Chromium")
def test_chromium_is_live_at_the_name_and_a_sibling_app_cannot_call_it(ca: Pebble, mesh: Cluster) -> None:
    node, sibling = mesh.nodes[0], "shop.example.test"
    assert node.run("domains", "add", sibling, "--app", "shop").status == 0
    served = [wait_until("a certificate", lambda name=name: ca.served(node, name)) for name in (CLOUD, sibling)]
    origin = f"https://{CLOUD}:{ca.https_port}"
    with chromium(flags=(trusting(*served),)) as browser:
        profile = browser.new_context()
        page, app = profile.new_page(), profile.new_page()
        page.goto(f"{origin}/#{sign_in_link(node).partition('#')[2]}")
        expect(page.locator("[data-connection=live]")).to_be_attached(timeout=30_000)
        page.reload()
        expect(page.locator("[data-connection=live]")).to_be_attached(timeout=30_000)
        assert profile.cookies() == []
        app.goto(f"https://{sibling}:{ca.https_port}/")
        assert app.evaluate("indexedDB.databases()") == [] != page.evaluate("indexedDB.databases()")
        call = "url => fetch(url, {method: 'POST'}).then(() => 'read', () => 'blocked')"
        assert app.evaluate(call, f"{origin}/v1/sign-in/nonce") == "blocked"


def test_a_sign_in_at_the_name_works_on_every_node_and_ends_with_the_domain(ca: Pebble, mesh: Cluster) -> None:
    first, second = mesh.nodes
    browser = signed_in(first, origin=f"https://{OFFICE}:{ca.https_port}")
    token = browser.renew(second, browser.proof(second, browser.origin)).json["access_token"]
    assert Visitor(ca, second, token, OFFICE, INSIDE).get("/v1/session")["id"] == browser.id
    assert first.run("domains", "remove", OFFICE).status == 0
    assert browser.renew(first, browser.proof(first, browser.origin)).refusal == (403, "sign-in.ended")
