"""Pure functions that compute quorums for simple and joint configurations.

In a joint configuration every decision needs a majority of each half (thesis §4.3). An empty half is always satisfied.
Only voters are consulted, so a learner's or removed replica's acknowledgement or vote never counts.

Source: etcd-io/raft `quorum/`, for the three outcomes of a vote.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from enum import Enum
from math import inf

from consensus.raft.messages import Configuration
from consensus.raft.solo import without_second
from mesh.names import NodeId


class VoteResult(Enum):
    PENDING = "pending"
    WON = "won"
    LOST = "lost"  # so many rejections that a majority is impossible


def committed_index(configuration: Configuration, match: Callable[[NodeId], int]) -> int:
    """Return the largest index stored by a quorum, or 0 if there are no voters."""
    value = _joint_value(configuration, match)
    return 0 if value == inf else int(value)


def quorum_time(configuration: Configuration, heard_at: Callable[[NodeId], float]) -> float:
    """Return the latest time t such that a quorum was heard from at or after t, or `inf` if there are no voters."""
    return _joint_value(configuration, heard_at)


def vote_result(configuration: Configuration, votes: Mapping[NodeId, bool]) -> VoteResult:
    """Tally an election. In a joint configuration it must be won in both halves, and is lost if lost in either."""
    results = {_majority_vote(half, votes) for half in (configuration.voters, configuration.voters_outgoing)}
    if VoteResult.LOST in results:
        return VoteResult.LOST
    return VoteResult.PENDING if VoteResult.PENDING in results else VoteResult.WON


def is_quorum(configuration: Configuration, nodes: Collection[NodeId]) -> bool:
    """Return whether `nodes` include a majority of the voters (of both halves, if the configuration is joint)."""
    return vote_result(configuration, dict.fromkeys(nodes, True)) is VoteResult.WON


def can_continue(configuration: Configuration, nodes: Collection[NodeId]) -> bool:
    """Return whether `nodes` can work without the other voters: as a quorum, or because one is the main node."""
    return any(is_quorum(without_second(configuration, node_id), nodes) for node_id in nodes)


def _joint_value(configuration: Configuration, value: Callable[[NodeId], float]) -> float:
    agreed = _majority_value(configuration.voters, value)
    if configuration.voters_outgoing:
        agreed = min(agreed, _majority_value(configuration.voters_outgoing, value))
    return agreed


def _majority_value(voters: Collection[NodeId], value: Callable[[NodeId], float]) -> float:
    ascending = sorted(map(value, voters))
    return ascending[(len(ascending) - 1) // 2] if ascending else inf


def _majority_vote(voters: Collection[NodeId], votes: Mapping[NodeId, bool]) -> VoteResult:
    needed = len(voters) // 2 + 1 if voters else 0
    granted = sum(1 for voter in voters if votes.get(voter) is True)
    refused = sum(1 for voter in voters if votes.get(voter) is False)
    if granted >= needed:
        return VoteResult.WON
    return VoteResult.LOST if len(voters) - refused < needed else VoteResult.PENDING
