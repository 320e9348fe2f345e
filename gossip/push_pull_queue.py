"""The queue of pending and running push-pull exchanges.

At most one exchange runs per peer; later requests wait until it ends. After a failure, the peer's pending requests are
dropped and it is not contacted for a short time. Later gossip packets trigger the requests again.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf

from gossip.outbox import Exchange
from mesh.names import NodeId

WANTED_MAX = 64
"""Maximum members fetched individually from one peer. Above this, a full push-pull runs instead."""

ABANDONED_S = 30.0
"""A push-pull exchange that has not reported its end after this long is considered abandoned."""

AFTER_FAILURE_S = 1.0


@dataclass(slots=True)
class _Peer:
    is_full_sync: bool = False
    wanted: set[NodeId] = field(default_factory=set)
    busy_until: float = -inf

    @property
    def has_requests(self) -> bool:
        return self.is_full_sync or bool(self.wanted)


class PushPullQueue:
    """Pending push-pull requests, merged into one entry per peer."""

    def __init__(self) -> None:
        self._peers: dict[NodeId, _Peer] = {}

    def request_member(self, peer: NodeId, node_id: NodeId) -> None:
        """Queue a fetch of `node_id`'s gossip state from `peer`."""
        self._peers.setdefault(peer, _Peer()).wanted.add(node_id)

    def request_full_sync(self, peer: NodeId) -> None:
        """Queue a full push-pull with `peer`."""
        self._peers.setdefault(peer, _Peer()).is_full_sync = True

    def take(self, now: float) -> tuple[Exchange, ...]:
        """Return the push-pull exchanges to start now, and mark their peers as busy."""
        started: list[Exchange] = []
        for node_id in sorted(self._peers):
            entry = self._peers[node_id]
            if entry.has_requests and now >= entry.busy_until:
                is_full_sync = entry.is_full_sync or len(entry.wanted) > WANTED_MAX
                wanted = () if is_full_sync else tuple(sorted(entry.wanted))
                started.append(Exchange(node_id, wanted))
                entry.is_full_sync, entry.wanted = False, set()
                entry.busy_until = now + ABANDONED_S
        return tuple(started)

    def finished(self, now: float, peer: NodeId, *, complete: bool) -> None:
        """Record the end of the exchange with `peer`. After a failure, drop its pending requests and back off."""
        entry = self._peers.get(peer, _Peer())
        if not complete:
            entry.busy_until = now + AFTER_FAILURE_S
            entry.is_full_sync, entry.wanted = False, set()
        elif entry.has_requests:
            entry.busy_until = now
        else:
            self._peers.pop(peer, None)

    def forget(self, node_id: NodeId) -> None:
        """Drop all requests to or about a removed member."""
        self._peers.pop(node_id, None)
        for entry in self._peers.values():
            entry.wanted.discard(node_id)

    def next_deadline(self) -> float:
        return min((entry.busy_until for entry in self._peers.values() if entry.has_requests), default=inf)
