"""Counts the requests that this node has rejected since it started, by kind and by limit, and reports them as events.

Components keep their own counters, which this module sums. Each kind or limit causes at most one event a minute, so
that a flood cannot push other events out of the ring buffer. A limit is *hit* when it rejects a request, and *reached*
when it only delays work or closes an idle connection. Reached limits are counted but cause no event.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from math import inf
from typing import TYPE_CHECKING

import trio

from daemon.local.limit_names import describe_limit
from mesh.errors import LIMIT, FreecloudError
from mesh.loop.sleep import sleep_on_grid
from mesh.peers.peer_statistics import PeersStatistics
from mesh.peers.peers import Peers
from mesh.rpc.server import RpcServer

if TYPE_CHECKING:
    from daemon.documents.status import RefusalKind
    from gossip.service import Gossip
    from mesh.http.server import HttpStatistics

WATCH_S = 5.0
TELL_EVERY_S = 60.0

SLOWED = "limit.slow-lane"
"""Counted among the limits that were hit, but it causes no event, because it only delays a client."""

UNSURE: frozenset[RefusalKind] = frozenset({"stranger", "statement"})
"""The kinds of rejection that a new member's valid traffic causes until this node learns of that member."""

SETTLING_S = 2 * WATCH_S
"""The time after a new member appears during which `UNSURE` rejections cause no event, to avoid false alarms."""

WHAT: Mapping[RefusalKind, str] = {
    "host": "an API request with an unknown Host header (possible DNS rebinding)",
    "origin": "a cross-origin API request from a web page",
    "token": "an API request without a valid token, or an S3 request with a wrong key or signature",
    "password": "an SQL login with a wrong password or an unknown role",
    "scope": "an API request outside its token's scopes, or an S3 request that its key does not allow",
    "size": "a request body or an archive over the size limit",
    "http": "a malformed, oversized or slow HTTP request, or a connection over the limit",
    "stranger": "a connection or a datagram from outside the mesh",
    "joiner": "a request to join the mesh",
    "method": "an RPC that the calling node is not allowed to make",
    "removed": "a connection from a removed node",
    "replay": "a replayed datagram",
    "datagram": "a corrupt or malformed datagram",
    "statement": "a gossip record with an invalid signature or about an unknown node",
    "accusation": "a report that this node is down, which is normal after a network outage (see `freecloud nodes why`)",
    "frame": "an oversized, corrupt or invalid message from another node",
    "share": "an altered or forged share link",
    "streams": "a stream over the limit for one API token",
}

API_CODES: Mapping[str, RefusalKind] = {
    "host": "host",
    "origin": "origin",
    "token": "token",
    "limit.auth-failures": "token",
    "scope": "scope",
    "limit.body": "size",
    "limit.websocket-message": "size",
    "limit.bundle": "size",
    "limit.archive-entries": "size",
    "limit.archive-bytes": "size",
    "limit.archive-ratio": "size",
    "share.altered": "share",
    "limit.streams": "streams",
}
"""The kind of rejection for each API error code that may indicate abuse. Other codes are ordinary client errors."""

type Count = Callable[[], Mapping[RefusalKind, int]]
CountByCode = Callable[[], Mapping[str, int]]


class Refusals:
    """Sums the rejection counters of this node's components, and reports increases as rate-limited events.

    Args:
        note: Adds an event, given its kind and text.
    """

    def __init__(self, note: Callable[[str, str], None]) -> None:
        self._note = note
        self._own: Counter[RefusalKind] = Counter()
        self._others: list[Count] = []
        self._own_limits: Counter[str] = Counter()
        self._others_limits: list[CountByCode] = []
        self._reached: list[CountByCode] = []
        self._told: Counter[str] = Counter()  # by kind, or by a limit's code
        self._told_at: dict[str, float] = {}
        self._settled_at = -inf

    def add(self, kind: RefusalKind, times: int = 1) -> None:
        """Count rejections for a component that has no counter of its own."""
        self._own[kind] += times

    def add_error(self, error: FreecloudError) -> None:
        """Count an API error response if it may indicate abuse or was caused by a limit."""
        if (kind := API_CODES.get(error.stable_code)) is not None:
            self._own[kind] += 1
        if error.stable_code.startswith(LIMIT):
            self._own_limits[error.stable_code] += 1

    def newcomer(self) -> None:
        """Briefly suppress events about unknown senders, because this node has just learned of a new member."""
        self._settled_at = trio.current_time() + SETTLING_S

    def ask(self, count: Count) -> None:
        """Register a source of rejection counters to include in `counts`."""
        self._others.append(count)

    def counts(self) -> dict[RefusalKind, int]:
        """Return the number of rejections of each kind since the node started."""
        found = Counter(self._own)
        for count in self._others:
            found.update(count())
        return {kind: found[kind] for kind in WHAT}

    def ask_limits(self, count: CountByCode) -> None:
        """Register a source of counters to include in `limits_hit`."""
        self._others_limits.append(count)

    def ask_reached(self, count: CountByCode) -> None:
        """Register a source of counters to include in `limits_reached`."""
        self._reached.append(count)

    def ask_gossip(self, gossip: Gossip) -> None:
        """Register gossip's counters of rejected messages and deferred work."""
        self.ask(lambda: by_gossip(gossip))
        self.ask_reached(lambda: _reached_in_gossip(gossip))

    def ask_http(self, figures: Callable[[], HttpStatistics]) -> None:
        """Register an HTTP server's rejection counters, by kind and by limit."""
        self.ask(lambda: by_http(figures()))
        self.ask_limits(lambda: _limits_of_http(figures()))
        self.ask_reached(lambda: dict(figures().reached))

    def ask_links(self, peers: Peers, server: RpcServer) -> None:
        """Register the rejection counters of the mesh port, the links and the RPC server."""
        self.ask(lambda: _by_links(peers.statistics(), server))
        self.ask_limits(lambda: _limits_of_links(peers.statistics()))
        self.ask_limits(lambda: dict(server.statistics().by_limit))
        self.ask_reached(
            lambda: {"call_time": server.statistics().timed_out, "dial_pause": peers.statistics().dials_failed}
        )

    def limits_hit(self) -> dict[str, int]:
        """Return how often each limit has rejected a request, by error code. Zero counts are omitted."""
        return _sums([self._own_limits, *(count() for count in self._others_limits)])

    def limits_reached(self) -> dict[str, int]:
        """Return how often each limit that only delays work or closes idle connections was reached, by name."""
        return _sums(count() for count in self._reached)

    async def watch(self) -> None:
        """Report new rejections as events periodically, until cancelled."""
        while True:
            self.tell()
            await sleep_on_grid(WATCH_S)

    def tell(self) -> None:
        """Add an event for each kind or limit that has new rejections, at most once a minute for each."""
        now = trio.current_time()
        for kind, count in self.counts().items():
            if kind in UNSURE and now < self._settled_at:
                self._told[kind] = count
            if times := self._take_untold(kind, count, now):
                self._note(f"refused.{kind}", f"refused {times}: {WHAT[kind]}")
        for code, count in self.limits_hit().items():
            if code != SLOWED and (times := self._take_untold(code, count, now)):
                self._note("limit.hit", f"{code} was hit {times}: {describe_limit(code)}")

    def _take_untold(self, what: str, count: int, now: float) -> str:
        """Mark new rejections as reported and return their number, such as "3 times". Return "" if no event is due."""
        times = count - self._told[what]
        if times <= 0 or now - self._told_at.get(what, -inf) < TELL_EVERY_S:
            return ""
        self._told[what], self._told_at[what] = count, now
        return "once" if times == 1 else f"{times} times"


def _sums(counts: Iterable[Mapping[str, int]]) -> dict[str, int]:
    found: Counter[str] = Counter()
    for count in counts:
        found.update(count)
    return dict(sorted((+found).items()))


def _by_links(links: PeersStatistics, server: RpcServer) -> Mapping[RefusalKind, int]:
    calls = server.statistics()
    return {
        "stranger": links.unauthenticated.refused + links.unknown_peers_refused,
        "joiner": links.joins_refused,
        "method": calls.refused,
        "frame": sum(count for _, count in links.faults) + calls.malformed,
    }


def _limits_of_links(links: PeersStatistics) -> Mapping[str, int]:
    found = {code: count for code, count in (*links.unauthenticated.by_limit, *links.faults) if code.startswith(LIMIT)}
    return found | {"limit.link-queue": links.oneways_dropped, "limit.calls": links.calls_refused}


def by_gossip(gossip: Gossip) -> Mapping[RefusalKind, int]:
    """Return gossip's counts of rejected datagrams, records and claims that this node is down, by kind."""
    heard = gossip.statistics()
    seal = heard.cipher
    unsealed = seal.refused_key + seal.refused_sender + seal.refused_replay + seal.refused_tag + seal.clones
    return {
        "stranger": seal.refused_key + seal.refused_sender,
        "replay": seal.refused_replay,
        "datagram": seal.refused_tag + heard.undecodable - unsealed,
        "statement": heard.swim.refused,
        "accusation": heard.refutations,
    }


def _reached_in_gossip(gossip: Gossip) -> Mapping[str, int]:
    said = gossip.statistics()
    return {
        "datagram": said.swim.deferred,
        "exchange_page": said.swim.pages_full,
        "gossip_exchanges": said.exchanges_deferred,
    }


def by_http(figures: HttpStatistics) -> Mapping[RefusalKind, int]:
    """Count the requests that an HTTP server rejected before any handler ran.

    Rejections for low memory are omitted, because they are not the client's fault.
    """
    return {"http": sum(count for code, count in _by_code(figures).items() if code != "limit.memory")}


def _limits_of_http(figures: HttpStatistics) -> Mapping[str, int]:
    found = {code: count for code, count in _by_code(figures).items() if code.startswith(LIMIT)}
    return found | {SLOWED: figures.throttled}


def _by_code(figures: HttpStatistics) -> Mapping[str, int]:
    """Return an HTTP server's rejections by error code. `limit.head-time` includes TLS handshakes that timed out."""
    return dict(figures.refused) | {"limit.head-time": figures.timed_out}
