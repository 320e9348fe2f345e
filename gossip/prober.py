"""Schedules SWIM probes and handles the replies: regular, urgent and indirect probes, and pings to dead members."""

from __future__ import annotations

import random
from collections.abc import Callable
from itertools import islice

from gossip.awareness import Awareness
from gossip.events import Note
from gossip.members import Member, Members, MemberState
from gossip.messages import Ack, Nack, Ping, PingRequest
from gossip.outbox import Outbox, ProbeByStream
from gossip.packet_builder import PacketBuilder
from gossip.probe import Probe, Verdict
from gossip.profiles import CONFIRMATIONS, INDIRECT_CHECKS, Profile
from gossip.rounds import Rounds
from gossip.routes import LINK, note_datagram_ack, note_datagram_loss
from gossip.suspicion_handler import SuspicionHandler
from mesh.names import NodeId

HELPER_STATES = frozenset({MemberState.ALIVE})
LIVE_STATES = frozenset({MemberState.ALIVE, MemberState.SUSPECT})
LOST_STATES = frozenset({MemberState.DOWN, MemberState.UNKNOWN})

EARLY_PINGS_PER_TICK = 16
"""Maximum pings per tick to newly added members. In a large mesh, push-pull discovers the rest."""

DATAGRAM_INTERVAL_S_MAX = 10.0
"""A probe is not skipped after this long without a gossip packet, even if connection traffic shows a member is alive.

This tests the UDP path and keeps its NAT mappings open (RFC 4787 section 4.3: routers may drop them after two minutes,
and many do after 30 s).
"""

METERED_EVERY_S = 300.0
"""The same for a member whose link a hosted node relays. It also spaces push-pull and changes of load."""

IsMetered = Callable[[NodeId], bool]
"""Returns whether a hosted node relays the link to a member, and the link's own pings show that the member is alive."""

SilentS = Callable[[NodeId], float]
"""Returns the seconds since data last arrived on the connection to a member, or `inf` if there is none."""


class Prober:
    """Runs the probe rounds and reports failed probes to suspicion handling."""

    def __init__(
        self,
        profile: Profile,
        members: Members,
        awareness: Awareness,
        suspicion_handler: SuspicionHandler,
        packet_builder: PacketBuilder,
        outbox: Outbox,
        rng: random.Random,
        *,
        silent_s: SilentS,
        is_metered: IsMetered,
        now: float,
    ) -> None:
        self._silent_s = silent_s
        self._is_metered = is_metered
        self._profile = profile
        self._members = members
        self._awareness = awareness
        self._suspicion_handler = suspicion_handler
        self._packet_builder = packet_builder
        self._outbox = outbox
        self._rng = rng
        self._rounds = Rounds(profile, awareness, rng)
        self._early_pings: list[NodeId] = []
        # Nodes that started together must not probe in step.
        self._probe_at = now + rng.random() * profile.probe_interval_s
        self._lost_probe_at = now + rng.random() * profile.lost_probe_interval_s

    def next_deadline(self) -> float:
        return min(self._probe_at, self._lost_probe_at, self._rounds.next_deadline())

    def tick(self, now: float) -> None:
        for relay in self._rounds.take_nacks(now):
            self._packet_builder.send(
                self._members[relay.requester], Nack(relay.requester_sequence), source=relay.source
            )
        for probe in self._rounds.take_expired(now):
            self._finish(now, probe)
        for probe in self._rounds.needing_indirect(now):
            self._probe_indirectly(probe)
        half_s = self._profile.probe_interval_s / 2
        if now >= self._probe_at:
            self._probe_next(now)
            if now + half_s >= self._lost_probe_at:
                self._ping_lost_members(now)
        elif now >= self._lost_probe_at:
            self._ping_lost_members(now)
            self._lost_probe_at -= half_s  # drift towards the probe timer, so that an idle node wakes once for both

    def postpone(self, by_s: float) -> None:
        """Extend the running probe rounds after this node was paused for `by_s`."""
        self._rounds.postpone(by_s)

    def forget(self, node_id: NodeId) -> None:
        """Drop the running and planned probes of a removed member."""
        self._rounds.forget(node_id)
        self._early_pings = [pending for pending in self._early_pings if pending != node_id]

    def ping_soon(self, now: float, node_ids: tuple[NodeId, ...]) -> None:
        """Schedule an early ping to members that are new or have a new address."""
        self._early_pings += [node_id for node_id in node_ids if node_id not in self._early_pings]
        if self._early_pings:
            self._lost_probe_at = min(self._lost_probe_at, now)

    # Incoming probe messages.

    def handle_ping(self, member: Member, ping: Ping, source: str, *, incarnation: int) -> None:
        """Ack a ping, unless it was meant for a node that had this address before."""
        if ping.target == self._members.me:
            self._packet_builder.send(
                member, Ack(ping.sequence), source=source, introduce=ping.known_incarnation < incarnation
            )
            if member.is_indirect and source != LINK:  # a direct ping arrived, so the reverse path may work again too
                self._send_ping(member)

    def handle_ping_request(self, now: float, sender: NodeId, request: PingRequest, source: str) -> None:
        """Handle a ping-req: ping the target on the sender's behalf, to relay its ack or send a nack later."""
        target = self._members.get(request.target)
        if target is None:
            return
        sequence = self._rounds.relay(now, sender, request.sequence, target.node_id, source)
        if sequence is not None:
            self._packet_builder.send(target, self._ping(target, sequence))

    def handle_ack(self, now: float, sender: NodeId, sequence: int, source: str) -> None:
        """Handle an ack for a local probe, or relay it if the ping was sent on another member's behalf."""
        member = self._members[sender]
        if source != LINK:
            note_datagram_ack(now, member)
        is_relayed = source == LINK and self._packet_builder.routes.fell_back_to_relay(member)
        if not is_relayed:
            self.note_direct(member)
        relay = self._rounds.take_relay(sender, sequence)
        if relay is not None:
            self._packet_builder.send(
                self._members[relay.requester], Ack(relay.requester_sequence), source=relay.source
            )
            return
        probe = self._rounds.take_acked(sender, sequence)
        if probe is None:
            return
        self._awareness.apply_delta(-1)
        target = self._members[probe.target]
        # If only an indirect probe succeeded, try another address next time.
        target.failures = 0 if sender == target.node_id else target.failures + 1
        if sender != target.node_id:
            note_datagram_loss(now, target)
        if sender != target.node_id or is_relayed:
            self._note_indirect(now, target, probe, sender)
        if probe.regular:
            # Apply the improved health score to the round that is already scheduled.
            interval_s = self._profile.probe_interval_s * self._awareness.multiplier
            self._probe_at = max(now, min(self._probe_at, probe.started + interval_s))

    def _note_indirect(self, now: float, target: Member, probe: Probe, sender: NodeId) -> None:
        """Count a probe that succeeded only through another node, and report the broken direct path if this repeats."""
        was_indirect = target.is_indirect
        target.indirect_probes += 1
        if target.is_indirect and not was_indirect:
            waited_ms = round((now - probe.started) * 1000)
            helper = None if sender == target.node_id else sender
            how = "relayed its reply" if helper else "it replied through a relay"
            how += f"; no direct reply in {waited_ms} ms ({target.indirect_probes} probes in a row)"
            self._outbox.notes.append(Note(target.node_id, "indirect", helper, how))

    def note_direct(self, target: Member) -> None:
        """Record that the member answered directly, with an ack or a connection handshake."""
        if target.is_indirect:
            self._outbox.notes.append(Note(target.node_id, "direct", None, "responding directly again"))
        target.indirect_probes = 0

    def handle_nack(self, sender: NodeId, sequence: int) -> None:
        probe = self._rounds.get(sequence)
        if probe is not None:
            probe.nack(sender)

    def stream_result(self, sequence: int, *, alive: bool) -> None:
        probe = self._rounds.get(sequence)
        if probe is not None:
            probe.stream_result(alive)

    def send_failed(self, now: float, target: NodeId) -> None:
        self._rounds.send_failed(now, target)

    # Rounds.

    def probe_urgently(self, now: float, member: Member, *, link_closed: bool) -> None:
        """Start a short unscheduled probe, unless an equivalent probe of the member is already running."""
        if not self._rounds.probing(member.node_id, link_closed=link_closed):
            probe = self._rounds.start_urgent(now, member.node_id, member.incarnation, link_closed=link_closed)
            self._packet_builder.send(member, self._ping(member, probe.sequence))

    def check_suspect(self, now: float, member: Member) -> None:
        """Probe a member that another node suspects, so that K independent confirmations arrive within one round.

        In a large mesh only about 2·K randomly chosen nodes do so, to avoid flooding the suspect.
        """
        if self._rng.random() < 2 * CONFIRMATIONS / len(self._members):
            self.probe_urgently(now, member, link_closed=False)

    def _probe_next(self, now: float) -> None:
        interval_s = self._profile.probe_interval_s
        # Schedule from the due time, so that late wake-ups do not lower the probe rate.
        self._probe_at = max(self._probe_at, now - interval_s / 2) + interval_s * self._awareness.multiplier
        member = self._members.next_target(now)
        if member is None:
            return
        if self._has_recent_traffic(now, member):
            self._suspicion_handler.note_contact(now)
            return
        if self._is_watched_by_link(now, member):
            return
        probe = self._rounds.start(now, member.node_id, member.incarnation)
        self._packet_builder.send(member, self._ping(member, probe.sequence))

    def _has_recent_traffic(self, now: float, member: Member) -> bool:
        """Return whether a probe can be skipped because data has just arrived on the member's connection.

        This is common between a Raft leader and its voters. A node with degraded local health never skips a probe, and
        all nodes still ping occasionally.
        """
        is_healthy = member.state is MemberState.ALIVE and not member.indirect_probes and not member.failures
        is_recent = now - member.heard_at < DATAGRAM_INTERVAL_S_MAX
        return (
            is_healthy
            and is_recent
            and self._awareness.score == 0
            and self._silent_s(member.node_id) < self._profile.probe_interval_s
        )

    def _is_watched_by_link(self, now: float, member: Member) -> bool:
        """Return whether a probe can be skipped because it would cost a hosted node traffic.

        Probes go on until acks have restored this node's health, and until a lost direct path has been reported.
        """
        is_unreported = self._packet_builder.routes.fell_back_to_relay(member) and not member.is_indirect
        is_healthy = member.state is MemberState.ALIVE and self._awareness.score == 0 and not is_unreported
        return is_healthy and now - member.heard_at < METERED_EVERY_S and self._is_metered(member.node_id)

    def _probe_indirectly(self, probe: Probe) -> None:
        helpers = self._members.sample(INDIRECT_CHECKS, states=HELPER_STATES, without=probe.target)
        for helper in helpers:
            self._packet_builder.send(helper, PingRequest(probe.sequence, probe.target))
        probe.start_indirect(tuple(helper.node_id for helper in helpers))
        self._outbox.stream_probes.append(ProbeByStream(probe.target, probe.sequence, probe.next_deadline()))

    def _finish(self, now: float, probe: Probe) -> None:
        member = self._members[probe.target]
        note_datagram_loss(now, member)
        if probe.verdict() is Verdict.BY_STREAM:
            if member.failures == 0:
                self._outbox.notes.append(
                    Note(member.node_id, "datagrams-lost", self._members.me, str(probe.evidence(now)))
                )
            member.failures += 1
            return
        self._awareness.apply_delta(probe.health_change())
        member.failures += 1
        if member.incarnation > probe.incarnation:
            return  # the member refuted or restarted during the round, so the result is stale
        if not probe.link_closed and not self._may_suspect(now, probe.started):
            return
        if member.state in LIVE_STATES or member.is_probe_target(now):
            self._suspicion_handler.suspect(now, member, probe.evidence(now))

    def _may_suspect(self, now: float, since: float) -> bool:
        """Return whether a failed probe may raise a suspicion. It may not if this node itself seems to be cut off.

        Data received on any peer connection after `since` also shows that it is not cut off.
        """
        if self._suspicion_handler.may_suspect(now, since):
            return True
        is_heard = any(self._silent_s(member.node_id) < now - since for member in self._members)
        if is_heard:
            self._suspicion_handler.note_contact(now)
        return is_heard

    def _ping_lost_members(self, now: float) -> None:
        """Ping new members, one dead or unknown member, and the members that are reachable only indirectly.

        Otherwise the sides of a healed partition would never reconnect, and a restored direct path would be noticed a
        round late.
        """
        self._lost_probe_at = now + self._profile.lost_probe_interval_s
        node_ids, self._early_pings = self._early_pings[:EARLY_PINGS_PER_TICK], self._early_pings[EARLY_PINGS_PER_TICK:]
        if self._early_pings:
            self._lost_probe_at = now + self._profile.gossip_interval_s
        targets = [member for member in map(self._members.get, node_ids) if member is not None]
        targets += self._members.sample(1, states=LOST_STATES)
        indirect = (member for member in self._members if member.is_indirect and member.state in HELPER_STATES)
        for member in islice(indirect, EARLY_PINGS_PER_TICK):
            if not self._is_metered(member.node_id):
                targets.append(member)
            elif (path := self._packet_builder.routes.choose(member, is_ping=True)[0]) != LINK:
                self._packet_builder.send(member, self._ping(member, self._rounds.next_sequence()), source=path)
        for member in targets:
            self._send_ping(member)
            if member.state is not MemberState.ALIVE:
                member.failures += 1  # the next ping tries another address; an answer sets it to zero
        for member in self._members:
            if member.state is MemberState.UNKNOWN and now - member.since >= self._profile.unknown_down_s:
                self._suspicion_handler.mark_never_seen(now, member)

    def _send_ping(self, member: Member) -> None:
        """Send a ping outside any probe round, so that a missing ack raises no suspicion."""
        self._packet_builder.send(member, self._ping(member, self._rounds.next_sequence()))

    def _ping(self, member: Member, sequence: int) -> Ping:
        return Ping(sequence, member.node_id, member.incarnation)
