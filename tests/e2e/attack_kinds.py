"""The attacks on one connection, and the responses that each records. `attackers` runs many of them at once."""

from __future__ import annotations

import gzip
import io
import json
import os
import re
import socket
import ssl
import struct
import tarfile
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache

import trio

STATUS = re.compile(rb"HTTP/1\.1 (\d{3})")
CODE = re.compile(rb'"code": ?"([a-z.-]+)"')

UPGRADE = (
    b"Connection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)
PONG = b"\x8a\x80\0\0\0\0"
CHUNK = b"10000\r\n" + b"x" * 65536 + b"\r\n"
HALF_A_HELLO = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(32)
"""A TLS record of 512 bytes with a ClientHello, up to its random (RFC 8446 section 4.1.2)."""

RESET = struct.pack("ii", 1, 0)
"""As SO_LINGER: or the kernel would go on with an attack long after its process has ended."""

ESTABLISHED = b"\x01"

ARRIVED, CLOSED, DROPPED, HELD_BACK = "arrived", "closed", "dropped", "held back"
"""In a tally, beside the answers: has connected; was closed without a word; has lost an open WebSocket; has to wait."""


@dataclass(slots=True)
class Attacker:
    """One of them, over all its connections. The tally is everybody's, and counts each attacker once for each thing."""

    fields: bytes  # that lead to the app, or into the API
    tally: Counter[str]
    noted: set[str]

    def note(self, what: str) -> None:
        if what not in self.noted:
            self.noted.add(what)
            self.tally[what] += 1

    async def hear(self, stream: trio.SocketStream) -> str:
        """Note the next answer, by its error's code or else its status; or the connection's end."""
        answer = await stream.receive_some(4096)
        found = STATUS.match(answer)
        if found and found[1] != b"101":
            while not (code := CODE.search(answer)) and (more := await stream.receive_some(4096)):
                answer += more
            found = code or found
        told = found[1].decode() if found else CLOSED
        self.note(told)
        return told


Act = Callable[[trio.SocketStream, Attacker], Awaitable[None]]


async def slow_loris(stream: trio.SocketStream, attacker: Attacker) -> None:
    """A head that never ends, a byte at a time."""
    await stream.send_all(b"GET / HTTP/1.1\r\n" + attacker.fields + b"X: ")
    while True:
        with trio.move_on_after(1.0):
            await attacker.hear(stream)
            return
        await stream.send_all(b"x")


async def giant_head(stream: trio.SocketStream, attacker: Attacker) -> None:
    await stream.send_all(b"GET / HTTP/1.1\r\n" + attacker.fields + b"X: " + b"x" * 100_000)
    await attacker.hear(stream)


async def endless_body(stream: trio.SocketStream, attacker: Attacker) -> None:
    """A body without an end, as fast as it is taken, to an app or a method that reads it."""
    await stream.send_all(b"POST /v1/apps/check HTTP/1.1\r\n" + attacker.fields + b"Transfer-Encoding: chunked\r\n\r\n")
    with suppress(trio.BrokenResourceError):
        while True:
            await stream.send_all(CHUNK)
    await attacker.hear(stream)


async def absent_body(stream: trio.SocketStream, attacker: Attacker) -> None:
    """A large body is announced, and never comes."""
    await stream.send_all(b"POST /v1/apps/check HTTP/1.1\r\n" + attacker.fields + b"Content-Length: 1000000\r\n\r\n")
    await attacker.hear(stream)


async def idle(stream: trio.SocketStream, attacker: Attacker) -> None:
    await attacker.hear(stream)


async def half_open(stream: trio.SocketStream, attacker: Attacker) -> None:
    await stream.send_all(HALF_A_HELLO)
    await attacker.hear(stream)


async def deaf(stream: trio.SocketStream, attacker: Attacker) -> None:
    """Asks and asks, and never reads an answer."""
    requests = (b"GET /nothing HTTP/1.1\r\n" + attacker.fields + b"\r\n") * 1000
    while True:
        await stream.send_all(requests)


async def mute_websocket(stream: trio.SocketStream, attacker: Attacker, sign_of_life: bytes = PONG) -> None:
    """Opens a WebSocket, and reads nothing of it."""
    await stream.send_all(b"GET /v1/events HTTP/1.1\r\n" + attacker.fields + UPGRADE)
    if await attacker.hear(stream) == "101":
        with suppress(trio.BrokenResourceError):
            while stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) == ESTABLISHED:
                await stream.send_all(sign_of_life)
                await trio.sleep(1.0)
        attacker.note(DROPPED)


async def mute_listener(stream: trio.SocketStream, attacker: Attacker) -> None:
    """The same without a sign of life: a node's events are too few to fill a connection, so its pings have to tell."""
    await mute_websocket(stream, attacker, b"")


async def guess(stream: trio.SocketStream, attacker: Attacker) -> None:
    """Wrong tokens, as fast as they are answered."""
    while True:
        await stream.send_all(b"GET /v1/status HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer fct_0_0_0\r\n\r\n")
        if await attacker.hear(stream) == CLOSED:
            return


def asks(line: bytes, rest: Callable[[], bytes] = lambda: b"\r\n") -> Act:
    """One request with this method and target; `rest` makes what follows the attacker's own fields."""

    async def act(stream: trio.SocketStream, attacker: Attacker) -> None:
        with suppress(trio.BrokenResourceError):  # the refusal may come before all is said
            await stream.send_all(line + b" HTTP/1.1\r\n" + attacker.fields + b"Connection: close\r\n" + rest())
        await attacker.hear(stream)

    return act


def with_body(body: bytes) -> bytes:
    return b"Content-Length: %d\r\n\r\n%b" % (len(body), body)


def with_json(**document: object) -> bytes:
    return with_body(json.dumps(document).encode())


CHECK = b"POST /v1/apps/check"
CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"

long_line = asks(b"GET /" + b"x" * 9000)
many_fields = asks(b"GET /", lambda: b"X: x\r\n" * 101 + b"\r\n")
long_extension = asks(CHECK, lambda: CHUNKED + b"1;" + b"x" * 300 + b"\r\nx\r\n")
long_trailer = asks(CHECK, lambda: CHUNKED + b"0\r\nX: " + b"x" * 9000 + b"\r\n\r\n")
huge_source = asks(b"POST /v1/bundles", lambda: b"Content-Length: 1000000000\r\n\r\n")
large_secret = asks(b"PUT /v1/secrets/LARGE", lambda: with_json(value="x" * 70_000))
endless_invite = asks(b"POST /v1/invites", lambda: with_json(uses=1_000_000, life_ms=60_000))
another_token = asks(b"POST /v1/tokens", lambda: with_json(name=os.urandom(8).hex(), scopes=["read"], life_ms=600_000))
follower = asks(b"GET /v1/events?follow=1")
never_answered = asks(b"GET /never")


async def another_secret(stream: trio.SocketStream, attacker: Attacker) -> None:
    await asks(b"PUT /v1/secrets/S" + os.urandom(8).hex().encode(), lambda: with_json(value="x"))(stream, attacker)


async def trickle(stream: trio.SocketStream, attacker: Attacker) -> None:
    """A body that never pauses for long, and never gets anywhere."""
    await stream.send_all(CHECK + b" HTTP/1.1\r\n" + attacker.fields + b"Content-Length: 60000\r\n\r\n")
    while True:
        with trio.move_on_after(0.5):
            await attacker.hear(stream)
            return
        await stream.send_all(b"x")


class TlsClient:
    """A TLS connection with the parts of `trio.SocketStream` that the attacks use. Reads may be cancelled."""

    def __init__(self, plain: trio.SocketStream, context: ssl.SSLContext, host: str) -> None:
        self._plain, self._incoming, self._outgoing = plain, ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
        self.socket, self.getsockopt, self.setsockopt = plain.socket, plain.getsockopt, plain.setsockopt

    async def shake_hands(self) -> None:
        while True:
            with suppress(ssl.SSLWantReadError):
                self._tls.do_handshake()
                break
            await self.send_all(b"")
            if not self._incoming.write(await self._plain.receive_some()):
                raise trio.BrokenResourceError
        await self.send_all(b"")

    def encrypt(self, data: bytes) -> bytes:
        while data:
            data = data[self._tls.write(data) :]
        return self._outgoing.read()

    async def send_all(self, data: bytes) -> None:
        await self._plain.send_all(self.encrypt(data))

    async def receive_some(self, max_bytes: int = 65536) -> bytes:
        while True:
            with suppress(ssl.SSLWantReadError):
                return self._tls.read(max_bytes)
            if not self._incoming.write(await self._plain.receive_some()):
                return b""


async def flood(stream: trio.SocketStream | TlsClient, attacker: Attacker, block: bytes) -> None:
    """Again and again; it is noted when the server has taken nothing of it for two seconds."""
    while True:
        rest = memoryview(stream.encrypt(block) if isinstance(stream, TlsClient) else block)
        while rest:
            with trio.move_on_after(2.0) as waiting:
                try:
                    rest = rest[await stream.socket.send(rest) :]
                except OSError as error:
                    raise trio.BrokenResourceError from error
            if waiting.cancelled_caught:
                attacker.note(HELD_BACK)


async def crumbs(stream: trio.SocketStream, attacker: Attacker) -> None:
    """A body in chunks of one byte, as fast as they are taken."""
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
    await stream.send_all(CHECK + b" HTTP/1.1\r\n" + attacker.fields + CHUNKED)
    await flood(stream, attacker, b"1\r\nx\r\n" * 10_000)


async def pongs(stream: trio.SocketStream, attacker: Attacker) -> None:
    """The smallest frames of a WebSocket, as fast as they are taken."""
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
    await stream.send_all(b"GET /v1/events HTTP/1.1\r\n" + attacker.fields + UPGRADE)
    if await attacker.hear(stream) == "101":
        await flood(stream, attacker, PONG * 10_000)


async def writes(stream: trio.SocketStream, attacker: Attacker) -> None:
    """Changes of the ledger, each as soon as the last is answered."""
    while True:
        await stream.send_all(b"PUT /v1/secrets/S HTTP/1.1\r\n" + attacker.fields + with_json(value="x"))
        answer = await stream.receive_some()
        attacker.note(found[1].decode() if (found := CODE.search(answer)) else "200" if answer else CLOSED)


async def stays(stream: trio.SocketStream, attacker: Attacker) -> None:
    """One good request, so that the connection is kept; then nothing."""
    await stream.send_all(b"GET /v1/jobs HTTP/1.1\r\n" + attacker.fields + b"\r\n")
    while await stream.receive_some():
        continue
    attacker.note(CLOSED)


async def giant_message(stream: trio.SocketStream, attacker: Attacker) -> None:
    """On a WebSocket."""
    await stream.send_all(b"GET /v1/events HTTP/1.1\r\n" + attacker.fields + UPGRADE)
    if await attacker.hear(stream) == "101":
        with suppress(trio.BrokenResourceError):
            await stream.send_all(b"\x82\xff" + (1 << 30).to_bytes(8) + bytes(4 + (1 << 20) + 1))
            while await stream.receive_some():
                continue
        attacker.note(DROPPED)


async def quiet_websocket(stream: trio.SocketStream, attacker: Attacker) -> None:
    """To an app that has nothing to say either."""
    await stream.send_all(b"GET /quiet HTTP/1.1\r\n" + attacker.fields + UPGRADE)
    if await attacker.hear(stream) == "101" and not await stream.receive_some():
        attacker.note(DROPPED)


@cache
def archive(files: int, size_bytes: int, *, is_noise: bool) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for number in range(files):
            entry = tarfile.TarInfo(str(number))
            entry.size = size_bytes
            noise = os.urandom(size_bytes // 50) if is_noise else b""
            tar.addfile(entry, io.BytesIO(noise.ljust(size_bytes, b"\0")))
    return gzip.compress(packed.getvalue())


def deploys(files: int, size_bytes: int, *, is_noise: bool = False) -> Act:
    """A source of so many files of zeros; with some noise in them it is no bomb by its ratio."""

    async def act(stream: trio.SocketStream, attacker: Attacker) -> None:
        body = with_body(archive(files, size_bytes, is_noise=is_noise))
        await stream.send_all(b"POST /v1/bundles HTTP/1.1\r\n" + attacker.fields + body)
        answer = b""
        while not (bundle := re.search(rb'"bundle": ?"(\w+)"', answer)):
            answer += (more := await stream.receive_some())
            if not more or CODE.search(answer):
                attacker.note(found[1].decode() if (found := CODE.search(answer)) else CLOSED)
                return
        wanted = with_json(manifest="name: bomb\nsource: .\ncommand: x", bundle=bundle[1].decode())
        await asks(b"POST /v1/apps", lambda: wanted)(stream, attacker)

    return act
