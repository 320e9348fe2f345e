"""A node's own apps at its ingress: outside visitors, whatever the node's settings and their headers."""

from dataclasses import replace
from ipaddress import ip_network

import pytest
import trio

from daemon.config.config import PRIVATE_NETWORKS
from mesh.http.app_visitors import source_address, visitor_address
from mesh.http.messages import Endpoints, Via
from scheduler.ingress.guards import RouteGuard
from tests.unit.http.client import ClientConnection
from tests.unit.ingress.test_access import INSIDE, OUTSIDE, node_of, visit_from, ways_to
from tests.unit.ingress.test_gateway import ask, visit
from tests.unit.ingress.test_guards import guarded
from tests.unit.ingress.test_host_names import CLOSED, names

SOURCE = source_address("caller")
VISITOR = visitor_address(SOURCE)
EVERYWHERE = (ip_network("0.0.0.0/0"),)
FORGED = {"x_forwarded_for": INSIDE, "x_forwarded_proto": "ftp", "x_real_ip": INSIDE}

BOTH_WAYS = pytest.mark.parametrize("is_fronted", [False, True], ids=["direct", "through the front"])


async def visit_as_app(field, is_fronted, path, host, source=SOURCE):
    if is_fronted:
        front = Endpoints("https", server=("0.0.0.0", 443), via=Via.FRONT)
        return await visit_from(field, front, path, host=host, x_freecloud_peer=source, **FORGED)
    stream = await trio.open_tcp_stream("127.0.0.1", field.port, local_address=source)
    async with ClientConnection(stream) as connection:
        first, again = [await ask(connection, path, host, **FORGED) for _ in range(2)]  # the fast path takes the second
    assert (first.status, first.body) == (again.status, again.body)
    return first


@BOTH_WAYS
@pytest.mark.parametrize("inside", [None, PRIVATE_NETWORKS, EVERYWHERE])
async def test_an_app_gets_public_apps_and_own_domains_and_is_never_a_proxy(is_fronted, inside):
    async with node_of(inside, trusted_proxies=EVERYWHERE) as field:
        for app in ("shop", "admin", "wiki"):
            for way in ways_to(app):
                assert (await visit_as_app(field, is_fronted, *way)).status == (200 if app == "shop" else 404)
        seen = (await visit_as_app(field, is_fronted, "/", "wiki.example.com")).json
    assert seen["x-forwarded-for"] == VISITOR and "x-real-ip" not in seen
    assert seen["x-forwarded-proto"] == ("https" if is_fronted else "http")


@BOTH_WAYS
@pytest.mark.parametrize(
    ("allow", "status"), [("inside", 403), ("127.0.0.0/8", 403), (f"{INSIDE}/32", 403), ("198.18.0.0/16", 200)]
)
async def test_access_rules_admit_an_app_only_by_the_range_of_apps(is_fronted, allow, status):
    async with guarded(RouteGuard((allow,)), trusted_proxies=EVERYWHERE) as field:
        assert (await visit_as_app(field, is_fronted, "/apps/shop/", "any")).status == status


def test_only_the_sources_of_apps_are_replaced():
    assert visitor_address(f"::ffff:{SOURCE}") == VISITOR != visitor_address(source_address("other"))
    assert not any(map(visitor_address, ("127.0.0.1", "127.6.7.1", "10.127.67.1", "::1", VISITOR)))


@BOTH_WAYS
@pytest.mark.parametrize("inside", [None, PRIVATE_NETWORKS])
async def test_an_app_gets_the_names_of_a_home_network(is_fronted, inside):
    async with node_of(inside) as field:
        field.ingress.set_names(names())
        for host, path, status in (
            ("admin.lan", "/", 200),
            ("a.admin.lan", "/", 200),
            ("nas.lan", "/admin/x", 200),
            ("nas.lan", "/apps/wiki/", 404),
            ("old.lan", "/", 308),
            ("admin.localhost", "/", 404),
        ):
            assert (await visit_as_app(field, is_fronted, path, host)).status == status, host


@BOTH_WAYS
async def test_an_app_that_says_it_is_private_is_open_only_to_itself(is_fronted):
    async with node_of() as field:
        field.ingress.set_names(replace(names(), private_domains=CLOSED))
        for caller, status in (("admin", 200), ("shop", 404), ("caller", 404)):
            assert (await visit_as_app(field, is_fronted, "/x", "admin.lan", source_address(caller))).status == status


@pytest.mark.parametrize("claimed", [SOURCE, VISITOR])
async def test_nobody_poses_as_an_app(claimed):
    async with node_of() as field:
        field.ingress.set_names(names())
        claims = {
            "x_forwarded_for": f"{OUTSIDE}, {claimed}",
            "x_freecloud_visitor": claimed,
            "x_freecloud_peer": claimed,
        }
        assert (await visit(field, "/x", "admin.lan", **claims)).status == 404
        for via in (None, Via.GATEWAY, Via.EDGE):
            endpoints = Endpoints("http", (OUTSIDE, 1), via=via)
            assert (await visit_from(field, endpoints, "/x", host="admin.lan", **claims)).status == 404
