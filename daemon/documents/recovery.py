"""Recovery after the permanent loss of a quorum."""

from __future__ import annotations

from typing import TypedDict


class Survivor(TypedDict):
    """A reachable node and the position of its Raft log."""

    name: str  # Node name
    id: str  # Node id
    epoch: int  # Epoch of its log
    term: int  # Raft term of its last entry, within that epoch
    index: int  # Index of its last entry
    text: str  # Notes about this node; may be empty


class RecoveryPlan(TypedDict):
    """A preview of a recovery."""

    mesh_id: str | None  # Mesh id, required to confirm the recovery; null until this node knows it
    epoch: int  # Current epoch
    next_epoch: int  # Epoch that the recovery would start
    leaderless: bool  # False if the cluster state and all index groups have a quorum, so there is nothing to recover
    groups: list[int]  # Index groups without a quorum; only those listed in the recovery request are recovered
    survivors: list[Survivor]  # Reachable nodes, most recent log first
    text: str  # Description of the plan


class Recovered(TypedDict):
    """The result of a recovery."""

    epoch: int  # Epoch after the recovery
    leader: str  # Name of the node whose Raft log the mesh continues from
    text: str  # Description of the result
