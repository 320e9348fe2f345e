"""Builds gossip packets: a message such as a ping, this node's incarnation and metadata version, and queued updates."""

from __future__ import annotations

from gossip.dissemination import Dissemination, transmissions_max
from gossip.encryption import ENCRYPTION_OVERHEAD_BYTES
from gossip.members import Member, Members, MemberState
from gossip.messages import GOSSIP, PACKET_OVERHEAD_BYTES, Body, Claim, Ping, RecordAdvert, WirePacket
from gossip.outbox import Outbox, Send
from gossip.presence import Presence
from gossip.profiles import DATAGRAM_BYTES_MAX, RETRANSMIT_FACTOR
from gossip.record import RecordStore
from gossip.routes import Routes

_NEEDS_MY_CLAIM = frozenset({MemberState.UNKNOWN, MemberState.DOWN, MemberState.LEFT})


class PacketBuilder:
    """Builds gossip packets with piggybacked updates, and queues them in the outbox."""

    def __init__(
        self,
        members: Members,
        presence: Presence,
        records: RecordStore,
        dissemination: Dissemination,
        outbox: Outbox,
        routes: Routes,
    ) -> None:
        self.routes = routes
        self._members = members
        self._presence = presence
        self._records = records
        self._dissemination = dissemination
        self._outbox = outbox

    def send(self, member: Member, body: Body, *, source: str = "", introduce: bool = False) -> None:
        """Queue one packet for a member, if a route to it is known.

        A packet to a suspected or dead member starts with that accusation (Lifeguard's buddy system), so that the
        member can refute it quickly. A member that may not know this node gets this node's claim (alive message). A
        member that reports a lower record version than it signed earlier has lost its state, and gets the higher
        version.

        Args:
            source: The path of the packet that this one answers; without it, `routes` chooses.
            introduce: Include this node's claim, because the member has shown that it lacks it.
        """
        paths = (source,) if source else self.routes.choose(member, is_ping=isinstance(body, Ping))
        if not paths:
            return
        first: list[bytes] = []
        if member.statement is not None and not isinstance(member.statement, Claim):
            first.append(GOSSIP.encode(member.statement))
        if introduce or member.state in _NEEDS_MY_CLAIM:
            first.append(GOSSIP.encode(self._presence.claim))
        stored = self._records.version(member.node_id)
        if member.advertised_version is not None and member.advertised_version < stored:
            first.append(GOSSIP.encode(RecordAdvert(member.node_id, *stored)))
        payload = self._fill(body, tuple(first))
        self._outbox.sends.extend(Send(member.node_id, path, payload) for path in paths)

    def _fill(self, body: Body, first: tuple[bytes, ...]) -> bytes:
        record_boot, record_version = self._records.own_version
        bare = WirePacket(self._presence.incarnation, record_boot, record_version, body, ())
        budget_bytes = DATAGRAM_BYTES_MAX - ENCRYPTION_OVERHEAD_BYTES - PACKET_OVERHEAD_BYTES - len(GOSSIP.encode(bare))
        transmissions = transmissions_max(len(self._members), RETRANSMIT_FACTOR)
        updates = self._dissemination.take(budget_bytes, transmissions=transmissions, first=first)
        return GOSSIP.encode(WirePacket(bare.incarnation, record_boot, record_version, body, updates))
