"""All groups beside the ledger on a simulated node: the real `Liveness` and stewards, driven by the agenda.

What `consensus/groups/service.py` does with trio, and how `storage/index/indexes.py` finds or founds a bucket's group.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from consensus.groups.directory import NoteEpoch, for_directory
from consensus.groups.liveness import Liveness, Notice
from consensus.groups.placement import founding_entry
from consensus.groups.recovery import PROPOSE_S
from consensus.groups.state import GroupState
from consensus.ledger.clone_checks import fenced_error
from consensus.ledger.ledger_entries import Entry, ForPart
from consensus.raft.messages import Envelope
from consensus.replica.epochs import LEDGER_GROUP
from consensus.replica.group_effects import Fenced
from mesh.machine import NO_DEADLINE
from mesh.names import NodeId
from storage.index.index_entries import FILES, MakeBucket
from tests.sim.client import Answer, Propose
from tests.sim.group_config import group_config
from tests.sim.history import Outcome
from tests.sim.host import Host
from tests.sim.hosted import Hosted
from tests.sim.identities import node_id
from tests.sim.node_consensus import Agreeing
from tests.sim.oracle import Oracle
from tests.sim.rpc import Rpc
from tests.sim.world import World

Done = Callable[[Answer], None]

NOT_SENT = Answer(Outcome.NOTHING, 0, "no-group")


class Grouping:
    """One life's part in them.

    Args:
        propose, read: In the ledger.
    """

    def __init__(
        self,
        world: World,
        host: Host,
        rpc: Rpc,
        oracle: Oracle,
        names: Mapping[NodeId, str],
        ledger: Agreeing,
        propose: Propose,
        read: Callable[[float, Done], None],
    ) -> None:
        self._world, self._host, self._rpc, self._oracle, self._names = world, host, rpc, oracle, names
        self._ledger, self._propose, self._read = ledger, propose, read
        self._me = node_id(host.name)
        self.hosted: dict[int, Hosted] = {}
        """By slot."""
        self._by_number: dict[int, Hosted] = {}
        self._liveness = Liveness(self._me, group_config(world.options, host.name).stall_s)
        self._unlooked: set[int] = set()  # slots whose stewards have not seen what has changed
        self._followed = (-1, -1)  # what the ledger was, the last time
        self._is_behind = self._is_named = self._is_telling = False
        self._linked: list[NodeId] = []
        self._due = NO_DEADLINE  # of the liveness and the stewards

    # --- the node's calls -------------------------------------------------------------------------------------

    def note_ledger(self) -> None:
        """It was applied further; that is followed in a turn of its own, as by the product's task."""
        state = self._ledger.state
        if (state.directory.groups or self.hosted) and (state.change_count, state.members_at) != self._followed:
            self._is_behind = True
            self._due = min(self._due, self._ledger.now())

    def receive(self, source: str, message: Envelope | Notice) -> None:
        if isinstance(message, Notice):
            self._liveness.receive(self._ledger.now(), node_id(source), message)
            self._perform()
        elif message.group in self._by_number:
            self._by_number[message.group].receive(message)

    def link_closed(self, peer: str) -> None:
        for hosted in self.hosted.values():
            hosted.link_closed(peer)

    def look(self) -> None:
        """Now and then, in place of the news of links; and as `GroupRecovery.run`."""
        if self.hosted and self._look_at_links():
            for hosted in self.hosted.values():
                hosted.note_members()
        for slot, hosted in self.hosted.items():
            if hosted.group.epoch > hosted.group.recorded_epoch and not self._is_telling:
                self._is_telling = True
                self._propose(for_directory(NoteEpoch(slot, hosted.group.epoch)), PROPOSE_S, self._told)

    def _told(self, answer: Answer) -> None:
        self._is_telling = False

    def next_deadline(self) -> float:
        due = self._due
        for hosted in self.hosted.values():
            due = min(due, hosted.due, hosted.proposing.due)
        return due

    def wake(self) -> None:
        now = self._ledger.now()
        for hosted in self.hosted.values():
            if hosted.due <= now:
                hosted.wake()
            if hosted.proposing.due <= now:
                hosted.proposing.wake()
        if self._due <= now:
            self._follow_ledger()
            if self._unlooked or now >= self._reconcile_at():
                self._look_after(now)
            self._liveness.tick(now)
            self._perform()

    # --- the loop ---------------------------------------------------------------------------------------------

    def _follow_ledger(self) -> None:
        if not self._is_behind:
            return
        state = self._ledger.state
        self._is_behind, self._followed = False, (state.change_count, state.members_at)
        for slot, record in sorted(state.directory.groups.items()):
            if slot not in self.hosted:
                around = self._world, self._host, self._rpc, self._oracle.of(record.number), self._names
                hosted = Hosted(*around, self._changed, self._ledger, record)
                self.hosted[slot] = self._by_number[record.number] = hosted
                self._liveness.add(record.number, hosted.group)
                hosted.perform()
        mine = state.members.get(self._me)
        self._is_named = mine is not None and mine.boot.nonce == self._ledger.boot.nonce
        records = {record.number: record for record in state.directory.groups.values()}
        held = {*self._by_number, *(self._ledger.store.groups() if self._is_named else ())}
        if strange := held - records.keys() - {LEDGER_GROUP}:
            raise fenced_error(Fenced(f"group {min(strange)} was founded in a history that was given up"))
        self._look_at_links()
        for hosted in self.hosted.values():
            hosted.group.recorded_epoch = records[hosted.number].epoch
            hosted.note_members()
            self._changed(hosted)

    def _look_at_links(self) -> bool:
        """Returns whether they are others."""
        members = self._ledger.state.active_members()
        others = [other for other in self._names if other != self._me and other in members and members[other].trusted]
        before, self._linked = self._linked, [other for other in others if self._ledger.is_linked(self._names[other])]
        self._liveness.set_neighbours(self._linked)
        return self._linked != before

    def _changed(self, hosted: Hosted) -> None:
        self._unlooked.add(hosted.slot)
        self._due = min(self._due, self._ledger.now())

    def _reconcile_at(self) -> float:
        return min((hosted.reconciler.again_at for hosted in self.hosted.values()), default=NO_DEADLINE)

    def _look_after(self, now: float) -> None:
        ledger, unlooked, self._unlooked = self._ledger.state, self._unlooked, set()
        for slot, hosted in self.hosted.items():
            if slot in unlooked or now >= hosted.reconciler.again_at:
                is_news = hosted.group.admit(now, is_admitted=self._is_named and not hosted.is_outdated)
                if hosted.is_outdated:
                    hosted.wake_up()
                if (
                    hosted.reconciler.reconcile(
                        now, ledger, self._ledger.group.configuration, self._host.clock.wall_ms()
                    )
                    or is_news
                ):
                    hosted.perform()
        self._liveness.refresh(now)

    def _perform(self) -> None:
        output = self._liveness.take_output()
        for to, notice in output.send:
            if to in self._names:
                self._world.network.send(self._host.name, self._names[to], notice)
        for number in output.ready:
            self._by_number[number].perform()
        is_due = self._unlooked or self._is_behind
        self._due = self._ledger.now() if is_due else min(self._liveness.next_deadline(), self._reconcile_at())

    # --- what clients ask -------------------------------------------------------------------------------------

    def find(self, slot: int, deadline: float, then: Callable[[Hosted], None], otherwise: Done) -> None:
        """The group in this slot, behind a barrier of the ledger if none is known; `otherwise` gets its end."""

        def looked(answer: Answer) -> None:
            self.note_ledger()
            self._follow_ledger()
            if slot in self.hosted:
                then(self.hosted[slot])
            else:
                otherwise(answer)

        if slot in self.hosted:
            then(self.hosted[slot])
        else:
            self._read(deadline - self._ledger.now(), looked)

    def found(self, slot: int, deadline: float, then: Callable[[Hosted], None], failed: Done) -> None:
        """The same, founded if there is none, as `Groups.open_or_create`."""

        def begin(barrier: Answer) -> None:
            left_s = deadline - self._ledger.now()
            if barrier.outcome is not Outcome.DONE or left_s <= 0.0:
                failed(NOT_SENT)
                return
            entry = for_directory(founding_entry(slot, self._ledger.state, self._ledger.group.configuration))
            self._propose(entry, left_s, lambda answer: self._world.later(self._host, 0.0, lambda: go_on(answer)))

        def go_on(answer: Answer) -> None:
            if answer.outcome is Outcome.DONE:
                self.found(slot, deadline, then, failed)
            else:
                failed(NOT_SENT)

        self.find(slot, deadline, then, begin)

    def now(self) -> float:
        return self._ledger.now()


@dataclass(frozen=True, slots=True)
class InSlot:
    """What a node offers to clients of the buckets in one slot; see `client.Api`."""

    groups: Grouping
    slot: int

    @property
    def state(self) -> GroupState | None:
        hosted = self.groups.hosted.get(self.slot)
        return None if hosted is None else hosted.state

    def propose(self, entry: Entry, timeout_s: float, done: Done) -> None:
        groups, deadline = self.groups, self.groups.now() + timeout_s
        assert isinstance(entry, ForPart)
        find = groups.found if isinstance(FILES.decode(entry.payload), MakeBucket) else groups.find

        def then(hosted: Hosted) -> None:
            hosted.change(entry, deadline - groups.now(), done)

        find(self.slot, deadline, then, lambda barrier: done(NOT_SENT))

    def read(self, timeout_s: float, done: Done) -> None:
        groups, deadline = self.groups, self.groups.now() + timeout_s
        groups.find(self.slot, deadline, lambda hosted: hosted.reading.read(deadline - groups.now(), done), done)
