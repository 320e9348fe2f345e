"""Gossip wire messages: probes, piggybacked updates, the packet that holds them, and the push-pull RPCs.

There are two kinds of liveness statement. A *claim* is SWIM's alive message, signed by the node that it describes.
There is one claim per incarnation, and only that node can make the next one. An *accusation* (Suspect, Dead) comes from
another node and embeds the claim that it disputes, so it cannot name an incarnation that its subject never signed.

Source: SWIM (DSN'02) §4.2; refutation and nacks: Lifeguard (DSN'18) §III.
"""

from __future__ import annotations

from enum import Enum

from gossip.record import SignedRecord
from mesh.dataclass import dataclass
from mesh.errors import UpgradeNeeded
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

GOSSIP = Codec(Limits(total_bytes_max=64 * 1024, text_bytes_max=256, bytes_max=8192, items_max=2000))

CLAIM_DOMAIN = b"freecloud-claim-1"
SIGNATURE_BYTES = 64
ADDRESS_LENGTH_MAX = 80
INCARNATION_MAX = 2**62
AWAY_MS_MAX = 30 * 24 * 3600 * 1000
"""The longest planned absence, equal to the longest invite lifetime. For a longer one, remove the member."""

BOOT_SHIFT = 24
"""Each boot starts at incarnation `boot_counter << BOOT_SHIFT`: above earlier boots, with room for 16 million more."""


def first_incarnation(boot_counter: int) -> int:
    """Return a node's first incarnation number after a start, which outranks any Dead message about an earlier run."""
    return boot_counter << BOOT_SHIFT


class NodeStatus(Enum):
    """The status that a node announces for itself: present, temporarily away, or left."""

    HERE = 1
    AWAY = 2  # planned absence: causes no alerts and no re-replication
    LEFT = 3  # stopped on purpose


class StreamOutcome(Enum):
    """The result of the TCP fallback ping. It counts only if no UDP ack came, so a broken UDP path can be reported."""

    NOT_TRIED = 0
    PENDING = 1
    ALIVE = 2
    FAILED = 3


@dataclass(frozen=True, slots=True)
class ClaimBody:
    """The signed content of a node's alive message."""

    node_id: NodeId
    incarnation: int
    status: NodeStatus
    away_ms: int  # a duration, because wall clocks may differ by hours; 0 unless away
    address: str  # host:port for datagrams; "" when none is known


@GOSSIP.message("claim")
@dataclass(frozen=True, slots=True)
class Claim:
    body: ClaimBody
    signature: bytes  # Ed25519 by the node itself over `signed_bytes(body)`

    def __post_init__(self) -> None:
        if not 0 < self.body.incarnation < INCARNATION_MAX:
            raise ValueError("incarnation out of range")
        if len(self.body.address) > ADDRESS_LENGTH_MAX:
            raise ValueError("address too long")
        if len(self.signature) != SIGNATURE_BYTES:
            raise ValueError("a signature has 64 bytes")


@dataclass(frozen=True, slots=True)
class Evidence:
    """The probe results that led to a suspicion, shown by `nodes why`."""

    waited_ms: int
    helpers: int  # members asked for an indirect probe
    nacks: int  # helpers that reported no reply
    stream: StreamOutcome
    link_closed: bool  # the suspect's kernel closed its link before the probe

    def __str__(self) -> str:
        parts = [f"no reply to a ping in {self.waited_ms} ms"]
        if self.helpers:
            silent = self.helpers - self.nacks
            asked = [f"{self.nacks} also got no reply"] if self.nacks else []
            asked += [f"{silent} did not respond"] if silent else []
            nodes = "1 node" if self.helpers == 1 else f"{self.helpers} nodes"
            parts.append(f"indirect probes through {nodes}: {' and '.join(asked)}")
        if self.stream is StreamOutcome.FAILED:
            parts.append("no reply over TCP either")
        if self.link_closed:
            parts.append("its connection was closed")
        return ", ".join(parts)


@GOSSIP.message("suspect")
@dataclass(frozen=True, slots=True)
class Suspect:
    claim: Claim
    accuser: NodeId
    evidence: Evidence


@GOSSIP.message("dead")
@dataclass(frozen=True, slots=True)
class Dead:
    claim: Claim
    accuser: NodeId  # the node whose suspicion timed out first


@GOSSIP.message("record")
@dataclass(frozen=True, slots=True)
class RecordAdvert:
    """Announces a new version of a node's metadata record. A receiver that lacks it fetches it from the sender."""

    node_id: NodeId
    boot_counter: int
    version: int


Accusation = Suspect | Dead
Statement = Claim | Suspect | Dead
Update = Claim | Suspect | Dead | RecordAdvert


@GOSSIP.message("ping")
@dataclass(frozen=True, slots=True)
class Ping:
    sequence: int
    target: NodeId  # a different node that now has the address does not answer
    known_incarnation: int  # the target's, as the sender knows it; if stale, the ack carries the newer claim


@GOSSIP.message("ping-request")
@dataclass(frozen=True, slots=True)
class PingRequest:
    sequence: int
    target: NodeId


@GOSSIP.message("ack")
@dataclass(frozen=True, slots=True)
class Ack:
    sequence: int


@GOSSIP.message("nack")
@dataclass(frozen=True, slots=True)
class Nack:
    """Reports that an indirect probe got no reply. It shows the requester that its own network still works."""

    sequence: int


@GOSSIP.message("rumour")
@dataclass(frozen=True, slots=True)
class Rumour:
    """A packet body that only carries piggybacked updates and needs no reply."""


Body = Ping | PingRequest | Ack | Nack | Rumour


@GOSSIP.message("packet")
@dataclass(frozen=True, slots=True)
class WirePacket:
    """A gossip packet before encryption. Updates are encoded separately, so that their sizes can simply be added."""

    incarnation: int  # the sender's own
    record_boot: int
    record_version: int  # the sender's own record; a lost advert is noticed by the next probe
    body: Ping | PingRequest | Ack | Nack | Rumour
    updates: tuple[bytes, ...]


@GOSSIP.message("link-packet")
@dataclass(frozen=True, slots=True)
class LinkPacket:
    """An encoded gossip packet that is sent over a peer connection instead of UDP."""

    payload: bytes


@dataclass(frozen=True, slots=True)
class Packet:
    """A received gossip packet, fully decoded and validated."""

    incarnation: int
    record_boot: int
    record_version: int
    body: Body
    updates: tuple[Update, ...]


UPDATE_OVERHEAD_BYTES = 3
"""What msgpack adds to one encoded update in a packet (bin 16)."""

PACKET_OVERHEAD_BYTES = 8
"""Upper bound on the bytes that the update list's own framing adds to a packet."""


def decode_packet(payload: bytes) -> Packet:
    """Decode a decrypted gossip packet.

    Updates from a newer version are skipped, because failure detection must keep working during a rolling upgrade.
    Feature levels gate only what is replicated through Raft.

    Raises:
        ProtocolError: The payload is not a valid packet.
    """
    wire = GOSSIP.decode(payload, WirePacket)
    updates: list[Update] = []
    for raw in wire.updates:
        try:
            update: object = GOSSIP.decode(raw)
        except UpgradeNeeded:
            continue
        if isinstance(update, Claim | Suspect | Dead | RecordAdvert):
            updates.append(update)
    return Packet(wire.incarnation, wire.record_boot, wire.record_version, wire.body, tuple(updates))


@GOSSIP.message("claim-body")
@dataclass(frozen=True, slots=True)
class _Signed:
    body: ClaimBody


def signed_bytes(body: ClaimBody) -> bytes:
    """Return the bytes that a node signs for its alive message."""
    return GOSSIP.encode(_Signed(body))


# Push-pull: digests first, then full states. Each step is a unary RPC with control priority.


@dataclass(frozen=True, slots=True)
class FactsDigest:
    """The versions of one member's liveness state and metadata record, which push-pull compares.

    `PushPullState.summary` hashes its `repr`, so the names of the class and its fields are part of the protocol.
    """

    node_id: NodeId
    incarnation: int  # 0: unknown
    weight: int  # the second half of the statement's rank, see `members.rank`
    record_boot: int
    record_version: int


@dataclass(frozen=True, slots=True)
class MemberFacts:
    """One member's full gossip state: the latest alive, suspect or dead message, and its signed metadata record."""

    node_id: NodeId
    statement: Claim | Suspect | Dead | None
    record: SignedRecord | None


@GOSSIP.message("compare-all")
@dataclass(frozen=True, slots=True)
class CompareAll:
    """The first push-pull request: a 16-byte hash of all member states. It usually matches, ending the exchange."""

    summary: bytes


@GOSSIP.message("compare-page")
@dataclass(frozen=True, slots=True)
class ComparePage:
    """A push-pull request that lists the sender's state versions for a batch of members, sorted by node id."""

    digests: tuple[FactsDigest, ...]


@GOSSIP.message("fetch")
@dataclass(frozen=True, slots=True)
class FetchFacts:
    node_ids: tuple[NodeId, ...]


@GOSSIP.message("push")
@dataclass(frozen=True, slots=True)
class PushFacts:
    facts: tuple[MemberFacts, ...]


@GOSSIP.message("compared")
@dataclass(frozen=True, slots=True)
class Compared:
    equal: bool


@GOSSIP.message("page")
@dataclass(frozen=True, slots=True)
class PageFacts:
    """A push-pull reply: the member states that are newer at the responder, and the ids of those that it wants."""

    through: str  # the last id compared; the rest did not fit and must be requested again
    facts: tuple[MemberFacts, ...]
    wanted: tuple[NodeId, ...]


@GOSSIP.message("merged")
@dataclass(frozen=True, slots=True)
class Merged:
    """Acknowledges that the member states pushed by `PushFacts` were processed."""


@GOSSIP.message("push-pull")
@dataclass(frozen=True, slots=True)
class PushPull:
    step: CompareAll | ComparePage | FetchFacts | PushFacts


@GOSSIP.message("push-pull-reply")
@dataclass(frozen=True, slots=True)
class PushPullReply:
    step: Compared | PageFacts | Merged


@GOSSIP.message("stream-probe")
@dataclass(frozen=True, slots=True)
class StreamProbe:
    """A fallback ping over the peer connection, for networks that drop UDP."""

    sequence: int


@GOSSIP.message("stream-answer")
@dataclass(frozen=True, slots=True)
class StreamAnswer:
    sequence: int
    incarnation: int
