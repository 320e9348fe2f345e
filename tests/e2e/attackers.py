"""Clients that mean harm, from two hundred addresses: `python -m tests.e2e.attackers KIND DOOR HOST:PORT`.

The first line of its input is a stolen API token. It answers each further line with its tally, and ends with its input.
"""

from __future__ import annotations

import json
import re
import socket
import subprocess
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import trio

from mesh.descriptors import raise_limit

ADDRESSES = tuple(f"127.{1 + number // 100}.{1 + number % 100}.1" for number in range(200))
APP = "victim"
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

ESTABLISHED = b"\x01"
CONNECTING_MAX = 256
"""More at once would overrun the listener's queue, and be connected only in their own opinion."""

ARRIVED, CLOSED, DROPPED = "arrived", "closed", "dropped"
"""In a tally, beside the answers: has connected; was closed without a word; has lost a WebSocket that was open."""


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


@dataclass(frozen=True, slots=True)
class Attack:
    """One kind at one door.

    Args:
        at_once: What they meet as soon as the attack is what it is meant to be.
        at_last: What they meet at the limit that it is aimed at.
        besides: What else they may meet.
    """

    kind: str
    door: str
    connections: int
    act: Callable[[trio.SocketStream, Attacker], Awaitable[None]]
    at_once: str
    at_last: str
    besides: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.connections} {self.kind} at the {self.door} port"

    def is_under_way(self, tally: Counter[str]) -> bool:
        return tally[ARRIVED] == self.connections and tally[self.at_once] > 0

    def unexpected(self, tally: Counter[str]) -> set[str]:
        """What they have met that shows the attack to have missed its aim."""
        return tally.keys() - {ARRIVED, CLOSED, self.at_once, self.at_last, *self.besides}


BOTH = ("http", "ingress")
ATTACKS = (
    *(Attack("idle", door, 10_000, idle, ARRIVED, CLOSED) for door in BOTH),
    Attack("half-open", "mesh", 1000, half_open, CLOSED, CLOSED),
    *(Attack("slow-loris", door, 400, slow_loris, ARRIVED, "limit.head-time") for door in BOTH),
    *(Attack("giant-heads", door, 200, giant_head, "limit.head", "limit.head") for door in BOTH),
    Attack("endless-bodies", "http", 200, endless_body, "limit.body", "limit.body"),
    Attack("endless-bodies", "ingress", 200, endless_body, ARRIVED, "limit.body", ("limit.uploads",)),
    Attack("absent-bodies", "http", 200, absent_body, ARRIVED, "limit.body-time"),
    Attack("absent-bodies", "ingress", 200, absent_body, "limit.uploads", "limit.uploads", ("limit.body-time",)),
    Attack("mute-websockets", "http", 200, mute_listener, "101", DROPPED, ("refused",)),
    Attack("mute-websockets", "ingress", 200, mute_websocket, "101", DROPPED, ("ingress.busy",)),
    Attack("guesses", "http", 200, guess, ARRIVED, "limit.auth-failures", ("token",)),
    *(Attack("deaf", door, 200, deaf, ARRIVED, ARRIVED) for door in BOTH),
)


async def run(attack: Attack, host: str, port: int, token: str) -> None:
    tally: Counter[str] = Counter()
    connecting = trio.Semaphore(CONNECTING_MAX)
    fields = f"Host: localhost\r\nAuthorization: Bearer {token}" if attack.door == "http" else f"Host: {APP}.localhost"

    async def again_and_again(source: str) -> None:
        """Whoever is thrown out comes back."""
        attacker = Attacker(fields.encode() + b"\r\n", tally, set())
        while True:
            with trio.socket.socket() as sock:
                async with connecting:
                    await sock.bind((source, 0))
                    with suppress(ConnectionResetError):  # it is met again below
                        await sock.connect((host, port))
                attacker.note(ARRIVED)
                try:
                    await attack.act(trio.SocketStream(sock), attacker)
                except trio.BrokenResourceError:
                    attacker.note(CLOSED)
            await trio.sleep(0.01)

    async with trio.open_nursery() as nursery:
        for number in range(attack.connections):
            nursery.start_soon(again_and_again, ADDRESSES[number % len(ADDRESSES)])
        while await trio.to_thread.run_sync(sys.stdin.readline):
            print(json.dumps(tally), flush=True)
        nursery.cancel_scope.cancel()


@contextmanager
def attacked(
    attack: Attack, address: str, token: str, *, prefix: tuple[str, ...] = ()
) -> Iterator[Callable[[], Counter[str]]]:
    """This address is attacked by a process of its own; gives a way to ask for its tally.

    Args:
        prefix: What runs it, where it is to have a processor for itself.
    """
    command = [*prefix, sys.executable, "-m", __name__, attack.kind, attack.door, address]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def tally() -> Counter[str]:
            assert process.stdout is not None
            print(file=process.stdin, flush=True)
            line = process.stdout.readline()
            assert line, "the attackers have ended"
            return Counter(json.loads(line))

        try:
            print(token, file=process.stdin, flush=True)
            yield tally
        finally:
            process.kill()


if __name__ == "__main__":
    raise_limit()
    (chosen,) = (each for each in ATTACKS if [each.kind, each.door] == sys.argv[1:3])
    where, _, at = sys.argv[3].rpartition(":")
    trio.run(run, chosen, where, int(at), input())
