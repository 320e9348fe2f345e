"""A gateway's ingress with real links: its own paths, public apps only, visitors' addresses, and forwarding."""

from __future__ import annotations

import json
import random
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import pytest
import trio

from daemon.edge.gateway.endpoints import JOINS_PER_ADDRESS, GatewayEndpoints
from mesh.errors import ExhaustedError
from mesh.http.exchange import Exchange
from mesh.http.limits import GatewayMode, HttpLimits
from mesh.http.messages import HttpRefused
from mesh.http.streams import ByteStream
from mesh.transports.dial import dial_any
from mesh.transports.kinds import Transport
from scheduler.ingress import public_tunnels, waking_page
from scheduler.ingress.context import IngressConfig
from scheduler.ingress.host_rules import HostRules
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.local import LocalReplicas
from scheduler.ingress.public_names import PublicNames
from scheduler.ingress.public_tunnels import PUBLIC_KIND, register_public_tunnels
from scheduler.ingress.routes import AppMatch, AppRoute, Dashboard, ReportedReplicas, RouteTable, Target, build_routes
from scheduler.ingress.tunnel_handler import register_landing
from scheduler.ingress.untrusted import GatewayProxyRequest, GatewayUpstreams, trusted_target
from scheduler.ingress.upstreams import MeshUpstreams
from tests.e2e.pebble import write_certificate
from tests.unit.http.client import ClientConnection
from tests.unit.ingress.replicas import Field, Ports, table_of, target_of
from tests.unit.ingress.test_routes import APPS, A, assignment, report
from tests.unit.mesh.nodes import Node, make_nodes, running, soon

SHOP, ADMIN = target_of("shop-1", app="shop"), target_of("admin-1", app="admin")
LOOPBACK = (ip_network("127.0.0.0/8"),)
DOMAINS = {"shop.example.com": AppMatch("shop", b""), "admin.example.com": AppMatch("admin", b"")}


def routes(*targets: Target, public: tuple[str, ...] = ("shop",)) -> RouteTable:
    apps = table_of(*targets).apps
    return RouteTable(apps, {name: apps[name] for name in public})


async def describe(exchange: Exchange) -> None:
    request = exchange.request
    if request.path == b"/hang":
        await exchange.start(200, [], b"begun")
        await trio.sleep_forever()
    seen = {"path": request.path.decode(), **{name.decode(): value.decode() for name, value in request.headers}}
    await exchange.respond(200, [], json.dumps(seen).encode())


@dataclass
class Answer:
    status: int
    headers: dict[bytes, bytes]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


async def ask(connection: ClientConnection, path: str, host: str = "gw.example.com", **headers: str) -> Answer:
    fields = [(name.replace("_", "-").encode(), value.encode()) for name, value in headers.items()]
    response = await connection.request("GET", path, host=host, headers=fields, deadline=soon())
    kept = {name: value for name, value in response.headers if name != b"date"}
    return Answer(response.status, kept, await response.read(100_000))


async def visit(field: Field, path: str, host: str = "gw.example.com", **headers: str) -> Answer:
    async with ClientConnection(await field.connect()) as connection:
        return await ask(connection, path, host, **headers)


async def start(nursery: trio.Nursery, ingress: Ingress, ports: Ports, tls: Any = None) -> Field:
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    await nursery.start(ingress.run, listeners, tls)
    return Field(nursery, ingress, ports, listeners[0].socket.getsockname()[1])


@dataclass
class Gateway:
    field: Field
    node: Node
    member: Node
    url: str

    async def link(self) -> None:
        """Have the member dial the gateway's URL until it has a link."""
        self.member.dial = dial_any
        self.member.peers.set_addresses(self.node.id, (self.url,))
        with trio.fail_after(30):
            while self.node.peers.transport_of(self.member.id) is not Transport.WEBSOCKET:
                self.member.peers.connect_soon(self.node.id)
                await trio.sleep(0.01)


@asynccontextmanager
async def gateway_of(
    folder: Path, shed: Any = None, tls: ssl.SSLContext | None = None, **limits: Any
) -> AsyncIterator[Gateway]:
    node, member = make_nodes(folder, 2)
    async with running([node, member]) as nursery:
        node.peers.set_addresses(member.id, ())
        config, ports = IngressConfig(http=HttpLimits(**{"gateway": GatewayMode(is_https=True), **limits})), Ports()
        endpoints = GatewayEndpoints(node.peers, is_behind_edge=True)
        ingress = Ingress(config, ports, random.Random(1), shed, gateway=endpoints.handle)
        ingress.set_routes(routes(SHOP, ADMIN))
        ingress.set_names(PublicNames(DOMAINS))
        secure = (await trio.open_tcp_listeners(0, host="127.0.0.1")) if tls else []
        field = await start(nursery, ingress, ports, dict.fromkeys(secure, tls))
        for target in (SHOP, ADMIN):
            await field.replica(target, describe)
        url = f"wss://127.0.0.1:{secure[0].socket.getsockname()[1]}" if tls else f"ws://127.0.0.1:{field.port}"
        yield Gateway(field, node, member, url)


TRICKS = [
    ("/apps/admin/", "gw.example.com"),
    ("/apps/admin", "gw.example.com"),
    ("/", "admin.localhost"),
    ("/x", "ADMIN.localhost.:80"),
    ("/x", "admin.example.com"),
    ("/apps/shop/", "admin.example.com"),
    ("/apps/shop/", "admin.localhost"),
    ("/apps/shop/../admin/", "gw.example.com"),
    ("/apps/%61dmin/", "gw.example.com"),
    ("//apps/admin/", "gw.example.com"),
    ("/.freecloud/../apps/admin/", "gw.example.com"),
    ("/.well-known/acme-challenge/x", "admin.example.com"),
    ("/v1/status", "localhost"),
]


async def test_a_private_app_gets_the_answers_of_a_missing_one(tmp_path: Path) -> None:
    async with gateway_of(tmp_path) as gateway, ClientConnection(await gateway.field.connect()) as connection:
        field = gateway.field
        assert (await ask(connection, "/", "shop.example.com")).status == 200  # later requests may take the fast path
        with_private = [await ask(connection, *trick) for trick in TRICKS]
        assert ADMIN not in field.upstreams.opened
        field.ingress.set_routes(routes(SHOP))
        field.ingress.set_names(PublicNames({"shop.example.com": DOMAINS["shop.example.com"]}))
        assert [await ask(connection, *trick) for trick in TRICKS] == with_private


async def test_an_app_that_becomes_private_leaves_the_fast_path(tmp_path: Path) -> None:
    async with gateway_of(tmp_path) as gateway, ClientConnection(await gateway.field.connect()) as connection:
        assert [(await ask(connection, "/apps/shop/")).status for _ in range(3)] == [200] * 3
        gateway.field.ingress.set_routes(routes(SHOP, ADMIN, public=()))
        assert (await ask(connection, "/apps/shop/")).status == 404


def test_replicas_of_a_private_release_get_no_visitors() -> None:
    old, new = (
        replace(assignment("web-1", node=A, index=1), release=1),
        replace(assignment("web-2", node=A, index=2), release=2),
    )
    apps = {"web": replace(APPS["web"], current=2)}
    nodes = {A: ReportedReplicas((report("web-1", index=1), report("web-2", index=2)), suspected=False)}
    placed = {"web-1": old, "web-2": new}
    table = build_routes(apps, placed, nodes, public={("web", 2)})
    assert [target.replica_id for target in table.public["web"].ready] == ["web-2"]
    assert len(table.apps["web"].ready) == 2
    assert not build_routes(apps, placed, nodes, public={("web", 1)}).public


async def test_the_bare_url_leads_to_the_public_apps(tmp_path: Path) -> None:
    async with gateway_of(tmp_path) as gateway:
        field = gateway.field
        one = await visit(field, "/?a=1")
        assert (one.status, one.headers[b"location"]) == (302, b"/apps/shop/?a=1")
        field.ingress.set_routes(routes(SHOP, ADMIN, target_of("blog-1", app="blog"), public=("shop", "blog")))
        page = (await visit(field, "/")).body
        assert b'href="apps/blog/"' in page and b'href="apps/shop/"' in page and b"admin" not in page
        field.ingress.set_routes(routes(SHOP, ADMIN, public=()))
        assert (await visit(field, "/")).status == 404


async def test_the_own_paths_work_under_any_host_and_are_not_app_traffic(tmp_path: Path) -> None:
    async with gateway_of(tmp_path) as gateway, ClientConnection(await gateway.field.connect()) as connection:
        await ask(connection, "/", "shop.example.com")
        for host in ("shop.example.com", "admin.localhost", "10.0.0.1:8080"):
            assert (await ask(connection, "/.freecloud/health", host)).body == b"ok\n"
            assert (await ask(connection, "/.freecloud/other", host)).status == 404
        assert (await visit(gateway.field, "/.freecloud/link", "shop.example.com")).status == 426
        assert (await visit(gateway.field, "/.freecloud/link/" + "a" * 26)).json["code"] == "gateway.no-member"
        assert (await visit(gateway.field, f"/.freecloud/link/{gateway.member.id}")).status == 503
        assert gateway.field.ingress.statistics().requests == 1


async def test_a_node_that_is_no_gateway_answers_the_health_check_and_leaves_the_rest_to_its_apps() -> None:
    async with trio.open_nursery() as nursery:
        ports = Ports()
        field = await start(nursery, Ingress(IngressConfig(), ports, random.Random(1)), ports)
        field.ingress.set_routes(routes(SHOP, ADMIN))
        await field.replica(ADMIN, describe)
        async with ClientConnection(await field.connect()) as connection:
            seen = (await ask(connection, "/.freecloud/link?key=secret", "admin.localhost")).json
            assert seen["x-forwarded-proto"] == "http"
            for host in ("admin.localhost", "10.0.0.1:8080"):  # on a used connection, which the fast path sees first
                assert (await ask(connection, "/.freecloud/health", host)).body == b"ok\n"
            await ask(connection, "/" + "a" * 1000, "admin.localhost")
        logged = [(each.path, each.endpoints.client[0]) for each in field.ingress.requests()]
        assert logged == [(b"/.freecloud/link", "127.0.0.1"), (b"/" + b"a" * 199, "127.0.0.1")]
        nursery.cancel_scope.cancel()


async def test_a_link_is_outside_the_limits_for_requests_and_delays_no_drain(tmp_path: Path) -> None:
    def shed() -> HttpRefused:
        return HttpRefused("out of memory", status=503)

    async with gateway_of(tmp_path, shed, connections_max=1, keep_alive_s=0.01, body_idle_s=0.01) as gateway:
        ingress = gateway.field.ingress
        await gateway.link()
        link = gateway.node.peers.link_to(gateway.member.id)
        assert ingress.http_statistics().connections == 0
        assert (await visit(gateway.field, "/apps/shop/")).status == 503
        assert (await visit(gateway.field, "/.freecloud/health")).status == 200
        await trio.sleep(0.3)
        assert gateway.node.peers.link_to(gateway.member.id) is link
        assert ingress.statistics().requests == 0
        with trio.fail_after(20):
            await ingress.drain(float("inf"))


async def test_the_https_port_accepts_links_and_the_plain_one_redirects_only_visitors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_certificate(tmp_path / "certificate", tmp_path / "key")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "certificate"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "certificate", tmp_path / "key")
    async with gateway_of(tmp_path, tls=context, gateway=GatewayMode()) as gateway:
        await gateway.link()
        gateway.field.ingress.set_names(PublicNames(https_port=443, secure_host="gw.example.com"))
        moved = await visit(gateway.field, "/apps/shop/")
        assert (moved.status, moved.headers[b"location"]) == (308, b"https://gw.example.com/apps/shop/")
        assert (await visit(gateway.field, "/.freecloud/health")).status == 200


async def test_stalled_handshakes_from_a_shared_address_keep_no_member_out(tmp_path: Path) -> None:
    async with gateway_of(tmp_path) as gateway, AsyncExitStack() as stalled:
        for _ in range(100):
            stalled.push_async_callback((await dial_any(gateway.url)).aclose)
        assert 8 < gateway.node.peers.statistics().unauthenticated.now <= 64
        await gateway.link()
        assert gateway.node.peers.statistics().unauthenticated.now > 8


async def test_one_address_has_a_limited_number_of_joins_open(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("daemon.edge.gateway.endpoints.JOIN_TURN_S", 0.1)
    async with gateway_of(tmp_path) as gateway, AsyncExitStack() as stalled:
        await gateway.link()
        member = gateway.member.id
        for _ in range(JOINS_PER_ADDRESS):
            stalled.push_async_callback((await dial_any(f"{gateway.url}/{member}")).aclose)
        refused = await visit(gateway.field, f"/.freecloud/link/{member}")
        assert (refused.status, refused.json["code"]) == (429, "limit.joins")
        other = await visit(gateway.field, f"/.freecloud/link/{member}", x_forwarded_for="11.2.3.4")
        assert other.status == 426  # it got as far as the upgrade


FORGED = {"x_forwarded_for": "1.1.1.1, 11.2.3.4, 10.0.0.7", "x_forwarded_host": "evil", "x_forwarded_prefix": "/evil"}


@pytest.mark.parametrize(
    ("mode", "visitor"),
    [(GatewayMode(True), "127.0.0.1"), (GatewayMode(True, private_peers_are_edge=True), "11.2.3.4")],
)
async def test_an_edge_is_believed_only_for_the_address(tmp_path: Path, mode: GatewayMode, visitor: str) -> None:
    async with gateway_of(tmp_path, gateway=mode) as gateway:
        async with ClientConnection(await gateway.field.connect()) as connection:
            for _ in range(3):
                seen = (await ask(connection, "/apps/shop/", x_freecloud_visitor="9.9.9.9", **FORGED)).json
                assert (seen["x-forwarded-for"], seen["x-forwarded-proto"]) == (visitor, "https")
                assert (seen["x-forwarded-host"], seen["x-forwarded-prefix"]) == ("gw.example.com", "/apps/shop")
        odd = (await visit(gateway.field, "/apps/shop/", x_forwarded_for="<script>")).json
        assert odd["x-forwarded-for"] == "127.0.0.1"


@pytest.mark.parametrize(
    ("mode", "value", "visitor"),
    [
        (GatewayMode(True, True, b"cf-connecting-ip"), "9.9.9.9", "9.9.9.9"),
        (GatewayMode(True, True, b"cf-connecting-ip"), "2.2.2.2, 9.9.9.9", "11.2.3.4"),
        (GatewayMode(True, True, b"cf-connecting-ip"), "127.0.0.1", "11.2.3.4"),
        (GatewayMode(True, True, b"cf-connecting-ip"), "<script>", "11.2.3.4"),
        (GatewayMode(True, True, b"x-real-ip"), "9.9.9.9", "8.8.8.8"),
        (GatewayMode(True, True), "9.9.9.9", "11.2.3.4"),
        (GatewayMode(True, False, b"cf-connecting-ip"), "9.9.9.9", "127.0.0.1"),
    ],
)
async def test_only_the_header_of_the_nodes_own_provider_names_the_visitor(
    tmp_path: Path, mode: GatewayMode, value: str, visitor: str
) -> None:
    async with gateway_of(tmp_path, gateway=mode) as gateway, ClientConnection(await gateway.field.connect()) as link:
        for _ in range(3):  # the later requests take the fast path
            seen = (await ask(link, "/apps/shop/", cf_connecting_ip=value, x_real_ip="8.8.8.8", **FORGED)).json
            assert seen["x-forwarded-for"] == visitor


async def test_behind_a_trusted_proxy_each_visitor_has_a_limit_of_its_own(tmp_path: Path) -> None:
    limits = {"trusted_proxies": LOOPBACK, "connections_per_address_max": 2, "visitor_wait_s": 0.2}
    async with gateway_of(tmp_path, **limits) as gateway, AsyncExitStack() as stack:
        for forged in (b"1.1.1.1", b"2.2.2.2"):
            connection = await stack.enter_async_context(ClientConnection(await gateway.field.connect()))
            headers = [(b"x-forwarded-for", forged + b", 11.2.3.4:5678")]
            await connection.request("GET", "/apps/shop/hang", host="gw", headers=headers, deadline=soon())
        refused = await visit(gateway.field, "/apps/shop/", x_forwarded_for="11.2.3.4")
        assert (refused.status, refused.json["code"]) == (429, "limit.connections-an-address")
        assert (await visit(gateway.field, "/apps/shop/", x_forwarded_for="11.2.3.5")).status == 200


@dataclass
class Hosted:
    """An untrusted gateway, and a trusted node with a public and a private app."""

    front: Field
    back: Field
    untrusted: Node
    trusted: Node

    def publish(self, *own: Target, is_linked: bool = True) -> None:
        apps = {"shop": AppRoute("shop", own, (), 0)}
        self.front.ingress.set_routes(RouteTable(apps, apps, (trusted_target(self.trusted.id),) if is_linked else ()))

    async def tunnel(self) -> ByteStream:
        return await self.untrusted.peers.open_tunnel(self.trusted.id, PUBLIC_KIND, b"", deadline=soon())


OWN = Target("shop", "shop-2", 5, A)


@asynccontextmanager
async def hosted_of(folder: Path, hold_s: float = 20, shed=lambda: None) -> AsyncIterator[Hosted]:
    trusted, guest = make_nodes(folder, 2)
    async with running([trusted, guest]) as nursery:
        trusted.knows(trusted.member(), guest.member(trusted=False, voter=False))
        ports = Ports()
        back = await start(nursery, Ingress(IngressConfig(), ports, random.Random(1), shed), ports)
        back.ingress.set_routes(routes(SHOP, ADMIN))
        back.ingress.set_names(PublicNames(DOMAINS))
        register_public_tunnels(trusted.server, back.ingress.serve_tunnel, lambda node_id: "https", shed)
        for target in (SHOP, ADMIN, OWN):
            await back.replica(target, describe)
        local = LocalReplicas(lambda replica, index: ports.ports[OWN] if (replica, index) == ("shop-2", 5) else None)
        register_landing(guest.server, local)
        config = IngressConfig(connect_s=hold_s, http=HttpLimits(gateway=GatewayMode(True, True)))
        ingress = Ingress(
            config,
            GatewayUpstreams(guest.peers, local),
            random.Random(1),
            gateway=GatewayEndpoints(guest.peers, is_behind_edge=True).handle,
            serving=GatewayProxyRequest,
        )
        hosted = Hosted(await start(nursery, ingress, ports), back, guest, trusted)
        hosted.publish()
        yield hosted


async def test_an_untrusted_gateway_prefers_its_own_replica_and_passes_on_the_rest(tmp_path: Path) -> None:
    async with hosted_of(tmp_path) as hosted:
        for own, assignment_index in (((), "1"), ((OWN,), "5"), ((OWN._replace(assignment_index=4),), "1")):
            hosted.publish(*own)
            seen = (await visit(hosted.front, "/apps/shop/cart", **FORGED)).json
            assert (seen["path"], seen["x-freecloud-assignment"]) == ("/cart", assignment_index)
            assert (seen["x-forwarded-for"], seen["x-forwarded-proto"]) == ("11.2.3.4", "https")
            assert seen["x-forwarded-prefix"] == "/apps/shop" and "x-freecloud-visitor" not in seen
        assert (await visit(hosted.front, "/", "shop.example.com")).status == 200  # a name that it has not heard of
        assert (await visit(hosted.front, "/")).headers[b"location"] == b"/apps/shop/"


async def test_an_untrusted_node_reaches_only_public_apps_and_states_only_the_address(tmp_path: Path) -> None:
    async with hosted_of(tmp_path) as hosted, ClientConnection(await hosted.tunnel()) as connection:
        for trick in TRICKS:
            await ask(connection, *trick)
        assert ADMIN not in hosted.back.upstreams.opened
        assert (await ask(connection, "/.freecloud/link")).status == 404
        claims = {"x_forwarded_proto": "http", "x_freecloud_assignment": "9", **FORGED}
        seen = (await ask(connection, "/apps/shop/", x_freecloud_visitor="11.9.9.9", **claims)).json
        assert {name: value for name, value in seen.items() if name.startswith("x-")} == {
            "x-forwarded-for": "11.9.9.9",
            "x-forwarded-proto": "https",
            "x-forwarded-host": "gw.example.com",
            "x-forwarded-prefix": "/apps/shop",
            "x-freecloud-assignment": "1",
        }
        unnamed = (await ask(connection, "/apps/shop/", x_freecloud_visitor="me")).json
        assert unnamed["x-forwarded-for"] == public_tunnels.UNKNOWN_CLIENT[0]


async def test_the_dashboard_never_passes_through_an_untrusted_gateway(tmp_path: Path) -> None:
    async with hosted_of(tmp_path) as hosted, ClientConnection(await hosted.tunnel()) as connection:
        hosted.back.ingress.set_hooks(describe)
        hosted.back.ingress.set_names(PublicNames(rules=HostRules({"cloud.example.com": Dashboard(has_https=True)})))
        answer = await ask(connection, "/v1/status", "cloud.example.com", x_freecloud_visitor="127.0.0.1")
        assert (answer.status, answer.json["code"]) == (403, "dashboard.untrusted")


async def test_one_gateway_has_a_limited_number_of_tunnels(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(public_tunnels, "TUNNELS_PER_GATEWAY_MAX", 2)
    async with hosted_of(tmp_path) as hosted:
        for _ in range(2):
            await hosted.tunnel()
        with pytest.raises(ExhaustedError, match="too many requests"):
            await hosted.tunnel()


async def test_a_trusted_node_that_is_still_starting_fails_no_visitor(tmp_path: Path) -> None:
    refusals = [HttpRefused("this node is not ready", status=503, code="not-ready")]
    async with hosted_of(tmp_path, shed=lambda: refusals.pop() if refusals else None) as hosted:
        assert (await visit(hosted.front, "/apps/shop/")).status == 200
    assert not refusals


async def test_a_visitor_waits_for_a_link(tmp_path: Path) -> None:
    async with hosted_of(tmp_path) as hosted, trio.open_nursery() as nursery:
        hosted.publish(is_linked=False)

        async def link_later() -> None:
            while not hosted.front.ingress.context.held:  # noqa: ASYNC110 - no event tells of it
                await trio.sleep(0.01)
            hosted.publish()

        nursery.start_soon(link_later)
        assert (await visit(hosted.front, "/apps/shop/")).status == 200


async def test_without_a_link_the_wait_ends_in_503_and_own_replicas_still_serve(tmp_path: Path) -> None:
    async with hosted_of(tmp_path, hold_s=0.5) as hosted:
        hosted.publish(OWN, is_linked=False)
        refused = await visit(hosted.front, "/apps/other/")
        assert (refused.status, refused.json["code"]) == (503, "gateway.no-link")
        assert refused.headers[b"retry-after"] == b"%d" % waking_page.RETRY_AFTER_S
        context = hosted.front.ingress.context
        context.config = replace(context.config, connect_s=20)  # it also bounds connecting to the own replica
        statuses = [(await visit(hosted.front, path)).status for path in ("/.freecloud/health", "/", "/apps/shop/")]
        assert statuses == [200, 302, 200]


async def test_a_trusted_ingress_reaches_an_untrusted_node_or_tries_another_replica(tmp_path: Path) -> None:
    async with hosted_of(tmp_path) as hosted, trio.open_nursery() as nursery:
        trusted, ports = hosted.trusted, hosted.back.upstreams
        upstreams = MeshUpstreams(trusted.id, trusted.peers, LocalReplicas(lambda replica, index: ports.ports[SHOP]))
        field = await start(nursery, Ingress(IngressConfig(), upstreams, random.Random(1)), ports)
        remote, local = OWN._replace(node=hosted.untrusted.id), SHOP._replace(node=trusted.id)
        for target, assignment_index in ((remote, "5"), (remote._replace(assignment_index=4), "1")):
            field.ingress.set_routes(table_of(target, suspected=(local,)))
            assert (await visit(field, "/apps/shop/")).json["x-freecloud-assignment"] == assignment_index
        nursery.cancel_scope.cancel()
