"""By whom a proposal gets to a leader that its own node does not reach. No I/O.

At most two nodes stand between: among five voters whoever is connected with a leader at all is no further from it. The
session sees to it that a request which arrives by two ways is applied once.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from consensus.proposals.messages import Answer, NotTaken
from consensus.replica.group import Group
from consensus.replica.group_effects import Mode
from mesh.names import NodeId

REMEMBERED = 8


class Detours:
    """Chooses the next node, for this node's own requests and for those that it is brought.

    Args:
        group: The ledger's.
        sources: The other trusted members.
        answers: Whether the link to this one is alive.
    """

    def __init__(
        self, group: Group, *, sources: Callable[[], Sequence[NodeId]], answers: Callable[[NodeId], bool]
    ) -> None:
        self._group = group
        self._sources = sources
        self._answers = answers
        self._failed: list[NodeId] = []  # the last few that were of no use, the latest last
        self._out_of_reach: set[NodeId] = set()  # of these, who did not even answer on the link

    def note(self, via: NodeId, answers: Sequence[Answer]) -> None:
        """What came of a call to this node; no answers: it failed. A helper is kept for as long as it is of use."""
        if not answers or isinstance(answers[0], NotTaken):
            self._failed = [*(each for each in self._failed[-REMEMBERED:] if each != via), via]
            if not answers and not self._answers(via):
                self._out_of_reach = {via, *self._out_of_reach.intersection(self._failed)}

    def way_to(self, to: NodeId, *, but_for: NodeId | None = None) -> NodeId:
        """Itself; or, where nothing passes between it and this node, somebody else who may reach it."""
        if self._group.is_hearsay or (to in self._out_of_reach and not self._answers(to)):
            helpers = [each for each in self._sources() if each not in (to, but_for) and self._answers(each)]
            return min(helpers, key=lambda each: self._failed.index(each) if each in self._failed else -1, default=to)
        return to

    def onward(self, proposer: NodeId, caller: NodeId) -> NodeId | None:
        """Where the requests go next that this caller has brought; None: they end here, taken or not.

        The second helper goes by its own Raft alone, so that nothing runs in a circle: if that leader is none any more,
        it knows of a later term.
        """
        group, leader = self._group, self._group.leader
        if group.is_leader or leader is None or leader in (caller, proposer):
            return None
        if caller == proposer:
            onward = self.way_to(leader, but_for=caller)
            return None if onward == leader and group.is_hearsay and not self._answers(leader) else onward
        return leader if group.mode is Mode.REPLICA and not group.is_hearsay else None
