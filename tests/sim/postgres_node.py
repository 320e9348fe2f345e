"""Doubles of a node and of PostgreSQL for the simulation in `postgres`.

`Node` takes the same steps as `daemon.postgres`, and can fail at every `yield`. Every WAL record is unique, so two logs
that agree in one place agree in all earlier places. A promotion starts a timeline by writing a record.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace

from consensus.ledger.features.postgres_records import PAIR_LEVEL, ConfirmEpoch, Deleted, Origin
from consensus.ledger.features.replica_sets import Keep, Member
from consensus.raft.messages import configuration_of
from scheduler.postgres.lease import LEASE_S, PrimaryLease
from scheduler.postgres.model import Report, duty_of, wire_name
from scheduler.replication.model import UNKNOWN_END, State
from tests.unit.consensus.test_ledger_state import member


@dataclass(frozen=True)
class Rules:
    """The safeguards. A test switches each one off, to show that the simulation notices."""

    planner_needs_in_sync: bool = True
    ledger_needs_in_sync: bool = True
    barrier_before_confirming: bool = True
    barrier_before_serving: bool = True
    close_old_tunnels: bool = True
    see_commit_wait: bool = True
    planner_asks_every_replica: bool = True
    ledger_asks_every_replica: bool = True
    cut_off_survives_restart: bool = True
    held_primary_stays_stopped: bool = True
    barrier_before_rewinding: bool = True
    answers_need_lease: bool = True
    successor_outwaits_lease: bool = True
    lease_s: float = LEASE_S
    lease_minds_main_node: bool = True
    lease_minds_uncommitted_main: bool = True
    alone_needs_entry: bool = True
    wal_is_compared: bool = True


def contains(wal, other, length=None):
    """Check that a WAL begins with the other one, or with its first records."""
    length = len(other) if length is None else length
    return not length or (len(wal) >= length and wal[length - 1] == other[length - 1])


@dataclass
class Folder:
    wal: list
    is_standby: bool
    is_clean: bool = False  # its last process was shut down


@dataclass(eq=False)
class Process:
    member: Member
    folder: Folder
    standbys: tuple
    waits: bool  # for a standby; it follows `standbys` late, as the checkpointer does
    visible: int  # the records that sessions can see
    lease: PrimaryLease
    flushed: dict = field(default_factory=dict)  # by the name of the standby
    upstream: tuple | None = None  # the node, the process and the epoch of the open tunnel
    epoch: int = 0
    is_serving: bool = False
    wal_end: tuple = UNKNOWN_END
    renewal: tuple | None = None  # the position and the time of a barrier for the lease

    @property
    def replicated(self):
        """The number of records that one of its standbys has acknowledged."""
        return max(self.flushed.get(name, 0) for name in self.standbys) if self.standbys else len(self.folder.wal)


class Node:
    def __init__(self, world, number, zone):
        self.world, self.record = world, replace(member(number), feature_level=PAIR_LEVEL, zone=zone)
        self.unfit = ""
        self.id, self.folders = self.record.node_id, {}
        self.until = Counter()  # the end of each fault: dead, paused, frozen, lagging, cut, or the id of a cut peer
        self.raft = configuration_of(frozenset({"elsewhere"}))  # the Raft log needs no particular node
        self.boot(0)

    def boot(self, applied):
        self.applied, self.process, self.member, self.state = applied, None, None, State.ABSENT
        self.has_crashed, self.stopped_at, self.stops_at, self.newer_than = False, UNKNOWN_END, None, None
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
    def has_quorum(self):
        return self.world.has_quorum and self.reaches(self.world.leader)

    @property
    def server(self):
        return self.world.views[self.applied][0]

    @property
    def duty(self):
        return self.member and duty_of(self.server, self.member.id)

    def tick(self):
        if self.has_quorum and not self.has("lagging") and self.world.chance(0.7):
            self.applied = len(self.world.views) - 1
        wanted = self.server.member_on(self.id)
        if (wanted and wanted.id) != (self.member and self.member.id):
            self.member, self.process, self.state = wanted, None, State.STARTING if wanted else State.ABSENT
            self.has_crashed, self.newer_than = False, None
            self.driver = self.drive() if wanted else iter(())
        next(self.driver, None)
        next(self.tidying)
        if self.process is not None and self.process.is_serving:
            self.renew_lease(self.process)
        if self.stops_at is not None and (self.world.now >= self.stops_at or self.world.may_stop(self)):
            self.world.leave(self)

    def renew_lease(self, process):
        """Ask the quorum, or else a replica."""
        world, lease = self.world, process.lease
        if process.renewal is not None and process.replicated >= process.renewal[0]:
            lease.renew_by_replica(process.renewal[1])
            process.renewal = None
        if lease.renew_alone(self.server, world.lease_configuration(self), world.now):
            return
        if self.has_quorum and not self.has("lagging"):
            lease.renew_by_quorum(world.server, world.now)
        elif process.renewal is None and not self.has("frozen"):
            process.folder.wal.append(next(world.records))
            process.renewal = len(process.folder.wal), world.now

    def terminate(self, away_s):
        """Stop as on SIGTERM: when it has no primary, or after a time limit."""
        self.stops_at, self.away_s = self.world.now + 15, away_s

    def report(self):
        departure = "it is stopping" * (self.stops_at is not None)
        report = Report(self.member.id if self.member else "", self.state, is_disk_full=self.has("full"))
        report = replace(report, departure=departure, has_failed=self.has_crashed)
        report = replace(report, is_newer=self.newer_than == self.server.primary.id)
        if self.state is State.STOPPED:
            return replace(report, epoch=self.server.epoch, wal_end=self.stopped_at)
        if (process := self.process) is None or self.has("frozen"):
            return replace(report, unfit=self.unfit)
        return replace(
            report,
            state=State.RUNNING,
            epoch=process.epoch,
            is_primary=not process.folder.is_standby,
            is_serving=process.is_serving,
            is_streaming=process.upstream is not None,
            position=len(process.folder.wal) << 20,
            wal_end=process.wal_end,
        )

    def propose(self, change):
        if self.has_quorum:
            self.world.send(change, self.id)
        for _ in range(3):
            yield

    def read_barrier(self):
        while not self.has_quorum:
            yield
        self.applied = len(self.world.views) - 1
        yield

    def drive(self):
        while True:
            self.process = None
            yield
            if self.world.rules.cut_off_survives_restart or self.duty.is_primary:
                yield from self.read_barrier()
            yield from self.provide_data()
            if (folder := self.folders.get(self.member.id)) is None or not (folder.is_standby or self.duty.is_primary):
                continue
            if self.duty.is_primary and self.server.is_held:
                self.state, self.has_crashed = State.STOPPED, False
                self.stopped_at = self.world.end_of(folder.wal) if folder.is_clean else UNKNOWN_END
                yield
                while self.duty.is_primary and self.server.is_held and self.world.rules.held_primary_stays_stopped:
                    yield
                if self.world.rules.held_primary_stays_stopped:
                    self.state = State.STARTING
                    continue
            self.state, folder.is_clean, standbys = State.STARTING, False, self.duty.standbys
            if not folder.is_standby:
                folder.wal.append(next(self.world.records))
            lease = PrimaryLease(self.member.id, self.world.rules.lease_s)
            self.process = Process(self.member, folder, standbys, bool(standbys), len(folder.wal), lease)
            self.has_crashed = False
            yield from self.follow_epochs(self.process)

    def provide_data(self):
        is_joiner = self.server.joiner is not None and self.server.joiner.id == self.member.id
        if (folder := self.folders.get(self.member.id)) is not None:
            if folder.is_standby or self.duty.is_primary:
                return
            if is_joiner and self.server.is_rejoining:
                yield from self.rewind(folder)
            else:
                assert folder.is_clean, "a primary that did not stop cleanly has diverged from its successor"
                folder.is_standby = True
        elif is_joiner and not self.server.is_behind:
            self.state = State.COPYING
            yield from self.copy()
        elif self.server.origin is Origin.EMPTY:
            self.folders[self.member.id] = Folder([next(self.world.records)], False)
        else:
            self.state = State.BROKEN

    def copy(self):
        if tunnel := self.open_tunnel():
            wal = list(tunnel[1].folder.wal)
            for _ in range(self.world.rng.randrange(6)):
                yield
            self.folders[self.member.id] = Folder(wal, True)

    def rewind(self, folder):
        """Replace the files after a barrier. Like a copy, an interrupted rewind leaves no data directory."""
        self.state, is_careful = State.DIVERGED, self.world.rules.barrier_before_rewinding
        if (is_careful and not (self.server.in_sync and self.server.replicas)) or not (tunnel := self.open_tunnel()):
            return
        source = tunnel[1]
        source.folder.wal.append(next(self.world.records))
        barrier = len(source.folder.wal)
        while is_careful and source.replicated < barrier:
            if self.open_tunnel() != tunnel:
                return
            yield
        self.world.check_two_others(folder)
        self.state = State.REWINDING
        self.folders.pop(self.member.id, None)  # it may have been lost during the barrier
        yield from self.copy()

    def follow_epochs(self, process):
        epoch = entering = None
        while self.process is process:
            is_held = self.server.is_held and self.world.rules.held_primary_stays_stopped
            is_held |= self.server.is_held and process.is_serving
            if not process.folder.is_standby and (is_held or not self.duty.is_primary):
                yield from self.shut_down(process)
                return
            if self.duty.epoch != epoch:
                epoch, entering = self.duty.epoch, self.enter_epoch(process, self.server, self.duty)
            if not self.has("frozen"):
                next(entering, None)
            yield
        self.has_crashed = True

    def shut_down(self, process):
        """Write a checkpoint, and give the replicas some time to receive it."""
        process.is_serving, process.epoch, wal = False, 0, process.folder.wal
        if not self.has("frozen"):
            wal.append(next(self.world.records))
            process.folder.is_clean = True
        for _ in range(6):
            if all(process.flushed.get(name) == len(wal) for name in process.standbys):
                return
            yield

    def enter_epoch(self, process, server, duty):
        rules, wal = self.world.rules, process.folder.wal
        process.epoch, process.standbys, process.wal_end = 0, duty.standbys, UNKNOWN_END
        process.lease.enter_epoch(server, self.world.now)
        yield
        if duty.is_primary and process.folder.is_standby:
            process.folder.is_standby, process.upstream = False, None
            wal.append(next(self.world.records))
            self.world.promotions.add(wal[-1])
            process.visible = len(wal)
        while rules.see_commit_wait and duty.standbys and not process.waits:
            yield
        process.epoch = duty.epoch
        if not duty.is_primary:
            process.wal_end = self.world.end_of(wal) if server.is_cut_off else UNKNOWN_END
            return
        process.is_serving |= not rules.barrier_before_serving and server.origin is Origin.EXISTING
        wal.append(next(self.world.records))
        barrier = len(wal)
        while process.replicated < barrier:
            if not rules.barrier_before_confirming and not self.server.in_sync:
                yield from self.propose(ConfirmEpoch(self.member.id, duty.epoch))
            yield
        while rules.successor_outwaits_lease and self.world.now < process.lease.serves_from:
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

    def work(self, process):
        if process.folder.is_standby:
            self.stream(process)
        else:
            self.serve(process)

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
        elif self.world.given_up and not contains(theirs, mine):
            if self.world.rules.wal_is_compared:
                process.upstream, self.newer_than = None, source.member.id
            else:
                mine[:] = theirs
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
            process.waits = bool(process.standbys)
        if not self.world.rules.alone_needs_entry and self.raft.voters == {self.id}:
            process.waits = False
        if process.is_serving:
            if len(wal) - process.visible < 10:  # the number of clients
                wal.append(next(self.world.records))
            process.visible = max(process.visible, process.replicated if process.waits else len(wal))
            self.world.acknowledge(wal, process.visible)
            if self.world.now < process.lease.until or not self.world.rules.answers_need_lease:
                self.world.read(wal)

    def tidy(self):
        while True:
            yield
            for each in self.world.views[self.applied][1]:
                if each.node == self.id and each.keep is Keep.NO:
                    self.folders.pop(each.id, None)
                    yield from self.propose(Deleted(copies=(each.id,)))
