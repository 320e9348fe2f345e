"""Three members, an app, faults, and a double of the cluster state that takes random steps under the real rules.

The checks run all the time:
- A sync returns only when two disks have its frame, unless the primary is alone.
- Every sync that has returned is in the log of each later primary when it mounts.
- All stores apply the same frame at each position, so they hold only committed frames.
- A store's files are exactly what its own log gives.
- A primary makes a checkpoint only without uncommitted changes, and no ring overflows.
"""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import NamedTuple

from scheduler.volumes.member import control
from scheduler.volumes.member.control import Duty, Failure
from tests.sim.members.disk import Journal, Platter
from tests.sim.members.node import Node, Pipe

TICK_S = 0.01
DAEMON_TICKS = 5
STEPS = ("fail over", "fail over", "fail over", "hand over", "remove", "replace")


class Group(NamedTuple):
    """The cluster state. Members that are neither the primary nor standbys are joiners."""

    epoch: int = 1
    primary: str = "a"
    standbys: tuple[str, ...] = ()
    is_alone: bool = True
    is_cut_off: bool = False
    in_sync: bool = False


class World:
    def __init__(self, seed):
        self.random, self.now, self._ticks = Random(seed), 0.0, 0
        self.journal, self.events = Journal(), Counter()
        self.nodes = {name: Node(name, self) for name in "abc"}
        self.nodes["a"].platter = Platter.converted()
        self.group = Group()
        self.faults_per_s = 0.0
        self.random_steps = ()
        self.writes_per_tick, self.sync_share, self.file_count = 0.3, 0.5, 30
        self.may_fork = False
        """A disk was restored, so syncs may be lost and histories may differ. They still must not mix."""
        self.synced = []  # the keys of the frames whose syncs have returned
        self._applied = {}
        self._fresh_epoch = 1  # the primary may start in it without a RESTART
        self._final = None  # the last frame of a primary that has stopped cleanly

    @property
    def primary(self):
        return self.nodes[self.group.primary]

    def flush_seconds(self):
        is_slow = self.faults_per_s and self.random.random() < 0.05
        return self.random.uniform(0, 0.6 if is_slow else 0.03)

    # The checks.

    def on_synced(self, node, key):
        disks = self.journal.disks[key]
        is_replicated = node.machine.duty.is_alone or len(disks) > 1
        assert node.id in disks and is_replicated, "a sync returned although its frame was not committed"
        self.synced.append(key)

    def on_apply(self, key):
        if not self.may_fork:
            assert self._applied.setdefault(key[1], key) == key, "a store applied a frame that was not committed"

    def on_mount(self, node):
        self.events["mount"] += 1
        if not self.may_fork and node.machine.duty.epoch == self.group.epoch:
            lineage = self.journal.lineage(node.storage.key(node.storage.applied))
            assert lineage.issuperset(self.synced), "a synced write was lost"

    def on_checkpoint(self, storage):
        for node in self.nodes.values():
            if node.storage is storage and node.files is not None:
                assert storage.applied == storage.last.position and not node.files.has_changes

    def settle(self, limit_s=60):
        """End the faults, and check that the app goes on and that all three stores become equal."""
        self.faults_per_s, self.random_steps = 0.0, ()
        self.writes_per_tick, self.sync_share = 0.3, 0.5
        for node in self.nodes.values():
            node.bytes_per_s = 1e6
        self.run(5)
        self.run_until(self.is_healthy, limit_s)
        count = len(self.synced)
        self.run_until(lambda: len(self.synced) > count + 5, 5)
        self.writes_per_tick = 0
        self.run(3)
        last = self.primary.storage.key(self.primary.storage.last.position)
        assert self.may_fork or self.journal.lineage(last).issuperset(self.synced), "a synced write was lost"
        for node in self.nodes.values():
            assert node.storage.key(node.storage.checkpointed) == last
            assert node.platter.flushed_files == self.journal.files[last]
            assert node.storage.open_copies == 0

    def is_healthy(self):
        status, group = self.primary.status(), self.group
        if status is None or not status.is_mounted or not group.in_sync or group.is_cut_off:
            return False
        return len(group.standbys) == 2 and all(each.is_caught_up for each in status.followers)

    # Time.

    def run(self, seconds):
        for _ in range(round(seconds / TICK_S)):
            self.tick()

    def run_until(self, condition, limit_s):
        end = self.now + limit_s
        while not condition():
            assert self.now < end, f"stuck in {self.group}: {[node.status() for node in self.nodes.values()]}"
            self.tick()

    def tick(self):
        self._ticks += 1
        self.now = self._ticks * TICK_S
        if self.random.random() < self.faults_per_s * TICK_S:
            self._inject_fault()
        if self._ticks % DAEMON_TICKS == 0:
            self._lead()
            for node in self.nodes.values():
                self._supervise(node)
            self._open_streams()
        for node in self.nodes.values():
            if node.files is not None and self.now >= node.paused_until:
                self._write(node)
            node.tick()

    def _write(self, node):
        random = self.random
        for _ in range(int(self.writes_per_tick + random.random())):
            data, then_sync = random.randbytes(random.randint(8, 120)), random.random() < self.sync_share
            if node.files.write(random.randint(1, self.file_count), data, then_sync=then_sync):
                node.wake()

    def _inject_fault(self):
        random = self.random
        node = random.choice([self.primary, *self.nodes.values()])
        until = self.now + random.choice((0.05, 0.3, 1.0, 4.0)) * random.random()
        kind = random.choice(("kill", "power", "power", "blackout", "isolate", "pause", "lag", "full", "speed", "load"))
        if kind == "kill":
            node.kill()
        elif kind in ("power", "blackout"):
            for each in self.nodes.values() if kind == "blackout" else [node]:
                each.cut_power()
                each.down_until = self.now + (until - self.now) * random.random()
        elif kind == "isolate":
            node.isolated_until = until
        elif kind == "pause":
            node.paused_until = until
        elif kind == "lag":
            node.uninformed_until = until
        elif kind == "full":
            node.full_until = until
        elif kind == "speed":
            node.bytes_per_s = random.choice((3e3, 2e4, 1e6, 1e6))
        else:
            self.writes_per_tick, self.sync_share = random.choice((0.02, 0.3, 3, 3)), random.choice((0, 0.5, 1))

    # The daemons.

    def duty(self):
        group = self.group
        joiners = tuple(name for name in self.nodes if name != group.primary and name not in group.standbys)
        return Duty(group.epoch, group.standbys, joiners, group.is_alone, group.is_cut_off)

    def _supervise(self, node):
        if node.is_isolated or self.now < max(node.down_until, node.paused_until, node.uninformed_until):
            return
        must_lead = node is self.primary
        if node.machine is not None and node.is_primary != must_lead:
            node.kill()
        if node.machine is not None and node.machine.is_stopped:
            self._final = node.status().last
            node.kill()
            self.cut_off()
        if node.machine is not None:
            node.set_duty(self.duty())
        elif not must_lead:
            node.start(control.FOLLOWER, self.duty())
        elif not self.group.is_cut_off:
            if self._fresh_epoch != self.group.epoch:
                self.change()
            self._fresh_epoch = 0
            node.start(control.PRIMARY, self.duty())

    def _open_streams(self):
        """Connect every primary, also a deposed one, to the followers that accept its epoch."""
        awake = [node for node in self.nodes.values() if node.status() is not None]
        for primary in (node for node in awake if node.is_primary and not node.machine.duty.is_cut_off):
            for follower in (node for node in awake if not node.is_primary and node.id not in primary.links):
                there, back, epoch = Pipe(), Pipe(), primary.machine.duty.epoch
                try:
                    follower.attach(primary, epoch, there, back)
                except Failure:
                    continue
                primary.attach(follower, epoch, back, there)

    # The leader.

    def change(self, **fields):
        self.group = self.group._replace(epoch=self.group.epoch + 1, in_sync=False, is_cut_off=False)._replace(**fields)
        self._final = self._final if self.group.is_cut_off else None

    def set_standbys(self, standbys):
        self.change(standbys=tuple(standbys), is_alone=not standbys)

    def may_cut_off(self):
        return self.group.in_sync and bool(self.group.standbys)

    def cut_off(self):
        if self.may_cut_off() and not self.group.is_cut_off:
            self.change(is_cut_off=True, in_sync=True)
        elif not self.group.is_cut_off:
            self._final = None

    def _lead(self):
        group, status = self.group, self.primary.status()
        if group.is_cut_off:
            self._promote()
            return
        if status is not None and status.role == control.PRIMARY and status.epoch == group.epoch:
            self.group = group._replace(in_sync=status.barrier_epoch == group.epoch or group.in_sync)
            ready = [each.id for each in status.followers if each.is_caught_up and each.id not in group.standbys]
            if ready and self.group.in_sync and self.random.random() < 0.2:
                self.set_standbys([*group.standbys, ready[0]])
        if self.random_steps and self.random.random() < (0.1 if status is None else 0.015):
            self._take_random_step(status)

    def _take_random_step(self, status):
        step = self.random.choice(self.random_steps)
        if step == "fail over":
            self.cut_off()
        elif step == "hand over" and status is not None and self.primary.is_primary:
            self.primary.machine.begin_stop()
            self.primary.wake()
        elif step == "remove" and self.group.standbys:
            leaving = self.random.choice(self.group.standbys)
            self.set_standbys([each for each in self.group.standbys if each != leaving])
        elif step == "replace" and self.duty().joiners and self.group.in_sync:
            self.replace_store(self.nodes[self.random.choice(self.duty().joiners)])

    def replace_store(self, node):
        node.kill()
        node.platter = Platter()
        self.change()

    def choose_successor(self, reports):
        """Return the standby to promote, given the reports of those that are cut off."""
        ends = {name: status.last for name, status in reports.items() if status.is_complete}
        if self._final is not None and (equal := [name for name, end in ends.items() if end >= self._final]):
            return self.random.choice(equal)
        if len(reports) < len(self.group.standbys):
            return None
        return max(ends, key=ends.get, default=None)

    def _promote(self):
        group = self.group
        statuses = {name: self.nodes[name].status() for name in group.standbys}
        reports = {
            name: status
            for name, status in statuses.items()
            if status and status.role == control.FOLLOWER and status.epoch == group.epoch and status.is_cut_off
        }
        successor = self.choose_successor(reports)
        if successor is None:
            if self.random.random() < 0.03:
                self.change()
            return
        standbys = [name for name in group.standbys if name != successor]
        if self._final is not None:
            standbys.append(group.primary)
        self.events["failover" if self._final is None else "hand-over"] += 1
        self.change(primary=successor, standbys=tuple(standbys), is_alone=not standbys)
        self._fresh_epoch = self.group.epoch
