"""What one observer's gossip says of the members, put before the checkers and into the stories of `nodes why`."""

from __future__ import annotations

from collections.abc import Mapping
from math import inf

from gossip.events import (
    History,
    MemberAlive,
    MemberAway,
    MemberDown,
    MemberLeft,
    MemberSuspected,
    Note,
    RecordChanged,
)
from gossip.members import MemberState
from gossip.outbox import Output
from gossip.profiles import CONFIRMATIONS, Profile
from gossip.suspicion import suspicion_bounds
from gossip.swim import Swim
from mesh.names import NodeId
from tests.sim.checkers.gossip_order import ALIVE, DEAD, SUSPECT, GossipOrder, SuspicionRule
from tests.sim.checkers.gossip_signatures import Said
from tests.sim.checkers.violation import Violation
from tests.sim.host import Host
from tests.sim.world import World

STATES = {
    "alive": MemberState.ALIVE,
    "suspected": MemberState.SUSPECT,
    "down": MemberState.DOWN,
    "never-heard": MemberState.DOWN,
    "left": MemberState.LEFT,
    "away": MemberState.AWAY,
}
"""The notes that tell of another state; the others say how it came to it."""


class GossipWitness:
    """Of one life of one node."""

    def __init__(
        self, world: World, host: Host, swim: Swim, profile: Profile, names: Mapping[NodeId, str], said: Said
    ) -> None:
        self._world, self._host, self._swim, self._profile, self._names = world, host, swim, profile, names
        self._said = said
        self._order = GossipOrder(f"{host.name}.{host.lives}")
        self._history = History()

    def keep_only(self, node_ids: frozenset[NodeId]) -> None:
        """The members of the ledger."""
        self._history.keep_only(node_ids)

    def see(self, output: Output, *, at_a_timer: bool) -> None:
        """One drained output; what is said at a timer is its own finding, not what it heard."""
        for note in output.notes:
            self._history.add(note, self._host.clock.wall_ms())
            self._check(note, at_a_timer=at_a_timer)
        for event in output.events:
            match event:
                case MemberAlive(node_id=subject, incarnation=incarnation):
                    severity = ALIVE
                case MemberLeft(node_id=subject, incarnation=incarnation):
                    severity = ALIVE
                    self._order.excused(self._name(subject), incarnation, inf)
                case MemberAway(node_id=subject, incarnation=incarnation, until=until):
                    severity = ALIVE
                    self._order.excused(self._name(subject), incarnation, until)
                case MemberSuspected(node_id=subject, incarnation=incarnation):
                    severity = SUSPECT
                case MemberDown(node_id=subject, incarnation=incarnation):
                    severity = DEAD
                case RecordChanged(node_id=subject):
                    held = self._swim._records.get(subject)
                    if held is not None:
                        self._said.check_record(self._host.name, held.signed)
                    continue
                case _:
                    continue
            member = self._swim._members.get(subject)
            if member is not None and member.claim is not None:
                self._said.check_claim(self._host.name, member.claim)
            name = self._name(subject)
            self._order.told(self._host.clock.monotonic(), name, incarnation, severity)
            self._world.note(self._host.name, "gossip", f"{name} {type(event).__name__}")

    def check_stories(self) -> None:
        """The last turn of each member's story is the state that it is shown in."""
        for view in self._swim.view().values():
            turns = [note for note in self._history.of(view.node_id) if note.kind in STATES]
            if turns and STATES[turns[-1].kind] is not view.state:
                shown = f"{self._name(view.node_id)} as {view.state.value}"
                why = f"{self._host.name} shows {shown}, and its story ends with {turns[-1].kind}"
                raise Violation("gossip-why", why)

    def _check(self, note: Note, *, at_a_timer: bool) -> None:
        now = self._host.clock.monotonic()
        subject = self._name(note.node_id)
        match note.kind:
            case "suspected":
                self._order.suspected(now, subject, self._name(note.accuser), self._rule(note.node_id))
            case "down" if at_a_timer:
                confirmers = tuple(self._name(confirmer) for confirmer in note.confirmers)
                self._order.declared_dead(now, subject, confirmers)
            case "alive" | "left" | "away" | "down":
                self._order.cleared(subject)
            case _:
                pass

    def _rule(self, subject: NodeId) -> SuspicionRule:
        members = self._swim.statistics().members
        shortest_s, longest_s = suspicion_bounds(
            members, self._profile.suspicion_factor, self._profile.suspicion_max_factor, self._profile.probe_interval_s
        )
        # How many there were to confirm when it began, as the observer counts them: nobody outside can know better.
        suspicion = self._swim._suspicion_handler._suspicions.get(subject)
        expected = 0 if suspicion is None else min(CONFIRMATIONS, suspicion._expected)
        return SuspicionRule(shortest_s, longest_s, expected)

    def _name(self, subject: NodeId | None) -> str:
        return "" if subject is None else self._names.get(subject, subject[:6])
