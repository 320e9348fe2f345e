"""HTTP and WebSocket for the fuzzer.

A reader has quick ways (`read_whole`, `peek_with_body`, `receive_body`) beside the ordinary one. Each input goes both,
and has to come to the same: two parsers that differ are how requests are smuggled (attack 26).
"""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from daemon.web.validation import CONTAINERS_MAX, parse, schema
from mesh.errors import FreecloudError
from mesh.http.head import parse_request_head
from mesh.http.http1 import RequestReader, ResponseReader
from mesh.http.limits import HttpLimits
from mesh.http.messages import HttpRefused, PeerGone, Signal
from mesh.http.ws_handshake import accept_headers, handshake_fault, subprotocols
from mesh.http.wsframes import WebSocketMachine

LIMITS = HttpLimits(
    head_bytes_max=2048,
    request_line_bytes_max=1024,
    body_bytes_max=4096,
    fields_max=20,
    chunk_extension_bytes_max=32,
    chunk_extensions_total_bytes_max=64,
    trailer_bytes_max=64,
)


BODY_SCHEMA = schema(("name",), name="string", count="integer", on="boolean", words="string[]")
BODIES = (
    b'{"name": "x", "count": 1, "on": true, "words": ["a"]}',
    b'{"name": null}',
    b'{"name": "x", "words": [1]}',
    b'{"name": "x", "count": true}',
    b"[]",
    b"",
)
BRACKETS = (b"[" * (CONTAINERS_MAX + 1), b'{"name": "%b"}' % (b"[" * CONTAINERS_MAX))
BODY_WORDS = (b'"name":', b'"words":', b"null", b"[", b"{", b'"\\ud800"', b"1" * 20, b"1e999", b"\\")


def body(raw: bytes) -> None:
    with suppress(FreecloudError):
        parse(raw, BODY_SCHEMA)


class Reading:
    """What a reader makes of the pieces that follow a first message; before one it takes no quick way.

    Args:
        method: That the responses answer; "" for requests.
    """

    def __init__(self, method: str) -> None:
        self._method = method
        self._reader = reader = ResponseReader(LIMITS) if method else RequestReader(LIMITS)
        self._next_head: Callable[[], object] = (
            partial(reader.next_response, method) if isinstance(reader, ResponseReader) else reader.next_request
        )
        reader.receive(b"HTTP/1.1 204\r\n\r\n" if method else b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        self._next_head()
        self._in_body = False
        self._told: list[Any] = []

    def of(self, pieces: list[bytes], take: Callable[[Reading, bytes], None]) -> list[Any]:
        """Each head and its body, and last the refusal, if there is one; that is final."""
        try:
            for piece in pieces:
                take(self, piece)
        except (HttpRefused, PeerGone) as error:
            self._told.append(error.args)
            with suppress(type(error)):
                found = self._reader.next_body() if self._in_body else self._next_head()
                raise AssertionError(f"{found!r} after a refusal") from error
        return self._told

    def ordinarily(self, piece: bytes) -> None:
        self._reader.receive(piece)
        self._read_on()

    def quickly(self, piece: bytes) -> None:
        whole = None if self._method == "HEAD" else self._reader.read_whole(piece)
        if whole is None and isinstance(self._reader, RequestReader):
            whole = self._reader.peek_with_body(piece)
            if whole is not None and len(whole[1]) > LIMITS.body_bytes_max // 2:  # as the fast path does for an app
                whole = None
        if whole is not None:
            self._told += whole if isinstance(whole, tuple) else (whole, b"")
            return
        if passed := self._reader.receive_body(piece):
            self._told[-1] += passed
        self._read_on()

    def _read_on(self) -> None:
        reader = self._reader
        while self._in_body or reader.unread or reader.ended:
            found = reader.next_body() if self._in_body else self._next_head()
            if found is Signal.END:
                self._in_body = False
            elif isinstance(found, Signal):
                return
            elif isinstance(found, bytes):
                self._told[-1] += found
            else:
                self._told += (found, b"")
                self._in_body = True
                if isinstance(reader, RequestReader):
                    reader.limit_body(LIMITS.body_bytes_max // 2, "")  # as the ingress does for an app


def _both_ways(raw: bytes, method: str) -> None:
    """Its length says how it arrives: whole, in halves, or cut behind its first head."""
    cut = (0, len(raw) // 2, raw.find(b"\r\n\r\n") + 4)[len(raw) % 3]
    pieces = [*filter(None, (raw[:cut], raw[cut:])), b""]
    assert Reading(method).of(pieces, Reading.quickly) == Reading(method).of(pieces, Reading.ordinarily)


def requests(raw: bytes) -> None:
    _both_ways(raw, "")


def responses(raw: bytes) -> None:
    _both_ways(raw[1:], "HEAD" if raw[:1] == b"H" else "GET")


def with_other_lines(raw: bytes, rng: random.Random) -> bytes:
    """A field more, or an end that is a little off: most changes of bytes are refused before the two ways part."""
    if rng.random() < 0.5:
        raw = rng.choice(RESPONSES if raw[1:].startswith(b"HTTP/") else REQUESTS)
    lines = raw.split(b"\r\n")
    for _ in range(rng.randint(0, 2)):
        lines.insert(rng.randint(1, len(lines)), rng.choice((*FIELDS[:6], b"X: y", b"X: yz", b"X: xyz")))
    return b"\r\n".join(lines)[: rng.choice((None, None, -1))] + rng.choice((b"", b"", b"G", b"\r\n", raw))


def _handshake(head: bytes) -> None:
    try:
        request = parse_request_head(head.partition(b"\r\n\r\n")[0] + b"\r\n\r\n", LIMITS)
    except HttpRefused:
        return
    if not handshake_fault(request):
        assert accept_headers(request) and all(subprotocols(request))


TURNS_MAX = 32
"""A node serves others between two of them: what costs it something is one turn, and not their sum."""


def websocket(raw: bytes) -> None:
    """Frames; or an opening handshake, if it begins like one."""
    if raw.startswith((b"GET ", b"PUT ")):
        _handshake(raw)
        return
    machine = WebSocketMachine(200)
    for piece in (raw[: len(raw) // 2], raw[len(raw) // 2 :], b""):
        if piece:
            machine.receive(piece)
        for _ in range(TURNS_MAX):
            machine.resume()
            if not machine.is_paused:
                break
        machine.take_received()
        machine.take_outgoing()
    machine.receive(b"")


FIELDS = (
    *(b"Host: ", b"Content-Length: 3", b"Transfer-Encoding: chunked", b"Connection: close, upgrade", b"Upgrade: x"),
    *(b"Expect: 100-continue", b"\r\n", b"\r\n\r\n", b"HTTP/1.1", b"HTTP/1.0", b"0\r\n\r\n", b"3;x=y\r\nabc\r\n"),
    *(b"OPTIONS * ", b"http://x/", b"CONNECT", b"[::1]:80", b"%2f", b"?", b" 204 ", b" 101 ", b" 304 "),
)
REQUESTS = (
    b"GET /a?b=c HTTP/1.1\r\nHost: web.localhost:80\r\nAccept: */*\r\n\r\n",
    b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabcGET / HTTP/1.0\r\n\r\n",
    b"OPTIONS * HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\n\r\n",
    b"GET http://x/a HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
    b"GET http://x HTTP/1.0\r\n\r\n",
    b"PUT / HTTP/1.1\r\nHost: [::1]\r\nTransfer-Encoding: chunked\r\n\r\n3;a=b\r\nabc\r\n0\r\nX: y\r\n\r\n",
    # What is refused, each for a reason of its own.
    b"CONNECT x:80 HTTP/1.1\r\nHost: x\r\n\r\n",
    b"GET / HTTP/2.0\r\nHost: x\r\n\r\n",
    b"GET * HTTP/1.1\r\nHost: x\r\n\r\n",
    b'GET /" HTTP/1.1\r\nHost: x\r\n\r\n',
    b"GET / HTTP/1.1\r\nHost: x\r\nX: a\nb\r\n\r\n",
    b"GET / HTTP/1.1\r\nHost: x\r\nX: a\0b\r\n\r\n",
    b"GET / HTTP/1.1\r\nHost: x\r\n folded\r\n\r\n",
    b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3000\r\n\r\na",
    b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1, 1\r\n\r\na",
    b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999999999999\r\n\r\na",
    b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    b"POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
)
RESPONSES = (
    b"GHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3;a=b\r\nabc\r\n0\r\nX: y\r\n\r\n",
    b"GHTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc",
    b"GHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
    b"GHTTP/1.0 200\r\nConnection: keep-alive\r\n\r\nabc",
    b"GHTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
)
HANDSHAKE = (
    b" / HTTP/1.1\r\nHost: x\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
    b"Sec-WebSocket-Protocol: a, b"
)
CONVERSATIONS = (
    b"GET" + HANDSHAKE,
    b"PUT" + HANDSHAKE,
    b"\x81\x85\0\0\0\0hello\x89\x80\0\0\0\0\x88\x82\0\0\0\0\x03\xe8",
    b"\x01\x83\0\0\0\0abc\x80\x83\0\0\0\0def\x82\xfe\0\xc9\0\0\0\0",
)
