"""What this node has refused since its start: counted by kind and by limit, and told as events.

Whoever refuses counts for itself; this asks them all. Of each there is at most one event a minute: a flood of
attempts must not push out of the ring of events what else has happened. Limits that refuse nobody, and only make
something wait or end what is silent, are *reached*: that is counted, and no event.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from math import inf
from typing import TYPE_CHECKING

import trio

from daemon.documents.status import RefusalKind
from mesh.errors import LIMIT, FreecloudError
from mesh.loop.sleep import beat
from mesh.peers.peer_statistics import PeersStatistics
from mesh.peers.peers import Peers
from mesh.rpc.server import RpcServer

if TYPE_CHECKING:
    from gossip.service import Gossip
    from mesh.http.server import HttpStatistics

WATCH_S = 5.0
TELL_EVERY_S = 60.0

UNSURE: frozenset[RefusalKind] = frozenset({"stranger", "statement"})
"""Whoever has not heard of a member yet takes it for a stranger, and what is said of it for a lie."""

SETTLING_S = 2 * WATCH_S
"""For so long after a member became known here, those are counted and not told: an event would be a false alarm."""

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
"""Which of the API's errors tell of somebody who may be up to something: the others are mistakes and answers."""

Count = Callable[[], Mapping[RefusalKind, int]]
CountByCode = Callable[[], Mapping[str, int]]


class Refusals:
    """The sums of all that refuse somebody on this node.

    Args:
        note: Told of what is new, as (kind, text).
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
        """For those who keep no count of their own."""
        self._own[kind] += times

    def add_error(self, error: FreecloudError) -> None:
        """What the API answered to somebody."""
        if (kind := API_CODES.get(error.stable_code)) is not None:
            self._own[kind] += 1
        if error.stable_code.startswith(LIMIT):
            self._own_limits[error.stable_code] += 1

    def newcomer(self) -> None:
        """A member has become known to this node."""
        self._settled_at = trio.current_time() + SETTLING_S

    def ask(self, count: Count) -> None:
        """Have these figures in the sums from now on."""
        self._others.append(count)

    def counts(self) -> dict[RefusalKind, int]:
        """How often each kind was refused since the start."""
        found = Counter(self._own)
        for count in self._others:
            found.update(count())
        return {kind: found[kind] for kind in WHAT}

    def ask_limits(self, count: CountByCode) -> None:
        """Have these figures in `limits_hit` from now on."""
        self._others_limits.append(count)

    def ask_reached(self, count: CountByCode) -> None:
        """Have these figures in `limits_reached` from now on."""
        self._reached.append(count)

    def ask_gossip(self, gossip: Gossip) -> None:
        """Count what gossip refuses, and what has to wait there."""
        self.ask(lambda: by_gossip(gossip))
        self.ask_reached(lambda: _reached_in_gossip(gossip))

    def ask_http(self, figures: Callable[[], HttpStatistics]) -> None:
        """Count what this server refuses, by kind and by limit."""
        self.ask(lambda: by_http(figures()))
        self.ask_limits(lambda: _limits_of_http(figures()))
        self.ask_reached(lambda: dict(figures().reached))

    def ask_links(self, peers: Peers, server: RpcServer) -> None:
        """Count what is refused on the mesh port and on links, by kind and by limit."""
        self.ask(lambda: _by_links(peers.statistics(), server))
        self.ask_limits(lambda: _limits_of_links(peers.statistics()))
        self.ask_limits(lambda: dict(server.statistics().by_limit))
        self.ask_reached(lambda: {"call_time": server.statistics().late, "dial_pause": peers.statistics().dials_failed})

    def limits_hit(self) -> dict[str, int]:
        """How often since the start, by the limit's code; without those that never were."""
        return _sums([self._own_limits, *(count() for count in self._others_limits)])

    def limits_reached(self) -> dict[str, int]:
        """The same of the limits that refuse nobody, by their names."""
        return _sums(count() for count in self._reached)

    async def watch(self) -> None:
        """Tell of what is new, for ever."""
        while True:
            self.tell()
            await beat(WATCH_S)

    def tell(self) -> None:
        """An event for each kind and each limit with news since its last one, unless that was a moment ago."""
        now = trio.current_time()
        for kind, count in self.counts().items():
            if kind in UNSURE and now < self._settled_at:
                self._told[kind] = count
            if times := self._take_untold(kind, count, now):
                self._note(f"refused.{kind}", f"refused {times}: {WHAT[kind]}")
        for code, count in self.limits_hit().items():
            if times := self._take_untold(code, count, now):
                self._note("limit.hit", f"{code} was hit {times}")

    def _take_untold(self, what: str, count: int, now: float) -> str:
        """How often since it was last told, in words; "" when no event is due."""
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
        "stranger": links.strangers.refused + links.strangers_refused,
        "joiner": links.joins_refused,
        "method": calls.refused,
        "frame": sum(count for _, count in links.faults) + calls.malformed,
    }


def _limits_of_links(links: PeersStatistics) -> Mapping[str, int]:
    found = {code: count for code, count in (*links.strangers.by_limit, *links.faults) if code.startswith(LIMIT)}
    return found | {"limit.link-queue": links.notices_dropped, "limit.calls": links.calls_refused}


def by_gossip(gossip: Gossip) -> Mapping[RefusalKind, int]:
    """What was refused in datagrams, and of what members say."""
    heard = gossip.statistics()
    seal = heard.seal
    unsealed = seal.refused_key + seal.refused_sender + seal.refused_replay + seal.refused_tag + seal.twins
    return {
        "stranger": seal.refused_key + seal.refused_sender,
        "replay": seal.refused_replay,
        "datagram": seal.refused_tag + heard.undecodable - unsealed,
        "statement": heard.swim.refused,
        "accusation": heard.objections,
    }


def _reached_in_gossip(gossip: Gossip) -> Mapping[str, int]:
    said = gossip.statistics()
    return {
        "datagram": said.swim.left_over,
        "exchange_page": said.swim.pages_full,
        "gossip_exchanges": said.exchanges_put_off,
    }


def by_http(figures: HttpStatistics) -> Mapping[RefusalKind, int]:
    """What an HTTP server refused before any application saw it; shortage of memory is this node's own affair."""
    return {"http": sum(count for code, count in _by_code(figures).items() if code != "limit.memory")}


def _limits_of_http(figures: HttpStatistics) -> Mapping[str, int]:
    found = {code: count for code, count in _by_code(figures).items() if code.startswith(LIMIT)}
    return found | {"limit.slow-lane": figures.slowed}


def _by_code(figures: HttpStatistics) -> Mapping[str, int]:
    """`timed_out` has the heads that were late, and the TLS handshakes too, which nobody can be told of."""
    return dict(figures.refused) | {"limit.head-time": figures.timed_out}
