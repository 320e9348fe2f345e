"""Clients that mean harm, from two hundred addresses: `python -m tests.e2e.attackers KIND DOOR HOST:PORT`.

The first line of its input is a stolen API token. It answers each further line with its tally, and ends with its input.
"""

from __future__ import annotations

import json
import ssl
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from typing import Any

import trio

from mesh.loop.descriptors import raise_limit
from tests.e2e import attack_kinds
from tests.e2e.attack_kinds import ARRIVED, CLOSED, DROPPED, HELD_BACK, Act, Attacker, TlsClient

ADDRESSES = tuple(f"127.{1 + number // 100}.{1 + number % 100}.1" for number in range(200))
APP = "victim"
SUFFIX = "apps.example.com"

CONNECTING_MAX = 256
"""More at once would overrun the listener's queue, and be connected only in their own opinion."""


@dataclass(frozen=True, slots=True)
class Attack:
    """One kind at one door.

    Args:
        at_once: What they meet as soon as the attack is what it is meant to be.
        at_last: What they meet at the limit that it is aimed at.
        besides: What else they may meet.
        set_in_with: So many have to meet `at_once`: until each was found out once, it costs what an honest client does.
    """

    kind: str
    door: str
    connections: int
    act: Act
    at_once: str
    at_last: str
    besides: tuple[str, ...] = ()
    set_in_with: int = 1

    def __str__(self) -> str:
        return f"{self.connections} {self.kind} at the {self.door} port"

    def is_under_way(self, tally: Counter[str]) -> bool:
        return tally[ARRIVED] == self.connections and tally[self.at_once] >= self.set_in_with

    def unexpected(self, tally: Counter[str]) -> set[str]:
        """What they have met that shows the attack to have missed its aim."""
        return tally.keys() - {ARRIVED, CLOSED, self.at_once, self.at_last, *self.besides}


def refused(kind: str, door: str, act: Act, code: str, *besides: str) -> Attack:
    """One connection from each address, which is told this at once."""
    return Attack(kind, door, len(ADDRESSES), act, code, code, besides)


BOTH = ("http", "ingress")
ATTACKS = (
    *(Attack("idle", door, 10_000, attack_kinds.idle, ARRIVED, CLOSED) for door in BOTH),
    Attack("half-open", "mesh", 1000, attack_kinds.half_open, CLOSED, CLOSED),
    *(Attack("slow-loris", door, 400, attack_kinds.slow_loris, ARRIVED, "limit.head-time") for door in BOTH),
    *(Attack("giant-heads", door, 200, attack_kinds.giant_head, "limit.head", "limit.head") for door in BOTH),
    Attack("endless-bodies", "http", 200, attack_kinds.endless_body, "limit.body", "limit.body", ("limit.bodies",)),
    Attack("endless-bodies", "ingress", 200, attack_kinds.endless_body, ARRIVED, "limit.body", ("limit.uploads",)),
    Attack("absent-bodies", "http", 200, attack_kinds.absent_body, ARRIVED, "limit.bodies", ("limit.body-time",)),
    Attack(
        "absent-bodies",
        "ingress",
        200,
        attack_kinds.absent_body,
        "limit.uploads",
        "limit.uploads",
        ("limit.body-time",),
    ),
    Attack("mute-websockets", "http", 200, attack_kinds.mute_listener, "101", DROPPED, ("refused",)),
    Attack("mute-websockets", "ingress", 200, attack_kinds.mute_websocket, "101", DROPPED, ("ingress.busy",)),
    Attack("guesses", "http", 200, attack_kinds.guess, ARRIVED, "limit.auth-failures", ("token",)),
    *(Attack("deaf", door, 200, attack_kinds.deaf, ARRIVED, ARRIVED) for door in BOTH),
    *(refused("long-lines", door, attack_kinds.long_line, "limit.request-line") for door in BOTH),
    *(refused("many-fields", door, attack_kinds.many_fields, "limit.fields") for door in BOTH),
    *(refused("long-extensions", door, attack_kinds.long_extension, "limit.chunk-extension") for door in BOTH),
    *(refused("long-trailers", door, attack_kinds.long_trailer, "limit.trailer") for door in BOTH),
    refused("huge-sources", "http", attack_kinds.huge_source, "limit.bundle"),
    Attack("trickles", "http", 200, attack_kinds.trickle, ARRIVED, "limit.body-time"),
    *(Attack("crumbs", door, 200, attack_kinds.crumbs, HELD_BACK, ARRIVED) for door in BOTH),
    Attack("pongs", "http", 200, attack_kinds.pongs, HELD_BACK, "101", ("refused",)),
    Attack("giant-messages", "http", 200, attack_kinds.giant_message, DROPPED, DROPPED, ("101", "refused"), 200),
)
"""What meets the limits of any node; `bench.attacks` measures what it costs others."""

OVER_TLS = (
    *(replace(attack, door="https") for attack in ATTACKS if attack.door == "ingress" and attack.kind != "idle"),
    Attack("half-open", "https", 400, attack_kinds.half_open, ARRIVED, CLOSED),
)
"""The attacks on the ingress, at its HTTPS port. Only the last one does not finish its handshake."""

TOO_MANY_DEPLOYS = ("limit.streams", "limit.deploys")
"""A deploy continues when its client disconnects, so a token can have a free stream and too many deploys."""

EXCESSES = (
    *(Attack("crowds", door, 600, attack_kinds.idle, CLOSED, CLOSED) for door in BOTH),
    Attack("silence", "mesh", 400, attack_kinds.idle, CLOSED, CLOSED),
    *(Attack("stayers", door, 200, attack_kinds.stays, ARRIVED, CLOSED) for door in BOTH),
    refused("followers", "http", attack_kinds.follower, "limit.streams"),
    Attack("hangers", "ingress", 200, attack_kinds.never_answered, ARRIVED, "ingress.timeout", ("ingress.busy",)),
    Attack("quiet-websockets", "ingress", 200, attack_kinds.quiet_websocket, "101", DROPPED, ("ingress.busy",)),
    refused("many-files", "http", attack_kinds.deploys(11, 1), "limit.archive-entries", *TOO_MANY_DEPLOYS),
    refused(
        "large-files", "http", attack_kinds.deploys(1, 3 << 20, is_noise=True), "limit.archive-bytes", *TOO_MANY_DEPLOYS
    ),
    refused("bombs", "http", attack_kinds.deploys(1, 3 << 19), "limit.archive-ratio", *TOO_MANY_DEPLOYS),
    refused("endless-invites", "http", attack_kinds.endless_invite, "limit.invite"),
    refused("large-secrets", "http", attack_kinds.large_secret, "limit.secret", "limit.proposals"),
    refused("writes", "http", attack_kinds.writes, "limit.proposals", "200"),
    Attack(
        "many-secrets", "http", 200, attack_kinds.another_secret, ARRIVED, "limit.secrets", ("200", "limit.proposals")
    ),
    Attack("many-tokens", "http", 200, attack_kinds.another_token, ARRIVED, "limit.tokens", ("200", "limit.proposals")),
)
"""What two hundred addresses reach only where limits are set low, or with a token that may do worse anyway."""


async def run(attack: Attack, host: str, port: int, token: str) -> None:
    tally: Counter[str] = Counter()
    connecting = trio.Semaphore(CONNECTING_MAX)
    fields = f"Host: localhost\r\nAuthorization: Bearer {token}" if attack.door == "http" else f"Host: {APP}.localhost"
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE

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
                    stream: Any = trio.SocketStream(sock)
                    if attack.door == "https" and attack.kind != "half-open":
                        stream = TlsClient(stream, context, f"{APP}.{SUFFIX}")
                        await stream.shake_hands()
                    await attack.act(stream, attacker)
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
    (chosen,) = (each for each in (*ATTACKS, *OVER_TLS, *EXCESSES) if [each.kind, each.door] == sys.argv[1:3])
    where, _, at = sys.argv[3].rpartition(":")
    trio.run(run, chosen, where, int(at), input())
