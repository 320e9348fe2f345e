"""Names open no door by accident: home network names for outside visitors, and foreign names for inside ones."""

from dataclasses import replace

import pytest

from daemon.config.config import PRIVATE_NETWORKS, load_config
from daemon.edge.gateway.settings import own_names
from scheduler.ingress.guards import RouteGuard
from scheduler.ingress.host_rules import split_entries
from scheduler.ingress.public_names import PublicNames, is_known_host
from scheduler.ingress.routes import AppMatch, HostRedirect
from scheduler.manifest.manifest import Http
from tests.unit.http.client import ClientConnection
from tests.unit.ingress.test_access import INSIDE, OUTSIDE, answer_challenge, node_of
from tests.unit.ingress.test_gateway import ask, visit
from tests.unit.ingress.test_holding import HANDSHAKE

OWN = frozenset(("localhost", "pi", "proxy.example.org"))
CLOSED = {
    "admin.lan": AppMatch("admin", b""),
    "*.admin.lan": AppMatch("admin", b""),
    "nas.lan/admin": AppMatch("admin", b"/admin"),
    "wiki.example.com/admin": AppMatch("admin", b"/admin"),
}
ENTRIES = {**CLOSED, "wiki.example.com": AppMatch("wiki", b""), "old.lan": HostRedirect("admin.lan")}


def names():
    hosts, rules = split_entries(ENTRIES)
    found = PublicNames(hosts, ("apps.example.com",), 0, answer_challenge, "", ENTRIES.keys() - {"old.lan"}, rules)
    return replace(found, inside_domains=CLOSED, members=frozenset(("n2", "n2.example.com")))


async def test_an_inside_domain_is_an_unknown_host_to_an_outside_visitor():
    async with node_of(own_names=OWN) as field, ClientConnection(await field.connect()) as connection:
        field.ingress.set_names(names())
        for host, path, status in (
            ("admin.lan", "/x", 200),
            ("A.Admin.LAN.:80", "/x", 200),
            ("nas.lan", "/admin/x", 200),
            ("nas.lan", "/admin", 308),
            ("nas.lan", "/x", 404),
            ("old.lan", "/x", 308),
        ):
            assert (await ask(connection, path, host, x_forwarded_for=INSIDE)).status == status
            outside, unknown = [await ask(connection, path, each, x_forwarded_for=OUTSIDE) for each in (host, "no.lan")]
            assert (outside.status, outside.body) == (404, unknown.body)
        challenge = await ask(connection, "/.well-known/acme-challenge/t", "admin.lan", x_forwarded_for=OUTSIDE)
        assert challenge.body == b"proof"


async def test_a_private_path_of_an_open_host_goes_to_no_app():
    async with node_of() as field:
        field.ingress.set_names(names())
        for path, status in (("/x", 200), ("/admin/x", 404), ("/%61dmin/x", 400)):
            assert (await visit(field, path, "wiki.example.com", x_forwarded_for=OUTSIDE)).status == status


@pytest.mark.parametrize(
    "host",
    [
        *("", "192.168.1.5:6781", "[fd00::1]", "[::1]:80", "localhost", "a.b.localhost", "PI.:80", "pi.local"),
        *("pi.fritz.box", "pi.tail1234.ts.net", "n2.lan", "n2.example.com", "proxy.example.org", "apps.example.com"),
    ],
)
def test_a_host_of_the_node_is_known(host):
    assert is_known_host(names(), OWN, host.encode())


@pytest.mark.parametrize(
    "host", ["example.net", "pi.example.net", "127.0.0.1.example.net", "localhost.example.net", "other.lan", "other"]
)
def test_another_host_is_not(host):
    assert not is_known_host(names(), OWN, host.encode())


@pytest.mark.parametrize("inside", [PRIVATE_NETWORKS, None])
async def test_a_foreign_host_gets_only_public_apps_and_learns_no_name(inside):
    async with (
        node_of(inside, own_names=OWN, trusted_proxies=()) as field,
        ClientConnection(await field.connect()) as connection,
    ):
        for _ in range(2):  # the second round can take the fast path
            assert (await ask(connection, "/apps/admin/", "pi.local")).status == 200
            assert (await ask(connection, "/apps/shop/", "example.net")).status == 200
            private, missing = [await ask(connection, f"/apps/{app}/", "example.net") for app in ("admin", "nodim")]
            assert (private.status, private.body) == (404, missing.body)
            assert "--ingress-names" in private.json["hint"]
        upgrade = {name.title(): value for name, value in HANDSHAKE.items()}
        assert (await visit(field, "/apps/admin/", "example.net", **upgrade)).json["code"] == "ingress.unknown-host"


async def test_an_outside_visitor_is_not_told_which_hosts_are_known():
    async with node_of(own_names=OWN) as field:
        one, other = [await visit(field, "/apps/admin/", host, x_forwarded_for=OUTSIDE) for host in ("pi", "a.example")]
        assert (one.status, one.body) == (404, other.body)


async def test_a_foreign_host_does_not_pass_a_public_apps_address_rule():
    async with node_of(own_names=OWN, allow_inside=PRIVATE_NETWORKS, trusted_proxies=()) as field:
        table = field.ingress.routes
        shop = {"shop": replace(table.apps["shop"], http=Http(), guard=RouteGuard(("inside",)))}
        field.ingress.set_routes(replace(table, apps=shop, public=shop))
        async with ClientConnection(await field.connect()) as connection:
            for host, status in [("pi", 200), ("example.net", 404)] * 2:
                assert (await ask(connection, "/apps/shop/", host)).status == status


def test_the_own_names_are_the_machines_and_those_in_the_settings(tmp_path, monkeypatch):
    monkeypatch.setattr("socket.gethostname", lambda: "Pi.example.org")
    flags = {"ingress_names": "Proxy:8080,nas.lan", "names": "api.example.com", "advertise": "vpn.example.com:6700"}
    found = own_names(load_config({"home": tmp_path, **flags}, {}), {"ingress": "0.0.0.0:6781"})
    assert found >= {"pi", "pi.example.org", "proxy", "nas.lan", "api.example.com", "vpn.example.com"}
