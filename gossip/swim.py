"""The I/O-free SWIM state machine, which combines probing, suspicion, dissemination and push-pull.

Each node pings one member per interval, round-robin. Without an ack it asks a few other members to ping the target. If
that fails too, it broadcasts a suspicion, which the target can refute. Updates are piggybacked on probes. So the packet
rate per node does not depend on the mesh size, and all nodes learn of a failure within a few rounds.

Inputs change state, `take_output` returns the effects, and `next_deadline` says when to call `tick`. Times are seconds
on one monotonic clock. Wall time, from `set_wall_clock`, is used only for planned absences and to detect a suspend.

Source: SWIM (DSN'02); Lifeguard (DSN'18); reconnection to dead members and push-pull as in memberlist and serf.
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping
from math import inf

from gossip.anti_entropy import PushPullInitiator, PushPullState
from gossip.awareness import Awareness
from gossip.dissemination import Dissemination, subject_of
from gossip.events import Note, RecordChanged
from gossip.members import Applied, Members, MemberState, Verify
from gossip.messages import (
    AWAY_MS_MAX,
    Ack,
    Claim,
    MemberFacts,
    Nack,
    NodeStatus,
    Packet,
    Ping,
    PingRequest,
    PushPull,
    PushPullReply,
    RecordAdvert,
    Rumour,
    Statement,
    Suspect,
)
from gossip.outbox import Exchange, Outbox, Output
from gossip.packet_builder import PacketBuilder
from gossip.presence import Presence
from gossip.prober import HELPER_STATES, LIVE_STATES, LOST_STATES, METERED_EVERY_S, IsMetered, Prober, SilentS
from gossip.profiles import AWARENESS_MAX, FULL_MESH_MEMBERS_MAX, SUSPENDED_MS, Profile
from gossip.push_pull_queue import PushPullQueue
from gossip.record import NodeRecord, RecordStore, Sign
from gossip.routes import LINK, Routes, TransportOf
from gossip.suspicion_handler import SuspicionHandler
from gossip.view import MemberView, SwimStatistics, view_of
from mesh.names import NodeId


class Swim:
    """One node's SWIM state machine. It does no I/O.

    Args:
        me: This node's id.
        address: The UDP host:port that this node advertises.
        boot_counter, boot_nonce: Identify the current boot.
        sign, verify: Ed25519 signing with this node's key, and verification with any public key.
        silent_s: Returns the seconds since data last arrived on a member's link, or `inf` without a link.
        transport_of: Returns the transport of a member's link, or None if no link can carry gossip.
        is_metered: Returns whether a hosted node relays a member's link, and that link answers.
        rng: The only source of randomness.
        now: The current monotonic time.
    """

    def __init__(
        self,
        me: NodeId,
        profile: Profile,
        *,
        address: str,
        boot_counter: int,
        boot_nonce: bytes,
        sign: Sign,
        verify: Verify,
        rng: random.Random,
        now: float,
        silent_s: SilentS = lambda _: inf,
        transport_of: TransportOf = lambda _: None,
        is_metered: IsMetered = lambda _: False,
    ) -> None:
        self._me = me
        self._profile = profile
        self._rng = rng
        self._now = now
        self._wall_offset_ms = 0
        self._outbox = Outbox()
        self._members = Members(me, verify, rng)
        self._awareness = Awareness(profile.awareness_start, AWARENESS_MAX)
        self._presence = Presence(me, boot_counter=boot_counter, address=address, sign=sign)
        self._dissemination = Dissemination()
        self._suspicion_handler = SuspicionHandler(
            profile, self._members, self._presence, self._awareness, self._dissemination, self._outbox, now=now
        )
        interval_s = profile.gauge_interval_s
        self._records = RecordStore(
            me, boot_nonce, boot_counter=boot_counter, gauge_interval_s=interval_s, sign=sign, verify=verify
        )
        routes = Routes(address, transport_of)
        self._packet_builder = PacketBuilder(
            self._members, self._presence, self._records, self._dissemination, self._outbox, routes
        )
        self._prober = Prober(
            profile,
            self._members,
            self._awareness,
            self._suspicion_handler,
            self._packet_builder,
            self._outbox,
            rng,
            silent_s=silent_s,
            is_metered=is_metered,
            now=now,
        )
        self._push_pull_state = PushPullState(self._members, self._records, self._presence)
        self._push_pull_queue = PushPullQueue()
        self._started = now
        self._pauses = 0
        self._has_ticked = False
        self._push_pull_at = now + rng.random() * profile.push_pull_interval_s
        self._is_metered = is_metered
        self._metered_push_pull_at = now
        self._gossip_at = inf
        self._dissemination.push(self._presence.claim)

    # Queries.

    def view(self) -> dict[NodeId, MemberView]:
        """Return a snapshot of all members, including this node, sorted by id."""
        return view_of(self._members, self._records, self._presence, started=self._started)

    def state_of(self, node_id: NodeId) -> MemberState:
        """Return a member's state, or UNKNOWN for a non-member."""
        member = self._members.get(node_id)
        return MemberState.UNKNOWN if member is None else member.state

    def is_member(self, node_id: NodeId) -> bool:
        return node_id in self._members

    @property
    def incarnation(self) -> int:
        return self._presence.incarnation

    @property
    def is_status_broadcast(self) -> bool:
        """Whether this node has finished gossiping its status (here, away or left), or has no live peer to inform."""
        if not self._dissemination.is_broadcasting(self._me):
            return True
        return not any(member.state in LIVE_STATES for member in self._members)

    def statistics(self) -> SwimStatistics:
        return SwimStatistics(
            len(self._members),
            self._awareness.score,
            len(self._dissemination),
            self._pauses,
            self._members.refused + self._records.refused,
            self._dissemination.deferred,
            self._push_pull_state.pages_full,
        )

    def next_deadline(self) -> float:
        return min(
            self._push_pull_at,
            self._gossip_at,
            self._prober.next_deadline(),
            self._suspicion_handler.next_deadline(),
            self._records.next_deadline(),
            self._push_pull_queue.next_deadline(),
        )

    def take_output(self) -> Output:
        self._outbox.exchanges.extend(self._push_pull_queue.take(self._now))
        return self._outbox.drain()

    # Inputs from this node.

    def set_wall_clock(self, now: float, wall_ms: int) -> None:
        """Set the current wall time. It ends planned absences and is never used to order events.

        If it jumps ahead of the monotonic clock, the machine was suspended or its clock was set. Earlier observations
        are then stale, so running timeouts are extended and a push-pull is started.
        """
        self._advance(now)
        offset_ms = wall_ms - round(now * 1000)
        jump_ms = offset_ms - self._wall_offset_ms
        self._wall_offset_ms = offset_ms
        if self._has_ticked and jump_ms > SUSPENDED_MS:
            self._handle_pause(now, self._profile.probe_interval_s * 2)

    def set_members(self, now: float, keys: Mapping[NodeId, bytes]) -> None:
        """Set the members and their public keys from the cluster state. All other nodes are ignored."""
        self._advance(now)
        removed, added = self._members.replace(now, keys)
        for node_id in sorted(removed):
            for component in (
                self._suspicion_handler,
                self._dissemination,
                self._prober,
                self._records,
                self._push_pull_queue,
            ):
                component.forget(node_id)
        self._prober.ping_soon(now, added)

    def set_addresses(self, now: float, node_id: NodeId, addresses: Iterable[str]) -> None:
        """Set a member's addresses from the cluster state, and ping it soon if it is down or unknown."""
        self._advance(now)
        member = self._members.get(node_id)
        if member is None or member.ledger_addresses == tuple(addresses):
            return
        member.ledger_addresses = tuple(addresses)
        if member.state in LOST_STATES:
            self._prober.ping_soon(now, (node_id,))

    def publish(self, now: float, record: NodeRecord) -> None:
        """Set this node's metadata record, to be versioned, signed and broadcast when the rate limit allows.

        Raises:
            ExhaustedError: The record is too large. The previous one stays in effect.
        """
        self._advance(now)
        is_metered = any(self._is_metered(member.node_id) for member in self._members)
        self._records.publish(now, record, min_interval_s=METERED_EVERY_S if is_metered else 0.0)

    def leave(self, now: float) -> None:
        """Announce a graceful leave, so that this node is not suspected. It still answers probes until it stops."""
        self._advance(now)
        self._broadcast_now(now, self._presence.set_status(NodeStatus.LEFT))

    def announce_away(self, now: float, until_ms: int) -> None:
        """Announce a planned absence until the wall time `until_ms`. Pass 0 to end it."""
        self._advance(now)
        wall_ms = self._wall_ms(now)
        if until_ms > wall_ms:
            until_ms = min(until_ms, wall_ms + AWAY_MS_MAX)
            self._broadcast_now(now, self._presence.set_status(NodeStatus.AWAY, until_ms, wall_ms=wall_ms))
        elif self._presence.status is NodeStatus.AWAY:
            self._broadcast_now(now, self._presence.set_status(NodeStatus.HERE))

    # Inputs from the links.

    def peer_link_closed(self, now: float, node_id: NodeId) -> None:
        """Probe a member immediately after its kernel closed the connection, because it may have just crashed."""
        self._advance(now)
        member = self._members.get(node_id)
        if member is None or member.state not in LIVE_STATES:
            return
        self._outbox.notes.append(Note(node_id, "link-closed"))
        self._prober.probe_urgently(now, member, link_closed=True)

    def peer_link_opened(self, now: float, node_id: NodeId, *, is_relayed: bool = False) -> None:
        """Handle a new connection to a member. Start a full push-pull if the member is not considered alive."""
        self._advance(now)
        member = self._members.get(node_id)
        if member is None:
            return
        if not is_relayed:
            self._prober.note_direct(member)
        self._metered_push_pull_at = now
        if member.state is not MemberState.ALIVE:
            self._push_pull_queue.request_full_sync(node_id)
        elif self._records.get(node_id) is None:
            self._push_pull_queue.request_member(node_id, node_id)

    def request_links(self, now: float, linked: Iterable[NodeId]) -> None:
        """Request push-pull exchanges that open missing connections and rediscover members considered down.

        In a small mesh, fetch from every live member that has no connection, which opens one. A closed connection is
        the fastest sign of a crash; a large mesh relies on probes.

        Also sync fully with each member that is connected but down or unknown. Datagrams may be going to its old
        address, and one side may not have known the other when the connection opened.
        """
        self._advance(now)
        connected = frozenset(linked)
        is_small = len(self._members) <= FULL_MESH_MEMBERS_MAX
        for member in self._members:
            if member.node_id in connected and member.state in LOST_STATES:
                self._push_pull_queue.request_full_sync(member.node_id)
            elif is_small and member.state is MemberState.ALIVE and member.node_id not in connected:
                self._push_pull_queue.request_member(member.node_id, member.node_id)

    def receive_stream_result(self, now: float, sequence: int, *, alive: bool) -> None:
        """Record the result of a TCP fallback probe. It takes effect only at the end of the probe round."""
        self._advance(now)
        self._prober.stream_result(sequence, alive=alive)

    def send_failed(self, now: float, to: NodeId) -> None:
        """Record that a packet could not be sent, so that probes of that member stop waiting for a direct ack."""
        self._advance(now)
        self._prober.send_failed(now, to)

    def begin_exchange(self, now: float, exchange: Exchange) -> PushPullInitiator:
        """Start a push-pull with `exchange.peer`, and return the initiator's state. The caller sends its requests."""
        self._advance(now)
        fetch = bool(exchange.wanted)
        return PushPullInitiator(
            self._push_pull_state,
            lambda facts: self._merge(self._now, facts, is_announced=fetch),
            wanted=exchange.wanted,
        )

    def receive_reply(self, now: float, initiator: PushPullInitiator, reply: PushPullReply) -> None:
        """Process the peer's reply to the current push-pull request.

        Raises:
            ProtocolError: The reply does not match the request. The caller must finish the exchange as incomplete.
        """
        self._advance(now)
        initiator.receive(reply)
        self._schedule_gossip(now)

    def exchange_finished(self, now: float, peer: NodeId, *, complete: bool) -> None:
        self._advance(now)
        self._push_pull_queue.finished(now, peer, complete=complete)

    def handle_push_pull(self, now: float, request: PushPull) -> PushPullReply:
        """Handle a peer's push-pull request and return the reply."""
        self._advance(now)
        reply = self._push_pull_state.handle(request, lambda facts: self._merge(now, facts, is_announced=False))
        self._schedule_gossip(now)
        return reply

    # Datagrams.

    def receive(self, now: float, sender: NodeId, packet: Packet, *, source: str = "") -> None:
        """Process an authenticated gossip packet from `sender`.

        Args:
            source: The host:port that it came from, or `LINK`. Replies take the same path.
        """
        self._advance(now)
        member = self._members.get(sender)
        if member is None:
            return
        self._suspicion_handler.note_contact(now)
        member.heard_at = now
        if source not in ("", LINK):
            member.heard_from = source
        for update in packet.updates:
            if isinstance(update, RecordAdvert):
                self._handle_record_advert(sender, update)
            else:
                self._apply_statement(now, update)
        if packet.incarnation > member.incarnation:
            self._push_pull_queue.request_member(sender, sender)
        member.advertised_version = (packet.record_boot, packet.record_version)
        if packet.record_version > 0 and member.advertised_version > self._records.version(sender):
            self._push_pull_queue.request_member(sender, sender)
        match packet.body:
            case Ping() as ping:
                self._prober.handle_ping(member, ping, source, incarnation=self._presence.incarnation)
            case PingRequest() as request:
                self._prober.handle_ping_request(now, sender, request, source)
            case Ack(sequence=sequence):
                self._prober.handle_ack(now, sender, sequence, source)
            case Nack(sequence=sequence):
                self._prober.handle_nack(sender, sequence)
            # A `Rumour` needs no reply.
        self._schedule_gossip(now)

    def tick(self, now: float) -> None:
        self._advance(now)
        self._has_ticked = True  # a delay before the first tick is startup time, not a pause
        self._prober.tick(now)
        self._suspicion_handler.expire_suspicions(now)
        if self._presence.status is NodeStatus.AWAY and self._presence.until_ms <= self._wall_ms(now):
            self._broadcast_now(now, self._presence.set_status(NodeStatus.HERE))
        signed = self._records.issue(now)
        if signed is not None:
            self._dissemination.push(RecordAdvert(self._me, signed.boot_counter, signed.version))
            self._outbox.events.append(RecordChanged(self._me, signed.version))
        if now >= self._push_pull_at:
            self._push_pull_at = now + self._profile.push_pull_interval_s
            self._push_pull(now)
        if now >= self._gossip_at:
            self._gossip(now)
        self._schedule_gossip(now)

    # Internals.

    def _advance(self, now: float) -> None:
        """Advance the clock, and treat a very late timer as a pause of this node.

        Replies may be unread after a pause, so probes and suspicions are extended and the local health score worsens.
        """
        passed_s = now - self._now
        if passed_s > self._profile.lag_s and self._has_ticked:
            late_s = min(passed_s, now - self.next_deadline())
            if late_s > self._profile.lag_s:
                self._now = now
                self._handle_pause(now, late_s)
        self._now = max(self._now, now)

    def _push_pull(self, now: float) -> None:
        """Sync with a random member, but seldom over a metered link, which loses no broadcasts while it is open."""
        for member in self._members.sample(1, states=HELPER_STATES):
            if self._is_metered(member.node_id):
                if now < self._metered_push_pull_at:
                    return
                self._metered_push_pull_at = now + METERED_EVERY_S
            self._push_pull_queue.request_full_sync(member.node_id)

    def _handle_pause(self, now: float, late_s: float) -> None:
        self._pauses += 1
        self._awareness.apply_delta(1 + min(2, int(late_s)))
        self._prober.postpone(late_s)
        self._suspicion_handler.postpone(late_s)
        for member in self._members:
            if member.state is MemberState.UNKNOWN:
                member.since += late_s
        self._push_pull_at = self._metered_push_pull_at = min(self._push_pull_at, now)

    def _apply_statement(self, now: float, statement: Statement, *, broadcast: bool = True) -> None:
        """Apply an alive, suspect or dead message. A new suspicion of another member may trigger a local probe."""
        result = self._suspicion_handler.apply(now, statement, wall_ms=self._wall_ms(now), broadcast=broadcast)
        if result is Applied.NEWER and isinstance(statement, Suspect):
            member = self._members.get(statement.claim.body.node_id)
            if member is not None:
                self._prober.check_suspect(now, member)

    def _handle_record_advert(self, sender: NodeId, advert: RecordAdvert) -> None:
        """Schedule a fetch of a node's metadata record from the sender, if the sender announced a newer version."""
        version = (advert.boot_counter, advert.version)
        mine = advert.node_id == self._me
        stored = self._records.own_version if mine else self._records.version(advert.node_id)
        if self._push_pull_state.knows(advert.node_id) and version > stored:
            self._push_pull_queue.request_member(sender, advert.node_id)

    def _merge(self, now: float, facts: MemberFacts, *, is_announced: bool) -> None:
        """Merge one member's state, received by push-pull.

        Args:
            is_announced: The state was fetched because gossip announced it, so rebroadcast it. Otherwise do so only if
                it replaces an older state: the other members already have what a starting node learns in bulk.
        """
        statement, signed = facts.statement, facts.record
        member = self._members.get(facts.node_id)
        key = self._members.my_key if facts.node_id == self._me else b"" if member is None else member.public_key
        if statement is not None and subject_of(statement) == facts.node_id:
            known = member is not None and member.statement is not None
            self._apply_statement(now, statement, broadcast=is_announced or known)
        if signed is None or signed.node_id != facts.node_id or not key:
            return
        known = self._records.get(facts.node_id) is not None
        if self._records.accept(now, signed, key):
            self._outbox.events.append(RecordChanged(facts.node_id, signed.version))
            # In so small a mesh the owner's own broadcast reaches every member.
            reaches_all = self._is_metered(signed.node_id) and len(self._members) <= self._profile.gossip_fanout + 1
            if (is_announced or known) and not reaches_all:
                self._dissemination.push(RecordAdvert(signed.node_id, signed.boot_counter, signed.version))

    def _broadcast_now(self, now: float, claim: Claim) -> None:
        """Broadcast this node's new status immediately, because the node may be about to stop."""
        self._dissemination.push(claim)
        self._gossip_at = now

    def _schedule_gossip(self, now: float) -> None:
        """Schedule a broadcast if updates are queued, with a short random delay so that updates are batched."""
        if len(self._dissemination) == 0:
            self._gossip_at = inf
        elif self._gossip_at == inf:
            self._gossip_at = now + self._rng.random() * self._profile.gossip_interval_s / 4

    def _gossip(self, now: float) -> None:
        self._gossip_at = now + self._profile.gossip_interval_s
        for member in self._members.sample(self._profile.gossip_fanout, states=LIVE_STATES):
            if len(self._dissemination) == 0:
                return
            self._packet_builder.send(member, Rumour())

    def _wall_ms(self, now: float) -> int:
        return self._wall_offset_ms + round(now * 1000)
