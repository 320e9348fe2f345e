"""One group beside the ledger on a simulated node: what `consensus/groups/hosted.py` does, done with the agenda."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from consensus.groups.directory import GroupRecord
from consensus.groups.hosted import WAKE_EVERY_S
from consensus.groups.placement import desired_voters
from consensus.groups.reconciler import MembershipReconciler
from consensus.groups.sleeping import SleepingGroup
from consensus.groups.state import GroupState
from consensus.ledger.clone_checks import mark_of
from consensus.ledger.ledger_entries import Entry
from consensus.replica.group_effects import Mode
from consensus.replica.pull import STALE_S, PullAnswer
from mesh.names import NodeId
from tests.sim.client import Answer
from tests.sim.group_config import group_config
from tests.sim.group_host import MESH, Seated
from tests.sim.history import Outcome
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.node_consensus import Agreeing
from tests.sim.observed import ObservedGroupState
from tests.sim.oracle import Oracle
from tests.sim.proposing import Proposing
from tests.sim.reading import NO_QUORUM, Reading
from tests.sim.rpc import Rpc
from tests.sim.stored_parts import StoredIndex
from tests.sim.world import World


class Hosted(Seated):
    """One life's part in it.

    Args:
        oracle: The group's own.
        changed: Told when it has fallen asleep or woken up, or others lead or vote.
        ledger: Whose log it shares, and whose members these are.
    """

    group: SleepingGroup

    def __init__(
        self,
        world: World,
        host: Host,
        rpc: Rpc,
        oracle: Oracle,
        names: Mapping[NodeId, str],
        changed: Callable[[Hosted], None],
        ledger: Agreeing,
        record: GroupRecord,
    ) -> None:
        super().__init__(world, host, rpc, oracle, names, self._note_applied, record.number)
        self.slot, self._ledger, self._tell, self._me = record.slot, ledger, changed, node_id(host.name)
        self.store, self.snapshots, self.seats = ledger.store, ledger.snapshots, ledger.seats
        self.index = StoredIndex(host.new_disk(f"group-{record.number}/"), world.random(f"parts:{self.life}"))
        self.parts = {self.index.name: self.index}
        recovered = self.store.recovered(record.number)
        self._epoch_found = recovered.epoch
        self.group = SleepingGroup(
            group_config(world.options, host.name),
            mark_of(self._me, ledger.boot, ledger.start.follows),
            record,
            mesh_id=MESH,
            recovered=recovered,
            snapshot=self.snapshots.newest(record.number, covering=recovered.base),
            state=ObservedGroupState(oracle, self.life, self.epoch, world.options.constants.ledger, self.index),
            rng=self._rng,
            now=self.now(),
        )
        self.reconciler = MembershipReconciler(record.slot, self.group)
        self.proposing = Proposing(world, host, rpc, self, names)
        self.reading = _Reading(world, host, rpc, self, names)
        self._role: tuple[object, ...] = ()
        self._standing: tuple[object, ...] = ()
        self._was_asleep = self._asked_in_vain = False
        self._begin()

    @property
    def state(self) -> GroupState:
        return self.group.state

    @property
    def is_outdated(self) -> bool:
        return self.group.epoch < self.group.recorded_epoch

    def configurations(self) -> tuple[frozenset[str], ...]:
        """Each set of voters of which it thinks that a majority is needed."""
        halves = (self.group.configuration.voters, self.group.configuration.voters_outgoing)
        return tuple(frozenset(self._names[voter] for voter in half) for half in halves if half)

    # --- what others ask of it --------------------------------------------------------------------------------

    def wake_up(self) -> None:
        """It is needed here."""
        was_asleep = self.group.is_asleep
        self.group.wake_up(self.now())
        if was_asleep:
            self.perform()

    def change(self, entry: Entry, timeout_s: float, done: Callable[[Answer], None]) -> None:
        """As `HostedGroup.propose`, but that it does not wait for its own copy."""

        def answered(answer: Answer) -> None:
            if self.state.applied < answer.revision:
                self._world.later(self._host, 0.0, self.wake_up)
            self._oracle.seen["changes"] += answer.outcome is Outcome.DONE
            done(replace(answer, group=self.number))

        self.wake_up()
        self.proposing.propose(entry, timeout_s, answered)

    def note_members(self) -> None:
        """The ledger says something else of them, or links have come or gone."""
        self.refresh_sources()
        self.proposing.note_change()

    # --- what the group says ----------------------------------------------------------------------------------

    def perform(self) -> None:
        now = self.now()
        was_due = self.due <= now
        super().perform()
        if not was_due:
            self._slept_at = now  # a timer that ran out while it slept is no sign of a loop that stood still
        self._publish_changes()

    def _publish_changes(self) -> None:
        group = self.group
        role = group.mode, group.leader, group.is_leader, group.configuration
        standing = role, group.is_asleep, group.epoch, self.state.members_at
        if standing == self._standing:
            return
        has_other_role, self._role, self._standing = role != self._role, role, standing
        self._oracle.seen["moves"] += group.is_leader and has_other_role and group.configuration.is_joint
        self._oracle.in_force[self.name] = self.epoch(), self.configurations()
        if group.is_asleep != self._was_asleep:
            self._was_asleep, what = group.is_asleep, "sleeps" if group.is_asleep else "wakes"
            self._oracle.seen[f"{group.mode.value} {what}"] += 1
            self._world.note(self._label, what, index=self.state.applied)
        if has_other_role:
            self.note_members()
        self._tell(self)

    def _note_applied(self) -> None:
        self.reading.note_change()

    def _note_fetched(self) -> None:
        self.state.check_part()
        self.group.wake_up(self.now())

    def _note_opened(self) -> None:
        self._oracle.seen["recoveries"] += 1

    def _note_pulled(self) -> None:
        asked_in_vain, self._asked_in_vain = self._asked_in_vain, self.group.all_sources_failed
        if asked_in_vain or self._asked_in_vain:
            self.refresh_sources()
        self.perform()

    def _is_worth_waiting(self, found: PullAnswer) -> bool:
        """As `consensus.replica.host_pulls`: not at a copy that is out of touch, as a sleeping observer is."""
        return super()._is_worth_waiting(found) and found.heard_ms_ago <= STALE_S * 1000

    # --- whom to ask ------------------------------------------------------------------------------------------

    def sources(self) -> Sequence[NodeId]:
        return self._others() if self.group.all_sources_failed else self._linked_of(self.helpers())

    def helpers(self) -> Sequence[NodeId]:
        voters = {*self.group.configuration.all_voters()}
        if self.group.mode is Mode.OBSERVER:
            voters |= desired_voters(self.slot, self._ledger.state)
        others = self._others()
        return [other for other in others if other in voters] or others

    def holders(self) -> Sequence[NodeId]:
        return self._linked_of(self._others())

    def _linked_of(self, nodes: Sequence[NodeId]) -> Sequence[NodeId]:
        return [other for other in nodes if self.is_linked(self._names[other])] or nodes

    def _others(self) -> list[NodeId]:
        """The trusted members that have a machine."""
        members = self._ledger.state.active_members()
        return [other for other in self._names if other != self._me and other in members and members[other].trusted]


class _Reading(Reading):
    """As `HostedGroup.read_barrier`: who reads keeps it awake, and an observer that has slept knows no leader."""

    _seat: Hosted

    def _ask(self, answered: Callable[[int | None], None]) -> None:
        seat, group = self._seat, self._seat.group
        seat.wake_up()
        if group.mode is Mode.REPLICA and not group.is_leader_indirect:
            super()._ask(answered)
            return
        others = [other for other in seat.helpers() if other != group.leader]
        other = self._chance.choice(others) if others else None

        def by_leader(index: int | None) -> None:
            if index is None:
                self._ask_at(other, answered)
            else:
                answered(index)

        self._ask_at(None if group.is_leader_indirect else group.leader, by_leader)

    def _catch_up(self, index: int, deadline: float, done: Callable[[Answer], None]) -> None:
        told: list[Answer] = []

        def tell(answer: Answer) -> None:
            if not told:
                told.append(answer)
                done(answer)

        def keep_awake() -> None:
            left_s = deadline - self._seat.now()
            if left_s <= 0.0:
                tell(NO_QUORUM)
            elif not told:
                self._seat.wake_up()
                self._world.later(self._host, WAKE_EVERY_S, keep_awake)

        super()._catch_up(index, deadline, tell)
        if not told:
            self._world.later(self._host, 0.0, keep_awake)
