"""`http.allow` and `http.password`, on every way into the ingress."""

from base64 import b64encode
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio
import trio.testing

from daemon.config.config import PRIVATE_NETWORKS
from mesh.http.messages import Endpoints, Via
from scheduler.ingress.guards import GUESSERS_MAX, GUESSES_MAX, GUESSES_S, Guesses, RouteGuard, password_digest
from scheduler.ingress.probe import request_page
from scheduler.ingress.routes import AppRoute, RouteTable, Scaling
from scheduler.manifest.manifest import Http
from tests.unit.http.client import ClientConnection
from tests.unit.ingress.test_access import INSIDE, OUTSIDE, node_of, visit_from, ways_to
from tests.unit.ingress.test_fast_path import taken  # noqa: F401 - a fixture
from tests.unit.ingress.test_gateway import SHOP, ask, visit
from tests.unit.ingress.test_holding import HANDSHAKE

OFFICE = "198.51.100.7"
ALLOW = RouteGuard(("inside", "198.51.100.0/24", "2001:db8::/32"))
PASSWORD = RouteGuard(has_password=True, digest=password_digest("s:é\n".encode()))


def basic(password, user="anyone"):
    return "Basic " + b64encode(f"{user}:{password}".encode()).decode()


@asynccontextmanager
async def guarded(guard, inside=None, **options):
    """Serve the public `shop` behind a guard, beside apps without one."""
    async with node_of(inside, allow_inside=PRIVATE_NETWORKS, **options) as field:
        apps = field.ingress.routes.apps
        shop = {"shop": replace(apps["shop"], http=Http(), guard=guard)}
        field.ingress.set_routes(RouteTable({**apps, **shop}, shop))
        yield field


@pytest.mark.parametrize("options", [{}, {"inside": PRIVATE_NETWORKS}, {"is_gateway": True}])
async def test_the_rules_apply_under_every_name_of_the_app(options):
    async with guarded(replace(PASSWORD, allow=ALLOW.allow), **options) as field:
        for way in (*ways_to("shop"), ("//x/../%2e", "SHOP.Apps.Example.com.:0")):
            for visitor, password, status in ((OUTSIDE, "s:é", 403), (OFFICE, "s", 401), (OFFICE, "s:é", 200)):
                answer = await visit(field, *way, x_forwarded_for=visitor, authorization=basic(password))
                assert answer.status == status, way


async def test_the_fast_path_serves_allowed_visitors_and_no_others(taken):  # noqa: F811
    async with guarded(ALLOW) as field, ClientConnection(await field.connect()) as connection:
        for visitor, status in ((INSIDE, 200), (OFFICE, 200), (OUTSIDE, 403), ("2001:db8::1", 200), ("", 403)) * 2:
            await trio.testing.wait_all_tasks_blocked()
            assert (await ask(connection, "/apps/shop/", x_forwarded_for=visitor)).status == status
    assert taken, "no request took the fast path"


@pytest.mark.parametrize("guard", [ALLOW, PASSWORD])
@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        ([], b"private"),
        ([(b"cache-control", b"no-store")], b"private, no-store"),
        (
            [(b"Cache-Control", b"Public, max-age=60, s-maxage=9"), (b"Cloudflare-CDN-Cache-Control", b"max-age=9")],
            b"private, max-age=60",
        ),
    ],
)
async def test_a_cdn_may_not_keep_the_pages_of_a_restricted_app(guard, sent, expected):
    async def page(exchange):
        await exchange.respond(200, [(b"etag", b'"a: b"'), *sent], b"the page")

    async with guarded(guard) as field, ClientConnection(await field.connect()) as connection:
        await field.replica(field.ingress.routes.apps["shop"].ready[0], page)
        for _ in range(3):  # later requests take the fast path, unless they need a password
            await trio.testing.wait_all_tasks_blocked()
            answer = await ask(connection, "/apps/shop/", x_forwarded_for=OFFICE, authorization=basic("s:é"))
            assert (answer.headers[b"cache-control"], answer.headers[b"etag"]) == (expected, b'"a: b"')
            assert b"cloudflare-cdn-cache-control" not in answer.headers


async def test_every_request_of_a_connection_needs_the_password_and_the_app_never_gets_it():
    async with guarded(PASSWORD) as field, ClientConnection(await field.connect()) as connection:
        for _ in range(3):
            await trio.testing.wait_all_tasks_blocked()
            other = await ask(connection, "/apps/admin/", authorization=basic("s:é"))  # the same cached headers
            assert other.json["authorization"] == basic("s:é")
            await trio.testing.wait_all_tasks_blocked()
            assert "authorization" not in (await ask(connection, "/apps/shop/", authorization=basic("s:é"))).json
            await trio.testing.wait_all_tasks_blocked()
            refused = await ask(connection, "/apps/shop/")
            assert (refused.status, refused.headers[b"www-authenticate"][:18]) == (401, b'Basic realm="shop"')


@pytest.mark.parametrize("header", ["Basic", "Basic !!", "Basic czrDqQ==", "Bearer OnM6w6k=", basic(""), basic("S:é")])
async def test_an_invalid_authorization_is_asked_for_again(header):
    async with guarded(PASSWORD) as field:
        assert (await visit(field, "/apps/shop/", authorization=header)).status == 401


async def test_a_missing_or_empty_secret_lets_nobody_in():
    async with guarded(RouteGuard(has_password=True, digest=password_digest(b"\n"))) as field:
        for headers in ({}, {"authorization": basic("")}):
            answer = await visit(field, "/apps/shop/", **headers)
            assert (answer.status, answer.json["code"]) == (503, "ingress.no-password")


async def test_no_proxy_or_untrusted_node_can_claim_an_allowed_address():
    async with guarded(ALLOW, trusted_proxies=()) as field:
        assert (await visit(field, "/apps/shop/")).status == 200
        assert (await visit(field, "/apps/shop/", x_forwarded_for=OFFICE)).status == 403
        for via in (Via.GATEWAY, Via.EDGE):
            claims = {"x_freecloud_visitor": OFFICE, "x_forwarded_for": OFFICE}
            answer = await visit_from(field, Endpoints("http", (INSIDE, 1), via=via), "/apps/shop/", **claims)
            assert answer.status == 403
        assert (await visit_from(field, Endpoints("http", (f"::ffff:{OFFICE}", 1)), "/apps/shop/")).status == 200


async def test_a_websocket_and_a_tunnel_from_an_untrusted_gateway_need_the_password():
    async with guarded(PASSWORD) as field:
        fields = {name.title(): value for name, value in HANDSHAKE.items()}
        assert (await visit(field, "/apps/shop/", **fields)).status == 401
        tunnel = Endpoints("http", (INSIDE, 1), via=Via.GATEWAY)
        assert (await visit_from(field, tunnel, "/apps/shop/")).status == 401
        assert (await visit_from(field, tunnel, "/apps/shop/", authorization=basic("s:é"))).status == 200


async def test_only_the_meshs_own_challenges_and_page_checks_are_exempt():
    async def answer(name, token):
        return "proof" if token == "ours" else None

    async with guarded(PASSWORD) as field:
        field.ingress.set_names(replace(field.ingress.context.names, answer_challenge=answer))
        assert (await visit(field, "/.well-known/acme-challenge/ours", "shop.localhost")).body == b"proof"
        assert (await visit(field, "/.well-known/acme-challenge/../../x", "shop.localhost")).status == 401
        assert (await request_page(field.ingress, SHOP, "http://shop.localhost/")).head.status == 200


async def test_a_refused_visitor_wakes_nothing():
    woken = []

    async def wake(app):
        woken.append(app)

    async with guarded(PASSWORD) as field:
        field.ingress.wake_app = wake
        idle = AppRoute("shop", (), (), 0, scaling=Scaling(0, 1), http=Http(), guard=PASSWORD)
        field.ingress.set_routes(RouteTable({"shop": idle}))
        assert (await visit(field, "/apps/shop/")).status == 401
        assert (woken, field.ingress.demands.meters["shop"].begun) == ([], 0)


async def test_an_address_that_keeps_guessing_learns_nothing_more():
    async def status(visitor, password):
        return (await visit(field, "/apps/shop/", x_forwarded_for=visitor, authorization=basic(password))).status

    async with guarded(PASSWORD) as field:
        assert {await status(OUTSIDE, "outdated") for _ in range(2 * GUESSES_MAX)} == {401}
        assert {await status(OUTSIDE, number) for number in range(GUESSES_MAX - 1)} == {401}
        assert (await status(OUTSIDE, "s:é"), await status(OFFICE, "s:é")) == (429, 200)


def test_guesses_expire_and_are_bounded():
    guesses, visitor = Guesses(), Endpoints("http", (OUTSIDE, 1))
    for start in (0, GUESSES_S):
        assert guesses.wait_s(start, "shop", visitor) == 0
        for number in range(GUESSES_MAX):
            guesses.add(start, "shop", visitor, bytes([number]))
        assert (guesses.wait_s(start + 1, "shop", visitor), guesses.wait_s(start, "wiki", visitor)) == (59, 0)
    for number in range(GUESSERS_MAX):
        guesses.add(GUESSES_S, f"app-{number}", visitor, b"wrong")
    assert guesses.wait_s(GUESSES_S, "shop", visitor) == 0
