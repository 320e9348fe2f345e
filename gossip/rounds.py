"""Tracks the probes in progress: this node's own rounds, and indirect probes on behalf of other members.

Timeouts scale with the local health score (Lifeguard's LHA-Probe), so a slow node waits longer before suspecting.
"""

from __future__ import annotations

import random
from dataclasses import dataclass
from math import inf

from gossip.awareness import Awareness
from gossip.probe import Probe
from gossip.profiles import LAN, Profile
from mesh.names import NodeId

RELAYS_MAX = 256
"""Maximum concurrent indirect probes for other members. Further requests are dropped and count as missing nacks."""

NACK_SHARE = 0.6
"""The fraction of the probe timeout after which a nack is sent, early enough to reach the requester in time."""


@dataclass(slots=True)
class Relay:
    """An indirect probe that this node runs on behalf of another member."""

    requester: NodeId
    requester_sequence: int
    target: NodeId
    nack_at: float
    expires_at: float
    source: str  # the path of the request, which the answer takes too
    nacked: bool = False


class Rounds:
    """The probes in progress, indexed by sequence number, and their next deadline.

    Their number is bounded: one regular round per probe interval, plus at most two urgent rounds per member.
    """

    def __init__(self, profile: Profile, awareness: Awareness, rng: random.Random) -> None:
        self._profile = profile
        self._awareness = awareness
        self._sequence = rng.getrandbits(32)  # random, so that acks meant for an earlier boot do not match
        self._probes: dict[int, Probe] = {}
        self._relays: dict[int, Relay] = {}

    def next_sequence(self) -> int:
        self._sequence += 1
        return self._sequence

    def probing(self, target: NodeId, *, link_closed: bool) -> bool:
        """Return whether `target` is being probed. With `link_closed`, count only probes caused by a closed link."""
        return any(probe.target == target and (probe.link_closed or not link_closed) for probe in self._probes.values())

    def start(self, now: float, target: NodeId, incarnation: int) -> Probe:
        """Start a regularly scheduled probe round."""
        multiplier = self._awareness.multiplier
        return self._add(
            Probe(
                target,
                self.next_sequence(),
                incarnation=incarnation,
                started=now,
                direct_until=now + self._profile.probe_timeout_s * multiplier,
                round_until=now + self._profile.probe_interval_s * multiplier,
                regular=True,
            )
        )

    def start_urgent(self, now: float, target: NodeId, incarnation: int, *, link_closed: bool) -> Probe:
        """Start a short unscheduled probe round for a target that has probably failed."""
        length_s = self._profile.urgent_round_s * self._awareness.multiplier
        return self._add(
            Probe(
                target,
                self.next_sequence(),
                incarnation=incarnation,
                started=now,
                direct_until=now + length_s / 3,
                round_until=now + length_s,
                regular=False,
                link_closed=link_closed,
            )
        )

    def _add(self, probe: Probe) -> Probe:
        self._probes[probe.sequence] = probe
        return probe

    def get(self, sequence: int) -> Probe | None:
        return self._probes.get(sequence)

    def take_acked(self, sender: NodeId, sequence: int) -> Probe | None:
        """Remove and return the probe round that this ack completes, if any."""
        probe = self._probes.get(sequence)
        if probe is None or not probe.accepts_ack(sender):
            return None
        return self._probes.pop(sequence)

    def needing_indirect(self, now: float) -> tuple[Probe, ...]:
        return tuple(
            probe for probe in self._probes.values() if probe.needs_indirect(now) and not probe.is_expired(now)
        )

    def take_expired(self, now: float) -> tuple[Probe, ...]:
        """Remove and return the probe rounds that timed out without an ack."""
        expired = tuple(probe for probe in self._probes.values() if probe.is_expired(now))
        for probe in expired:
            del self._probes[probe.sequence]
        return expired

    def send_failed(self, now: float, target: NodeId) -> None:
        for probe in self._probes.values():
            if probe.target == target:
                probe.send_failed(now)

    def relay(self, now: float, requester: NodeId, requester_sequence: int, target: NodeId, source: str) -> int | None:
        """Register an indirect probe for `requester`. Return its sequence number, or None if too many are running."""
        if len(self._relays) >= RELAYS_MAX:
            return None
        sequence = self.next_sequence()
        # The requester may have the shorter profile, and counts a late nack against its own health.
        nack_at = now + min(self._profile.probe_timeout_s, LAN.probe_timeout_s) * NACK_SHARE
        expires_at = now + self._profile.probe_timeout_s * 4  # a late ack still helps a requester with longer timeouts
        self._relays[sequence] = Relay(requester, requester_sequence, target, nack_at, expires_at, source)
        return sequence

    def take_relay(self, sender: NodeId, sequence: int) -> Relay | None:
        """Remove and return the indirect probe that this ack answers, if any."""
        relay = self._relays.get(sequence)
        if relay is None or relay.target != sender:
            return None
        return self._relays.pop(sequence)

    def take_nacks(self, now: float) -> tuple[Relay, ...]:
        """Return the unanswered indirect probes for which a nack must be sent now, and drop the expired ones."""
        due = tuple(relay for relay in self._relays.values() if not relay.nacked and relay.nack_at <= now)
        for relay in due:
            relay.nacked = True
        self._relays = {sequence: relay for sequence, relay in self._relays.items() if relay.expires_at > now}
        return due

    def forget(self, node_id: NodeId) -> None:
        """Drop all probes that a removed member requested or is the target of."""
        self._probes = {key: probe for key, probe in self._probes.items() if probe.target != node_id}
        self._relays = {
            key: relay for key, relay in self._relays.items() if node_id not in (relay.target, relay.requester)
        }

    def postpone(self, by_s: float) -> None:
        for probe in self._probes.values():
            probe.postpone(by_s)

    def next_deadline(self) -> float:
        due = inf
        for probe in self._probes.values():
            due = min(due, probe.next_deadline())
        for relay in self._relays.values():
            due = min(due, relay.expires_at if relay.nacked else relay.nack_at)
        return due
