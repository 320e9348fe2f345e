"""Provides this node's view of the members' liveness to the app scheduler and to the leader's failure handling."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager
from dataclasses import replace

import trio

from consensus.ledger.leader_duties import GossipStatus, GroupFacts, MemberObservation
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Member
from consensus.raft.outputs import RaftStatus
from gossip.events import GossipEvent, Lagged
from gossip.members import MemberState
from gossip.service import Gossip
from gossip.view import MemberView
from gossip.watchers import Watchers
from mesh.names import NodeId

UNTRUSTED_GRACE_S, HOSTED_GRACE_S = 5.0, 25.0
"""Extra time before an untrusted node that is down loses its replicas.

Its liveness is judged from single links instead of gossip, and a provider takes a while to replace a container.
"""


class MemberViews:
    """The status of all members: from gossip for trusted nodes, and from validated self-reports for untrusted ones."""

    def __init__(self, gossip: Gossip) -> None:
        self._gossip = gossip
        self._untrusted: dict[NodeId, MemberView] = {}
        self._merged: dict[NodeId, MemberView] = {}
        self._merged_from: Mapping[NodeId, MemberView] | None = None
        self._watchers = Watchers()

    def view(self) -> Mapping[NodeId, MemberView]:
        """Return a snapshot of all members, from gossip and from the reports of untrusted nodes."""
        trusted = self._gossip.view()
        if not self._untrusted:
            return trusted
        if trusted is not self._merged_from:
            self._merged, self._merged_from = {**self._untrusted, **trusted}, trusted
        return self._merged

    def watch(self) -> AbstractContextManager[trio.MemoryReceiveChannel[GossipEvent]]:
        """Open a channel of gossip events. A change of an untrusted node arrives as `Lagged`: call `view` again."""
        return self._watchers.watch()

    async def run(self) -> None:
        """Forward gossip events to the watchers until cancelled."""
        with self._gossip.watch() as events:
            self._watchers.publish(Lagged())
            async for event in events:
                self._watchers.publish(event)

    def set_untrusted(self, view: MemberView) -> bool:
        """Store the view of an untrusted node. Return whether anything but its timestamps has changed."""
        before = self._untrusted.get(view.node_id)
        self._untrusted[view.node_id], self._merged_from = view, None
        if before is not None and view == replace(before, heard_at=view.heard_at, record_heard_at=view.record_heard_at):
            return False
        self._watchers.publish(Lagged())
        return True

    def forget(self, node_id: NodeId) -> None:
        if self._untrusted.pop(node_id, None) is not None:
            self._merged_from = None
            self._watchers.publish(Lagged())

    def observations(self, state: LedgerState) -> Mapping[NodeId, MemberObservation]:
        """Return each member's liveness, from which the leader decides which nodes have failed.

        An untrusted node is reported as down only if it has replicas.
        """
        observations = dict(observations_of(self._gossip))
        in_use = {assignment.node for assignment in state.assignments.values()} if self._untrusted else set()
        sleepers = state.sleep.nodes  # `daemon.edge.sleep` marks them out, after the time that a wake may take
        for node_id, view in self._untrusted.items():
            if view.state is MemberState.ALIVE:
                observations[node_id] = MemberObservation(GossipStatus.ALIVE, view.since)
            elif node_id in in_use and view.state is MemberState.LEFT:
                # DOWN, not LEFT, so that the leader backs off if the node keeps returning.
                observations[node_id] = MemberObservation(GossipStatus.DOWN, view.since)
            elif node_id in in_use and view.state is MemberState.DOWN and node_id not in sleepers:
                grace_s = HOSTED_GRACE_S if node_id in state.hosted else UNTRUSTED_GRACE_S
                observations[node_id] = MemberObservation(GossipStatus.DOWN, view.since + grace_s)
        return observations


def observations_of(gossip: Gossip) -> Mapping[NodeId, MemberObservation]:
    """Return each member's gossip state, and the time at which it entered that state."""
    return {
        node_id: MemberObservation(GossipStatus(view.state.value), view.since)
        for node_id, view in gossip.view().items()
    }


def group_facts(status: RaftStatus, unchecked: NodeId | None = None) -> GroupFacts:
    """Extract from the leader's Raft status the configuration and peer progress that voter selection needs."""
    configuration = status.configuration
    return GroupFacts(
        voters=configuration.voters,
        learners=configuration.learners,
        caught_up=frozenset(peer.node_id for peer in status.progress if peer.may_vote),
        changing=bool(configuration.voters_outgoing) or status.configuration_index > status.commit,
        main=configuration.main,
        unchecked=unchecked,
    )


def with_names(text: str, members: Mapping[NodeId, Member]) -> str:
    """Replace the node ids in a message with the members' names."""
    for node_id, member in members.items():
        text = text.replace(node_id, member.name)
    return text
