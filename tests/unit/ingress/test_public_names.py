"""The ingress under public names: domains, the TLS listener, the redirect to it, and ACME challenges."""

from __future__ import annotations

import ipaddress
import random
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from mesh.http.exchange import Exchange
from mesh.http.limits import HttpLimits
from mesh.http.messages import Endpoints
from scheduler.ingress.context import IngressConfig
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.public_names import PublicNames, https_location
from scheduler.ingress.routes import AppMatch, AppRoute, ReportedReplicas, RouteTable, build_routes
from tests.e2e.pebble import write_certificate
from tests.unit.http.client import ClientConnection, ClientResponse
from tests.unit.ingress.replicas import Answer, Field, Ports, table_of, target_of
from tests.unit.ingress.test_routes import APPS, A, assignment, report

SECURE, PLAIN = "secure.example.com", "plain.example.com"
CHALLENGE = "/.well-known/acme-challenge/"


async def tell_scheme(exchange: Exchange) -> None:
    await exchange.respond(200, [], exchange.request.header(b"x-forwarded-proto") or b"")


async def known_challenge(name: str, token: str) -> str | None:
    return "answer" if token == "ours" else None


@dataclass
class Site:
    field: Field
    https_port: int
    trust: ssl.SSLContext

    async def tls(self) -> trio.SSLStream[trio.SocketStream]:
        return await trio.open_ssl_over_tcp_stream(
            "127.0.0.1", self.https_port, ssl_context=self.trust, https_compatible=True
        )


@asynccontextmanager
async def site_of(folder: Path, answer: Answer = tell_scheme, **limits: Any) -> AsyncIterator[Site]:
    write_certificate(folder / "certificate", folder / "key")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "certificate", folder / "key")
    upstreams = Ports()
    ingress = Ingress(IngressConfig(http=HttpLimits(**limits)), upstreams, random.Random(7))
    plain, secure = [(await trio.open_tcp_listeners(0, host="127.0.0.1"))[0] for _ in range(2)]
    hosts = {SECURE: AppMatch("web", b"", has_https=True), PLAIN: AppMatch("web", b"")}
    ingress.set_names(PublicNames(hosts, ("apps.example.com",), 443, known_challenge))
    ingress.set_routes(table_of(target_of("web-1")))
    async with trio.open_nursery() as nursery:
        await nursery.start(ingress.run, [plain], {secure: context})
        field = Field(nursery, ingress, upstreams, plain.socket.getsockname()[1])
        await field.replica(target_of("web-1"), answer)
        yield Site(field, secure.socket.getsockname()[1], ssl.create_default_context(cafile=folder / "certificate"))
        nursery.cancel_scope.cancel()


async def send(
    client: ClientConnection, host: str, path: str = "/", method: str = "GET", **more: Any
) -> ClientResponse:
    return await client.request(method, path, host=host, deadline=trio.current_time() + 30, **more)


async def get(client: ClientConnection, host: str, path: str = "/", **more: Any) -> tuple[int, bytes]:
    """Return the status, and the Location header or else the body."""
    response = await send(client, host, path, **more)
    body = await response.read(1 << 20)
    return response.status, response.header(b"location") or body


async def test_plain_http_is_served_redirected_or_answered_by_name(tmp_path: Path) -> None:
    async with site_of(tmp_path) as site, ClientConnection(await site.field.connect()) as client:
        for _ in range(2):  # requests on a connection that is already open take the fast path
            assert await get(client, "Plain.Example.com.:80", "/apps/other/") == (200, b"http")
            assert await get(client, "web.apps.example.com") == (200, b"http")
            assert await get(client, "web.localhost") == (200, b"http")
            assert await get(client, SECURE, "/a?b=c") == (308, b"https://secure.example.com/a?b=c")
            assert (await get(client, SECURE, headers=[(b"x-forwarded-proto", b"https")]))[0] == 308
            for host in (SECURE, PLAIN):
                assert await get(client, host, CHALLENGE + "ours") == (200, b"answer")
                assert await get(client, host, CHALLENGE + "the-apps-own") == (200, b"http")
            assert (await get(client, "other.example.com"))[0] == 404


async def test_a_trusted_proxy_that_reports_https_is_not_redirected(tmp_path: Path) -> None:
    proxies = (ipaddress.ip_network("127.0.0.1"),)
    async with (
        site_of(tmp_path, trusted_proxies=proxies) as site,
        ClientConnection(await site.field.connect()) as client,
    ):
        for _ in range(2):
            assert await get(client, SECURE, headers=[(b"x-forwarded-proto", b"https")]) == (200, b"https")
            assert (await get(client, SECURE, headers=[(b"x-forwarded-proto", b"http")]))[0] == 308


@pytest.mark.parametrize(
    ("host", "http_port", "https_port", "location"),
    [
        (b"a.test:6781", 6781, 8443, b"https://a.test:8443/"),
        (b"a.test", 80, 8443, b"https://a.test:8443/"),
        (b"a.test", 8080, 8443, b"https://a.test/"),  # behind port forwarding
        (b"a.test:6781", 6781, 443, b"https://a.test/"),
    ],
)
def test_the_redirect_names_the_public_port(host: bytes, http_port: int, https_port: int, location: bytes) -> None:
    request: Any = SimpleNamespace(host=host, target=b"/")
    assert https_location(request, Endpoints(server=("127.0.0.1", http_port)), https_port) == location


async def test_bodies_stream_both_ways_over_tls(tmp_path: Path) -> None:
    upload, first_read = random.Random(1).randbytes(3_000_000), trio.Event()

    async def echo_in_two_parts(exchange: Exchange) -> None:
        body = b""
        while piece := await exchange.receive():
            body += piece
        await exchange.start(200, [], exchange.request.header(b"x-forwarded-proto") or b"")
        await first_read.wait()
        await exchange.finish(body)

    async with site_of(tmp_path, echo_in_two_parts) as site, ClientConnection(await site.tls()) as client:
        response = await send(client, SECURE, method="POST", body=upload)
        assert await client.next_piece(trio.current_time() + 30) == b"https"
        first_read.set()
        assert await response.read(len(upload)) == upload


async def test_a_websocket_is_relayed_over_tls(tmp_path: Path) -> None:
    async def echo(exchange: Exchange) -> None:
        accept = (b"sec-websocket-accept", b"s3pPLMBiTxaQ9kYGzzhZRbK+xOo=")  # the example of RFC 6455
        stream = await exchange.upgrade([(b"connection", b"Upgrade"), (b"upgrade", b"websocket"), accept])
        while piece := await stream.receive_some(1024):
            await stream.send_all(piece)

    async with site_of(tmp_path, echo) as site:
        stream = await site.tls()
        await stream.send_all(
            b"GET / HTTP/1.1\r\nhost: secure.example.com\r\nconnection: Upgrade\r\nupgrade: websocket\r\n"
            b"sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        )
        assert (await stream.receive_some(1024)).startswith(b"HTTP/1.1 101")
        for frame in (b"\x81\x82\0\0\0\0hi", b"\x81\x83\0\0\0\0bye"):
            await stream.send_all(frame)
            assert await stream.receive_some(1024) == frame
        await stream.aclose()


async def test_a_handshake_that_stalls_is_closed(tmp_path: Path) -> None:
    async with (
        site_of(tmp_path, head_time_s=0.1) as site,
        await trio.open_tcp_stream("127.0.0.1", site.https_port) as silent,
    ):
        assert await silent.receive_some() == b""
        assert site.field.ingress.http_statistics().timed_out == 1


async def test_a_worker_gets_a_404_that_says_so(tmp_path: Path) -> None:
    async with site_of(tmp_path) as site, ClientConnection(await site.field.connect()) as client:
        site.field.ingress.set_routes(RouteTable({"web": AppRoute("web", (), (), 0, is_worker=True)}))
        status, body = await get(client, "web.localhost")
        assert (status, b"app web is a worker" in body) == (404, True)


def test_an_app_that_becomes_a_worker_is_served_by_its_web_replicas_until_they_stop() -> None:
    apps = {"web": replace(APPS["web"], current=2)}
    placed = {"web-1": assignment("web-1", A), "web-2": replace(assignment("web-2", A), release=2)}
    nodes = {A: ReportedReplicas((report("web-1"), report("web-2")), False)}
    route = build_routes(apps, placed, nodes, {("web", 2)}).apps["web"]
    assert ([target.replica_id for target in route.ready], route.is_worker) == (["web-1"], True)
