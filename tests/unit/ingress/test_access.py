"""Which apps inside and outside visitors get, on every way into the ingress."""

import random
import ssl
from contextlib import asynccontextmanager
from ipaddress import ip_network

import pytest
import trio
import trio.testing

from daemon.config.config import PRIVATE_NETWORKS
from mesh.http.limits import GatewayMode, HttpLimits
from mesh.http.messages import Endpoints, Via
from scheduler.ingress.context import IngressConfig
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.probe import request_page
from scheduler.ingress.public_names import PublicNames
from scheduler.ingress.routes import AppMatch, AppRoute, RouteTable, Scaling
from tests.e2e.pebble import write_certificate
from tests.unit.http.client import ClientConnection
from tests.unit.ingress.replicas import Ports, target_of
from tests.unit.ingress.test_fast_path import taken  # noqa: F401 - a fixture
from tests.unit.ingress.test_gateway import ADMIN, SHOP, ask, describe, routes, start, visit
from tests.unit.ingress.test_holding import HANDSHAKE

WIKI = target_of("wiki-1", app="wiki")
OUTSIDE, INSIDE = "203.0.113.5", "192.168.1.2"
PROXIES = (ip_network("127.0.0.1"), ip_network("10.0.0.1"))
HOSTS = {f"{app}.apps.example.com": AppMatch(app, b"") for app in ("shop", "admin", "wiki")}
HOSTS["wiki.example.com"] = AppMatch("wiki", b"")


async def answer_challenge(name, token):
    return "proof"


@asynccontextmanager
async def node_of(inside=PRIVATE_NETWORKS, *, is_gateway=False, tls=None, allow_inside=(), own_names=None, **limits):
    """Serve the public `shop`, the private `admin`, and the private `wiki`, which has a domain."""
    http = HttpLimits(**{"trusted_proxies": PROXIES, "gateway": GatewayMode() if is_gateway else None, **limits})
    ports = Ports()
    config = IngressConfig(inside=inside, allow_inside=allow_inside, own_names=own_names, http=http)
    ingress = Ingress(config, ports, random.Random(1), gateway=describe if is_gateway else None)
    async with trio.open_nursery() as nursery:
        field = await start(nursery, ingress, ports, tls)
        for target in (SHOP, ADMIN, WIKI):
            await field.replica(target, describe)
        ingress.set_routes(routes(SHOP, ADMIN, WIKI))
        ingress.set_names(PublicNames(HOSTS, ("apps.example.com",), 0, answer_challenge, "", {"wiki.example.com"}))
        yield field
        nursery.cancel_scope.cancel()


async def visit_from(field, endpoints, path="/apps/admin/", **headers):
    ours, theirs = trio.testing.memory_stream_pair()
    async with trio.open_nursery() as nursery, ClientConnection(ours) as connection:
        nursery.start_soon(field.ingress.serve_tunnel, theirs, endpoints)
        return await ask(connection, path, **headers)


def ways_to(app):
    return [(f"/apps/{app}/", "198.51.100.1"), ("/", f"{app}.localhost:6781"), ("/x", f"{app}.apps.example.com")]


async def test_outside_visitors_get_public_apps_and_own_domains():
    async with node_of() as field:
        for app in ("shop", "admin", "wiki"):
            for way in ways_to(app):
                assert (await visit(field, *way, x_forwarded_for=INSIDE)).status == 200
                assert (await visit(field, *way, x_forwarded_for=OUTSIDE)).status == (200 if app == "shop" else 404)
        own = await visit(field, "/apps/admin/", "Wiki.Example.com.:80", x_forwarded_for=OUTSIDE)
        assert (own.json["path"], field.ingress.requests()[-1].app) == ("/apps/admin/", "wiki")


async def test_a_private_app_looks_like_a_missing_one_from_outside():
    async with node_of() as field:
        for private, missing in zip(ways_to("admin"), ways_to("nodim"), strict=True):
            one, other = [await visit(field, *way, x_forwarded_for=OUTSIDE) for way in (private, missing)]
            assert one.body == other.body.replace(b"nodim", b"admin")
        field.ingress.set_routes(routes(SHOP, ADMIN, WIKI, public=("shop", "wiki")))
        front = await visit(field, "/", x_forwarded_for=OUTSIDE)
        assert (b"shop" in front.body, b"wiki" in front.body, b"admin" in front.body) == (True, True, False)


async def test_the_certificate_authority_gets_the_challenge_of_a_private_name():
    async with node_of() as field:
        path = "/.well-known/acme-challenge/token"
        assert (await visit(field, path, "admin.apps.example.com", x_forwarded_for=OUTSIDE)).body == b"proof"


async def test_each_request_on_a_proxys_connection_has_its_own_visitor(taken):  # noqa: F811
    async with node_of() as field, ClientConnection(await field.connect()) as connection:
        for _ in range(3):
            for visitor, host, status in (
                (INSIDE, "admin.localhost", 200),
                (OUTSIDE, "admin.localhost", 404),
                (OUTSIDE, "wiki.example.com", 200),
                (OUTSIDE, "wiki.localhost", 404),
            ):
                await trio.testing.wait_all_tasks_blocked()
                answer = await ask(connection, "/", host, x_forwarded_for=visitor)
                assert (answer.status, answer.json.get("x-forwarded-for", visitor)) == (status, visitor)
    assert taken, "no request took the fast path"


@pytest.mark.parametrize(
    ("headers", "is_inside"),
    [
        ({}, False),
        ({"x_forwarded_for": f"{INSIDE}, 10.0.0.1"}, True),
        ({"x_forwarded_for": "::ffff:192.168.1.2"}, True),
        ({"x_forwarded_for": INSIDE, "x_real_ip": INSIDE}, True),
        ({"x_forwarded_for": INSIDE, "x_real_ip": OUTSIDE}, False),
        ({"x_forwarded_for": "[fd00::2]:4711"}, True),
        ({"x_forwarded_for": f"{INSIDE}, {OUTSIDE}"}, False),
        ({"x_forwarded_for": f"{INSIDE}, {OUTSIDE}, 10.0.0.1"}, False),
        ({"x_forwarded_for": f"{OUTSIDE}, 172.17.0.2"}, False),  # through a second proxy that nobody declared
        ({"x_forwarded_for": OUTSIDE + ", 10.0.0.1" * 8}, False),
        ({"x_forwarded_for": f"{INSIDE}, unknown"}, False),
        ({"x_forwarded_for": "unknown, 10.0.0.1"}, False),
        ({"x_forwarded_for": ""}, False),
        ({"x_forwarded_proto": "https"}, False),
        ({"x_real_ip": INSIDE}, False),
    ],
)
async def test_a_trusted_proxy_must_name_an_inside_visitor(headers, is_inside):
    async with node_of() as field:
        assert (await visit(field, "/apps/admin/", **headers)).status == (200 if is_inside else 404)


@pytest.mark.parametrize("header", ["x_forwarded_for", "x_forwarded_host", "forwarded", "via", "cf_connecting_ip"])
async def test_everyone_behind_an_undeclared_proxy_is_outside(header):
    async with node_of(trusted_proxies=()) as field, ClientConnection(await field.connect()) as connection:
        for _ in range(2):
            assert (await ask(connection, "/apps/admin/")).status == 200
            assert (await ask(connection, "/apps/admin/", **{header: INSIDE})).status == 404
            assert (await ask(connection, "/apps/shop/", **{header: INSIDE})).status == 200


@pytest.mark.parametrize(
    ("peer", "is_proxy", "host", "is_inside"),
    [
        ("127.0.0.1", True, "admin.localhost:6781", True),  # the owner, beside a local proxy
        ("127.0.0.1", True, "admin.localhost", False),
        ("127.0.0.1", True, "127.0.0.1:6781", False),
        ("127.0.0.1", True, "admin.apps.example.com:6781", False),
        ("10.0.0.1", True, "admin.localhost:6781", False),
        ("127.0.0.1", False, "127.0.0.1:6781", True),
        ("127.0.0.1", False, "11.77.1.2:8080", False),  # through `ssh -R`
        ("10.8.0.1", False, "11.77.1.2", False),  # through a VPN server that rewrites addresses
    ],
)
async def test_a_proxy_or_a_tunnel_that_names_nobody_is_outside(peer, is_proxy, host, is_inside):
    via = Via.PROXY if is_proxy else None
    endpoints = Endpoints("http", (peer, 1), ("127.0.0.1", 6781), is_proxy=is_proxy, via=via)
    async with node_of() as field:
        assert (await visit_from(field, endpoints, host=host)).status == (200 if is_inside else 404)


async def test_nginx_without_headers_is_outside():
    async with node_of(trusted_proxies=()) as field:
        for header, status in ((b"Connection: close", b" 404 "), (b"Accept: */*", b" 200 ")):
            async with await field.connect() as stream:
                await stream.send_all(b"GET /apps/admin/ HTTP/1.0\r\nHost: 127.0.0.1\r\n%s\r\n\r\n" % header)
                assert status in await stream.receive_some()


async def test_a_direct_visitor_is_judged_by_its_address():
    inside = ("127.0.0.2", "::1", "10.9.8.7", "172.31.0.1", "100.64.0.1", "fd12::1", "::ffff:192.168.1.2")
    outside = ("203.0.113.5", "172.32.0.1", "100.128.0.1", "2001:db8::1", "::ffff:203.0.113.5", "fe80::1%eth0")
    async with node_of() as field:
        for address in (*inside, *outside):
            answer = await visit_from(field, Endpoints("http", (address, 1)))
            assert answer.status == (200 if address in inside else 404), address
        mapped = await visit_from(field, Endpoints("http", ("::ffff:192.168.1.2", 1)))
        assert mapped.json["x-forwarded-for"] == INSIDE


@pytest.mark.parametrize("via", [Via.GATEWAY, Via.EDGE])
async def test_an_untrusted_gateway_or_an_edge_has_no_inside_visitors(via):
    async with node_of() as field:
        endpoints, claims = Endpoints("http", (INSIDE, 1), via=via), {"x_freecloud_visitor": INSIDE}
        assert (await visit_from(field, endpoints, **claims)).status == 404
        assert (await visit_from(field, endpoints, "/x", host="wiki.example.com", **claims)).status == 404


@pytest.mark.parametrize(("inside", "status"), [(None, 404), (PRIVATE_NETWORKS, 200)])
async def test_a_gateway_keeps_its_rule_for_all_but_inside_visitors(inside, status):
    async with node_of(inside, is_gateway=True) as field:
        assert (await visit(field, "/apps/admin/", x_forwarded_for=INSIDE)).status == status
        assert (await visit(field, "/apps/admin/", x_forwarded_for=OUTSIDE)).status == 404
        assert (await visit(field, "/x", "wiki.example.com", x_forwarded_for=OUTSIDE)).status == 404


async def test_without_the_setting_everyone_gets_everything():
    async with node_of(None) as field:
        assert (await visit(field, "/apps/admin/", x_forwarded_for=OUTSIDE)).status == 200


async def test_websockets_and_https_follow_the_rule(tmp_path):
    write_certificate(tmp_path / "certificate", tmp_path / "key")
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
    server.load_cert_chain(tmp_path / "certificate", tmp_path / "key")
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with node_of(tls={listener: server}) as field:
        for visitor, status in ((INSIDE, 200), (OUTSIDE, 404)):
            fields = {name.title(): value for name, value in HANDSHAKE.items()}
            assert (await visit(field, "/apps/admin/", x_forwarded_for=visitor, **fields)).status == status
            plain = await trio.open_tcp_stream(*listener.socket.getsockname())
            async with ClientConnection(trio.SSLStream(plain, client, https_compatible=True)) as secure:
                assert (await ask(secure, "/apps/admin/", x_forwarded_for=visitor)).status == status


async def test_only_an_inside_visitor_wakes_a_private_app():
    woken = []

    async def wake(app):
        woken.append(app)
        field.ingress.set_routes(routes(SHOP, ADMIN))

    async with node_of() as field:
        field.ingress.wake_app = wake
        field.ingress.set_routes(RouteTable({"admin": AppRoute("admin", (), (), 0, scaling=Scaling(0, 1))}))
        assert (await visit(field, "/apps/admin/", x_forwarded_for=OUTSIDE)).status == 404
        assert (woken, field.ingress.demands.meters["admin"].begun) == ([], 0)
        assert ((await visit(field, "/apps/admin/", x_forwarded_for=INSIDE)).status, woken) == (200, ["admin"])


async def test_the_check_after_a_deploy_works_although_nobody_is_inside():
    async with node_of(()) as field:
        assert (await visit(field, "/apps/admin/")).status == 404
        assert (await request_page(field.ingress, ADMIN, "http://admin.localhost/")).head.status == 200


async def test_a_gateway_lets_a_visitors_burst_wait_up_to_a_limit():
    go, statuses = trio.Event(), []

    async def slow(exchange):
        await go.wait()
        await exchange.respond(200, [])

    async def one():
        statuses.append((await visit(field, "/apps/shop/", x_forwarded_for=OUTSIDE)).status)
        if len(statuses) == 2:
            go.set()

    async with node_of(is_gateway=True, connections_per_address_max=2) as field:
        await field.replica(SHOP, slow)
        for _ in range(2):  # the second round finds all places free again
            go, statuses = trio.Event(), []
            async with trio.open_nursery() as nursery:
                for _ in range(10):
                    nursery.start_soon(one)
            assert statuses == [429] * 2 + [200] * 8
