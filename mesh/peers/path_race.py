"""The connection attempts to one peer that are queued or running, and when each starts. A machine without I/O.

Paths start in order of preference. Each gets a head start, and the next begins when that has passed or the path has
failed, so an address that swallows packets delays the others only briefly.

Source: Happy Eyeballs, RFC 8305 section 5.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import field
from math import inf

from mesh.dataclass import dataclass
from mesh.transports.kinds import Transport

HEAD_START_S = 0.3

CONNECTED_HEAD_STARTS = 3
"""After a path connects, the next one waits this many more head starts, because the handshake takes two round trips."""

RETRY_S = 2.0
"""While one attempt hangs, a path that has failed is tried again after this time."""

AWAITED_S = 12.0
"""The longest that callers wait for one attempt. It then continues, because a proxy may be starting the peer's host."""

_ORDER = {transport: index for index, transport in enumerate(Transport)}


@dataclass(frozen=True, slots=True)
class Path:
    """One way to connect to a peer: a transport, with the address to dial or the node to relay through."""

    transport: Transport
    target: str = ""  # the peer's address, or the relay's node id
    untrusted: bool = False  # the relay is an untrusted node
    head_start_s: float = field(default=HEAD_START_S, compare=False)

    @property
    def rank(self) -> tuple[int, bool]:
        """Return the sort key of this way to reach a peer: better transports first, trusted relays before untrusted."""
        return _ORDER[self.transport], self.untrusted


@dataclass(slots=True)
class _Attempt:
    ahead_until: float
    awaited_until: float
    is_retry: bool
    is_handshaking: bool = False


class PathRace:
    """Staggers the connection attempts to one peer. The caller runs them and reports their progress."""

    def __init__(self) -> None:
        self._queue: list[Path] = []
        self._running: dict[Path, _Attempt] = {}
        self._retry_at: dict[Path, float] = {}
        self._retried: set[Path] = set()
        self._failures: Counter[tuple[int, bool]] = Counter()  # by rank, since the last `reset`

    def add(self, paths: Iterable[Path]) -> None:
        """Queue a connection attempt for each of these addresses or relays, unless one is already queued or running."""
        for path in paths:
            if path not in self._running and path not in self._queue:
                self._retry_at.pop(path, None)
                self._retried.discard(path)
                self._queue.append(path)
        self._queue.sort(key=lambda path: path.rank)

    def reset(self) -> None:
        """Forget the failed attempts to connect to the peer, and cancel their scheduled retries."""
        self._retry_at.clear()
        self._failures.clear()

    def keep_only(self, is_wanted: Callable[[Path], bool]) -> list[Path]:
        """Drop the connection attempts that are no longer wanted, and return the running ones for the caller to cancel.

        An attempt that has sent its handshake message is left to finish, because the peer may be using the connection
        already.
        """
        self._queue = [path for path in self._queue if is_wanted(path)]
        self._retry_at = {path: at for path, at in self._retry_at.items() if is_wanted(path)}
        dropped = [
            path for path, attempt in self._running.items() if not is_wanted(path) and not attempt.is_handshaking
        ]
        for path in dropped:
            del self._running[path]
        return dropped

    def take_due(self, now: float) -> list[Path]:
        """Return the addresses and relays to dial now, and record those connection attempts as running."""
        due = [path for path, at in self._retry_at.items() if at <= now]
        for path in due:
            del self._retry_at[path]
        if due and any(not attempt.is_retry and now < attempt.awaited_until for attempt in self._running.values()):
            self.add(due)
            self._retried.update(due)
        started = []
        while self._queue and self._may_start(now, self._queue[0]):
            path = self._queue.pop(0)
            self._running[path] = _Attempt(now + path.head_start_s, now + AWAITED_S, path in self._retried)
            started.append(path)
        return started

    def _may_start(self, now: float, path: Path) -> bool:
        """Return whether a connection attempt may start now. Attempts are staggered, so earlier ones get a head start.

        After each failure, one more attempt of the same preference may run in parallel, to get through a long list of
        useless relays quickly.
        """
        ahead = [other.rank for other, attempt in self._running.items() if now < attempt.ahead_until]
        return not any(rank < path.rank for rank in ahead) and ahead.count(path.rank) <= self._failures[path.rank]

    def connected(self, now: float, path: Path) -> None:
        """Record that a dial has connected, and hold back the competing attempts during its TLS handshake."""
        if (attempt := self._running.get(path)) is not None:
            attempt.ahead_until = now + CONNECTED_HEAD_STARTS * path.head_start_s

    def begin_handshake(self, path: Path) -> bool:
        """Return whether a connection attempt may send the handshake message that follows TLS, and record it if so.

        Only one attempt per transport may. Otherwise two equivalent connections could complete in a different order at
        each node, and the nodes would keep different ones.
        """
        if path not in self._running or any(
            attempt.is_handshaking and other.transport is path.transport for other, attempt in self._running.items()
        ):
            return False
        self._running[path].is_handshaking = True
        return True

    def finished(self, now: float, path: Path, *, failed: bool) -> None:
        if self._running.pop(path, None) is not None and failed:
            self._failures[path.rank] += 1
            self._retry_at[path] = now + RETRY_S

    def is_running(self, path: Path) -> bool:
        return path in self._running

    def is_exhausted(self, now: float) -> bool:
        """Return whether to stop waiting for a connection: no attempt is queued, and any running one is overdue."""
        return not self._queue and all(now >= attempt.awaited_until for attempt in self._running.values())

    def next_deadline(self, now: float) -> float:
        times = list(self._retry_at.values())
        for attempt in self._running.values():
            times += (attempt.ahead_until, attempt.awaited_until) if self._queue else (attempt.awaited_until,)
        return min((time for time in times if time > now), default=inf)
