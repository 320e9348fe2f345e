"""One whole node in one life: gossip, consensus, client and leader's duties, all of them the product's machines.

The order of a start is the daemon's: disk first (log, then the counter of starts), then the group as the disk has it,
then gossip with the members that the ledger names; then the start is registered in the ledger.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from consensus.groups.liveness import Notice
from consensus.ledger.ledger_entries import Entry, RegisterBoot
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import BootMark, MemberStatus
from consensus.raft.messages import Envelope
from consensus.replica.epochs import LEDGER_GROUP
from daemon.base.changes import ChangeSignal
from gossip.record import ReplicaReport
from mesh.errors import FencedError
from mesh.names import NodeId
from tests.sim.chunk_holding import Keeping
from tests.sim.client import Answer
from tests.sim.clones import judge
from tests.sim.duties import LeaderDuties
from tests.sim.gossiping import Gossiping, address_of
from tests.sim.grouping import Grouping, InSlot
from tests.sim.history import Outcome
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.ledger_sync import InStep
from tests.sim.node_consensus import Agreeing
from tests.sim.oracle import Oracle
from tests.sim.own_record import OwnRecord
from tests.sim.proposing import Proposing
from tests.sim.reading import Reading
from tests.sim.rpc import Call, Reply, Rpc
from tests.sim.scheduling import Scheduling
from tests.sim.world import World

REGISTER_S = 5.0
REFRESH_S = 4.0
"""How often a node looks at what its record tells; the daemon's ten seconds are most of a run."""

TICK_S = 0.5
"""How often a node looks whether something has changed that its loops wait for, and whom it may ask for the log."""


class Node:
    """The process that the world drives."""

    gossiping: type[Gossiping] = Gossiping
    groups: Grouping | None = None

    def __init__(self, world: World, host: Host, oracle: Oracle, names: Mapping[NodeId, str], *, founder: bool) -> None:
        self.life = f"{host.name}.{host.lives}"
        self.name = host.name
        self._world, self._host, self._names = world, host, dict(names)
        self._me = node_id(host.name)
        self._rpc = Rpc(world, host)
        self._change_signal = ChangeSignal()
        self.agreeing = Agreeing(world, host, self._rpc, oracle, names, self._changed, founder=founder)
        boot = self.agreeing.boot
        self.gossip = self.gossiping(world, host, self._rpc, names, boot.counter, boot.nonce, oracle.said)
        self.gossip.changed = self._change_signal.notify
        self._is_unsure = self.agreeing.start.copied or (self.agreeing.store.created and host.lives > 1)
        if self._is_unsure:
            self.gossip.keep_still()  # another start of this node may live beside this one
        self._in_step = InStep(self._me, self.gossip)
        self._own = OwnRecord(self._me, host.name, address_of(world, host.name), world.random(f"record:{self.life}"))
        if world.options.follow_apps:
            self._own.forget_crowd()
        self._publish_at = host.clock.monotonic()
        self._told: tuple[ReplicaReport, ...] = ()
        self.proposing = Proposing(world, host, self._rpc, self.agreeing, self._names)
        self._reading = Reading(world, host, self._rpc, self.agreeing, self._names)
        self.duties = LeaderDuties(
            world, host, self.agreeing, self.gossip, self._names, self.propose, self._change_signal
        )
        self.scheduling = Scheduling(
            world,
            host,
            self.agreeing,
            self.gossip,
            oracle.instances,
            self.propose,
            self._reading.try_until,
            self._change_signal,
        )
        self.pieces = oracle.pieces
        self.keeping = Keeping(
            world, host, self._rpc, self.agreeing, self.gossip, oracle.pieces, self.propose, self._read_quietly
        )
        self._registering = False
        self._register_at = host.clock.monotonic()
        self._heard_stranger = False
        self._is_named = False
        self._look_at = host.clock.monotonic()
        if world.options.slots:
            self.groups = Grouping(
                world, host, self._rpc, oracle, names, self.agreeing, self.propose, self._read_quietly
            )
        self._changed()

    @property
    def state(self) -> LedgerState:
        return self.agreeing.state

    # --- the world's calls ------------------------------------------------------------------------------------

    def receive(self, source: str, message: object) -> None:
        if isinstance(message, bytes):
            self.gossip.receive(message)
            return
        self.gossip.link_used(source)
        peer = self._world.hosts[source].process if source in self._world.hosts else None
        if self._world.options.voters == 2 and peer is not None and peer.epoch() > self.epoch():
            self.agreeing.group.note_epoch(peer.epoch())  # as the greeting on a link does
        self._heard_stranger |= node_id(source) not in self.state.members
        if isinstance(message, Envelope) and message.group == LEDGER_GROUP:
            self.agreeing.receive(message)
        elif isinstance(message, Envelope | Notice):
            assert self.groups is not None
            self.groups.receive(source, message)
        else:
            assert isinstance(message, Call | Reply)
            self._rpc.receive(source, message)

    def link_closed(self, peer: str) -> None:
        self.agreeing.link_closed(peer)
        if self.groups is not None:
            self.groups.link_closed(peer)
        self.gossip.link_closed(peer)

    def wake(self) -> None:
        now = self._host.clock.monotonic()
        if self.agreeing.due <= now:
            self.agreeing.wake()
        if self.gossip.due <= now:
            self.gossip.wake()
        if self.proposing.due <= now:
            self.proposing.wake()
        if now >= self._look_at:
            self._look_at = now + TICK_S
            self.agreeing.refresh_sources()
            if self.groups is not None:
                self.groups.look()
            if self._heard_stranger:
                self._heard_stranger = False
                self.agreeing.catch_up()
            self._register()
            if self._world.copies:
                judge(self._world, self.name, {name: boot.nonce for name, boot in self.starts_known().items()})
            self.duties.look()
            if self._is_named or not self._is_unsure:
                self.scheduling.look()
            if self._is_named and "pieces" in self._world.options.workloads:
                self.keeping.look(now)
        if self.groups is not None:
            self.groups.wake()
        reports = self.scheduling.reports()
        if reports != self._told:
            self._change_signal.notify()
        if now >= self._publish_at or reports != self._told:
            self._publish_at, self._told = now + REFRESH_S, reports
            self.gossip.publish(self._own.build(self.state.applied, self.agreeing.group.leader or "", reports))

    def next_deadline(self) -> float:
        due = min(self.agreeing.due, self.gossip.due, self.proposing.due, self._look_at)
        return due if self.groups is None else min(due, self.groups.next_deadline())

    def start_mark(self) -> BootMark:
        return self.agreeing.boot

    def starts_known(self) -> dict[str, BootMark]:
        members = self.state.active_members()
        return {self._names[known]: members[known].boot for known in members if known in self._names}

    def leads(self) -> bool:
        return self.agreeing.group.leader == self._me

    def configurations(self) -> tuple[frozenset[str], ...]:
        configuration = self.agreeing.group.configuration
        halves = (configuration.voters, configuration.voters_outgoing)
        return tuple(frozenset(self._names[voter] for voter in half) for half in halves if half)

    def epoch(self) -> int:
        return self.agreeing.epoch()

    # --- what its clients ask ---------------------------------------------------------------------------------

    def propose(self, entry: Entry, timeout_s: float, done: Callable[[Answer], None]) -> None:
        self.proposing.propose(entry, timeout_s, done)

    def read(self, timeout_s: float, done: Callable[[Answer], None]) -> None:
        self._reading.read(timeout_s, done)

    def _read_quietly(self, timeout_s: float, done: Callable[[Answer], None]) -> None:
        """For itself: nobody waits for it."""
        self._reading.try_until(self._host.clock.monotonic() + timeout_s, done)

    def of_slot(self, slot: int) -> InSlot:
        assert self.groups is not None, "only seeds with groups put anything there"
        return InSlot(self.groups, slot)

    def waiting(self) -> int:
        return self.proposing.waiting + self._reading.waiting

    # --- what follows the ledger ------------------------------------------------------------------------------

    def _changed(self) -> None:
        """The state was applied further, or another one leads."""
        self._change_signal.notify()
        self.proposing.note_change()
        self._judge_standing()
        self._in_step.apply(self.state)
        if self.groups is not None:
            self.groups.note_ledger()
        self._reading.note_change()

    def _judge_standing(self) -> None:
        """Once the ledger has named this very start, any other name in its place is a later one of another copy."""
        me = self.state.members.get(self._me)
        if me is None:
            return
        if me.boot == self.agreeing.boot and not self._is_named:
            self._is_named = True
            self.gossip.speak()
            self._world.later(self._host, 0.0, self.agreeing.note_registered)
        if me.status is MemberStatus.REMOVED or (self._is_named and me.boot != self.agreeing.boot):
            self._world.end(self._host, FencedError("another copy has taken this node's place", code="fenced.clone"))

    def _register(self) -> None:
        """Tell the ledger of this start until it names it; as `daemon.cluster.registration` does."""
        me, now = self.state.active_members().get(self._me), self._host.clock.monotonic()
        if me is None or self._registering or self._is_named or now < self._register_at:
            return
        self._registering = True

        def answered(answer: Answer) -> None:
            is_recovered = entry.copied and not clone_guard.is_suspected  # from this copy, since it asked
            if answer.outcome is Outcome.REFUSED and answer.text.startswith("fenced.") and not is_recovered:
                why = FencedError("the ledger knows another memory of this node", code=answer.text)
                self._world.end(self._host, why)
            self._registering = False
            if answer.outcome is Outcome.DONE:
                self._register_at = self._host.clock.monotonic() + REGISTER_S

        start, clone_guard = self.agreeing.start, self.agreeing.clone_guard
        entry = RegisterBoot(self._me, start.boot, self.agreeing.store.created, start.follows, clone_guard.is_suspected)
        self.propose(entry, REGISTER_S, answered)
