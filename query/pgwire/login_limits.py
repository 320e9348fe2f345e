"""Limits the number of unauthenticated connections, and throttles password guessing.

An attacker could avoid a delay after a failure by guessing in parallel and disconnecting early. So after too many
failures, the delay comes *before* the next password is checked. A correct password for the same role from the same
address also waits, for a few seconds at most. Other addresses are not delayed.

Source: PostgreSQL's auth_delay, which waits after a wrong password; OpenSSH's MaxStartups.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from zlib import crc32

import trio

from mesh.security.auth_throttle import AuthThrottle
from mesh.security.handshake_limits import source_of
from query.limits import Limit

PAUSE_S_MAX = 8.0
"""Less than clients wait for a connection."""

COUNTERS = 16
"""For all roles' names that an address tries. Who tries very many of them meets his own failures again, and does not
push others' out of memory."""

REMEMBERED_MAX = 16_384


class LoginLimiter:
    """Tracks one server's unauthenticated connections and failed logins.

    Args:
        count_max: Above this many connections, the oldest one from the address with the most is closed. Real logins are
            brief, so they are rarely affected.
        wrong_max: The failed logins per minute after which attempts are delayed.
        met: Counts how often each limit was reached.
    """

    def __init__(self, count_max: int, wrong_max: int, met: Counter[str]) -> None:
        self._count_max = count_max
        self._count = 0
        self._by_address: dict[str, dict[trio.CancelScope, None]] = {}  # the oldest first
        self._guesses = AuthThrottle(wrong_max, pause_s_max=PAUSE_S_MAX, clients_max=REMEMBERED_MAX)
        self._met = met

    @contextmanager
    def staying(self, address: str, seconds: float) -> Iterator[None]:
        """For so long one may try to log in in here, unless others need the place; "" is the node's own machine."""
        if self._count >= self._count_max:
            crowded, crowd = max(self._by_address.items(), key=lambda item: len(item[1]))
            oldest = next(iter(crowd))
            oldest.cancel()
            self._leave(crowded, oldest)
            self._met[Limit.LOGINS.code] += 1
        source = source_of(address)
        with trio.move_on_after(seconds) as scope:
            self._by_address.setdefault(source, {})[scope] = None
            self._count += 1
            try:
                yield
            finally:
                self._leave(source, scope)
        if scope.cancelled_caught and trio.current_time() >= scope.deadline:
            self._met[Limit.LOGIN_TIME.code] += 1

    def _leave(self, source: str, scope: trio.CancelScope) -> None:
        crowd = self._by_address.get(source, {})
        if scope in crowd:  # it may have been sent away
            del crowd[scope]
            self._count -= 1
            if not crowd:
                del self._by_address[source]

    async def wait_turn(self, address: str, user: str) -> None:
        """Until a proof from there that one is this user may be looked at.

        Who need not wait is looked at before anybody else has a turn, so that of many at once each knows of the last.
        """
        now = trio.current_time()
        if (ready_at := self._guesses.ready_at(_who(address, user), now)) > now:
            self._met["sql_auth_failures"] += 1
            await trio.sleep_until(ready_at)

    def was_wrong(self, address: str, user: str) -> None:
        """The proof was none, or there is no such user: nobody can tell by how long it takes."""
        self._guesses.failed(_who(address, user), trio.current_time())


def _who(address: str, user: str) -> str:
    return f"{source_of(address)} {crc32(user.encode()) % COUNTERS}"
