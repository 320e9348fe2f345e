"""Opens a WebSocket to a node's public URL.

The steps, each with a time limit: connect, tunnel through any HTTP proxy, verify the TLS certificate, and upgrade.
"""

from __future__ import annotations

import base64
import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import trio

from mesh.errors import FreecloudError, UnreachableError
from mesh.http.http1 import ResponseReader
from mesh.http.limits import DEFAULT_LIMITS
from mesh.http.messages import HttpRefused, PeerGone, ResponseHead, Signal
from mesh.http.ws_handshake import accept_value
from mesh.security.tls import TlsStream
from mesh.transports.address import Address, parse_address, public_url_of
from mesh.transports.dial import URL_DIAL_S, GatewayNotReadyError
from mesh.transports.edge_tls import edge_context, explain_tls_failure
from mesh.transports.proxy_settings import Proxy, proxy_for
from mesh.transports.stream import RECEIVE_BYTES, Stream
from mesh.transports.tcp import dial_tcp
from mesh.transports.websocket import WebSocketStream
from mesh.transports.ws_refusals import PASS_UPGRADE, Cause, explain_edge_response, explain_proxy_response

STEP_S = 10.0
"""The timeout of each step: connecting, the proxy's response, a TLS handshake, and the rest of a started response."""

BODY_S, BODY_BYTES_MAX = 1.0, 16 * 1024
"""The time and size limits for reading an error response's body, which only adds detail to the message."""

INTERIM_RESPONSES_MAX = 8


async def dial_websocket(address: str) -> WebSocketStream:
    """Open a stream to the gateway at a `ws://` or `wss://` address, within `URL_DIAL_S`.

    Raises:
        GatewayNotReadyError: The edge responded that the gateway is not available now.
        UnreachableError: Any other failure. The error names the proxy or edge and what it did.
        UsageError: The address is invalid.
    """
    target = parse_address(address)
    if "%" in target.host:  # it would end up in the Host header and the name that the certificate must match
        raise UnreachableError(f"cannot connect to {address[:80]!r}", why="a URL cannot have an IPv6 zone")
    return await _Dial(target, public_url_of(address), proxy_for(target, os.environ)).run()


class _Dial:
    """One attempt to open a WebSocket."""

    def __init__(self, target: Address, url: str, proxy: Proxy | None) -> None:
        self._target = target
        self._url = url
        self._proxy = proxy
        self._host_port = Address("tcp", target.host, target.port).authority
        self._edge = f"the edge {target.authority}" + (f" (reached through {proxy})" if proxy else "")
        self._deadline = trio.current_time() + URL_DIAL_S

    async def run(self) -> WebSocketStream:
        stream = connection = await self._connect()
        try:
            if (proxy := self._proxy) is not None:
                if proxy.uses_tls:
                    stream = await self._secure(stream, str(proxy), proxy.host)
                await self._open_tunnel(stream, proxy)
            if self._target.scheme == "wss":
                stream = await self._secure(stream, self._edge, self._target.host)
            received = await self._upgrade(stream)
        except BaseException:
            with trio.CancelScope(shield=True):
                await connection.aclose()
            raise
        route = f"the connection to {self._edge}"
        return WebSocketStream(stream, is_client=True, try_send=stream.try_send, received=received, route=route)

    async def _connect(self) -> Stream:
        server = str(self._proxy or self._edge)
        with self._within(STEP_S, f"{server} did not accept the connection", self._connect_hint()):
            try:
                return await dial_tcp(self._proxy.address if self._proxy else self._host_port)
            except UnreachableError as error:
                raise self._error(Cause(f"{server} is unreachable: {error.why}", self._connect_hint())) from error

    def _connect_hint(self) -> str:
        variable = "HTTPS_PROXY" if self._target.scheme == "wss" else "HTTP_PROXY"
        return f"check {self._proxy.variable}" if self._proxy else f"if this network needs a proxy, set {variable}"

    async def _secure(self, stream: Stream, server: str, host: str) -> Stream:
        tls = TlsStream(stream, await edge_context(), server_side=False, host=host.removesuffix("."))
        with self._within(STEP_S, f"{server} did not complete the TLS handshake"):
            try:
                await tls.handshake()
            except FreecloudError as error:
                raise self._error(explain_tls_failure(error.__cause__, server, host)) from error
        return tls

    async def _open_tunnel(self, stream: Stream, proxy: Proxy) -> None:
        lines = [f"CONNECT {self._host_port} HTTP/1.1", f"Host: {self._host_port}"]
        if proxy.credentials:
            lines.append(f"Proxy-Authorization: {proxy.authorization.decode()}")
        reader = ResponseReader(DEFAULT_LIMITS)
        head = await self._request(stream, reader, lines, str(proxy), STEP_S)
        is_page = (head.header(b"content-type") or b"").lower().startswith(b"text/html") and head.content_length > 0
        if not 200 <= head.status < 300 or is_page or reader.unread:
            raise self._error(explain_proxy_response(head, await _read_body(stream, reader), proxy, self._host_port))

    async def _upgrade(self, stream: Stream) -> bytes:
        """Send the upgrade request and return the bytes that followed the response."""
        key = base64.b64encode(secrets.token_bytes(16))
        lines = [
            f"GET {self._target.path} HTTP/1.1",
            f"Host: {self._target.authority}",
            "Upgrade: websocket",
            "Connection: Upgrade",
            f"Sec-WebSocket-Key: {key.decode()}",
            "Sec-WebSocket-Version: 13",
        ]
        reader = ResponseReader(DEFAULT_LIMITS)
        head = await self._request(stream, reader, lines, self._edge, self._deadline - trio.current_time())
        if head.status != 101:
            raise self._error(explain_edge_response(head, await _read_body(stream, reader), self._edge, self._proxy))
        if head.upgrade != b"websocket" or head.header(b"sec-websocket-accept") != accept_value(key):
            raise self._error(Cause(f"{self._edge} sent an invalid WebSocket handshake", PASS_UPGRADE))
        if head.header(b"sec-websocket-extensions"):
            raise self._error(Cause(f"{self._edge} turned on a WebSocket extension that was not requested"))
        return reader.take_rest()

    async def _request(
        self, stream: Stream, reader: ResponseReader, lines: list[str], server: str, wait_s: float
    ) -> ResponseHead:
        """Send a request and read the head of its response, which must begin within `wait_s`."""
        try:
            with self._within(wait_s, f"{server} did not respond"):
                await stream.send_all("\r\n".join([*lines, "User-Agent: freecloud", "", ""]).encode())
                reader.receive(await stream.receive_some(RECEIVE_BYTES))
            if reader.ended:
                raise self._error(Cause(f"{server} closed the connection without a response"))
            with self._within(STEP_S, f"{server} did not finish its response"):
                return await _read_head(stream, reader)
        except HttpRefused as error:
            raise self._error(Cause(f"{server} sent an invalid HTTP response: {error.what}")) from error
        except PeerGone as error:
            raise self._error(Cause(f"{server} closed the connection in the middle of its response")) from error
        except trio.BrokenResourceError as error:
            raise self._error(Cause(f"{server} closed the connection without a complete response: {error}")) from error

    @contextmanager
    def _within(self, seconds: float, failure: str, hint: str = "") -> Iterator[None]:
        with trio.move_on_at(min(self._deadline, trio.current_time() + seconds)) as scope:
            yield
        if scope.cancelled_caught:
            raise self._error(Cause(f"{failure} within {seconds:.0f} s", hint))

    def _error(self, cause: Cause) -> UnreachableError:
        kind = GatewayNotReadyError if cause.is_temporary else UnreachableError
        return kind(f"cannot connect to {self._url}", why=cause.why, hint=cause.hint)


async def _read_head(stream: Stream, reader: ResponseReader) -> ResponseHead:
    for _ in range(INTERIM_RESPONSES_MAX + 1):
        # CONNECT is read as GET too, so that the body of an error page is available.
        while (head := reader.next_response("GET")) is Signal.NEED_DATA:
            reader.receive(await stream.receive_some(RECEIVE_BYTES))
        if not isinstance(head, ResponseHead):
            raise PeerGone("the connection closed before the response")
        if head.status >= 200 or head.status == 101:
            return head
    raise HttpRefused("too many interim responses")


async def _read_body(stream: Stream, reader: ResponseReader) -> bytes:
    """Read as much of an error response's body as arrives promptly. Its status is reported whatever happens here."""
    body = b""
    with trio.move_on_after(BODY_S), suppress(HttpRefused, PeerGone, trio.BrokenResourceError):
        while len(body) < BODY_BYTES_MAX and (data := reader.next_body()) is not Signal.END:
            if isinstance(data, bytes):
                body += data
            else:
                reader.receive(await stream.receive_some(RECEIVE_BYTES))
    return body[:BODY_BYTES_MAX]
