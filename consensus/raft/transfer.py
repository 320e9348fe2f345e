"""Handing leadership over: wait until the target has the whole log, then tell it to campaign at once.

While it lasts the leader takes no proposals, so that the target can catch up (hashicorp/raft #581); after one
election timeout it goes on as before. The target's election skips the pre-vote and CheckQuorum's refusal (thesis
§3.10).
"""

from __future__ import annotations

from math import inf

from consensus.raft.core import Core
from consensus.raft.messages import TimeoutNow
from consensus.raft.outputs import TransferEnded
from consensus.raft.progress import Progress
from mesh.names import NodeId


class Transfer:
    """At most one at a time."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self.target: NodeId | None = None
        self.failed: NodeId | None = None
        """The last target that did not take over; its disk may be full."""
        self.deadline = inf
        self._told = False
        self.gives_leave = False
        """Somebody may be elected at any time, by this leader's own word: nothing proves any more that it leads on."""

    def start(self, target: NodeId) -> None:
        self.target = target
        self.deadline = self._core.now + self._core.election_max_s
        self._told = False

    def check(self, peer: Progress) -> None:
        """Tell the target as soon as it has everything; once, as a second election would unseat it again."""
        if peer.counted == self._core.log.last_index and not self._told:
            self._told = self.gives_leave = True
            self._core.send(peer.node_id, TimeoutNow())

    def tick(self) -> None:
        if self.deadline <= self._core.now:
            self.failed = self.target
            self.end(done=False)

    def end(self, *, done: bool) -> None:
        """Over: another one leads, or the time is up."""
        if self.target is not None:
            self._core.emit(TransferEnded(self.target, done))
        self.target = None
        self.deadline = inf
