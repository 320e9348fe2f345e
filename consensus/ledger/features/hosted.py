"""The cluster state for hosted nodes: untrusted members in a provider's container, which never join by themselves.

One entry admits the member and records it as hosted, so no replica ever sees one without the other.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.ledger.apply_members import free_name
from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, Facts, done, missing, refused
from consensus.ledger.records import HostedNode, Member, MemberStatus
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId, node_id_of
from mesh.versioned import Codec, Limits

PART = "hosted"

HOSTED_LEVEL = 15
"""The first feature level that supports hosted nodes."""

LISTED_MAX = 16
"""A hosted node starts with the certificates of at most this many trusted members."""

HOSTED = Codec(Limits(total_bytes_max=1 << 26))


@HOSTED.message("hosted.admit")
@dataclass(frozen=True, slots=True)
class AdmitHosted:
    """The Raft entry that adds a node at a hosting provider as an untrusted member, and returns its name.

    The proposer generated the node's key, because such a node never joins by itself.
    """

    member: Member
    hosted: HostedNode


@HOSTED.message("hosted.set-listed")
@dataclass(frozen=True, slots=True)
class SetListed:
    """The Raft entry that records the initial peer list of a node at a hosting provider.

    These are the trusted members that the node accepts when it starts with an empty disk.
    """

    node_id: NodeId
    listed: tuple[NodeId, ...]


@HOSTED.message("hosted.snapshot")
@dataclass(frozen=True, slots=True)
class HostedSnapshot:
    nodes: tuple[tuple[NodeId, HostedNode], ...] = ()


def for_hosted(change: AdmitHosted | SetListed) -> ForPart:
    """Wrap a change about a node at a hosting provider in an entry for the cluster state's Raft log."""
    return ForPart(PART, HOSTED.encode(change))


class HostedState:
    """The sub-state-machine for nodes in providers' containers; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts]) -> None:
        self._facts = facts
        self._nodes: dict[NodeId, HostedNode] = {}
        self.nodes: Mapping[NodeId, HostedNode] = MappingProxyType(self._nodes)
        self.on_event: Callable[[Context, str, str], None] = lambda context, kind, text: None

    def run(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = HOSTED.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this entry about hosted nodes cannot be read", str(error))
        match change:
            case AdmitHosted(member=member, hosted=hosted):
                return self.refusal(member, hosted, context) or self.admit(member, hosted, context)
            case SetListed(node_id=node_id, listed=listed):
                if node_id not in self._nodes:
                    return missing(f"no hosted node {node_id}")
                self._nodes[node_id] = replace(self._nodes[node_id], listed=listed[:LISTED_MAX])
                return done()
        return refused("unreadable", f"{type(change).__name__} is not an entry about hosted nodes")

    def forget(self, node_id: NodeId) -> None:
        """Drop the hosting details, such as provider and URL, of a node that was removed from the cluster."""
        self._nodes.pop(node_id, None)

    def refusal(self, member: Member, hosted: HostedNode, context: Context) -> Result | None:
        """Return why this node at a hosting provider cannot be added to the cluster, or None if it can."""
        facts = self._facts()
        if facts.founded.feature_level < HOSTED_LEVEL:
            return refused("upgrade-needed", "this mesh cannot have hosted nodes yet", hint="upgrade all nodes")
        if not (proposer := facts.members[context.proposer]).may_invite:
            return refused("invite.issuer", f"{proposer.name} may not add nodes")
        if node_id_of(member.public_key) != member.node_id or member.node_id in facts.members:
            return refused("invite.key", "a hosted node needs a new key, and an id that is the hash of that key")
        for node_id, other in sorted(self._nodes.items()):
            if other.url == hosted.url:
                return refused("hosted.exists", f"{facts.members[node_id].name} already has the URL {hosted.url}")
        if len(facts.members) >= facts.limits.members:
            return refused("limit.members", f"the mesh has {facts.limits.members} members")
        return None

    def admit(self, member: Member, hosted: HostedNode, context: Context) -> Result:
        """Add a node at a hosting provider as an untrusted member. The caller must have checked `refusal` first."""
        facts = self._facts()
        name = free_name(facts, member.name, member.node_id)
        facts.members[member.node_id] = replace(
            member,
            name=name,
            trusted=False,
            may_invite=False,
            may_vote=False,
            status=MemberStatus.ACTIVE,
            joined_ms=context.time_ms,
            seen_alive=False,
            relearn=False,
        )
        self._nodes[member.node_id] = hosted
        self.on_event(context, "node.joined", f"{name} was added as a hosted node at {hosted.url}")
        return done(name)

    def snapshot(self, at: int) -> bytes:
        return HOSTED.encode(HostedSnapshot(tuple(sorted(self._nodes.items())))) if self._nodes else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        nodes = _read(payload).nodes
        self._nodes.clear()
        self._nodes.update(nodes)


def _read(payload: bytes) -> HostedSnapshot:
    try:
        return HOSTED.decode(payload, HostedSnapshot) if payload else HostedSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the hosted nodes", why=str(error)) from error
