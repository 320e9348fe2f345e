"""Limits the share of a replica's request slots that streaming uploads may occupy.

A body that is too large to buffer is streamed, so the client controls how long it holds a slot. When uploads have used
up their share, a new upload evicts one that is too slow, or else one from an address that has more uploads than the new
client would have. Otherwise it waits in its app's queue, and is refused if that takes too long. nginx spools bodies to
disk instead, which prevents streaming.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf

import trio

from mesh.http.exchange import Exchange
from mesh.http.messages import HttpRefused
from mesh.security.handshake_limits import source_of
from scheduler.ingress.routes import Target

UPLOADS_PERCENT = 64
"""Of a replica's places."""

LEAVING_PERCENT = 16
"""Evicted uploads hold their places for a few more turns of the loop."""

CROWD = 8
CROWD_BYTES_A_SECOND = 64 << 20
"""More uploads than `CROWD` share this pace while others ask, too. A request needs some twenty turns of the loop, and
in each of them every upload would move all that has come for it."""

OVERRUN_BYTES_A_SECOND = 16 << 20
"""Their pace while more want to upload than a replica has places for: a tenth of a processor. It rises and falls with
the other one."""

REMEMBERED_S = 10.0
"""For so long it counts that somebody else has asked, or that places ran out."""


class Uploads:
    """Tracks the streaming uploads to each replica, and limits their number and bandwidth.

    Args:
        requests: Returns the total number of requests that this ingress has begun.
        places: The maximum number of concurrent requests per replica.
        percent: The percentage of `places` that uploads may use.
        bytes_a_second: The combined rate limit when many uploads compete with other requests.
    """

    def __init__(
        self,
        requests: Callable[[], int],
        places: int,
        *,
        percent: int = UPLOADS_PERCENT,
        bytes_a_second: int = CROWD_BYTES_A_SECOND,
    ) -> None:
        self.paced = 0
        """How many pieces have waited for their turn."""
        self._crowd_rate = bytes_a_second
        self._overrun_rate = bytes_a_second * OVERRUN_BYTES_A_SECOND / CROWD_BYTES_A_SECOND
        self._uploads_max = max(1, places * percent // 100)
        self._with_leaving_max = self._uploads_max + max(1, places * LEAVING_PERCENT // 100)
        self._requests = requests
        self._begun = self._others = 0
        self._others_until = self._overrun_until = self._next_at = -inf
        self._at: dict[Target, dict[Exchange, trio.CancelScope]] = {}

    def has_room(self, target: Target) -> bool:
        """Whether one more can begin there with nobody giving way."""
        return len(self._unfinished(target)) < self._uploads_max

    def choices(self, targets: list[Target], exchange: Exchange) -> list[Target]:
        """Return the replicas that have room for this upload, or else those at which another would be evicted."""
        source = _source(exchange)
        return list(filter(self.has_room, targets)) or [each for each in targets if self._would_admit(each, source)]

    @contextmanager
    def place(self, target: Target, exchange: Exchange) -> Iterator[None]:
        """Hold a place within this block; it counts until the body has ended or the answer has begun.

        Raises:
            HttpRefused: No replica has room, or the upload was evicted.
        """
        self._begun += 1
        self._make_room(target, _source(exchange))
        here = self._at.setdefault(target, {})
        scope = here[exchange] = trio.CancelScope()
        try:
            with scope:
                yield
        finally:
            del here[exchange]
            if not here:
                del self._at[target]
        if scope.cancelled_caught:
            raise self._refused("this upload was cancelled to make room for another", 408)

    async def pace(self, size_bytes: int) -> None:
        """Wait until a piece of this size may pass."""
        now, others = trio.current_time(), self._requests() - self._begun
        if others > self._others:
            self._others_until = now + REMEMBERED_S
        self._others = others
        if now < self._others_until and sum(map(len, self._at.values())) > CROWD:
            turn_at = max(now, self._next_at)
            rate = self._overrun_rate if now < self._overrun_until else self._crowd_rate
            self.paced += turn_at > now
            self._next_at = turn_at + size_bytes / rate
            await trio.sleep_until(turn_at)

    def _unfinished(self, target: Target) -> list[Exchange]:
        return [each for each in self._at.get(target, ()) if not each.body_complete and not each.started]

    def _leaver(self, target: Target, source: str) -> tuple[bool, Exchange | None]:
        """Return whether a new upload from this source needs another to be evicted, and which one."""
        unfinished = self._unfinished(target)
        staying = [each for each in unfinished if not self._at[target][each].cancel_called]
        if len(staying) < self._uploads_max:
            return False, None
        self._overrun_until = trio.current_time() + REMEMBERED_S
        return True, _who_gives_way(staying, source) if len(unfinished) < self._with_leaving_max else None

    def _would_admit(self, target: Target, source: str) -> bool:
        is_full, leaver = self._leaver(target, source)
        return not is_full or leaver is not None

    def _make_room(self, target: Target, source: str) -> None:
        is_full, leaver = self._leaver(target, source)
        if leaver is not None:
            self._at[target][leaver].cancel()
        elif is_full:
            raise self._refused("too many uploads in progress", 503)

    def _refused(self, what: str, status: int) -> HttpRefused:
        return HttpRefused(
            what, status=status, why=f"the limit is {self._uploads_max} per replica", code="limit.uploads"
        )


def _who_gives_way(uploads: list[Exchange], newcomer: str) -> Exchange | None:
    slowest = max(uploads, key=lambda each: each.lag_s)
    if slowest.lag_s > 0:
        return slowest
    held = Counter(map(_source, uploads))
    ((greediest, most),) = held.most_common(1)
    if most <= held[newcomer] + 1:
        return None
    return next(each for each in reversed(uploads) if _source(each) == greediest)  # the latest has least to lose


def _source(exchange: Exchange) -> str:
    client = exchange.endpoints.client
    return "" if client is None else source_of(client[0])
