"""An open-loop load generator: HTTP clients that write at a fixed rate, time out on slow responses, and retry.

Such clients keep an overloaded system down: it works for callers that have left, and their retries use the capacity
that it needs to catch up. The generator is a bare epoll loop, so it can send far more than the servers can handle.

Source: Bronson et al., "Metastable Failures in Distributed Systems", HotOS 2021, §2.1; Schroeder et al., "Open Versus
Closed: A Cautionary Tale", NSDI 2006.
"""

from __future__ import annotations

import heapq
import random
import re
import select
import socket
import struct
import time
from bisect import bisect_left
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass

PATIENCE_S = 1.0
RETRIES = 3
BACK_OFF_S = 0.1
"""Before the first retry; doubled for each further one, and jittered."""

LOOK_S = 0.001
BEGUN_MAX, RETRIED_MAX = 512, 128
"""Between two looks at the answers. New writes go first: where this process cannot do all, it is retries that are
left out, once they are a second late."""

LENGTH = re.compile(rb"(?i)\r\ncontent-length: (\d+)")
RESET = struct.pack("ii", 1, 0)
"""As SO_LINGER: or the ports of those who gave up would run out."""


@dataclass(slots=True)
class _Attempt:
    sock: socket.socket | None  # None: it is over
    turn: int  # which port
    failures: int  # of the same write before
    until: float
    is_sent: bool = False
    heard: bytes = b""


class Crowd:
    """As many clients as it takes, and what they have come to; times are `time.monotonic`'s.

    Args:
        ports: Of loopback; writes are spread over them, and go on to the next after a failure.
        request: One write, as it is sent.
    """

    def __init__(self, ports: Sequence[int], request: bytes) -> None:
        self._ports, self._request = ports, request
        self._rng = random.Random(1)
        self._epoll = select.epoll()
        self._idle: list[dict[int, socket.socket]] = [{} for _ in ports]
        self._waiting: dict[int, _Attempt] = {}  # by descriptor
        self._oldest_first: deque[_Attempt] = deque()
        self._retries: list[tuple[float, int, int]] = []  # when, whose turn, after how many failures
        self.requests = self.attempts = 0
        self.answered_at: list[float] = []  # with 200, and in time

    def goodput(self, since: float, until: float) -> float:
        """Writes a second that were answered in time."""
        return (bisect_left(self.answered_at, until) - bisect_left(self.answered_at, since)) / (until - since)

    def run(self, rate: float, seconds: float) -> float:
        """Begin so many writes a second for so long; what is under way goes on later. Returns the real rate."""
        began, before = time.monotonic(), self.requests
        while (now := time.monotonic()) < began + seconds:
            for _ in range(min(BEGUN_MAX, before + int((now - began) * rate) - self.requests)):
                self.requests += 1
                self._begin(self.requests, 0)
            while self._retries and self._retries[0][0] < now - PATIENCE_S:
                heapq.heappop(self._retries)
            for _ in range(RETRIED_MAX):
                if not self._retries or self._retries[0][0] > now:
                    break
                self._begin(*heapq.heappop(self._retries)[1:])
            for descriptor, _ in self._epoll.poll(LOOK_S):
                self._serve(descriptor)
            while self._oldest_first and self._oldest_first[0].until <= now:
                self._fail(self._oldest_first.popleft())
        return (self.requests - before) / seconds

    def close(self) -> None:
        for attempt in self._oldest_first:
            self._fail(attempt)
        for sock in (sock for idle in self._idle for sock in idle.values()):
            sock.close()
        self._epoll.close()

    def _begin(self, turn: int, failures: int) -> None:
        self.attempts += 1
        turn %= len(self._ports)
        if self._idle[turn]:
            _, sock = self._idle[turn].popitem()
        else:
            sock = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
            sock.connect_ex(("127.0.0.1", self._ports[turn]))  # to send tells what became of it
            self._epoll.register(sock, select.EPOLLIN | select.EPOLLOUT | select.EPOLLET)
        attempt = self._waiting[sock.fileno()] = _Attempt(sock, turn, failures, time.monotonic() + PATIENCE_S)
        self._oldest_first.append(attempt)
        self._serve(sock.fileno())

    def _serve(self, descriptor: int) -> None:
        attempt = self._waiting.get(descriptor)
        if attempt is None or attempt.sock is None:
            self._drop_idle(descriptor)
            return
        try:
            if not attempt.is_sent:
                attempt.is_sent = bool(attempt.sock.send(self._request))
            elif piece := attempt.sock.recv(4096):
                attempt.heard += piece
                self._take_answer(attempt, attempt.sock)
            else:
                self._fail(attempt)
        except BlockingIOError:
            return
        except OSError:
            self._fail(attempt)

    def _drop_idle(self, descriptor: int) -> None:
        """Its server has closed it."""
        for idle in self._idle:
            if descriptor in idle:
                idle.pop(descriptor).close()

    def _take_answer(self, attempt: _Attempt, sock: socket.socket) -> None:
        head, is_whole, body = attempt.heard.partition(b"\r\n\r\n")
        length = LENGTH.search(head)
        if is_whole and (length is None or not head.startswith(b"HTTP/1.1 200")):
            self._fail(attempt)
        elif is_whole and length is not None and len(body) >= int(length[1]):
            self.answered_at.append(time.monotonic())
            self._idle[attempt.turn][sock.fileno()] = sock
            del self._waiting[sock.fileno()]
            attempt.sock = None

    def _fail(self, attempt: _Attempt) -> None:
        if attempt.sock is None:
            return
        del self._waiting[attempt.sock.fileno()]
        attempt.sock.close()
        attempt.sock = None
        if attempt.failures < RETRIES:
            pause_s = BACK_OFF_S * 2**attempt.failures * self._rng.uniform(0.5, 1.5)
            heapq.heappush(self._retries, (time.monotonic() + pause_s, attempt.turn + 1, attempt.failures + 1))
