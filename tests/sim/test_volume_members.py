"""The replication protocol of volumes under faults; `members.world.World` holds the checks."""

from __future__ import annotations

from collections import Counter

import pytest

from scheduler.volumes.member import control
from scheduler.volumes.member.control import Duty, Failure
from scheduler.volumes.member.follower import Follower
from scheduler.volumes.member.messages import Ack
from scheduler.volumes.member.primary import Primary
from scheduler.volumes.member.progress import Progress
from scheduler.volumes.member.throttle import Throttle
from tests.sim.members.disk import LIMITS
from tests.sim.members.world import STEPS, TICK_S, World
from tests.tiers import sized


def run_with_faults(seed, seconds=60):
    world = World(seed)
    world.faults_per_s, world.random_steps = world.random.choice((0.5, 1.5)), STEPS
    world.run(seconds)
    world.settle()
    return world


def healthy(seed=0):
    world = World(seed)
    world.run_until(world.is_healthy, 10)
    world.run(1)
    return world, *world.nodes.values()


def longest_pause(world, seconds):
    """Run the world, and return the longest time in which no sync returned."""
    longest, last = 0.0, world.now
    for _ in range(round(seconds / TICK_S)):
        count = len(world.synced)
        world.tick()
        last = world.now if len(world.synced) > count else last
        longest = max(longest, world.now - last)
    return longest


def test_no_synced_write_is_lost_and_the_stores_converge():
    events = sum((run_with_faults(seed).events for seed in range(sized(3, full=100))), Counter())
    assert {"failover", "hand-over", "truncation", "whole copy", "incremental copy"} <= events.keys()


@pytest.mark.nightly
@pytest.mark.deadline(sized(900, full=7200))
def test_many_seeds():
    assert sum(len(run_with_faults(seed).synced) for seed in range(100, sized(180, full=3000))) > 5000


def promote_a_stale_standby(patch):
    def choose(world, reports):
        ends = {name: status.last for name, status in reports.items() if status.is_complete}
        return min(ends, key=ends.get, default=None)

    patch(World, "choose_successor", choose)


def promote_before_a_barrier(patch):
    patch(World, "may_cut_off", lambda world: bool(world.group.standbys))


def confirm_without_a_frame_of_the_epoch(patch):
    original = Primary.status
    patch(Primary, "status", lambda self, now: original(self, now)._replace(barrier_epoch=self.duty.epoch))


def acknowledge_before_the_sync(patch):
    original = Follower.next_message

    def next_message(self, peer_id, now):
        message = original(self, peer_id, now)
        is_hasty = isinstance(message, Ack) and message.synced is not None
        return message._replace(synced=self._storage.last.position) if is_hasty else message

    patch(Follower, "next_message", next_message)


def count_joiners(patch):
    def replicated(self):
        if self.duty.is_alone:
            return self._storage.synced
        return min(self._storage.synced, max(each.acknowledged for each in self.followers.values()))

    patch(Primary, "_replicated", replicated)


def apply_uncommitted_frames(patch):
    patch(Follower, "_learn_commit", lambda self: setattr(self, "committed", self._storage.last.position))


def match_logs_by_position(patch):
    patch(Progress, "_common_position", lambda self, hello: min(hello.last, self._storage.last.position))


@pytest.mark.nightly_except("stale", "acknowledge")
@pytest.mark.deadline(900)
@pytest.mark.parametrize(
    "plant",
    [
        promote_a_stale_standby,
        promote_before_a_barrier,
        confirm_without_a_frame_of_the_epoch,
        acknowledge_before_the_sync,
        count_joiners,
        apply_uncommitted_frames,
    ],
)
def test_a_planted_fault_is_found(plant, monkeypatch):
    plant(monkeypatch.setattr)
    with pytest.raises(AssertionError, match=r"was lost|not committed|stuck.*is_newer=True"):
        for seed in range(300):
            run_with_faults(seed)


@pytest.mark.parametrize("fault", ["down_until", "isolated_until", "paused_until", "full_until"])
def test_one_failed_standby_delays_no_sync_and_catches_up(fault):
    world, _, b, _ = healthy()
    if fault == "down_until":
        b.cut_power()
    setattr(b, fault, world.now + 12)
    assert longest_pause(world, 12) < 0.5
    world.settle()
    assert world.events["incremental copy"] == 1


def test_without_a_standby_no_sync_returns_and_writes_wait():
    world, a, b, c = healthy()
    b.isolated_until = c.isolated_until = world.now + 6
    world.run(0.1)
    synced = len(world.synced)
    world.run(LIMITS.uncommitted_s + LIMITS.frame_delay_s)
    written = a.files.written_bytes
    for _ in range(1000):
        a.machine.request_barrier()
        a.machine.advance(world.now)
    world.run(4)
    assert (len(world.synced), a.files.written_bytes) == (synced, written)
    assert a.status().waiting_s > 4
    world.settle()


def test_an_unsynced_write_reaches_the_standbys_files_promptly():
    world, a, b, c = healthy()
    world.writes_per_tick = 0
    world.run(2)
    assert a.files.write(99, b"new", then_sync=False)
    a.wake()
    world.run(0.25)
    assert a.storage.last.position == b.status().committed == c.status().committed
    world.run(0.3)
    assert b.platter.files[99] == c.platter.files[99] == b"new"


@pytest.mark.nightly_except("True")
@pytest.mark.parametrize("is_throttled", [True, False])
def test_the_app_is_slowed_until_a_copy_gains(is_throttled, monkeypatch):
    if not is_throttled:
        monkeypatch.setattr(Throttle, "repeat_copy", lambda self, copied_bytes: None)
    world, a, _, c = healthy()
    world.writes_per_tick, world.file_count = 2, 200
    world.run(3)
    world.set_standbys(["b"])
    world.replace_store(c)
    c.bytes_per_s = 5000
    before, was_admitted = a.files.written_bytes, False
    for _ in range(25):
        assert longest_pause(world, 1) <= 1.0 + TICK_S
        was_admitted = was_admitted or "c" in world.group.standbys
    assert was_admitted == is_throttled
    assert a.files.written_bytes > before


def test_a_link_that_is_slower_than_the_bursts_ends_the_throttle_after_one_copy():
    throttle = Throttle(burst_bytes=100)
    throttle.repeat_copy(500)
    throttle.repeat_copy(500)
    for second in range(10):
        throttle.written(200, second)
        assert throttle.is_pausing(second) and not throttle.is_pausing(second + 1)
    assert not throttle.has_given_up
    throttle.repeat_copy(500)
    throttle.written(200, 10)
    assert throttle.has_given_up and not throttle.is_pausing(10)


@pytest.mark.nightly
def test_a_follower_that_cannot_gain_is_reported_and_no_longer_slows_the_app(monkeypatch):
    monkeypatch.setattr("scheduler.volumes.member.throttle.PAUSE_S_MAX", 0.1)  # so the bursts exceed the link
    world, a, _, c = healthy()
    world.writes_per_tick, world.file_count = 2, 200
    world.run(3)
    world.set_standbys(["b"])
    world.replace_store(c)
    c.bytes_per_s = 1000

    def is_outrun():
        return any(each.is_outrun for each in a.status().followers)

    world.run_until(is_outrun, 200)
    assert longest_pause(world, 5) < 0.5
    world.settle()
    assert not is_outrun()


def test_the_slower_standby_gets_batches_and_takes_over_from_the_quicker_one():
    world, a, b, c = healthy()
    world.writes_per_tick, world.sync_share = 1, 1
    for slow, quick in ((b, c), (c, b)):
        slow.bytes_per_s, quick.bytes_per_s = 4000, 1e6
        world.run(2)
        assert a.machine._quickest == quick.id
    c.bytes_per_s = 20_000
    world.run(2)
    ends = {b.id: set(), c.id: set()}
    for _ in range(100):
        world.tick()
        for name, follower in a.machine.followers.items():
            ends[name].add(follower._next)
    assert 5 < len(ends[c.id]) < len(ends[b.id]) / 2
    b.cut_power()
    b.down_until = world.now + 2
    assert longest_pause(world, 2) < 0.3
    world.settle()


def restore_primary(world, backup):
    world.primary.kill()
    world.primary.platter, world.may_fork = backup, True


@pytest.mark.parametrize("alone_s", [0, 1, 15])
def test_a_primary_that_has_gone_back_in_time_is_noticed(alone_s):
    """After 1 s alone its ring covers the standbys' positions, and after 15 s they would need a copy."""
    world, a, b, c = healthy()
    backup = a.platter.backup()
    world.run(0.7)
    world.writes_per_tick = 0
    world.run(0.5)
    files, copies = dict(b.platter.files), world.events.copy()
    restore_primary(world, backup)
    world.writes_per_tick = 1
    if alone_s:
        world.set_standbys([])
        b.isolated_until = c.isolated_until = world.now + alone_s
    world.run(alone_s + 4)
    assert b.status().is_newer and c.status().is_newer
    assert [each.is_diverged for each in a.status().followers] == [True, True]
    assert a.status().is_mounted == bool(alone_s)
    assert b.platter.files == files
    assert world.events["incremental copy"] == copies["incremental copy"]


def run_with_restores(seed):
    """Restore the primary's disk again and again, at times in the middle of a power cut of all members."""
    world, a, *followers = healthy(seed)
    world.faults_per_s, world.random_steps, random = 0.5, ("remove",), world.random
    for _ in range(10):
        backup = a.platter.backup()
        world.run(random.choice((0.2, 1, 4)))
        for node in random.sample(followers, random.randint(0, 2)):
            node.cut_power()
        restore_primary(world, backup)
        if random.random() < 0.5:
            world.set_standbys([])
        world.run(3)
        for node in followers:
            if node.machine is not None and node.machine.status(world.now).is_newer:
                world.set_standbys([each for each in world.group.standbys if each != node.id])
                world.replace_store(node)
        world.run(2)


@pytest.mark.nightly
@pytest.mark.deadline(sized(900, full=7200))
def test_no_restore_of_the_primary_mixes_two_histories_in_a_follower():
    for seed in range(sized(20, full=1000)):
        run_with_restores(seed)


def test_a_copy_without_the_check_of_the_history_mixes_files(monkeypatch):
    match_logs_by_position(monkeypatch.setattr)
    world, a, b, c = healthy()
    world.file_count = 2000
    backup = a.platter.backup()
    world.run(3)
    restore_primary(world, backup)
    world.set_standbys([])
    b.isolated_until = c.isolated_until = world.now + 15
    with pytest.raises(AssertionError, match="mix two histories"):
        world.run(20)


def test_epochs_that_repeat_after_a_rollback_of_the_cluster_state_do_not_match():
    world, a, b, c = healthy()
    backup, group = a.platter.backup(), world.group
    a.kill()
    world.run(1)
    restore_primary(world, backup)
    world.group = group._replace(standbys=(), is_alone=True)
    b.isolated_until = c.isolated_until = world.now + 3
    world.run(3)
    assert a.storage.last.epoch == b.storage.last.epoch and a.storage.last > b.storage.last
    world.run(1)
    assert b.status().is_newer


def test_an_interrupted_copy_is_not_continued_from_another_history():
    world, a, _, c = healthy()
    world.set_standbys(["b"])
    world.file_count, c.isolated_until = 100, world.now + 15
    world.run(3)
    backup = a.platter.backup()
    c.bytes_per_s = 5000
    world.run_until(lambda: c.storage.is_receiving_copy, 20)
    world.run(1)
    assert c.storage.is_receiving_copy
    restore_primary(world, backup)
    world.set_standbys([])
    world.replace_store(world.nodes["b"])
    world.writes_per_tick = 0.01
    world.run(20)
    world.settle()


def test_a_primary_commits_nothing_while_a_standby_is_newer():
    world, a, b, c = healthy()
    world.writes_per_tick = 0
    world.run(1)
    backup, c.isolated_until, world.writes_per_tick = a.platter.backup(), world.now + 2, 0.3
    world.run(1)
    restore_primary(world, backup)
    world.run(5)
    assert b.status().is_newer and c.status().is_streaming
    assert not a.status().is_mounted


def test_old_epochs_are_refused():
    world, a, b, c = healthy()
    epoch = world.group.epoch
    a.kill()
    with pytest.raises(Failure, match=f"needs an epoch above {epoch}"):
        a.start(control.PRIMARY, world.duty())
    b.set_duty(Duty(epoch + 1, is_cut_off=True))
    for duty in (Duty(epoch), Duty(epoch + 1)):
        with pytest.raises(Failure) as refusal:
            b.set_duty(duty)
        assert refusal.value.cause == control.STALE_EPOCH
    with pytest.raises(Failure, match="cut off"):
        b.machine.connect("a", epoch + 1, world.now)
    with pytest.raises(Failure, match=f"is in epoch {epoch}"):
        c.machine.connect("a", epoch - 1, world.now)
    b.cut_power()
    with pytest.raises(Failure, match=f"has seen epoch {epoch + 1}"):
        b.start(control.FOLLOWER, Duty(epoch))


def test_an_incomplete_store_cannot_lead():
    with pytest.raises(Failure, match="incomplete"):
        World(0).nodes["b"].start(control.PRIMARY, Duty(5, is_alone=True))
