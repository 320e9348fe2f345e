"""The records that the managed PostgreSQL server and replicated volumes share: members, and the steps that change them.

docs/design/replica-sets.md explains the rules.
"""

from __future__ import annotations

from enum import Enum

from mesh.added_fields import added, added_members
from mesh.dataclass import dataclass
from mesh.names import NodeId

CHAIN_MAX = 3

LogEnd = tuple[int, int]
"""A timeline or an epoch, and a position. The copy with the higher value has every commit that both were sent."""


class Keep(Enum):
    """The condition for keeping the files of a former member."""

    NO = "no"
    UNTIL_IN_SYNC = "until-in-sync"
    ALWAYS = "always"  # it may hold commits that the members lack, so only a user deletes it


@dataclass(frozen=True, slots=True)
class Member:
    """One copy of the data, and the process that runs on it."""

    id: str  # random; a new copy always gets a new id
    node: NodeId
    index: int = 0  # of the entry that added it


@dataclass(frozen=True, slots=True)
class Retired:
    """The files of a former member, until its node has deleted them."""

    id: str
    node: NodeId
    keep: Keep
    since_ms: int = 0
    awaits_replica: bool = added(31, False)  # a primary that runs alone does not end `UNTIL_IN_SYNC`
    reason: str = added(31, "")  # why it may hold commits that the members lack, unless a user gave them up

    @property
    def is_kept(self) -> bool:
        """Whether the copy stays for an unknown time, so that a user sees it and may discard it."""
        return self.keep is Keep.ALWAYS or (self.keep is Keep.UNTIL_IN_SYNC and self.awaits_replica)


@added_members(31, "DETACH")
class Step(Enum):
    """The changes of the members that lose no acknowledged commit."""

    PROMOTE = "promote"  # a replica takes the primary's place
    REMOVE = "remove"  # a member other than the primary leaves
    COPY = "copy"  # a new member becomes the joiner
    ADMIT = "admit"  # the joiner is added to the end of the chain
    RUN_ALONE = "run-alone"  # a primary without a standby stops waiting for one
    HAND_OVER = "hand-over"  # the primary stops cleanly, so that its replicas get all of its log
    CUT_OFF = "cut-off"  # the replicas stop streaming, and report where their logs end
    RESUME = "resume"  # a hand-over or a cut-off is given up
    DETACH = "detach"  # a replica becomes the joiner; if it was the only one, the primary runs alone
    # Only PostgreSQL has the steps below.
    RELOCATE = "relocate"  # a new member replaces a primary that has not created its data directory
    SWAP = "swap"  # the standby and the spare of a stored chain change places
    CONVERT = "convert"  # a stored chain becomes a star


@dataclass(frozen=True, slots=True)
class MemberChange:
    """One step with its arguments."""

    step: Step
    member: Member  # the one that gets a new place or leaves; otherwise the primary
    reason: str
    ends: tuple[tuple[str, int, int], ...] = ()  # for a promotion: each member's id and `LogEnd`
    keep: Keep = Keep.NO  # a copy that leaves stays for good, or until the primary has a replica


class ReplicaSet:
    """The base of a record with a primary and its replicas. Each subclass declares the fields in its stored order."""

    __slots__ = ()

    id: str
    chain: tuple[Member, ...]
    joiner: Member | None
    epoch: int
    revision: int
    in_sync: bool
    is_alone: bool
    reason: str
    successor: str
    is_cut_off: bool
    is_rejoining: bool
    is_behind: bool

    @property
    def primary(self) -> Member:
        return self.chain[0]

    @property
    def standby(self) -> Member | None:
        return self.chain[1] if len(self.chain) > 1 else None

    @property
    def spare(self) -> Member | None:
        return self.chain[2] if len(self.chain) > 2 else None

    @property
    def replicas(self) -> tuple[Member, ...]:
        return self.chain[1:]

    @property
    def synchronous(self) -> tuple[Member, ...]:
        """The replicas of which one must have a commit before it is acknowledged."""
        return self.replicas

    @property
    def members(self) -> tuple[Member, ...]:
        """The chain, followed by the joiner."""
        return self.chain if self.joiner is None else (*self.chain, self.joiner)

    @property
    def copies(self) -> tuple[Member, ...]:
        """The members whose files are complete, and may be the last ones with an acknowledged commit."""
        return self.members if self.is_rejoining or self.is_behind else self.chain

    @property
    def is_held(self) -> bool:
        """Whether the primary must stop and stay stopped, because another member is about to replace it."""
        return bool(self.successor) or self.is_cut_off

    def member_on(self, node: NodeId) -> Member | None:
        return next((member for member in self.members if member.node == node), None)
