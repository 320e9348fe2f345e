"""A simulation of one app whose volume moves between three nodes that crash, lag and lose contact.

The cluster state, the planner and the decisions in `scheduler.volumes.steps` are the product's. Raft is reduced to one
committed log, of which each node has applied a prefix; a restarted node may have less than before, and a proposal may
commit long after its proposer has died. `Node` is a double of the driver that takes the same steps, and can crash at
every `yield`. A folder is the set of the writes that it holds.

With `toggles_replicate`, deploys also switch replication on and off. The primary then runs alone: the members have a
simulation of their own.
"""

from __future__ import annotations

import random
from copy import copy
from dataclasses import dataclass, replace
from math import inf
from types import SimpleNamespace

from consensus.ledger.features.replica_sets import Keep
from consensus.ledger.features.volume_records import (
    AbortOperation,
    AddVolume,
    AdvanceOperation,
    BeginOperation,
    OperationKind,
    Reason,
    RecordSnapshot,
    SnapshotPart,
    Tidied,
    TidiedStores,
    VolumeOperation,
    for_volumes,
)
from consensus.ledger.ledger_entries import (
    Admit,
    ChangeMember,
    MarkBack,
    MarkOut,
    OpenSession,
    PutRelease,
    RaiseFeatureLevel,
)
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Release
from daemon.version import FEATURE_LEVEL
from gossip.members import MemberState
from gossip.record import NodeRecord, ReplicaHealth, ReplicaReport, ReplicaStage
from scheduler.manifest.manifest import Manifest, VolumeSpec, encode_manifest
from scheduler.planning.planner import TermPlanner
from scheduler.runtimes.runtime import EXCLUSIVE_LIMIT_S
from scheduler.volumes.steps import Step, fill_sources, may_save, may_write, next_step
from tests.unit.consensus.test_ledger_state import NOW, Script, member

APP, NAME = "notes", "data"
TICK_S, OUT_AFTER_S, GIB = 0.25, 3.0, 1 << 30


@dataclass(frozen=True)
class Rules:
    """The safeguards of the driver. A test switches each one off, to show that the simulation notices."""

    fence: bool = True
    remember_fills: bool = True
    lease: bool = True


class Recorded(LedgerState):
    def __init__(self):
        super().__init__()
        self.log = []

    def apply(self, index, term, payload):
        self.log.append(payload)
        return super().apply(index, term, payload)


def place_of(record, folder=None, in_store=None):
    """Name a folder on a node's disk. A conversion keeps the folder's id, and changes its place."""
    volume = record.volume(NAME)
    is_stored = volume.is_replicated if in_store is None else in_store
    return record.replication.id if is_stored else "", folder or volume.folder


class Node:
    def __init__(self, world, number):
        self.world = world
        self.member = replace(member(number), feature_level=FEATURE_LEVEL)
        self.id = self.member.node_id
        self.folders, self.filled, self.fence = {}, {}, 0  # on disk
        self.writer = None  # the assignment and the folder of the running process
        self.is_up, self.is_cut, self.heard_at = True, False, 0.0
        self.boot(0)

    def boot(self, applied):
        self.state, self.is_up, self.tasks = LedgerState(), True, [self.run_app(), self.work(), self.tidy()]
        self.catch_up(applied)

    def catch_up(self, index):
        while self.state.applied < index:
            self.state.apply(self.state.applied + 1, 1, self.world.state.log[self.state.applied])

    @property
    def record(self):
        return self.state.volumes.apps.get(APP)

    def mine(self):
        return [each for each in self.state.assignments.values() if each.node == self.id]

    def barrier(self):
        while self.is_cut:
            yield
        self.catch_up(self.world.state.applied)
        yield

    def propose(self, change):
        if not self.is_cut:
            self.world.send(for_volumes(change), self.id)
        for _ in range(4):
            yield

    def run_app(self):
        while True:
            yield
            if self.writer is not None:
                assignment, (_, folder) = self.writer
                if not may_write(self.record, self.id, [f"{NAME}.{folder}"]):
                    self.fence, self.writer = inf, None
                elif assignment not in self.mine():
                    self.writer = None
            elif self.mine() and (self.record is None or may_write(self.record, self.id)):
                yield from self.attach()

    def attach(self):
        is_fenced = self.world.rules.fence and self.state.applied < self.fence
        if is_fenced or self.record is None or self.world.failover_s:
            yield from self.barrier()
        if self.record is None:
            folder = self.world.new_id()
            self.folders["", folder] = set()
            yield from self.propose(AddVolume(APP, NAME, folder))
        elif self.mine() and may_write(self.record, self.id) and place_of(self.record) in self.folders:
            self.fence = self.state.applied if is_fenced else self.fence
            self.writer = max(self.mine(), key=lambda each: each.index), place_of(self.record)

    def work(self):
        while True:
            yield
            if self.record is None or (next_step(self.record, self.id) is None and self.world.rng.random() > 0.03):
                continue
            yield from self.barrier()
            record, operation = self.record, self.record.operation
            step = next_step(record, self.id)
            if step is Step.FILL:
                yield from self.fill(record)
                yield from self.propose(AdvanceOperation(APP, operation.id, operation.phase))
            elif step is not None:
                if step is Step.STOP_AND_SAVE:
                    self.fence = inf
                    yield
                    self.writer = None
                reason = Reason.RESTORE if operation.kind is OperationKind.RESTORE else Reason.MOVE
                yield from self.save(record, reason, operation.id, operation.phase)
            elif operation is None and may_save(record, self.id):
                yield from self.save(record, Reason.SCHEDULE)

    def save(self, record, reason, *step):
        restic_id = self.world.new_id() * 4
        self.world.snapshots[restic_id] = frozenset(self.folders.get(place_of(record), ()))
        yield
        parts = (SnapshotPart(NAME, restic_id, 0),)
        yield from self.propose(RecordSnapshot(APP, record.repository, record.epoch, reason, parts, 0, *step))

    def fill(self, record):
        if record.operation.kind is OperationKind.CONVERT:
            store = record.operation.id, record.volume(NAME).folder
            if store not in self.folders:
                self.folders[store] = set(self.folders[place_of(record)])
            return
        folder, source = place_of(record, record.operation.id, record.fills_store(NAME)), fill_sources(record)[NAME]
        if not self.world.rules.remember_fills or self.filled.get(folder) != source:
            self.filled.pop(folder, None)
            self.folders[folder] = set()
            yield
            self.folders[folder] = set(self.world.snapshots.get(source, ()))
            yield
            self.filled[folder] = source

    def tidy(self):
        while True:
            for _ in range(self.world.rng.randrange(1, 40)):
                yield
            for leftover in self.state.volumes.leftovers:
                if leftover.node == self.id and not leftover.is_kept:
                    for store, folder in list(self.folders):
                        if (bool(store), folder) == (leftover.is_replicated, leftover.folder):
                            del self.folders[store, folder]
                    yield from self.propose(Tidied(deleted=(leftover,)))
            for retired in self.state.volumes.retired:
                if retired.copy.node == self.id and retired.copy.keep is Keep.NO:
                    self.folders = {key: writes for key, writes in self.folders.items() if key[0] != retired.copy.id}
                    yield from self.propose(TidiedStores(APP, deleted=(retired.copy.id,)))

    def sight(self):
        running = self.writer[0] if self.writer else None
        waiting = ReplicaHealth.STARTING, ReplicaStage.WAITING_FOR_VOLUMES
        reports = tuple(
            ReplicaReport(each.replica_id, APP, each.release, each.index, health, 1, 0, "", stage=stage)
            for each in self.mine()
            for health, stage in [(ReplicaHealth.HEALTHY, ReplicaStage.NONE) if each == running else waiting]
        )
        record = NodeRecord(
            self.id, 1, 1, self.member.name, (), "", "", "0", 1, 4.0, 8 * GIB, 100 * GIB, 0, True, "uid", 0, "",
            (), reports, why_no_mount="",
        )  # fmt: skip
        return SimpleNamespace(state=MemberState.ALIVE if self.is_heard else MemberState.DOWN, record=record)

    @property
    def is_heard(self):
        return self.is_up and not self.is_cut


class World:
    """The log, the leader, a client that writes, a user, and faults."""

    def __init__(self, seed, *, failover_s=0.0, rules=Rules(), toggles_replicate=False):
        self.toggles_replicate = toggles_replicate
        self.rng, self.failover_s, self.rules = random.Random(seed), failover_s, rules
        self.state, self.now, self.in_flight, self.snapshots = Recorded(), 0.0, [], {}
        self.nodes = [Node(self, number) for number in (1, 2, 3)]
        self.script = Script(self.state, self.nodes[0].member)
        self.script.invite(uses=2)
        for node in self.nodes[1:]:
            self.script.say(Admit("t", node.member, ()))
        self.script.say(RaiseFeatureLevel(FEATURE_LEVEL))
        self.planner, self.term, self.scripts = TermPlanner(), 1, {}
        self.acknowledged, self.committed, self.is_faulty = set(), [], True
        self.long_cut_at = 60.0
        self.deploy()

    def new_id(self):
        return f"{self.rng.getrandbits(64):016x}"

    def deploy(self):
        replicate = self.toggles_replicate and self.rng.random() < 0.6
        spec = VolumeSpec(NAME, NAME, failover_s=self.failover_s, replicate=replicate)
        manifest = Manifest(APP, "serve", volumes=(spec,))
        number = 1 + max((number for _, number in self.state.releases), default=0)
        self.script.say(PutRelease(Release(APP, number, "b" * 64, 1, encode_manifest(manifest), "", 0, ()), 1))

    def send(self, entry, proposer=None):
        delay_s = self.rng.choice([0, 0, 0, 0.5, 1.5, 6.0, inf]) if self.is_faulty else 0
        self.in_flight.append((self.now + delay_s, entry, proposer))

    def run(self, seconds):
        for _ in range(round(seconds / TICK_S)):
            self.now += TICK_S
            self.script.time_ms = NOW + round(self.now * 1000)
            self.commit()
            for node in self.nodes:
                self.advance(node)
            self.lead()
            self.write()
            if self.is_faulty:
                self.act()
                self.strike()

    def commit(self):
        due = [each for each in self.in_flight if each[0] <= self.now]
        self.in_flight = [each for each in self.in_flight if self.now < each[0] < inf]
        for _, entry, proposer in due:
            before = self.state.volumes.apps.get(APP)
            self.say(entry, proposer)
            if before is not None and (after := self.state.volumes.apps[APP]).epoch != before.epoch:
                self.switched(before, after)

    def say(self, entry, proposer):
        """Commit an entry in its proposer's own session."""
        if proposer is None:
            return self.script.say(entry)
        if proposer not in self.scripts:
            script = self.scripts[proposer] = copy(self.script)
            script.session, script.sequence = b"", 0
            script.session = bytes.fromhex(script.say(OpenSession(), proposer=proposer).detail)
        self.scripts[proposer].time_ms = self.script.time_ms
        return self.scripts[proposer].say(entry, proposer=proposer)

    def switched(self, before, after):
        """Check the new folder. A restore or a recovery may drop writes, but they must still exist somewhere."""
        kind, content = before.operation.kind, self.content(after)
        self.committed.append(kind)
        if kind is OperationKind.RESTORE:
            assert self.acknowledged <= self.snapshots[before.latest(NAME).restic_id], "a restore lost writes"
        elif kind is OperationKind.RECOVER:
            assert self.acknowledged <= self.content(before), "the folder that was set aside lost writes"
            assert content == self.snapshots[before.latest(NAME).restic_id]
        if kind not in (OperationKind.MOVE, OperationKind.CONVERT):
            self.acknowledged = set(content)

    def content(self, record):
        node = next(node for node in self.nodes if node.id == record.node)
        return node.folders.get(place_of(record), set())

    def advance(self, node):
        if node.is_heard:
            node.heard_at = self.now
            if not self.is_faulty or self.rng.random() < 0.4:
                node.catch_up(self.state.applied)
        elif self.now - node.heard_at > (EXCLUSIVE_LIMIT_S if self.failover_s and self.rules.lease else inf):
            node.writer = None
        for task in node.tasks if node.is_up else ():
            next(task)

    def lead(self):
        for node in self.nodes:
            if node.is_heard and node.id in self.state.outs:
                self.script.say(MarkBack(node.id))
            elif self.now - node.heard_at > OUT_AFTER_S and node.id not in self.state.outs:
                self.script.say(MarkOut(node.id, "down"))
        observations = {node.id: node.sight() for node in self.nodes}
        for entry in self.planner.plan(self.now, self.term, self.state, observations, self.script.time_ms).entries:
            self.in_flight.append((self.now, entry, None))

    def write(self):
        writers = [node for node in self.nodes if node.writer is not None]
        assert len(writers) <= 1, "two writers"
        for node in writers:
            node.folders.setdefault(node.writer[1], set()).add(self.now)
            self.acknowledged.add(self.now)
        if (record := self.state.volumes.apps.get(APP)) is not None:
            assert self.acknowledged <= self.content(record), "an acknowledged write was lost"

    def act(self):
        record, other, dice = self.state.volumes.apps.get(APP), self.rng.choice(self.nodes), self.rng.random()
        if record is None:
            return
        if dice < (0.01 if self.toggles_replicate else 0.05):  # otherwise the volume is rarely idle
            move = VolumeOperation(self.new_id(), OperationKind.MOVE, other.id)
            self.send(for_volumes(BeginOperation(APP, record.epoch, move)))
        elif 0.05 <= dice < 0.06 and record.snapshots:
            number = self.rng.choice(record.snapshots).number
            restore = VolumeOperation(self.new_id(), OperationKind.RESTORE, record.node, (NAME,), number)
            self.send(for_volumes(BeginOperation(APP, record.epoch, restore)))
        elif 0.05 <= dice < 0.068 and record.operation is not None:
            self.send(for_volumes(AbortOperation(APP, record.operation.id, "cancelled")))
        elif 0.07 < dice < 0.075:
            self.deploy()
        elif 0.08 < dice < 0.085:
            self.drain(other, self.rng.random() < 0.15)

    def drain(self, node, is_on):
        self.script.say(ChangeMember(node.id, None, None, is_on, None, None, None, None, None))

    def strike(self):
        node, dice = self.rng.choice(self.nodes), self.rng.random()
        if node.is_cut:
            node.is_cut = self.now < node.cut_until
        elif not node.is_up and dice < 0.5:
            node.boot(max(0, node.state.applied - self.rng.randrange(12)))
        elif dice < 0.03:
            node.is_up, node.writer = False, None
        elif dice < 0.035:
            node.is_cut, node.cut_until = True, self.now + self.rng.choice([2, 6, 12])
        elif node.writer and self.now > self.long_cut_at:
            node.is_cut, node.cut_until, self.long_cut_at = True, self.now + 55, self.now + 150
        elif dice > 0.997:
            self.term += 1

    def heal(self):
        self.is_faulty = False
        for node in self.nodes:
            node.is_cut = False
            self.drain(node, False)
            if not node.is_up:
                node.boot(node.state.applied)
