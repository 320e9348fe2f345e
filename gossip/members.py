"""The local member list: each member's liveness state, the precedence of updates, and the probe order.

A statement is a `Claim` (SWIM's alive message), a `Suspect` or a `Dead`. Of two statements about a member, the one with
the higher rank wins, where rank = (incarnation, severity, the claim's signature):

    statement      severity   made by
    Claim          0          the member itself, signed; HERE, AWAY or LEFT
    Suspect        1          any member, about the embedded claim
    Dead           2          any member, about the embedded claim

So Claim(i) beats everything at j < i, Suspect(i) beats Claim(j <= i), and Dead(i) beats both at j <= i. Merging is
commutative and idempotent. The signature breaks a tie between two claims with the same incarnation, which can happen
when a member loses its boot counter with its disk. All nodes must pick the same claim; otherwise the member might never
see the old claim that it has to supersede. A LEFT member cannot be suspected, nor an AWAY member before its announced
absence ends.

Membership comes only from the Raft cluster state. Statements about other nodes are rejected.

Source: SWIM (DSN'02) §4.2.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum

from gossip.messages import (
    AWAY_MS_MAX,
    BOOT_SHIFT,
    CLAIM_DOMAIN,
    Claim,
    Dead,
    NodeStatus,
    Statement,
    Suspect,
    signed_bytes,
)
from mesh.names import NodeId

INDIRECT_PROBES_MIN = 2
"""Number of consecutive probes answered only indirectly before the direct path is reported as broken."""

Verify = Callable[[bytes, bytes, bytes, bytes], bool]
"""(public key, domain, message, signature) -> whether the owner of the key signed it."""


class MemberState(Enum):
    __hash__ = object.__hash__  # faster than Enum's; a large mesh calls it a million times a minute

    ALIVE = "alive"
    SUSPECT = "suspect"
    DOWN = "down"
    LEFT = "left"
    AWAY = "away"
    UNKNOWN = "unknown"  # in the ledger, and never heard of since this node started


LIVE = frozenset((MemberState.ALIVE, MemberState.SUSPECT))


class Applied(Enum):
    """The result of applying an alive, suspect or dead message to the member list."""

    NEWER = "newer"
    CONFIRMS = "confirms"  # the member is already suspected at this incarnation
    STALE = "stale"
    REFUSED = "refused"  # about or from a non-member, badly signed, or about a member that cannot be suspected


def claim_of(statement: Statement) -> Claim:
    """Return the signed alive message that a Suspect or Dead message disputes. An alive message is returned as is."""
    return statement if isinstance(statement, Claim) else statement.claim


SEVERITY = {Claim: 0, Suspect: 1, Dead: 2}


def rank(statement: Statement | None) -> tuple[int, int]:
    """Return the key that decides which liveness message about a member wins. None ranks lowest.

    Returns:
        The incarnation, and the severity (alive < suspect < dead) followed by 32 bits of the member's signature.
    """
    if statement is None:
        return (0, 0)
    claim = claim_of(statement)
    return (claim.body.incarnation, SEVERITY[type(statement)] << 32 | int.from_bytes(claim.signature[:4], "big"))


@dataclass(slots=True)
class Member:
    """The failure detector's state for one other member."""

    node_id: NodeId
    public_key: bytes
    since: float  # when it entered its current state
    state: MemberState = MemberState.UNKNOWN
    statement: Statement | None = None
    rank: tuple[int, int] = (0, 0)  # cached rank of `statement`
    away_until: float = float("-inf")  # the end of its latest announced absence
    heard_at: float = float("-inf")
    ledger_addresses: tuple[str, ...] = ()
    heard_from: str = ""
    advertised_version: tuple[int, int] | None = None  # (boot counter, version) of its record, from its latest packet
    failures: int = 0  # consecutive failed probes; selects the address to try
    indirect_probes: int = 0  # consecutive probes answered only through another node
    acks_datagrams: bool = False  # it acknowledges them, and none was lost recently
    datagram_lost_at: float = float("-inf")
    is_on_other_network: bool = False  # its latest link was not TCP, so its private addresses belong to another network
    direct_boot: int = -1  # the boot counter of its latest run that acknowledged a datagram

    @property
    def was_direct(self) -> bool:
        """Whether the member has been directly reachable by UDP, in both directions, since it last started."""
        return self.direct_boot == self.incarnation >> BOOT_SHIFT

    def note_direct_path(self) -> None:
        self.direct_boot = self.incarnation >> BOOT_SHIFT

    @property
    def is_indirect(self) -> bool:
        """Whether the member answers probes only through other nodes. A single such probe may be packet loss."""
        return self.indirect_probes >= INDIRECT_PROBES_MIN

    @property
    def incarnation(self) -> int:
        return self.rank[0]

    @property
    def claim(self) -> Claim | None:
        return None if self.statement is None else claim_of(self.statement)

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses to try for the member: self-announced, from the cluster state, and its last packet's source."""
        claim = self.claim
        claimed = (claim.body.address,) if claim is not None and claim.body.address else ()
        heard = (self.heard_from,) if self.heard_from else ()
        return tuple(dict.fromkeys(claimed + self.ledger_addresses + heard))

    @property
    def address(self) -> str:
        """The member's address to try now. Each failed probe moves on to the next one."""
        known = self.addresses
        return known[self.failures % len(known)] if known else ""

    def may_be_suspected(self, claim: Claim, now: float) -> bool:
        """Return whether the member may be suspected, given the status (here, away or left) announced in `claim`.

        If this node learns of a planned absence only from a suspicion, it trusts the accuser that the absence is over.
        """
        if claim.body.status is NodeStatus.AWAY:
            return claim != self.claim or now >= self.away_until
        return claim.body.status is NodeStatus.HERE

    def is_probe_target(self, now: float) -> bool:
        """Return whether the member is a target of regular probes."""
        claim = self.claim
        if claim is None or isinstance(self.statement, Dead):
            return False
        return isinstance(self.statement, Suspect) or self.may_be_suspected(claim, now)


STATE_OF = {
    NodeStatus.HERE: MemberState.ALIVE,
    NodeStatus.AWAY: MemberState.AWAY,
    NodeStatus.LEFT: MemberState.LEFT,
}


def state_of(statement: Statement) -> MemberState:
    """Return the member state that a Claim, Suspect or Dead message implies."""
    if isinstance(statement, Claim):
        return STATE_OF[statement.body.status]
    return MemberState.SUSPECT if isinstance(statement, Suspect) else MemberState.DOWN


@dataclass(slots=True)
class Members:
    """All members except this node, and the order in which they are probed.

    Args:
        me: This node's id. Messages about this node are handled elsewhere.
        verify: Checks the signature of a member's alive message.
    """

    me: NodeId
    verify: Verify
    rng: random.Random
    refused: int = 0
    my_key: bytes = b""  # this node's public key, once it is known from the cluster state
    _members: dict[NodeId, Member] = field(default_factory=dict)
    _live: int = 0  # number of other members that are alive or suspect
    _order: list[NodeId] = field(default_factory=list)
    _position: int = 0

    def __iter__(self) -> Iterator[Member]:
        return iter(self._members.values())

    def __len__(self) -> int:
        """Return the number of members, including this node."""
        return len(self._members) + 1

    def __contains__(self, node_id: object) -> bool:
        return node_id in self._members

    def __getitem__(self, node_id: NodeId) -> Member:
        """Return a member that must exist. All references to a member are dropped when it is removed."""
        return self._members[node_id]

    def get(self, node_id: NodeId) -> Member | None:
        return self._members.get(node_id)

    def live(self) -> int:
        """Return the number of alive or suspect members, including this node."""
        return 1 + self._live

    def set_state(self, now: float, member: Member, state: MemberState) -> None:
        """Move a member to `state` and update the count of live members."""
        if state is not member.state:
            self._live += (state in LIVE) - (member.state in LIVE)
            member.state, member.since = state, now

    def replace(self, now: float, keys: Mapping[NodeId, bytes]) -> tuple[frozenset[NodeId], tuple[NodeId, ...]]:
        """Replace the set of members with the one from the cluster state.

        Returns:
            The ids of the removed members, and the sorted ids of the added members.
        """
        self.my_key = keys.get(self.me, self.my_key)
        removed = frozenset(self._members) - frozenset(keys)
        for node_id in removed:
            self._live -= self._members.pop(node_id).state in LIVE
        self._order = [node_id for node_id in self._order if node_id not in removed]
        added = tuple(sorted(node_id for node_id in keys if node_id not in self._members and node_id != self.me))
        for node_id in added:
            self._members[node_id] = Member(node_id, keys[node_id], now)
            # Insert at a random position, so that the nodes do not all probe a new member in the same second.
            self._order.insert(self.rng.randint(0, len(self._order)), node_id)
        return removed, added

    def next_target(self, now: float) -> Member | None:
        """Return the next member to probe: round-robin over a list that is reshuffled after each pass (SWIM §4.3)."""
        for _ in range(len(self._order)):
            if self._position >= len(self._order):
                self._position = 0
                self.rng.shuffle(self._order)
            member = self._members[self._order[self._position]]
            self._position += 1
            if member.is_probe_target(now):
                return member
        return None

    def sample(
        self, count: int, *, states: frozenset[MemberState], without: NodeId | None = None
    ) -> tuple[Member, ...]:
        """Return up to `count` distinct random members that are in one of `states`."""
        found = [member for member in self if member.state in states and member.node_id != without]
        return tuple(self.rng.sample(found, min(count, len(found))))

    def apply(self, now: float, statement: Statement) -> Applied:
        """Merge an alive, suspect or dead message about another member. Only `Applied.NEWER` changes its state."""
        claim = claim_of(statement)
        member = self._members.get(claim.body.node_id)
        if member is None:
            return self._refuse()
        new = rank(statement)
        if new < member.rank:
            return Applied.STALE  # the common case: each node receives each update many times
        if not isinstance(statement, Claim):
            if statement.accuser != self.me and statement.accuser not in self._members:
                return self._refuse()
            is_already_suspected = not isinstance(member.statement, Claim) and member.claim == claim
            if not is_already_suspected and not member.may_be_suspected(claim, now):
                return self._refuse()
        if new == member.rank:
            return Applied.CONFIRMS if isinstance(statement, Suspect) else Applied.STALE
        if not self._is_authentic(member, claim):
            return self._refuse()
        member.statement, member.rank = statement, new
        self.set_state(now, member, state_of(statement))
        if isinstance(statement, Claim):
            member.failures = 0
            # No node announces an absence above the limit, so such a value is ignored.
            member.away_until = now + (claim.body.away_ms / 1000 if claim.body.away_ms <= AWAY_MS_MAX else 0)
        return Applied.NEWER

    def signed_by_me(self, claim: Claim) -> bool:
        """Return whether an alive message is signed with this node's key, by this node or by a clone of it."""
        return self.verify(self.my_key, CLAIM_DOMAIN, signed_bytes(claim.body), claim.signature)

    def _is_authentic(self, member: Member, claim: Claim) -> bool:
        """Return whether an alive message has the member's valid signature. A stored one is not verified again."""
        if member.claim == claim:
            return True
        return self.verify(member.public_key, CLAIM_DOMAIN, signed_bytes(claim.body), claim.signature)

    def _refuse(self) -> Applied:
        self.refused += 1
        return Applied.REFUSED
