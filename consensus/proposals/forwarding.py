"""Chooses the relay for a proposal when this node cannot reach the leader directly. It does no I/O.

A proposal passes through at most two relays, which among five voters is enough for any node that has a path to the
leader. Client sessions ensure that a request that arrives by two paths is applied once.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from consensus.proposals.messages import Answer, NotTaken
from consensus.replica.group import Group
from consensus.replica.group_effects import Mode
from mesh.names import NodeId

FAILURES_KEPT = 8


class RelaySelector:
    """Chooses the next hop towards the leader, for this node's own proposals and for those that it relays.

    Args:
        group: The cluster state's Raft group.
        sources: Returns the other trusted members.
        is_alive: Returns whether the connection to a node is alive.
    """

    def __init__(
        self, group: Group, *, sources: Callable[[], Sequence[NodeId]], is_alive: Callable[[NodeId], bool]
    ) -> None:
        self._group = group
        self._sources = sources
        self._is_alive = is_alive
        self._failed: list[NodeId] = []  # nodes that recently failed or refused a request, oldest first
        self._unreachable: set[NodeId] = set()  # those among them whose connection was also silent

    def note(self, via: NodeId, answers: Sequence[Answer]) -> None:
        """Record whether sending proposals through node `via` worked, so that a relay is reused until it fails.

        Empty `answers` means failure.
        """
        if not answers or isinstance(answers[0], NotTaken):
            self._failed = [*(each for each in self._failed[-FAILURES_KEPT:] if each != via), via]
            if not answers and not self._is_alive(via):
                self._unreachable = {via, *self._unreachable.intersection(self._failed)}

    def next_hop(self, to: NodeId, *, excluding: NodeId | None = None) -> NodeId:
        """Return the next hop: `to` itself, or a responsive relay if `to` is not directly reachable."""
        if self._group.is_leader_indirect or (to in self._unreachable and not self._is_alive(to)):
            relays = [each for each in self._sources() if each not in (to, excluding) and self._is_alive(each)]
            return min(relays, key=lambda each: self._failed.index(each) if each in self._failed else -1, default=to)
        return to

    def onward(self, proposer: NodeId, caller: NodeId) -> NodeId | None:
        """Return the node to forward relayed proposals to, or None if this node must accept or refuse them itself.

        If they have already passed one relay, they go only to the leader known to this node's own Raft replica. That
        prevents loops, because a deposed leader knows of a later term.
        """
        group, leader = self._group, self._group.leader
        if group.is_leader or leader is None or leader in (caller, proposer):
            return None
        if caller == proposer:
            onward = self.next_hop(leader, excluding=caller)
            return None if onward == leader and group.is_leader_indirect and not self._is_alive(leader) else onward
        return leader if group.mode is Mode.REPLICA and not group.is_leader_indirect else None
