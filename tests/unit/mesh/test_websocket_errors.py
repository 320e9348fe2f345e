"""What a dial reports when a proxy or edge misbehaves. The servers are doubles on loopback."""

from __future__ import annotations

import base64
import re
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio
import trio.testing

from mesh.errors import UnreachableError
from mesh.http.server import HttpServer
from mesh.http.ws_handshake import accept_value
from mesh.names import MeshId
from mesh.peers.join import join
from mesh.security.identity import create_identity
from mesh.security.invite import InvitePin, InviteToken
from mesh.transports import ws_client
from mesh.transports.dial import GatewayNotReadyError, dial_any
from mesh.transports.websocket import accept_websocket
from tests.e2e.edges import Authority
from tests.unit.mesh.test_admission import profile_of

Script = Callable[[trio.abc.Stream], Awaitable[None]]

BEHIND_PROXY = "192.0.2.1"  # only ever named to the proxy double
LOGIN_PAGE = b"<html><head><title>Hotel \x1b[2J\r\nWi-Fi</title></head></html>"
PASSWORD = "s3cr@t"


@pytest.fixture(autouse=True)
def _no_proxy_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.lower(), raising=False)


@pytest.fixture
def authority(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Authority:
    made = Authority(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(made.path))
    return made


@asynccontextmanager
async def serving(script: Script) -> AsyncIterator[str]:
    async def handle(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            await script(stream)

    async with trio.open_nursery() as nursery:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, handle, listeners)
        yield f"127.0.0.1:{listeners[0].socket.getsockname()[1]}"
        nursery.cancel_scope.cancel()


def response(status: int, body: bytes = b"", *headers: str) -> bytes:
    return "\r\n".join([f"HTTP/1.1 {status} X", *headers, f"Content-Length: {len(body)}", "", ""]).encode() + body


def replies(*answers: bytes) -> Script:
    async def script(stream: trio.abc.Stream) -> None:
        for answer in answers:
            await stream.receive_some()
            await stream.send_all(answer)

    return script


def upgrades(then: bytes, *headers: str) -> Script:
    async def script(stream: trio.abc.Stream) -> None:
        key = re.findall(rb"Key: (\S+)", await stream.receive_some())[0]
        accept = f"Sec-WebSocket-Accept: {accept_value(key).decode()}"
        await stream.send_all(response(101, b"", "Upgrade: websocket", "Connection: upgrade", accept, *headers) + then)

    return script


def secured(script: Script, authority: Authority, name: str) -> Script:
    pem = authority.path.with_name(f"{name}.pem")
    pem.write_bytes(authority.issue(name))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pem)
    return lambda stream: script(trio.SSLStream(stream, context, server_side=True))


async def stalls(stream: trio.abc.Stream) -> None:
    await trio.sleep_forever()


async def drips(stream: trio.abc.Stream) -> None:
    await stream.send_all(b"HTTP/1.1 200 OK\r\nPadding: ")
    while True:
        await stream.send_all(b"x")
        await trio.sleep(0.02)


async def failure(address: str) -> UnreachableError:
    with pytest.raises(UnreachableError) as failed:
        await dial_any(address)
    text = str(failed.value)
    assert text.isprintable() and len(text) < 600
    return failed.value


async def proxy_failure(script: Script, monkeypatch: pytest.MonkeyPatch, login: str = "me:s3cr%40t@") -> str:
    async with serving(script) as proxy:
        monkeypatch.setenv("HTTPS_PROXY", f"http://{login}{proxy}")
        text = str(await failure(f"wss://{BEHIND_PROXY}"))
    assert f"the proxy {proxy} (HTTPS_PROXY)" in text
    assert "s3cr" not in text and "bWU6" not in text
    return text


EDGE_FAULTS = {
    "login page": (replies(response(200, LOGIN_PAGE)), 'sent a web page titled "Hotel [2J Wi-Fi"'),
    "long title": (replies(response(200, b"<title>" + b"x" * 900 + b"</title>" + bytes(99_999))), 'xxx..."'),
    "redirect": (replies(response(302, b"", "Location: https://in.example/a?sid=1")), "to https://in.example/a (HTTP"),
    "login": (replies(response(401)), "denied access (HTTP 401 Unauthorized)"),
    "not found": (replies(response(404)), "HTTP 404 Not Found (check that the URL leads to the ingress port"),
    "no upgrade": (replies(response(426)), "proxy_set_header Upgrade $http_upgrade"),
    "nothing": (replies(b""), "closed the connection without a response"),
    "truncated": (replies(b"HTTP/1.1 101 Switching Pro"), "closed the connection in the middle of its response"),
    "not HTTP": (replies(b"SSH-2.0-OpenSSH\r\n\r\n"), "sent an invalid HTTP response"),
    "endless head": (replies(b"HTTP/1.1 200 OK\r\nA: " + b"x" * 40_000), "sent an invalid HTTP response"),
    "interim": (replies(b"HTTP/1.1 100 Continue\r\n\r\n" * 20), "too many interim responses"),
    "wrong accept": (replies(response(101, b"", "Upgrade: websocket")), "sent an invalid WebSocket handshake"),
    "compression": (upgrades(b"", "Sec-WebSocket-Extensions: permessage-deflate"), "extension that was not requested"),
}


@pytest.mark.parametrize("fault", EDGE_FAULTS)
async def test_an_edges_fault_is_named(fault: str) -> None:
    script, expected = EDGE_FAULTS[fault]
    async with serving(script) as edge:
        error = await failure(f"ws://{edge}")
    assert f"the edge {edge}" in error.why and expected in str(error)
    assert not isinstance(error, GatewayNotReadyError)


@pytest.mark.parametrize("status", [502, 503, 504])
async def test_an_edge_without_its_gateway_is_worth_another_attempt(status: int) -> None:
    async with serving(replies(response(status))) as edge:
        error = await failure(f"ws://{edge}")
    assert isinstance(error, GatewayNotReadyError)
    assert error.why.startswith(f"the edge {edge} cannot reach the gateway behind it (HTTP {status}")


async def test_a_gateways_own_refusal_is_quoted() -> None:
    body = b'{"title": "the member is not linked", "detail": "it is \\u001b[31moff"}'
    async with serving(replies(response(503, body, "Content-Type: application/problem+json"))) as edge:
        error = await failure(f"ws://{edge}")
    assert isinstance(error, GatewayNotReadyError)
    assert error.why.endswith('"the member is not linked: it is [31moff"')


@pytest.mark.parametrize("head", [b"HTTP/1.1\r\nHost: a", b"HTTP/1.0\r\nUpgrade: websocket\r\nConnection: upgrade"])
async def test_a_gateway_says_that_the_upgrade_did_not_arrive(head: bytes) -> None:
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with trio.open_nursery() as nursery:
        await nursery.start(HttpServer(accept_websocket).run, listeners)
        async with await trio.open_tcp_stream(*listeners[0].socket.getsockname()) as client:
            await client.send_all(b"GET /.freecloud/link " + head + b"\r\n\r\n")
            answer = await client.receive_some()
        nursery.cancel_scope.cancel()
    assert b" 426 " in answer and b"Upgrade and Connection headers" in answer


ECHO = b"<title>me:s3cr@t " + base64.b64encode(b"me:s3cr@t") + b"</title>"
TUNNEL = b"HTTP/1.0 200 Connection established\r\n\r\n"
PROXY_FAULTS = {
    "login page": (replies(response(200, LOGIN_PAGE, "Content-Type: text/html")), 'web page titled "Hotel [2J Wi-Fi"'),
    "page in the tunnel": (replies(TUNNEL, response(200, LOGIN_PAGE)), "did not respond with TLS"),
    "echoed password": (replies(response(511, ECHO)), 'titled "me:*** ***"'),
    "redirect": (replies(response(307, b"", "Location: http://in.example/")), "redirected the request to http://in."),
    "wrong password": (replies(response(407, b"", "Proxy-Authenticate: Basic")), "rejected the user name or password"),
    "NTLM": (replies(response(407, b"", "Proxy-Authenticate: NTLM")), "requires NTLM authentication"),
    "odd challenge": (replies(response(407, b"", "Proxy-Authenticate: \u00a0")), "authentication"),
    "forbidden": (replies(response(403)), f"does not allow CONNECT to {BEHIND_PROXY}:443 (HTTP 403 Forbidden)"),
    "no way on": (replies(response(503)), f"could not connect to {BEHIND_PROXY}:443"),
    "truncated": (replies(TUNNEL[:20]), "closed the connection in the middle of its response"),
    "truncated tunnel": (replies(TUNNEL, b"\x16\x03\x03"), "closed the connection during the TLS handshake"),
}


@pytest.mark.parametrize("fault", PROXY_FAULTS)
async def test_a_proxys_fault_is_named(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    script, expected = PROXY_FAULTS[fault]
    assert expected in await proxy_failure(script, monkeypatch)


async def test_a_proxy_that_wants_a_login_gets_a_hint(monkeypatch: pytest.MonkeyPatch) -> None:
    text = await proxy_failure(replies(response(407)), monkeypatch, login="")
    assert "requires a user name and password" in text and "HTTPS_PROXY=http://USER:PASSWORD@127.0.0.1" in text


@pytest.mark.parametrize(("script", "expected"), [(stalls, "did not respond"), (drips, "did not finish its response")])
def test_a_slow_server_is_given_up_on(script: Script, expected: str, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = trio.testing.MockClock()  # it stands still until the step in question, so that no earlier one times out

    async def slow(stream: trio.abc.Stream) -> None:
        await stream.receive_some()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(start_clock)
            with suppress(trio.BrokenResourceError):
                await script(stream)

    async def start_clock() -> None:
        await trio.testing.wait_all_tasks_blocked(0.01)
        clock.rate = 1

    async def main() -> None:
        monkeypatch.setattr(ws_client, "STEP_S", 0.4)
        assert f"{expected} within" in await proxy_failure(slow, monkeypatch)
        clock.rate = 0
        monkeypatch.setattr(ws_client, "URL_DIAL_S", 0.5)
        async with serving(slow) as edge:
            assert f"the edge {edge} {expected} within" in (await failure(f"ws://{edge}")).why

    trio.run(main, clock=clock)


async def test_the_edges_certificate_and_name_are_verified(authority: Authority, tmp_path: Path) -> None:
    (tmp_path / "other").mkdir()
    async with serving(secured(upgrades(b"\x82\x02hi"), authority, "127.0.0.1")) as edge:
        stream = await dial_any(f"wss://{edge}")
        assert await stream.receive_some(10) == b"hi"
        await stream.aclose()
    async with serving(secured(upgrades(b""), authority, "127.0.0.2")) as edge:
        assert (await failure(f"wss://{edge}")).why == f"the certificate of the edge {edge} is not valid for 127.0.0.1"
    async with serving(secured(upgrades(b""), Authority(tmp_path / "other"), "127.0.0.1")) as edge:
        error = await failure(f"wss://{edge}")
        assert f"the edge {edge} is not trusted" in error.why and "SSL_CERT_FILE" in error.hint


async def test_an_unusable_ca_file_is_named(authority: Authority) -> None:
    async with serving(stalls) as edge:
        authority.path.write_text("not a certificate")
        assert "(SSL_CERT_FILE): it holds no valid PEM certificate" in str(await failure(f"wss://{edge}"))
        authority.path.unlink()
        assert "(SSL_CERT_FILE): No such file or directory" in str(await failure(f"wss://{edge}"))


async def test_an_https_proxy_gets_the_login_and_carries_the_edges_tls(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    requests: list[bytes] = []

    async def tunnel(stream: trio.abc.Stream) -> None:
        requests.append(await stream.receive_some())
        await stream.send_all(TUNNEL)
        await secured(upgrades(b"\x82\x02hi"), authority, BEHIND_PROXY)(stream)

    async with serving(secured(tunnel, authority, "127.0.0.1")) as proxy:
        monkeypatch.setenv("HTTPS_PROXY", f"https://me:s3cr%40t@{proxy}")
        stream = await dial_any(f"wss://{BEHIND_PROXY}")
        assert await stream.receive_some(10) == b"hi"
        await stream.aclose()
    assert requests[0].startswith(f"CONNECT {BEHIND_PROXY}:443 HTTP/1.1\r\n".encode())
    assert b"Proxy-Authorization: Basic " + base64.b64encode(f"me:{PASSWORD}".encode()) in requests[0]


@pytest.mark.parametrize(
    ("frames", "expected"),
    [
        (b"\x82\x7f" + (1 << 40).to_bytes(8, "big") + b"hi", "was cut off"),
        (b"\x82\x02hi\x81\x01x", "delivered an invalid frame: unexpected text frame"),
        (b"\x82\x02hi<html>", "delivered an invalid frame"),
        (b"\x82\x02hi" + b"\x89\x00" * 1001, "more than 1000 frames in a row had no payload"),
    ],
    ids=["truncated", "text", "injected page", "endless pings"],
)
async def test_a_damaged_stream_names_the_edge_after_the_intact_bytes(frames: bytes, expected: str) -> None:
    async with serving(upgrades(frames)) as edge:
        stream = await dial_any(f"ws://{edge}")
        assert await stream.receive_some(10) == b"hi"
        with pytest.raises(trio.BrokenResourceError, match=f"the connection to the edge {edge} .*{expected}"):
            await stream.receive_some(10)
        await stream.aclose()


async def test_a_url_with_an_ipv6_zone_is_not_dialled() -> None:
    assert (await failure("wss://[::1%a b]")).why == "a URL cannot have an IPv6 zone"


@pytest.mark.parametrize(("then", "expected"), [(replies(b""), "was cut off"), (stalls, "the TLS handshake timed out")])
async def test_a_join_names_the_proxy_that_fails_after_the_upgrade(
    then: Script, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def tunnel(stream: trio.abc.Stream) -> None:
        for script in (replies(TUNNEL), upgrades(b""), then):
            await script(stream)

    joiner = create_identity(tmp_path / "joiner")
    token = InviteToken(MeshId("m" * 26), "t", bytes(16), (InvitePin(bytes(32), bytes(32), (f"ws://{BEHIND_PROXY}",)),))
    if then is stalls:
        monkeypatch.setattr("mesh.peers.join.HANDSHAKE_S", 0.1)
    async with serving(tunnel) as proxy:
        monkeypatch.setenv("HTTP_PROXY", proxy)
        with pytest.raises(UnreachableError, match=expected) as failed:
            await join(token, joiner, profile_of(joiner), deadline=trio.current_time() + 30)
    assert f"http://{BEHIND_PROXY} via the proxy {proxy} (HTTP_PROXY)" in failed.value.what
