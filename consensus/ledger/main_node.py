"""Chooses the main node of a mesh with two always-on nodes, which continues alone when the other one is silent.

`consensus.raft.solo` explains why that is safe. The role is part of each Raft group's configuration: the cluster
state's leader moves it there, and the index groups follow.
"""

from __future__ import annotations

from collections.abc import Collection

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.voters import is_retiring
from consensus.raft.messages import Configuration
from consensus.raft.solo import MAIN_NODE_LEVEL
from mesh.dataclass import dataclass
from mesh.names import NodeId

STEADY_S = 10.0
"""A node gets the main role or the leadership back only after it has been a voter for this long."""


@dataclass(frozen=True, slots=True)
class Pair:
    """The two always-on nodes of a mesh that has a main node."""

    main: NodeId
    second: NodeId
    is_alone: bool  # the second node is not a voter, so writes are acknowledged with one copy


def pair_of(state: LedgerState, configuration: Configuration) -> Pair | None:
    """Return the roles in a mesh of two, given the cluster state's Raft configuration; None in any other mesh."""
    if configuration.main is not None:
        (second,) = configuration.voters - {configuration.main}
        return Pair(configuration.main, second, is_alone=False)
    if len(configuration.voters) != 1 or not uses_main_node(state):
        return None
    (main,) = configuration.voters
    others = _other_nodes(state, configuration.voters)
    return Pair(main, others[0], is_alone=True) if len(others) == 1 else None


def uses_main_node(state: LedgerState) -> bool:
    """Check whether two voters would have a main node, at the mesh's feature level and with its setting."""
    mesh = state.mesh
    return mesh is not None and mesh.feature_level >= MAIN_NODE_LEVEL and not mesh.waits_for_both


def preferred_main(state: LedgerState, nodes: Collection[NodeId]) -> NodeId:
    """Return the one of these members that the owner has chosen, or else the one that joined first."""
    chosen = "" if state.mesh is None else state.mesh.main_node
    return min(nodes, key=lambda node: (node != chosen, state.members[node].joined_ms, node))


def choose_main(
    state: LedgerState, voters: frozenset[NodeId], holder: NodeId | None, *, had_main: bool, is_steady: bool
) -> NodeId | None:
    """Return the main node for the next voters of the cluster state, or None if a majority of them must decide.

    Args:
        state: The cluster state.
        voters: The next voters.
        holder: The present main node or only voter, if there is one.
        had_main: The present voters have a main node. They keep it while a third node catches up.
        is_steady: The same two nodes have been the voters for `STEADY_S`.
    """
    if len(voters) != 2 or not uses_main_node(state) or not voters <= state.active_members().keys():
        return None
    if not had_main and _other_nodes(state, voters):
        return None  # a mesh of three with one node down
    staying = [node for node in voters if state.members[node].is_staying]
    may_move = is_steady and not any(_is_copying_postgres(state, node) for node in voters - {holder})
    if holder in voters and (not staying or (holder in staying and not may_move)):
        return holder
    return preferred_main(state, staying or voters)


def should_lead(state: LedgerState, main: NodeId | None, leader: NodeId) -> bool:
    """Check whether a group's main node should take over from its present leader."""
    member = None if main is None else state.members.get(main)
    return member is not None and main != leader and member.is_staying


def _is_copying_postgres(state: LedgerState, node: NodeId) -> bool:
    """Check whether a node has a copy of PostgreSQL with which it could not continue alone yet."""
    server = state.postgres.server
    member = None if server is None else server.member_on(node)
    if server is None or member is None or member == server.primary:
        return False
    return member not in server.replicas or not server.in_sync


def _other_nodes(state: LedgerState, voters: frozenset[NodeId]) -> list[NodeId]:
    """Return the always-on members that do not vote now, but will when they run."""
    return [
        node
        for node, member in state.active_members().items()
        if node not in voters and member.is_always_on and member.seen_alive and not is_retiring(member)
    ]
