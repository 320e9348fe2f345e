"""When to look for a link to one peer, and for a better one. A machine without I/O; `mesh.peers.dialer` drives it.

A *search* runs while the peer is needed and has no working link: it races every direct path and relay, and callers
wait for it. An *upgrade* runs beside a working link and tries only the better transports. Both back off.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from math import inf

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, UnreachableError
from mesh.peers.backoff import BACKOFF_S_MAX, backoff_s, doubled_s
from mesh.peers.path_race import Path, PathRace
from mesh.transports.kinds import Transport

SEEN_EVERY_S = 2.0
"""A peer whose datagrams arrive while its port refuses connections is dialled no more often than this."""

SHORT_LIVED_S = 5.0
"""An outbound link that closes within this time counts as a failed connection attempt."""

STABLE_S = 30.0
"""A link that is replaced by a worse transport within this time is flapping, and the next upgrade waits longer."""

UPGRADE_S, UPGRADE_S_MAX = 10.0, 120.0
"""The bounds of the exponential back-off between attempts to upgrade a link to TCP or WebSocket."""

WEBRTC_DELAY_S = 2.0
"""A relayed link waits this long for either end to dial the other before WebRTC starts its child process."""

WEBRTC_RETRY_S, WEBRTC_RETRY_S_MAX = 15.0, 600.0

RECONNECT_S_MAX = 30.0
"""A gateway that is down, and that no caller needs, is dialled at least this often."""

WEBRTC = Path(Transport.WEBRTC)


@dataclass(frozen=True, slots=True)
class LinkFacts:
    """The properties of the current connection to a peer that decide whether and when to try a better transport."""

    transport: Transport
    dialled: bool
    opened_at: float
    boot_nonce: bytes = b""
    offers_webrtc: bool = False  # this node is the end that opens a WebRTC channel to the peer


@dataclass(frozen=True, slots=True)
class Steps:
    """The connection attempts that the dialer must cancel and start now, and whether connecting has failed."""

    cancel: list[Path]
    start: list[Path]
    search_failed: bool


class PathFinder:
    """A state machine that decides when to dial one peer, and by which addresses and relays.

    Args:
        rng: The source of back-off jitter.
        relays: Returns the relays that may reach the peer now, the best first.
    """

    def __init__(self, rng: random.Random, relays: Callable[[], Sequence[Path]]) -> None:
        self._rng = rng
        self._relays = relays
        self._race = PathRace()
        self.direct: tuple[Path, ...] = ()
        self.is_persistent = False  # the peer is a gateway, so it is needed even if nothing is sent to it
        self.is_searching = False
        self.errors: dict[Path, FreecloudError] = {}  # of the last attempt at each direct path and WebRTC
        self.relay_error: FreecloudError | None = None
        self.last_error: FreecloudError | None = None  # of the last search
        self._refusal: FreecloudError | None = None
        self._link: LinkFacts | None = None
        self._lost: tuple[LinkFacts, float] | None = None  # the last link that ended, and how long it lived
        self._failures = 0
        self._failing_since = self._search_at = self._reconnect_at = self._probe_at = self._seen_at = -inf
        self._flaps = self._upgrades = self._sightings = self._webrtc_attempts = 0
        self._upgrade_at = inf
        self._webrtc_at = -inf
        self._is_webrtc_running = False

    # Requests.

    def set_direct(self, paths: Sequence[Path]) -> None:
        """Replace the addresses at which to dial the peer. New ones are tried without waiting for a back-off."""
        new = [path for path in paths if path not in self.direct]
        self.direct = tuple(paths)
        self.errors = {path: error for path, error in self.errors.items() if path in self.direct or path == WEBRTC}
        self.forget_failures()
        if new:
            self._webrtc_attempts = 0
        if self.is_searching or self._link is not None:
            self._race.add(new)

    def forget_failures(self) -> None:
        """Reset the back-off, so that the peer can be dialled immediately."""
        self._failures = 0
        self._search_at = self._reconnect_at = -inf

    def search(self, now: float) -> bool:
        """Start dialling the peer by all its addresses and relays, unless already doing so or backing off.

        Return whether dialling started.
        """
        if self.is_searching or now < self._search_at:
            return False
        self.is_searching = True
        self._refusal = self.relay_error = None
        self._race.reset()
        self._race.add((*self.direct, *self._relays()))
        return True

    def cancel_search(self) -> None:
        """Stop trying to connect, without counting a failure."""
        self.is_searching = False
        self._race.reset()

    def probe(self, now: float) -> None:
        """Dial the peer's own addresses in the background, because another node asked for a relay to that peer."""
        if self._link is None and now >= self._probe_at:
            self._probe_at = now + BACKOFF_S_MAX
            self._race.add(self.direct)

    def seen(self, now: float) -> bool:
        """Reset the dialling back-off on evidence that the peer may be reachable.

        Such resets are rate-limited; return False if this one was ignored.
        """
        gap_s = SEEN_EVERY_S if self._link is None else doubled_s(SEEN_EVERY_S, self._sightings, UPGRADE_S_MAX, 1.0)
        if now < self._seen_at + gap_s:
            return False
        self._seen_at = now
        self.forget_failures()
        if self._link is not None:
            self._sightings += 1
            self._race.add(self.direct)
        return True

    def relay_appeared(self, relay: Path) -> None:
        if self.is_searching:
            self._race.add((relay,))

    # The link.

    def link_opened(self, now: float, link: LinkFacts) -> None:
        """Record a new connection to the peer, and schedule attempts at a better transport unless it uses TCP."""
        if self._link is not None:
            self._lost = self._link, now - self._link.opened_at
        if self._lost is not None:
            self._count_flaps(*self._lost, link)
        self._link, self._lost, self.is_searching = link, None, False
        self._race.reset()
        self._upgrades = self._sightings = max(0, self._flaps - 1)
        if link.transport is Transport.TCP:
            self._upgrade_at = inf
        elif link.dialled or self._flaps:
            self._schedule_upgrade(now)
        else:
            self._upgrade_at = now  # the peer could not dial this node, but the other direction may work
        self._webrtc_at = max(self._webrtc_at, now + WEBRTC_DELAY_S)

    def _count_flaps(self, old: LinkFacts, lived_s: float, new: LinkFacts) -> None:
        if old.boot_nonce != new.boot_nonce or (old.transport is not Transport.RELAY and lived_s >= STABLE_S):
            self._flaps = self._webrtc_attempts = 0
            self._webrtc_at = -inf
        elif old.transport.is_better_than(new.transport):
            self._flaps += 1

    def link_recovered(self) -> None:
        """Stop dialling the peer, because its existing connection had gone silent but responds again."""
        self.is_searching = False
        self._race.reset()

    def link_closed(self, now: float, why: str) -> None:
        """Record that the connection to the peer closed without a replacement. Back off if it had only just opened."""
        if (link := self._link) is None:
            return
        self._link, self._lost, self._upgrade_at = None, (link, now - link.opened_at), inf
        if now - link.opened_at >= SHORT_LIVED_S:
            self.forget_failures()
            self.last_error = None
        elif link.dialled:
            self._back_off(now, UnreachableError("the connection was lost right after it opened", why=why))
        else:
            self._reconnect_at = now + BACKOFF_S_MAX / 10

    # Attempts.

    def connected(self, now: float, path: Path) -> None:
        self._race.connected(now, path)

    def may_handshake(self, path: Path) -> bool:
        """Return whether a connection attempt that has completed TLS is still wanted and may finish its handshake."""
        return self._is_wanted(path) and (path == WEBRTC or self._race.begin_handshake(path))

    def finished(self, now: float, path: Path, error: FreecloudError | None, *, is_final: bool = False) -> None:
        """Record the result of an attempt to connect to the peer by one address, relay or WebRTC channel.

        Args:
            error: None if it became a link or was not needed.
            is_final: The peer itself refused this node, as it would on every path.
        """
        self._race.finished(now, path, failed=error is not None)
        if path == WEBRTC:
            self._is_webrtc_running = False
            pause_s = doubled_s(WEBRTC_RETRY_S, self._webrtc_attempts, WEBRTC_RETRY_S_MAX, self._rng.random())
            self._webrtc_at = now + pause_s
            self._webrtc_attempts += 1
        if path.transport is Transport.RELAY:
            self.relay_error = error
        elif error is not None:
            self.errors[path] = error
        else:
            self.errors.pop(path, None)
            if path in self.direct:  # it goes first next time
                self.direct = (path, *(other for other in self.direct if other != path))
        if is_final and self.is_searching:
            self._refusal = error

    def is_running(self, path: Path) -> bool:
        return self._is_webrtc_running if path == WEBRTC else self._race.is_running(path)

    # Time.

    def step(self, now: float) -> Steps:
        """Fire the timers that are due, and return the connection attempts to start and cancel."""
        if self.is_persistent and self._link is None and now >= self._reconnect_at:
            self.search(now)
        if now >= self._upgrade_at:
            self._upgrades += 1
            self._schedule_upgrade(now)
            self._race.add(self.direct)
        cancel = self._race.keep_only(self._is_wanted)
        start = self._race.take_due(now)
        if now >= self._webrtc_due_at():
            self._is_webrtc_running = True
            start.append(WEBRTC)
        failed = self.is_searching and (self._refusal is not None or self._race.is_exhausted(now))
        if failed:
            self._back_off(now, self._cause())
            self.is_searching, self._refusal = False, None
        if not self.is_searching:
            self._race.reset()
        return Steps(cancel, start, failed)

    def next_deadline(self, now: float) -> float:
        reconnect_at = (
            self._reconnect_at if self.is_persistent and self._link is None and not self.is_searching else inf
        )
        return min(self._race.next_deadline(now), self._upgrade_at, self._webrtc_due_at(), reconnect_at)

    def _is_wanted(self, path: Path) -> bool:
        if path.transport in (Transport.TCP, Transport.WEBSOCKET) and path not in self.direct:
            return False
        if self.is_searching:
            return self._refusal is None
        return self._link is None or path.transport.is_better_than(self._link.transport)

    def _webrtc_due_at(self) -> float:
        link = self._link
        if link is None or link.transport is not Transport.RELAY or not link.offers_webrtc:
            return inf
        return inf if self._is_webrtc_running or self.is_searching else self._webrtc_at

    def _schedule_upgrade(self, now: float) -> None:
        self._upgrade_at = now + doubled_s(UPGRADE_S, self._upgrades, UPGRADE_S_MAX, self._rng.random())

    def _back_off(self, now: float, error: FreecloudError) -> None:
        if not self._failures:
            self._failing_since = now
        self._failures += 1
        self._search_at = now + backoff_s(self._failures, self._rng.random())
        self._reconnect_at = max(self._search_at, now + min(RECONNECT_S_MAX, (now - self._failing_since) / 20))
        self.last_error = error

    def _cause(self) -> FreecloudError:
        """Return the error to report when all attempts to connect to the peer have failed."""
        if self._refusal is not None:
            return self._refusal
        direct = self._direct_error()
        if direct is None or self.relay_error is None:
            no_path = UnreachableError("this node can dial none of its addresses, and has no relay")
            return direct or self.relay_error or no_path
        return UnreachableError(f"{direct}; {self.relay_error}")

    def _direct_error(self) -> FreecloudError | None:
        """Return the most informative error from dialling the peer's own addresses, or None.

        The error at a public URL is preferred to the one at a private address.
        """
        for path in sorted(self.direct, key=lambda path: path.rank, reverse=True):
            if path in self.errors:
                return self.errors[path]
            if self._race.is_running(path):
                return UnreachableError(f"{path.target} has not responded yet")
        return None
