"""Doubles of a node and of a member process for the simulation in `replicated_volumes`.

`StoreNode` takes the same steps as `daemon.apps.volumes.replication`, and can fail at every `yield`. A frame is its
epoch and a unique number. Members compare only epochs and positions; the checks compare the numbers.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from consensus.ledger.features.replica_sets import Keep
from consensus.ledger.features.volume_records import ConfirmBarrier, Replication, RestartPrimary, TidiedStores
from scheduler.replication.model import UNKNOWN_END, State
from scheduler.replication.volume_model import NodeReport, StoreReport
from tests.sim.postgres_node import Node

APP = "app"

RING_FRAMES = 40
"""A member that lacks more committed frames than this needs a copy."""


@dataclass(frozen=True)
class StoreRules:
    """The safeguards. A test switches each one off, to show that the simulation notices."""

    promotes_furthest: bool = True
    barrier_before_confirming: bool = True
    refuses_older_epochs: bool = True
    restart_raises_epoch: bool = True
    alone_needs_entry: bool = True


@dataclass
class Store:
    wal: list
    synced: int = 0  # a primary sends frames before it has synced them
    committed: int = 0  # as far as this member knows
    is_incomplete: bool = False
    is_damaged: bool = False

    @property
    def end(self):
        return self.wal[-1][0], len(self.wal)


@dataclass(eq=False)
class MemberProcess:
    id: str
    folder: Store
    duty: Replication
    is_primary: bool
    first_epoch: int
    barrier: int = 0  # the position of the first frame of the duty's epoch
    is_mounted: bool = False
    acknowledged: dict = field(default_factory=dict)  # by member id
    heard_at: dict = field(default_factory=dict)
    source: MemberProcess | None = None  # of a follower that streams
    is_newer: bool = False

    @property
    def has_passed_barrier(self):
        return self.folder.committed >= self.barrier


class StoreNode(Node):
    def __init__(self, world, number, zone):
        self.cannot_mount = ""
        super().__init__(world, number, zone)

    def boot(self, applied):
        for store in self.folders.values():
            del store.wal[store.synced :]
        self.process, self.runs_until = None, 0.0
        self.start_daemon(applied)

    def start_daemon(self, applied):
        self.applied, self.member, self.state, self.stopped_at, self.stops_at = (
            applied,
            None,
            State.ABSENT,
            UNKNOWN_END,
            None,
        )
        self.driver, self.tidying = iter(()), self.tidy()
        self.sightings = {}

    def restart_daemon(self, until):
        """Restart after an announcement. A primary and its app go on, without streams."""
        self.until["restarting"] = self.until["paused"] = until
        if self.process is not None and not self.process.is_primary:
            self.process = None
        self.start_daemon(self.applied)

    @property
    def has_runs(self):
        return self.process is not None and self.process.is_mounted and self.world.now < self.runs_until

    def tick(self):
        if self.has_quorum and not self.has("lagging") and self.world.chance(0.7):
            self.applied = len(self.world.views) - 1
        wanted = self.server.member_on(self.id)
        if self.process is not None and self.process.id != (wanted and wanted.id):
            self.process = None
        if (wanted and wanted.id) != (self.member and self.member.id):
            self.member, self.state = wanted, State.STARTING if wanted else State.ABSENT
            self.driver = self.drive() if wanted else iter(())
        next(self.driver, None)
        next(self.tidying)
        if self.stops_at is not None and (self.world.now >= self.stops_at or self.world.may_stop(self)):
            self.world.leave(self)

    def report(self):
        others = (each for each in self.world.nodes if each is not self)
        return NodeReport(
            () if self.member is None else (self.store_report(),),
            is_disk_full=self.has("full"),
            cannot_mount=self.cannot_mount,
            departure="" if self.stops_at is None else "it is stopping",
            round_trips_ms=tuple((each.id, self.world.round_trip_ms(self, each)) for each in others),
        )

    def store_report(self):
        report, process = StoreReport(APP, self.member.id, self.state, has_runs=self.has_runs), self.process
        if self.state is State.STOPPED and self.server.is_held:
            return replace(report, epoch=self.server.epoch, end=self.stopped_at)
        if process is None or self.has("frozen"):
            return replace(report, has_failed=self.has("failing") and self.is_primary)
        report = replace(report, state=State.RUNNING, epoch=process.duty.epoch, is_primary=process.is_primary)
        if process.folder.is_damaged:
            report = replace(report, damaged=(process.id,))
        if process.is_primary:
            silent = (
                each.id for each in process.duty.members[1:] if process.heard_at.get(each.id, 0) < self.world.now - 1
            )
            return replace(report, stalled=tuple(silent))
        store = process.folder
        end = store.end if process.duty.is_cut_off and not store.is_incomplete else UNKNOWN_END
        is_streaming = process.source is not None and not store.is_incomplete
        return replace(
            report, is_streaming=is_streaming, end=end, is_incomplete=store.is_incomplete, is_newer=process.is_newer
        )

    @property
    def is_primary(self):
        return self.server.primary.id == self.member.id

    def drive(self):
        yield from self.read_barrier()
        while True:
            if self.server.member_on(self.id) is None or self.server.member_on(self.id).id != self.member.id:
                return
            if self.process is not None:
                yield from self.lead(self.process)
            elif self.member.id not in self.folders and self.server.member_on(self.id) != self.server.joiner:
                self.state = State.BROKEN
            elif not self.is_primary:
                yield from self.follow()
            elif self.server.is_held:
                self.state = State.STOPPED
            else:
                yield from self.start_primary()
            yield

    def follow(self):
        store = self.folders.setdefault(self.member.id, Store([], is_incomplete=True))
        store.synced, self.state, self.stopped_at = len(store.wal), State.STARTING, UNKNOWN_END
        process = self.process = MemberProcess(self.member.id, store, self.server, False, self.server.epoch)
        while self.process is process and not self.is_primary:
            if not self.has("frozen"):
                if process.duty.epoch != self.server.epoch and self.world.rules.refuses_older_epochs:
                    process.source = None
                process.duty = self.server
            yield
        self.process = None

    def start_primary(self):
        self.state, self.stopped_at, epoch = State.STARTING, UNKNOWN_END, self.server.epoch
        if self.has("failing") or self.cannot_mount:
            return
        if self.world.rules.restart_raises_epoch:
            yield from self.propose(RestartPrimary(APP, self.member.id, epoch))
            if self.server.epoch == epoch:
                return
        if self.is_primary and not self.server.is_held and (store := self.folders.get(self.member.id)):
            process = self.process = MemberProcess(self.member.id, store, self.server, True, self.server.epoch)
            self.runs_until = 0.0
            self.cut_barrier(process)

    def cut_barrier(self, process):
        process.folder.wal.append((process.duty.epoch, next(self.world.records)))
        process.barrier, process.acknowledged = len(process.folder.wal), {}

    def lead(self, process):
        """Look after a primary until it has ended, has stopped cleanly, or was killed because it was cut off."""
        confirming = self.confirm(process)
        while self.process is process and self.is_primary and not self.server.is_cut_off and not self.has("failing"):
            if not self.has("frozen"):
                is_new, process.duty = process.duty.epoch != self.server.epoch, self.server
                if is_new:
                    self.cut_barrier(process)
            if not self.server.is_held:
                self.runs_until = self.world.now + self.world.stop_takes_s if process.is_mounted else 0.0
            elif not self.has_runs and process.folder.committed == len(process.folder.wal):
                self.stopped_at = process.folder.end
                break
            next(confirming)
            yield
        self.process = None

    def confirm(self, process):
        while True:
            is_ready = process.has_passed_barrier or not self.world.rules.barrier_before_confirming
            if is_ready and not self.server.in_sync and process.duty.epoch == self.server.epoch:
                yield from self.propose(ConfirmBarrier(APP, self.member.id, process.duty.epoch))
            yield

    def work(self, process):
        if process.is_primary:
            self.serve(process)
        else:
            self.stream(process)

    def serve(self, process):
        """Commit the frames that a standby has acknowledged in this epoch, and let the app write another."""
        store, duty, world = process.folder, process.duty, self.world
        if world.chance(0.7):
            store.synced = len(store.wal)
        standbys = [process.acknowledged.get(each.id, 0) for each in duty.replicas]
        is_impatient = not world.rules.alone_needs_entry and max(process.heard_at.values(), default=0) < world.now - 3
        reach = store.synced if duty.is_alone or is_impatient else min(store.synced, max(standbys, default=0))
        if reach >= process.barrier and reach > store.committed:
            store.committed, process.is_mounted = reach, True
            world.commit_frames(process)
        if self.has_runs and len(store.wal) - store.committed < 10 and not self.has("full"):
            store.wal.append((duty.epoch, next(world.records)))

    def open_stream(self, process):
        duty = process.duty
        other = self.world.node_of(duty.primary)
        source = other.process
        if duty.is_cut_off or source is None or not source.is_primary or source.duty.epoch != duty.epoch:
            return None
        return source if process.id in (each.id for each in source.duty.members) else None

    def stream(self, process):
        """Drop a tail that contradicts the primary, receive some frames or a copy, and acknowledge them."""
        world, store = self.world, process.folder
        source = self.open_stream(process)
        if not world.rules.refuses_older_epochs and process.source is not None:
            source = process.source
        other = None if source is None else next((each for each in world.nodes if each.process is source), None)
        process.source = None
        if other is None or not self.reaches(other) or other.has("frozen") or self.has("full"):
            return
        theirs, common = source.folder.wal, min(len(store.wal), len(source.folder.wal))
        while common and store.wal[common - 1][0] != theirs[common - 1][0]:
            common -= 1
        assert store.wal[common - 1 : common] == theirs[common - 1 : common] or not common, "two frames have one id"
        if common < store.committed:
            process.is_newer = True
            return
        process.source = source
        if self.has("slow"):
            return
        del store.wal[common:]
        if source.folder.committed - common > RING_FRAMES or not common:
            store.is_incomplete, store.is_damaged = True, source.folder.is_damaged
            store.wal[:] = theirs[: source.folder.committed] if world.chance(0.3) else store.wal
        else:
            store.wal += theirs[common : common + (world.rng.randrange(1, 12) if world.is_faulty else 99)]
            store.is_incomplete &= len(store.wal) < source.folder.committed
        store.synced, store.committed = len(store.wal), min(len(store.wal), source.folder.committed)
        if not store.is_incomplete:
            source.acknowledged[process.id], source.heard_at[process.id] = len(store.wal), world.now

    def tidy(self):
        while True:
            yield
            for each in self.world.views[self.applied][1]:
                if each.node == self.id and each.keep is Keep.NO:
                    self.folders.pop(each.id, None)
                    yield from self.propose(TidiedStores(APP, deleted=(each.id,)))
