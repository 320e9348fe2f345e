"""Clients that write over HTTP at a steady pace, give up on a slow answer, and try again.

That is the kind that keeps a system down once it is behind: work is done for callers who have left, and their retries
take the room that it would need to catch up.

Source: Bronson et al., "Metastable Failures in Distributed Systems", HotOS 2021, §2.1.
"""

from __future__ import annotations

import random
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass, field

import trio

from mesh.http.http1 import ResponseReader
from mesh.http.limits import DEFAULT_LIMITS
from mesh.http.messages import PeerGone, ResponseHead, Signal
from mesh.http.streams import BROKEN

EVERY_S = 0.1
"""A client begins a write so often, unless it is still busy with the last."""

PATIENCE_S = 1.0
RETRIES = 3
BACK_OFF_S = 0.1
"""Before the first retry; doubled for each further one, and jittered."""


@dataclass(slots=True)
class Crowd:
    """Any number of clients, each with a connection of its own, and what they have come to.

    Args:
        ports: Of loopback; clients are spread over them, and go on to the next after a failure.
        request: One write, as it is sent.
    """

    ports: Sequence[int]
    request: bytes
    requests: int = 0
    attempts: int = 0
    answered_at: list[float] = field(default_factory=list)  # with 200, and in time

    def goodput(self, since: float, until: float) -> float:
        """Writes a second that were answered in time, between two moments of trio's clock."""
        return (bisect_left(self.answered_at, until) - bisect_left(self.answered_at, since)) / (until - since)

    async def run(self, clients: int) -> None:
        """So many more write, until cancelled."""
        async with trio.open_nursery() as nursery:
            for number in range(clients):
                nursery.start_soon(_Client(self, number).run)


class _Client:
    def __init__(self, crowd: Crowd, number: int) -> None:
        self._crowd = crowd
        self._turn = number
        self._rng = random.Random(number)
        self._stream: trio.SocketStream | None = None

    async def run(self) -> None:
        due = trio.current_time() + self._rng.uniform(0, EVERY_S)
        try:
            while True:
                await trio.sleep_until(due)
                await self._write()
                due = max(due + EVERY_S, trio.current_time())
        finally:
            self._hang_up()

    async def _write(self) -> None:
        crowd = self._crowd
        crowd.requests += 1
        for failures in range(1 + RETRIES):
            crowd.attempts += 1
            with trio.move_on_after(PATIENCE_S):
                if await self._attempt():
                    crowd.answered_at.append(trio.current_time())
                    return
            self._hang_up()
            self._turn += 1
            await trio.sleep(BACK_OFF_S * 2**failures * self._rng.uniform(0.5, 1.5))

    async def _attempt(self) -> bool:
        ports, reader = self._crowd.ports, ResponseReader(DEFAULT_LIMITS)
        try:
            stream = self._stream or await trio.open_tcp_stream("127.0.0.1", ports[self._turn % len(ports)])
            self._stream = stream
            await stream.send_all(self._crowd.request)
            while (head := reader.next_response("PUT")) is Signal.NEED_DATA:
                reader.receive(await stream.receive_some())
            if not isinstance(head, ResponseHead):
                return False
            while not reader.complete:
                if reader.next_body() is Signal.NEED_DATA:
                    reader.receive(await stream.receive_some())
        except (PeerGone, *BROKEN):
            return False
        return head.status == 200

    def _hang_up(self) -> None:
        if self._stream is not None:
            self._stream.socket.close()
            self._stream = None
