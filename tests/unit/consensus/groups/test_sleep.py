"""Idle groups have no timers, and yet nothing is missed: neither a death, nor a return, nor news."""

from __future__ import annotations

from collections import Counter

import pytest

from consensus.groups.liveness import COMPARE_EVERY_S, HEARTBEAT_EVERY_S, SILENT_S, Asleep
from consensus.raft.outputs import ReadReady
from consensus.replica.group_effects import Mode
from consensus.replica.pull import PullRequest
from mesh.errors import UnavailableError
from mesh.machine import NO_DEADLINE
from tests.unit.consensus.cluster import MESH
from tests.unit.consensus.groups.sleepers import Sleepers


def test_an_idle_group_has_no_timer_anywhere_and_a_write_wakes_it() -> None:
    mesh = Sleepers("abc", "o")
    mesh.fall_asleep()
    lull = mesh.group(mesh.leader()).idle_position
    assert not mesh.run(20, lambda: any(group.next_deadline() != NO_DEADLINE for group in mesh.all()))
    mesh.write(7)
    assert mesh.run(0.5, lambda: all(mesh.group(name).state.key_floor == (1, 7) for name in "abc"))
    mesh.fall_asleep()
    assert lull is not None
    assert mesh.group(mesh.leader()).idle_position == (lull[0], lull[1] + 1), "without an election"


def test_one_notice_stands_for_all_groups() -> None:
    mesh = Sleepers("abc", groups=4)
    mesh.fall_asleep()
    mesh.told.clear()
    mesh.run(10 * HEARTBEAT_EVERY_S)
    counts = Counter((sender, to) for sender, to, _ in mesh.told)
    assert counts.keys() == {("a", "b"), ("a", "c")}
    assert max(counts.values()) <= 11
    assert all(isinstance(notice.body, Asleep) and len(notice.body.idle_groups) == 4 for *_, notice in mesh.told)


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("voters", ["abc", "abcde"])
def test_a_leader_that_dies_in_its_sleep_has_successors_within_three_seconds(voters: str, seed: int) -> None:
    mesh = Sleepers(voters, groups=2, seed=seed)
    mesh.fall_asleep()
    mesh.run(seed * HEARTBEAT_EVERY_S / 5)
    mesh.crash("a")
    assert not mesh.leader()
    assert mesh.run(3, lambda: all(map(mesh.leader, mesh.clusters)))
    mesh.fall_asleep()


@pytest.mark.parametrize("restarts", [False, True])
def test_a_follower_that_returns_to_a_sleeping_group_is_caught_up(restarts: bool) -> None:
    mesh = Sleepers("abc")
    mesh.fall_asleep()
    mesh.clusters[1].cut.add("c")
    mesh.write(7)
    assert mesh.run(10, lambda: mesh.group("a").is_asleep), "it does not wait for who is away"
    if restarts:
        mesh.crash("c")
        mesh.start("c")
    mesh.clusters[1].cut.clear()
    assert mesh.run(2, lambda: mesh.group("c").state.key_floor == (1, 7))
    mesh.fall_asleep()
    assert mesh.group("c").sleeping_leader == "a"


def test_an_observer_hears_news_in_its_sleep() -> None:
    mesh = Sleepers("abc", "o")
    mesh.fall_asleep()
    mesh.write(7)
    assert mesh.run(COMPARE_EVERY_S + 1, lambda: mesh.group("o").state.key_floor == (1, 7))


def test_who_is_not_admitted_promises_nothing() -> None:
    mesh = Sleepers("abc", unadmitted="bc")
    assert not mesh.run(10, lambda: bool(mesh.leader()))
    for name in "bc":
        assert mesh.group(name).mode is Mode.OBSERVER
        assert not mesh.group(name)._core.log.hard_state.term
    mesh.group("b").admit(mesh.now, is_admitted=True)
    assert mesh.run(3, lambda: bool(mesh.leader()))
    mesh.crash("b" if mesh.leader() == "a" else "a")
    mesh.write(7)
    assert not mesh.run(5, lambda: any(group.state.key_floor == (1, 7) for group in mesh.all()))


def test_no_lease_survives_sleep() -> None:
    mesh = Sleepers("abc")
    assert mesh.run(3, lambda: mesh.leader() == "a")
    leader, reads = mesh.group("a"), mesh.clusters[1]["a"].reads
    leader.read(mesh.now, 1)
    assert mesh.run(10, lambda: leader.is_asleep)
    assert leader.lease_until < mesh.now
    mesh.clusters[1].cut.add("a")
    assert mesh.run(3, lambda: mesh.group("b").is_leader or mesh.group("c").is_leader)
    leader.read(mesh.now, 2)
    assert not mesh.run(5, lambda: leader.lease_until >= mesh.now)
    assert [type(read) is ReadReady for read in reads] == [True, False]


def test_entries_of_an_epoch_that_was_given_up_are_not_passed_on() -> None:
    mesh = Sleepers("abc")
    mesh.fall_asleep()
    group, newcomer = mesh.group("b"), PullRequest(MESH, 1, 1, 0, 0, 0)
    assert group.serve_pull(mesh.now, newcomer).entries
    group.recorded_epoch = 2
    with pytest.raises(UnavailableError, match="predates the last recovery"):
        group.serve_pull(mesh.now, newcomer)


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("silent_s", [0.0, SILENT_S / 2, SILENT_S - 0.1])
def test_followers_that_are_asked_after_their_leader_fell_silent_elect_in_time_too(silent_s: float, seed: int) -> None:
    mesh = Sleepers("abc", seed=seed)
    mesh.fall_asleep()
    mesh.told.clear()
    assert mesh.run(2 * HEARTBEAT_EVERY_S, lambda: bool(mesh.told))
    mesh.crash("a")
    mesh.run(silent_s)
    for name in "bc":
        mesh.group(name).read(mesh.now, 1)
    assert mesh.run(3 - silent_s, lambda: bool(mesh.leader()))


@pytest.mark.parametrize("step", range(5))
def test_followers_that_wake_for_nothing_leave_their_leader_in_office(step: int) -> None:
    mesh = Sleepers("abc", seed=step)
    mesh.fall_asleep()
    mesh.run(step * HEARTBEAT_EVERY_S / 5)
    for name in "bc":
        mesh.group(name).wake_up(mesh.now)
    assert not mesh.run(5, lambda: not mesh.group("a").is_asleep)
    assert all(group.is_asleep for group in mesh.all())
