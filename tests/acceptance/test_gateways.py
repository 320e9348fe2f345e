"""Gateways behind nginx: a trusted one and a hosted one, in one mesh with a laptop behind NAT."""

from __future__ import annotations

import hashlib
import http.client
import json
import os
import shutil
import signal
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.e2e import visited_app
from tests.e2e.cluster import Daemon, Done, wait_until
from tests.e2e.internet import Internet, Machine, Node, internet, missing

pytestmark = pytest.mark.skipif(bool(missing()), reason=missing())

HOSTED_PORT = 8080


def deploy(node: Daemon, name: str, lines: str = "") -> Done:
    folder = node.home.parent / f"source-{name}"
    folder.mkdir(exist_ok=True)
    shutil.copy(visited_app.__file__, folder / "app.py")
    (folder / "app.yaml").write_text(f"name: {name}\ncommand: python3 app.py\n{lines}\n")
    done = node.run("deploy", "--manifest", str(folder / "app.yaml"))
    assert done.status == 0, done.err
    return done


@dataclass
class World:
    """`shop` is public and runs on a trusted node, `blog` is public and runs on the hosted one, `admin` is private."""

    net: Internet
    visitor: Machine
    laptop: Node
    server: Node
    hosted: Node
    urls: dict[str, str]
    said: dict[str, Done]

    def seen(self, url: str, **options: Any) -> Any:
        status, _, body = self.visitor.fetch(url, **options)
        assert status == 200, body
        return json.loads(body)

    def connect(self, url: str) -> ssl.SSLSocket:
        host = str(urlsplit(url).hostname)
        context = ssl.create_default_context(cafile=self.net.authority.path)
        return context.wrap_socket(self.visitor.connect(host, 443, 30), server_hostname=host)

    def upgrade(self, url: str, path: str) -> ssl.SSLSocket:
        connection = self.connect(url)
        connection.sendall(
            f"GET {path} HTTP/1.1\r\nHost: {urlsplit(url).netloc}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n".encode()
        )
        assert connection.recv(4096).startswith(b"HTTP/1.1 101 ")
        return connection


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    with internet(folder) as net:
        machines = {"server": net.machine("open"), "laptop": net.machine("cone"), "hosted": net.machine("hosted")}
        server, laptop, hosted = (net.node(machine, name) for name, machine in machines.items())
        urls = {"server": net.edge(server.machine).url, "hosted": net.edge(hosted.machine, HOSTED_PORT).url}
        said = {"up": server.up("--public-url", urls["server"], "--trusted-proxies", "127.0.0.1")}
        assert said["up"].status == 0, said["up"].err
        joined = laptop.join(server.run("invite").out.strip())
        assert joined.status == 0, joined.err
        added = laptop.run(
            "nodes",
            "add",
            "--provider",
            "manual",
            "--url",
            urls["hosted"],
            "--name",
            "hosted",
            "--label",
            "at=provider",
        )
        assert added.status == 0, added.err
        hosted.environment.update(line.split("=", 1) for line in added.out.splitlines())
        said["hosted"] = hosted.up()
        assert said["hosted"].status == 0, said["hosted"].err
        said["shop"] = deploy(laptop, "shop", "public: true\ndomains: [shop.example.com]")
        said["admin"] = deploy(server, "admin", "domains: [admin.example.com]")
        wait_until("the hosted node is alive", lambda: laptop.client.get("/v1/nodes/hosted")["state"] == "alive")
        deploy(laptop, "blog", "public: true\nuntrusted: hosted\nconstraints: {at: provider}")
        yield World(net, net.machine("open"), laptop, server, hosted, urls, said)
    shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(params=["server", "hosted"])
def url(world: World, request: pytest.FixtureRequest) -> str:
    return world.urls[request.param]


def test_the_commands_print_the_public_urls(world: World) -> None:
    said, urls = world.said, world.urls
    assert f"{urls['server']}/apps/NAME/" in " ".join(said["up"].json["notices"])
    assert "warning" not in " ".join(said["up"].json["notices"] + said["hosted"].json["notices"][-1:])
    assert said["hosted"].json["addresses"]["ingress"] == f"0.0.0.0:{HOSTED_PORT}"
    for url in urls.values():
        assert f"{url}/apps/shop/" in said["shop"].out
        assert f"{url}/apps/shop/" in world.server.run("apps", "show", "shop", "--json").json["urls"]
        assert url not in world.laptop.run("apps", "show", "admin").out
    assert f"{urls['server']}/apps/shop/" in world.laptop.run("apps", "show", "shop").out
    assert "http://" not in said["admin"].out and "set `public: true`" in said["admin"].err


def test_public_apps_learn_the_visitors_address_and_https(world: World, url: str) -> None:
    for app in ("shop", "blog"):
        seen = world.seen(f"{url}/apps/{app}/cart?a=1", headers={"X-Forwarded-For": "11.1.1.1"})
        assert (seen["path"], seen["x-forwarded-proto"], seen["node"] == "hosted") == (
            "/cart?a=1",
            "https",
            app == "blog",
        )
        assert seen["x-forwarded-for"].split(", ")[-1] == world.visitor.address
    assert world.seen(f"{url}/apps/blog/", headers={"Host": "shop.example.com"})["path"] == "/apps/blog/"
    page = world.visitor.fetch(f"{url}/")[2]
    assert b"apps/shop/" in page and b"apps/blog/" in page and b"admin" not in page


def test_private_apps_and_the_api_are_not_there(world: World, url: str) -> None:
    def answer(name: str, path: str, host: str) -> tuple[int, bytes]:
        status, _, body = world.visitor.fetch(url + path.format(name), headers={"Host": host.format(name)})
        return status, body.replace(name.encode(), b"NAME")

    for path, host in (
        ("/apps/{}/", "gw"),
        ("/x", "{}.example.com"),
        ("/x", "{}.localhost"),
        ("/v1/apps/{}", "localhost"),
    ):
        assert answer("admin", path, host) == answer("other", path, host)
        assert answer("admin", path, host)[0] == 404
    assert [world.laptop.get(app)[0] for app in ("admin", "shop", "blog")] == [200, 200, 200]


@pytest.mark.parametrize("app", ["shop", "blog"])
def test_redirects_uploads_and_websockets_pass(world: World, url: str, app: str) -> None:
    status, headers, _ = world.visitor.fetch(f"{url}/apps/{app}/old")
    assert (status, headers["location"]) == (302, f"/apps/{app}/new")
    assert headers["set-cookie"] == f"seen=1; Path=/apps/{app}/"
    body = os.urandom(3 << 20)
    assert world.seen(f"{url}/apps/{app}/", method="POST", body=body)["sha256"] == hashlib.sha256(body).hexdigest()
    with world.upgrade(url, f"/apps/{app}/socket") as connection:
        connection.sendall(b"\x81\x85\0\0\0\0hello")
        assert connection.recv(100) == b"\x81\x05hello"


@pytest.mark.nightly
def test_an_apps_http_settings_hold_at_both_gateways(world: World) -> None:
    lines = "public: true\nuntrusted: hosted\nreplicas: 3\nsticky: true\nhttp: {max_body: 300Mi}"
    deploy(world.laptop, "chat", f"{lines}\nresources: {{memory: 320Mi}}")  # it reads a body whole
    cookies = {}

    def has_met_every_replica() -> bool:
        status, headers, body = world.visitor.fetch(f"{world.urls['server']}/apps/chat/")
        if status == 200:
            assert headers["set-cookie"].endswith("; Path=/apps/chat/; HttpOnly; Secure; SameSite=None")
            cookies[headers["set-cookie"].partition(";")[0]] = json.loads(body)["node"]
        return len(cookies) == 3

    try:
        wait_until("all replicas answer", has_met_every_replica)
        assert "hosted" in cookies.values()
        for url in world.urls.values():
            for cookie, node in [*cookies.items()] * 3:
                status, headers, body = world.visitor.fetch(f"{url}/apps/chat/", headers={"Cookie": cookie})
                assert (status, json.loads(body)["node"], headers.get("set-cookie")) == (200, node, None)
        elsewhere = next(cookie for cookie, node in cookies.items() if node == "server")
        large = bytes(260 << 20)  # more than a node's own limit
        seen = world.seen(
            f"{world.urls['hosted']}/apps/chat/", method="POST", body=large, headers={"Cookie": elsewhere}
        )
        assert (seen["node"], seen["sha256"]) == ("server", hashlib.sha256(large).hexdigest())
    finally:
        world.laptop.run("apps", "remove", "chat")


def test_a_response_is_streamed(world: World, url: str) -> None:
    with closing(http.client.HTTPConnection(urlsplit(url).netloc)) as connection:
        connection.sock = world.connect(url)
        connection.request("GET", "/apps/shop/stream")
        response = connection.getresponse()
        assert response.readline() == b"first\n"
        world.seen(f"{url}/apps/shop/release")
        assert response.read() == b"second\n"


@pytest.mark.nightly
def test_a_node_joins_through_a_gateway_during_a_flood_of_stalled_links(world: World) -> None:
    late = world.net.node(world.net.neighbour(world.laptop.machine), "late")
    token = world.laptop.run("invite").out.strip()
    with ExitStack() as stalled:
        for url in list(world.urls.values()) * 100:
            stalled.enter_context(world.upgrade(url, "/.freecloud/link"))
        joined = late.join(token)
    assert joined.status == 0, joined.err
    assert world.server.run("nodes", "remove", "late").status == 0


@pytest.mark.nightly
def test_a_restart_changes_or_removes_the_url_for_all_members(world: World) -> None:
    laptop, server = world.laptop, world.server

    def restart(public_url: str) -> None:
        laptop.signal_daemon(signal.SIGTERM)
        wait_until("the daemon has stopped", lambda: laptop.pid is None)
        assert laptop.up("--public-url", public_url).status == 0

    added = f"http://{laptop.machine.site.public_address}:81"
    restart(added)
    wait_until("the URL is known", lambda: f"{added}/apps/shop/" in server.client.get("/v1/apps/shop")["urls"])
    assert laptop.get("admin")[0] == 404
    restart("off")
    wait_until("the URL is gone", lambda: f"{added}/apps/shop/" not in server.client.get("/v1/apps/shop")["urls"])
    wait_until("private apps are served again", lambda: laptop.get("admin")[0] == 200)


@pytest.mark.nightly
def test_a_hosted_gateway_without_a_link_is_healthy_and_serves_its_own_replicas(world: World) -> None:
    url = world.urls["hosted"]
    for node in (world.laptop, world.server):
        node.kill_daemon()
    assert world.visitor.fetch(f"{url}/.freecloud/health")[0] == 200
    assert world.seen(f"{url}/apps/blog/")["node"] == "hosted"
    status, headers, body = world.visitor.fetch(f"{url}/apps/shop/", timeout=90)
    assert (status, headers["retry-after"], json.loads(body)["code"]) == (503, "5", "gateway.no-link")
    for node in (world.server, world.laptop):
        assert node.up().status == 0
    wait_until("the app is served again", lambda: world.visitor.fetch(f"{url}/apps/shop/")[0] == 200)
