"""What the leader's duties need to know of gossip and of the ledger's Raft group, in their own terms."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.leader_duties import GroupFacts, Seen, Sight
from consensus.ledger.records import Member
from consensus.raft.outputs import RaftStatus
from gossip.service import Gossip
from mesh.names import NodeId


def sights_of(gossip: Gossip) -> Mapping[NodeId, Seen]:
    """Each member as this node's gossip sees it."""
    return {node_id: Seen(Sight(view.state.value), view.since) for node_id, view in gossip.view().items()}


def group_facts(status: RaftStatus) -> GroupFacts:
    """The ledger's Raft group, as its leader knows it."""
    configuration = status.configuration
    return GroupFacts(
        voters=configuration.voters,
        learners=configuration.learners,
        caught_up=frozenset(peer.node_id for peer in status.progress if peer.may_vote),
        changing=bool(configuration.voters_outgoing) or status.configuration_index > status.commit,
    )


def with_names(text: str, members: Mapping[NodeId, Member]) -> str:
    """What the ledger's group says, for a person: it knows members by their ids alone."""
    for node_id, member in members.items():
        text = text.replace(node_id, member.name)
    return text
