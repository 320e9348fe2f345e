"""Leadership transfer: wait until the target has the whole log, then send it `TimeoutNow`.

During a transfer the leader rejects proposals, so that the target can catch up (hashicorp/raft #581). The transfer is
abandoned after one election timeout. The target's election bypasses pre-vote and leader stickiness (thesis §3.10).
"""

from __future__ import annotations

from math import inf

from consensus.raft.core import Core
from consensus.raft.messages import TimeoutNow
from consensus.raft.outputs import TransferEnded
from consensus.raft.progress import Progress
from mesh.names import NodeId


class Transfer:
    """The state of a leadership transfer. At most one runs at a time."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self.target: NodeId | None = None
        self.failed: NodeId | None = None
        """The last target that did not take over; its disk may be full."""
        self.deadline = inf
        self._is_sent = False
        self.has_sent_timeout_now = False
        """Whether `TimeoutNow` was sent in this term. If so, the target may win at any time and leases are unsafe."""

    def start(self, target: NodeId) -> None:
        self.target = target
        self.deadline = self._core.now + self._core.election_max_s
        self._is_sent = False

    def check(self, peer: Progress) -> None:
        """Send `TimeoutNow` once the target has the whole log. Send it only once, to avoid a second election."""
        if peer.counted == self._core.log.last_index and not self._is_sent:
            self._is_sent = self.has_sent_timeout_now = True
            self._core.send(peer.node_id, TimeoutNow())

    def tick(self) -> None:
        if self.deadline <= self._core.now:
            self.failed = self.target
            self.end(done=False)

    def end(self, *, done: bool) -> None:
        """End the leadership transfer, because a new term has begun (`done`) or the transfer was abandoned."""
        if self.target is not None:
            self._core.emit(TransferEnded(self.target, done))
        self.target = None
        self.deadline = inf
