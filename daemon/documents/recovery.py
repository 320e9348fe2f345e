"""Going on after the majority was lost for good."""

from __future__ import annotations

from typing import TypedDict


class Survivor(TypedDict):
    """A member that answers, and how far its copy of the ledger reaches."""

    name: str  # of the member
    id: str  # of the member
    epoch: int  # that its copy is from
    term: int  # of its last entry, within that epoch
    index: int  # of its last entry
    text: str  # what is special about it; empty for nothing


class RecoveryPlan(TypedDict):
    """What a recovery would do."""

    mesh_id: str | None  # to be typed by whoever wants it; null until this node has learnt it
    epoch: int  # the present one
    next_epoch: int  # the one that it would open
    leaderless: bool  # false: the ledger and all other groups have their quorums, and there is nothing to recover
    groups: list[int]  # beside the ledger, that have lost their majority; name them again, and no others go on
    survivors: list[Survivor]  # the best copy of the ledger first
    text: str  # all this in a sentence


class Recovered(TypedDict):
    """A recovery that took place."""

    epoch: int  # the one that it opened
    leader: str  # name of the member whose copy of the ledger holds from now on
    text: str  # all this in a sentence
