"""A simulation of the managed PostgreSQL server on nodes that crash, pause, lose contact, lose folders and leave.

The cluster state, the planner and `duty_of` are the product's. Raft is reduced to one committed log, of which each node
has applied a prefix; a restarted node may have less than before, and a proposal may commit long after its proposer has
died. `Node` is a double of `daemon.postgres` that takes the same steps, and can fail at every `yield`. `Process` is a
double of PostgreSQL. Every WAL record is unique, so two logs that agree in one place agree in all earlier places, and
a promotion starts a timeline by writing a record.
"""

from __future__ import annotations

import random
from collections import Counter
from copy import copy
from dataclasses import dataclass, field, replace
from itertools import count
from math import inf

from consensus.ledger.ledger_entries import (
    Admit,
    ChangeMember,
    Done,
    MarkSeen,
    OpenSession,
    RaiseFeatureLevel,
    RemoveMember,
)
from consensus.ledger.postgres_records import (
    LEVEL,
    ChangeChain,
    ConfirmEpoch,
    CreateServer,
    Deleted,
    ForceRecovery,
    Keep,
    Member,
    Origin,
    Step,
    for_postgres,
)
from consensus.ledger.records import UNTIL_RESTARTED
from scheduler.postgres.model import Report, Standing, State, duty_of, hosts_of, wire_name
from scheduler.postgres.planner import Planner
from tests.unit.consensus.test_ledger_postgres import FILES, PLATFORM
from tests.unit.consensus.test_ledger_state import Script, member

TICK_S = 0.5


@dataclass(frozen=True)
class Rules:
    """The safeguards. A test switches each one off, to show that the simulation notices."""

    planner_needs_in_sync: bool = True
    ledger_needs_in_sync: bool = True
    barrier_before_confirming: bool = True
    barrier_before_serving: bool = True
    close_old_tunnels: bool = True
    see_commit_wait: bool = True


def contains(wal, other, length=None):
    """Check that a WAL begins with the other one, or with its first records."""
    length = len(other) if length is None else length
    return not length or (len(wal) >= length and wal[length - 1] == other[length - 1])


@dataclass
class Folder:
    wal: list
    is_standby: bool


@dataclass(eq=False)
class Process:
    member: Member
    folder: Folder
    standby_name: str
    waits: bool  # for a standby; it follows `standby_name` late, as the checkpointer does
    visible: int  # the records that sessions can see
    flushed: dict = field(default_factory=dict)  # by the name of the standby
    upstream: tuple | None = None  # the node, the process and the epoch of the open tunnel
    epoch: int = 0
    is_serving: bool = False


class Node:
    def __init__(self, world, number, zone):
        self.world, self.record = world, replace(member(number), feature_level=LEVEL, zone=zone)
        self.unfit = ""
        self.id, self.folders = self.record.node_id, {}
        self.until = Counter()  # the end of each fault: dead, paused, frozen, lagging, cut, or the id of a cut peer
        self.boot(0)

    def boot(self, applied):
        self.applied, self.process, self.member, self.state = applied, None, None, State.ABSENT
        self.driver, self.tidying = iter(()), self.tidy()

    def has(self, fault):
        return self.until[fault] > self.world.now

    @property
    def is_awake(self):
        return not self.has("dead") and not self.has("paused")

    def reaches(self, other):
        is_cut = other is not self and (self.has("cut") or other.has("cut") or self.has(other.id) or other.has(self.id))
        return self.is_awake and other.is_awake and not is_cut

    @property
    def server(self):
        return self.world.views[self.applied][0]

    @property
    def duty(self):
        return self.member and duty_of(self.server, self.member.id)

    def tick(self):
        if self.reaches(self.world.leader) and not self.has("lagging") and self.world.chance(0.7):
            self.applied = len(self.world.views) - 1
        wanted = self.server.member_on(self.id)
        if (wanted and wanted.id) != (self.member and self.member.id):
            self.member, self.process, self.state = wanted, None, State.STARTING if wanted else State.ABSENT
            self.driver = self.drive() if wanted else iter(())
        next(self.driver, None)
        next(self.tidying)

    def report(self):
        if (process := self.process) is None or self.has("frozen"):
            member_id = self.member.id if self.member else ""
            return Report(member_id, self.state, is_disk_full=self.has("full"), unfit=self.unfit)
        is_primary, is_streaming = not process.folder.is_standby, process.upstream is not None
        position = len(process.folder.wal) << 20
        return Report(
            self.member.id,
            State.RUNNING,
            process.epoch,
            is_primary,
            process.is_serving,
            is_streaming,
            position,
            is_disk_full=self.has("full"),
        )

    def propose(self, change):
        if self.reaches(self.world.leader):
            self.world.send(change, self.id)
        for _ in range(3):
            yield

    def drive(self):
        while True:
            self.process = None
            yield
            if self.reaches(self.world.leader):
                self.applied = len(self.world.views) - 1  # a read barrier
                yield
                yield from self.provide_data()
                if (folder := self.folders.get(self.member.id)) is not None:
                    self.state, name = State.STARTING, self.duty.standby_name
                    self.process = Process(self.member, folder, name, bool(name), len(folder.wal))
                    yield from self.follow_epochs(self.process)

    def provide_data(self):
        if self.member.id in self.folders:
            return
        if self.server.joiner is not None and self.server.joiner.id == self.member.id:
            self.state = State.COPYING
            if tunnel := self.open_tunnel():
                wal = list(tunnel[1].folder.wal)
                for _ in range(self.world.rng.randrange(6)):
                    yield
                self.folders[self.member.id] = Folder(wal, True)
        elif self.server.origin is Origin.EMPTY:
            self.folders[self.member.id] = Folder([next(self.world.records)], False)
        else:
            self.state = State.BROKEN

    def follow_epochs(self, process):
        epoch = entering = None
        while self.process is process:
            if self.duty.epoch != epoch:
                epoch, entering = self.duty.epoch, self.enter_epoch(process, self.server, self.duty)
            if not self.has("frozen"):
                next(entering, None)
            yield

    def enter_epoch(self, process, server, duty):
        rules, wal = self.world.rules, process.folder.wal
        process.epoch, process.standby_name = 0, duty.standby_name
        yield
        if duty.is_primary and process.folder.is_standby:
            process.folder.is_standby, process.upstream = False, None
            wal.append(next(self.world.records))
            process.visible = len(wal)
        while rules.see_commit_wait and duty.standby_name and not process.waits:
            yield
        process.epoch = duty.epoch
        if not duty.is_primary:
            return
        process.is_serving |= not rules.barrier_before_serving and server.origin is Origin.EXISTING
        wal.append(next(self.world.records))
        barrier = len(wal)
        while duty.standby_name and process.flushed.get(duty.standby_name, 0) < barrier:
            if not rules.barrier_before_confirming and not self.server.in_sync:
                yield from self.propose(ConfirmEpoch(self.member.id, duty.epoch))
            yield
        process.is_serving |= server.origin is Origin.EXISTING
        while not self.server.in_sync:
            yield from self.propose(ConfirmEpoch(self.member.id, duty.epoch))
        process.is_serving = True

    def open_tunnel(self):
        duty = self.duty
        other = self.world.node_of(duty.upstream) if duty and duty.upstream else None
        if other is None or other.process is None or other.has("frozen") or not self.reaches(other):
            return None
        is_agreed = other.duty and other.duty.epoch == other.process.epoch == duty.epoch
        return (other, other.process, duty.epoch) if is_agreed else None

    def stream(self, process):
        """Receive some WAL, and acknowledge it."""
        process.upstream = process.upstream or self.open_tunnel()
        if process.upstream is None:
            return
        other, source, epoch = process.upstream
        mine, theirs = process.folder.wal, source.folder.wal
        is_old = self.world.rules.close_old_tunnels and max(self.server.epoch, other.server.epoch) > epoch
        if is_old or other.process is not source or not self.reaches(other) or other.has("frozen"):
            process.upstream = None
        elif not contains(theirs, mine):
            assert contains(mine, theirs), "a member's timeline has diverged"
            process.upstream = None
        elif not self.has("slow"):
            mine += theirs[len(mine) : len(mine) + (self.world.rng.randrange(1, 12) if self.world.is_faulty else 99)]
            source.flushed[wire_name(process.member)] = len(mine)

    def serve(self, process):
        """Commit a row, and show the clients every commit that has stopped waiting."""
        wal = process.folder.wal
        if self.world.chance(0.03):
            process.waits = bool(process.standby_name)
        if process.is_serving:
            if len(wal) - process.visible < 10:  # the number of clients
                wal.append(next(self.world.records))
            done = process.flushed.get(process.standby_name, 0) if process.waits else len(wal)
            process.visible = max(process.visible, done)
            self.world.acknowledge(wal, process.visible)

    def tidy(self):
        while True:
            yield
            for each in self.world.views[self.applied][1]:
                if each.node == self.id and each.keep is Keep.NO:
                    self.folders.pop(each.id, None)
                    yield from self.propose(Deleted(copies=(each.id,)))


class World:
    """The log, the leader, the acknowledged commits, a user, and faults."""

    def __init__(self, seed, size, rules=Rules(), *, changes_roles=False, zones=None):
        self.changes_roles = changes_roles
        self.rng, self.rules, self.records = random.Random(seed), rules, count()
        self.now, self.in_flight, self.is_faulty = 0.0, [], True
        self.acknowledged, self.steps = [], Counter()
        self.nodes = [Node(self, number, zone) for number, zone in enumerate(zones or "z" * size, 1)]
        self.script = Script(founder=self.nodes[0].record)
        self.state, self.scripts, self.views = self.script.state, {}, []
        self.script.invite(uses=size)
        for node in self.nodes[1:]:
            self.script.say(Admit("t", node.record, ()))
        self.script.say(MarkSeen(tuple(node.id for node in self.nodes)))
        self.script.say(RaiseFeatureLevel(LEVEL))
        first = self.rng.choice(self.nodes).id
        assert self.commit(CreateServer(self.new_id(), PLATFORM, FILES, Member(self.new_id(), first)), first)
        self.hosts = hosts_of(self.state)
        self.elect(self.nodes[0])

    @property
    def server(self):
        return self.state.postgres.server

    def new_id(self):
        return f"{self.rng.getrandbits(64):016x}"

    def chance(self, probability):
        return not self.is_faulty or self.rng.random() < probability

    def node_of(self, member):
        return next(node for node in self.nodes if node.id == member.node)

    def folder_of(self, member):
        return self.node_of(member).folders.get(member.id)

    def is_complete(self, member):
        return (folder := self.folder_of(member)) is not None and contains(folder.wal, self.acknowledged)

    def staying(self):
        return [node for node in self.nodes if self.hosts[node.id].standing is Standing.STAYING]

    def run(self, seconds):
        for _ in range(round(seconds / TICK_S)):
            self.now += TICK_S
            due = [each for each in self.in_flight if each[0] <= self.now]
            self.in_flight = [each for each in self.in_flight if self.now < each[0] < inf]
            for _, change, proposer in due:
                self.commit(change, proposer)
            for node in self.rng.sample(self.nodes, len(self.nodes)):
                if node.is_awake:
                    node.tick()
                if (process := node.process) is not None and not node.has("frozen"):
                    node.stream(process) if process.folder.is_standby else node.serve(process)
            self.lead()
            self.check()
            if self.is_faulty:
                self.strike()

    # --- checks -------------------------------------------------------------------------------------------------

    def acknowledge(self, wal, length):
        known = len(self.acknowledged)
        assert contains(wal, self.acknowledged, min(length, known)), "an acknowledged commit was lost"
        self.acknowledged += wal[known:length]

    def check(self):
        primary = self.server.primary
        assert self.folder_of(primary) is None or self.is_complete(primary), "an acknowledged commit was lost"
        if self.acknowledged and not self.is_complete(primary):
            folders = (folder for node in self.nodes for folder in node.folders.values())
            assert any(contains(each.wal, self.acknowledged) for each in folders), "the only good copy was deleted"

    # --- the log and the leader ---------------------------------------------------------------------------------

    def send(self, change, proposer):
        delay_s = self.rng.choice([0, 0, 0, 0, 0, 1, 3, 15, inf]) if self.is_faulty else 0
        self.in_flight.append((self.now + delay_s, change, proposer))

    def commit(self, change, proposer):
        """Apply a change in its proposer's own session, and return whether it was accepted."""
        if self.views and self.hosts[proposer].standing is Standing.GONE:
            return False
        if proposer not in self.scripts:
            script = self.scripts[proposer] = copy(self.script)
            script.session, script.sequence = b"", 0
            script.session = bytes.fromhex(script.say(OpenSession(), proposer=proposer).detail)
        step, before = change.step if isinstance(change, ChangeChain) else type(change), self.server
        if step is Step.PROMOTE and not self.rules.ledger_needs_in_sync and change.revision == before.revision:
            self.state.postgres.server = replace(before, in_sync=True)
        is_done = isinstance(self.scripts[proposer].say(for_postgres(change), proposer=proposer), Done)
        self.steps[step] += is_done
        self.views.append((self.server, self.state.postgres.retired))
        return is_done

    def elect(self, node):
        self.leader, self.planner, self.plan_at = node, Planner(self.new_id), 0.0

    def lead(self):
        leader = self.leader
        if not leader.is_awake or leader.has("cut") or (self.is_faulty and self.rng.random() < 0.003):
            if able := [node for node in self.nodes if node.is_awake and not node.has("cut")]:
                self.elect(self.rng.choice(able))
            return
        for node in self.nodes:
            if leader.reaches(node):
                self.planner.observe(node.id, node.report(), self.now)
        server = leader.server if self.rules.planner_needs_in_sync else replace(leader.server, in_sync=True)
        if (change := self.planner.plan(server, self.hosts, self.now)) is not None and self.now >= self.plan_at:
            self.send(change, leader.id)
            self.plan_at = self.now + 1

    # --- faults -------------------------------------------------------------------------------------------------

    def strike(self):
        """Cause a fault now and then. They are most frequent while the chain changes."""
        rng, server = self.rng, self.server
        if rng.random() > (0.03 if server.in_sync else 0.08):
            return
        node = self.node_of(rng.choice(server.chain[:2])) if rng.random() < 0.6 else rng.choice(self.nodes)
        until = self.now + rng.choice([1, 3, 8, 14, 14, 30, 80])
        faults = ["dead", "dead", "paused", "frozen", "lagging", "slow", "cut", "link", "crash", "full", "other"]
        match rng.choice(faults + ["role"] * self.changes_roles):
            case "dead":
                self.kill(node, until)
            case "link":
                node.until[rng.choice(self.nodes).id] = until
            case "crash":
                node.process = None
            case "other":
                rng.choice([self.lose_folder, self.lose_folder, self.drain, self.stop, self.remove])(node)
            case "role":
                self.change_role(node)
            case fault:
                node.until[fault] = until
        if rng.random() < 0.3:
            self.node_of(server.members[-1]).until["slow"] = self.now + 30

    def kill(self, node, until):
        node.until["dead"] = max(until, node.until["dead"])
        node.boot(self.rng.randint(max(0, node.applied - 6), node.applied))

    def lose_folder(self, node):
        """Delete a member's folder, if the chain has all its other folders and one of them is complete."""
        server = self.server
        lost = server.member_on(node.id)
        others = [each for each in server.chain if each != lost]
        if lost and all(map(self.folder_of, others)) and any(map(self.is_complete, others)):
            node.folders.pop(lost.id, None)
            node.process = None

    def change_member(self, node, is_draining, away_until_ms=0):
        self.script.say(ChangeMember(node.id, None, None, is_draining, None, None, away_until_ms, None, None))
        self.hosts = hosts_of(self.state)

    def drain(self, node):
        if self.hosts[node.id].standing in (Standing.LEAVING, Standing.STOPPING):
            self.change_member(node, False)
        elif node in self.staying() and len(self.staying()) > 1:
            self.change_member(node, True)

    def change_role(self, node):
        """Make a node part-time, or always-on again."""
        is_part_time = self.hosts[node.id].is_part_time
        if self.hosts[node.id].standing is not Standing.GONE and (is_part_time or set(self.staying()) - {node}):
            self.script.say(ChangeMember(node.id, None, None, None, None, is_part_time, None, None, None))
            self.hosts = hosts_of(self.state)

    def stop(self, node):
        """Announce `freecloud down`. The node stops when another fault kills it."""
        if node in self.staying() and len(self.staying()) > 1:
            self.change_member(node, True, UNTIL_RESTARTED)

    def remove(self, node):
        """Remove a node from the mesh for good, unless it has the primary."""
        others = [each for each in self.staying() if each is not node]
        is_spare = self.server.primary.node != node.id and self.is_complete(self.server.primary)
        is_promoted = any(getattr(change, "step", None) is Step.PROMOTE for _, change, _ in self.in_flight)
        if others and is_spare and not is_promoted and self.leader.server == self.server and node is not self.nodes[0]:
            self.script.say(RemoveMember(node.id, "removed"))
            self.hosts = hosts_of(self.state)
            if self.hosts[node.id].standing is Standing.GONE:
                self.kill(node, inf)
                node.folders.clear()

    def heal(self):
        """End all faults. If the primary's data is lost and nothing may be promoted, recover from a complete copy."""
        self.is_faulty = False
        for node in self.nodes:
            node.until = Counter(dead=inf if self.hosts[node.id].standing is Standing.GONE else 0)
            if self.hosts[node.id].standing is Standing.STOPPING:
                self.change_member(node, False)
        self.run(20)
        server = self.server
        if self.folder_of(server.primary) is None and not server.in_sync:
            best = next(each for each in (*server.chain, *self.state.postgres.retired) if self.is_complete(each))
            assert self.commit(ForceRecovery(server.id, server.revision, Member(best.id, best.node)), best.node)
