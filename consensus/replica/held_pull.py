"""A long poll that outlasts the observer's usual requests, so that an idle metered link carries few of them."""

from __future__ import annotations

import trio

from consensus.replica.pull import WAIT_S, PullAnswer, PullRequest
from mesh.errors import FreecloudError
from mesh.names import NodeId

HELD_S = 120.0

IN_TOUCH_S = WAIT_S + 1.0
"""A peer ends a held poll when it has not heard of a leader for this long, or knows another leader."""


def is_idle(answer: PullAnswer) -> bool:
    """Return whether a peer has no entries to send, and is in touch with a leader."""
    has_entries = bool(answer.entries) or answer.use_snapshot
    return not has_entries and answer.leader is not None and answer.heard_ms_ago <= IN_TOUCH_S * 1000


class HeldPull:
    """A request for entries that the peer answers only when `last`, its previous answer, no longer holds."""

    def __init__(self, to: NodeId, request: PullRequest, last: PullAnswer) -> None:
        self.to = to
        self.request = request
        self.last = last
        self.scope = trio.CancelScope()
        self.outcome: PullAnswer | FreecloudError | None = None
        self.ended = trio.Event()
