"""A replicated volume under faults; `VolumeWorld` checks each tick for lost writes and a second writer."""

from __future__ import annotations

from collections import Counter
from contextlib import nullcontext
from math import inf

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.ledger.features.replica_sets import CHAIN_MAX, Keep, Step
from consensus.ledger.features.volume_records import AbortOperation
from consensus.ledger.ledger_state import LedgerState
from scheduler.replication import volume_planner
from scheduler.replication.volume_observations import RESTART_S
from scheduler.replication.volume_planner import UNUSABLE_STANDBY_S
from tests.sim.postgres import TICK_S
from tests.sim.replicated_volumes import STOP_GRACE_S, VolumePairWorld, VolumeWorld
from tests.sim.store_node import StoreRules
from tests.sim.test_postgres_chain import commits_within
from tests.sim.test_postgres_fixed_point import ROLES, come_to_rest, take_role
from tests.tiers import simulator_seeds, sized

FAULTY_S = 400
SIZES = (1, 2, 3, 3, 4, 5)


def check_healed(world):
    group, staying = world.server, {node.id for node in world.staying()}
    assert group.in_sync and group.joiner is None and group.move is None and not group.is_held
    followers = {each.node for each in (group.chain if world.may_fail_over else group.replicas)}
    assert len(group.chain) >= min(CHAIN_MAX, len(staying)) and followers <= staying
    assert group.is_alone == (not group.replicas)
    assert all(each.is_kept for each in world.retired)
    assert {name for node in world.nodes for name in node.folders} <= {
        each.id for each in (*group.chain, *world.retired)
    }
    assert commits_within(world, 2)
    restored = LedgerState()
    restored.restore(world.state.snapshot())
    assert (restored.volumes.apps, restored.volumes.retired) == (world.state.volumes.apps, world.state.volumes.retired)


def run_and_heal(world, seed):
    try:
        world.run(FAULTY_S)
        world.heal()
        world.run(150)
        check_healed(world)
    except AssertionError as error:
        error.add_note(f"seed {seed}: {world.server}")
        raise
    return world.steps


def test_no_synced_write_is_lost_and_the_members_heal():
    steps = Counter()
    for seed in range(simulator_seeds()):
        steps += run_and_heal(VolumeWorld(seed, SIZES[seed % len(SIZES)], changes_roles=True), seed)
    assert set(steps) >= {*Step} - {Step.SWAP, Step.CONVERT, Step.RELOCATE, Step.RESUME}


@pytest.mark.nightly
def test_no_synced_write_is_lost_in_a_mesh_with_a_main_node():
    steps = Counter()
    for seed in range(simulator_seeds() // 2):
        steps += run_and_heal(VolumePairWorld(seed, 2 + seed % 3 // 2), seed)
    assert steps[Step.PROMOTE] and steps[Step.DETACH]


@pytest.mark.nightly
def test_an_app_that_may_not_fail_over_never_runs_twice():
    steps = Counter()
    for seed in range(simulator_seeds() // 2):
        world = VolumeWorld(seed, 3 + seed % 2)
        world.may_fail_over = False
        steps += run_and_heal(world, seed)
    assert steps[Step.PROMOTE], "no requested move was completed"


@pytest.mark.nightly_except("promotes_furthest")
@pytest.mark.parametrize(
    ("safeguard", "failure"),
    [
        ("promotes_furthest", "an acknowledged commit was lost"),
        ("restart_raises_epoch", "two frames have one id"),
        ("alone_needs_entry", "an acknowledged commit was lost|a replaced primary has completed a sync"),
    ],
)
def test_the_simulation_notices_a_missing_safeguard(safeguard, failure):
    def run_seeds():
        for seed in range(300):
            VolumeWorld(seed, 3, StoreRules(**{safeguard: False})).run(FAULTY_S)

    with pytest.raises(AssertionError, match=failure):
        run_seeds()


@pytest.mark.parametrize("is_fenced", [True, False])
def test_only_the_standbys_fence_a_primary_that_has_lost_the_leader(is_fenced):
    world = calm(4)
    world.rules = StoreRules(refuses_older_epochs=is_fenced)
    world.elect(free_nodes(world)[0])
    node = primary_node(world)
    node.until[world.leader.id] = inf
    with nullcontext() if is_fenced else pytest.raises(AssertionError, match=r"lost|replaced primary"):
        world.run(20)
    assert world.record.node != node.id and node.has_runs


@pytest.mark.parametrize("needs_barrier", [True, False])
def test_a_new_standby_is_not_promoted_before_a_barrier(needs_barrier):
    world = calm(2, seconds=0)
    world.rules = StoreRules(barrier_before_confirming=needs_barrier)
    while not world.server.replicas:
        world.run(TICK_S)
        assert world.now < 30
    node = primary_node(world)
    standby_nodes(world)[0].until["slow"] = inf
    del world.folder_of(world.server.standby).wal[len(world.acknowledged) - 1 :]  # it was a little behind
    world.run(2)
    world.kill(node, inf)
    with nullcontext() if needs_barrier else pytest.raises(AssertionError, match="an acknowledged commit was lost"):
        world.run(20)
    assert (world.record.node == node.id) == needs_barrier


NODES = st.lists(
    st.just("always-on") | st.sampled_from((*ROLES, "no FUSE", "excluded", "crowded")),
    min_size=1,
    max_size=5,
)


@settings(max_examples=sized(5, full=600), deadline=None, derandomize=True, database=None)
@given(roles=NODES, seed=st.integers(0, 20), has_settled=st.booleans())
def test_the_planner_reaches_a_fixed_point(roles, seed, has_settled):
    world = calm(len(roles), seed=seed, seconds=30 if has_settled else 0)
    for node, role in zip(world.nodes, roles, strict=True):
        take_role(world, node, role)
        if role == "no FUSE" and node.id != world.record.node:
            node.cannot_mount = "it has no FUSE"
        elif role == "excluded":
            world.excluded[node.id] = "a constraint"
        elif role == "crowded":
            node.until["crowded"] = inf
    come_to_rest(world)
    group = world.server
    world.elect(world.leader)  # a new leader has forgotten the timers and the failed copies
    come_to_rest(world)
    assert world.server == group and world.steps[Step.PROMOTE] <= 1


def calm(size, kind=VolumeWorld, *, seed=0, seconds=30):
    world = kind(seed, size)
    world.is_faulty = False
    world.run(seconds)
    return world


def primary_node(world):
    return world.node_of(world.server.primary)


def standby_nodes(world):
    return [world.node_of(each) for each in world.server.replicas]


def free_nodes(world):
    return [node for node in world.nodes if world.server.member_on(node.id) is None]


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.parametrize("is_planned", [True, False])
def test_a_former_primary_rejoins_with_its_store_and_the_app_stays_on_its_successor(size, is_planned):
    world = calm(size)
    node, members = primary_node(world), {each.id for each in world.server.chain}
    node.terminate(100) if is_planned else world.kill(node, world.now + 100)
    world.run(12)
    assert world.record.node != node.id and commits_within(world, 1)
    world.run(120)
    check_healed(world)
    assert {each.id for each in world.server.chain} == members and world.steps[Step.PROMOTE] == 1


def test_one_of_two_standbys_pauses_nothing_and_stops_blocking_a_failover_after_a_minute():
    world = calm(3)
    absent, present = standby_nodes(world)
    world.kill(absent, inf)
    assert all(commits_within(world, 2 * TICK_S) for _ in range(70))
    world.kill(primary_node(world), inf)
    world.run(20)
    assert world.record.node == present.id and commits_within(world, 1)


def test_a_failover_waits_for_a_standby_that_cannot_be_asked():
    world = calm(5)
    node = primary_node(world)
    world.kill(standby_nodes(world)[0], world.now + 100)
    world.kill(node, inf)
    world.run(95)
    assert world.record.node == node.id
    world.run(20)
    assert world.record.node != node.id and commits_within(world, 1)


@pytest.mark.parametrize("size", [2, 3, 5])
def test_the_primary_goes_on_alone_without_standbys_and_keeps_their_stores(size):
    world = calm(size)
    for node in standby_nodes(world):
        world.kill(node, inf)
    world.run(2)
    assert not commits_within(world, 1)
    world.run(6)
    assert world.server.is_alone and commits_within(world, 1)
    assert all(each.keep is not Keep.NO for each in world.retired)


@pytest.mark.parametrize(("away_s", "promotions"), [(RESTART_S - 5, 0), (RESTART_S + 20, 1)])
def test_an_announced_restart_causes_no_failover_for_a_while(away_s, promotions):
    world = calm(3)
    primary_node(world).restart_daemon(world.now + away_s)
    world.run(away_s + 30)
    assert world.steps[Step.PROMOTE] == world.steps[Step.CUT_OFF] == promotions
    check_healed(world)


def test_a_drain_waits_for_a_build_and_for_the_apps_stop():
    world = calm(3)
    node, (first, second) = primary_node(world), standby_nodes(world)
    first.until["building"], second.until["building"] = inf, world.now + 50
    world.stop_takes_s = 35
    world.drain(node)
    world.run(49)
    assert not world.steps[Step.HAND_OVER]
    world.run(60)
    assert world.record.node == second.id and not world.steps[Step.RESUME]
    assert world.server.member_on(node.id) is None and not node.folders


def test_a_requested_move_replaces_a_standby_and_needs_no_right_to_fail_over():
    world = calm(4)
    world.may_fail_over, (target,) = False, free_nodes(world)
    move = world.request_move(target)
    world.run(30)
    assert world.record.node == target.id and world.state.volumes.outcome(move).error == ""
    assert world.steps[Step.PROMOTE] == 1
    check_healed(world)


def test_a_move_fails_if_the_app_does_not_stop_and_the_app_stays():
    world = calm(3)
    node, world.stop_takes_s = primary_node(world), inf
    move = world.request_move(standby_nodes(world)[0])
    world.run(STOP_GRACE_S + 30)
    assert "did not stop cleanly" in world.state.volumes.outcome(move).error
    assert world.record.node == node.id and world.steps[Step.HAND_OVER] == 1
    check_healed(world)


@pytest.mark.parametrize(
    ("fault", "error"), [("dead", "does not answer"), ("full", "no room"), ("crowded", "cannot run the app")]
)
def test_a_move_to_an_unusable_node_fails_and_costs_no_standby(fault, error):
    world = calm(4)
    chain, (target,) = world.server.chain, free_nodes(world)
    target.until[fault] = inf
    world.run(5)
    move = world.request_move(target)
    world.run(70)
    assert error in world.state.volumes.outcome(move).error
    assert world.server.chain == chain and world.steps[AbortOperation] == 1


def test_a_standby_that_cannot_mount_serves_only_while_there_is_no_other():
    world = calm(3, seconds=0)
    plain, capable = free_nodes(world)
    plain.cannot_mount = "it has no FUSE"
    world.kill(capable, 40)
    world.run(35)
    assert standby_nodes(world) == [plain]
    world.run(30)
    assert standby_nodes(world) == [capable]


def test_a_failover_waits_while_the_furthest_standby_cannot_run_the_app():
    world = calm(3)
    node, (behind, furthest) = primary_node(world), standby_nodes(world)
    behind.until["slow"], furthest.until["crowded"] = world.now + 4, world.now + 60
    world.run(3)
    world.kill(node, inf)
    world.run(50)
    assert world.record.node == node.id
    world.run(20)
    assert world.record.node == furthest.id and commits_within(world, 1)


@pytest.mark.nightly
def test_a_standby_leaves_if_its_node_stays_unable_to_run_the_app_and_returns_when_it_can():
    world = calm(3)
    crowded, other = standby_nodes(world)
    crowded.until["crowded"] = world.now + UNUSABLE_STANDBY_S + 40
    world.run(UNUSABLE_STANDBY_S - 5)
    assert standby_nodes(world) == [crowded, other]
    world.run(40)
    assert standby_nodes(world) == [other]
    world.run(20)
    check_healed(world)


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.parametrize("place", [0, 1])
def test_a_damaged_store_is_replaced(size, place):
    world = calm(size)
    damaged = world.server.chain[place]
    world.folder_of(damaged).is_damaged = True
    world.run(40)
    assert damaged not in world.server.members and world.steps[Step.PROMOTE] == (place == 0)
    check_healed(world)


def test_no_store_is_replaced_while_all_are_damaged():
    world = calm(3)
    group = world.server
    for member in group.chain:
        world.folder_of(member).is_damaged = True
    world.run(40)
    assert world.server == group


@pytest.mark.parametrize("size", [2, 3])
def test_a_primary_whose_disk_has_gone_back_in_time_is_replaced_without_loss(size):
    world = calm(size)
    node, store = primary_node(world), world.folder_of(world.server.primary)
    store.synced = store.committed = 10
    world.kill(node, world.now + 1)
    world.check = lambda: None  # the primary lacks commits until it is replaced; each later commit still checks them
    world.run(40)
    assert world.record.node != node.id
    check_healed(world)


def test_standbys_are_near_the_primary():
    world = calm(5, seconds=0)
    *far, near, nearer = free_nodes(world)
    world.distances = {node.id: 80 for node in far} | {near.id: 15, nearer.id: 1}
    world.run(30)
    assert standby_nodes(world) == [nearer, near]


def test_a_far_standby_gives_way_to_a_node_that_stays_near(monkeypatch):
    monkeypatch.setattr(volume_planner, "FAR_S", 20.0)
    world = calm(4)
    (free,), (kept, farthest) = free_nodes(world), standby_nodes(world)
    world.distances = {free.id: 1, kept.id: 60, farthest.id: 80}
    world.run(15)
    assert standby_nodes(world) == [kept, farthest]
    world.run(45)
    assert standby_nodes(world) == [kept, free]
    assert world.steps[Step.REMOVE] == 1


@pytest.mark.nightly
def test_a_fault_that_follows_the_app_moves_it_ever_more_rarely():
    world = calm(3)
    for _ in range(round(900 / TICK_S)):
        if world.server.in_sync and not world.server.is_held:
            primary_node(world).until["failing"] = world.now + 2
        world.run(TICK_S)
    assert 3 <= world.steps[Step.PROMOTE] <= 6


def test_a_full_disk_makes_the_primary_hand_over_and_then_leave():
    world = calm(3)
    node = primary_node(world)
    node.until["full"] = inf
    world.run(20)
    assert world.record.node != node.id and commits_within(world, 1)
    world.run(80)
    assert world.server.member_on(node.id) is None and not node.folders


@pytest.mark.parametrize("has_seen_primary", [True, False])
def test_the_main_node_keeps_the_other_store_aside_unless_it_knows_its_own_records_to_be_current(has_seen_primary):
    world = calm(2, VolumePairWorld, seconds=40)
    second = world.node(world.pair.second)
    if world.record.node != second.id:
        world.request_move(second)
        world.run(60)
    assert world.record.node == second.id  # and it is not handed back
    former = world.server.primary
    world.kill(second, inf)
    if not has_seen_primary:
        world.leader.restart_daemon(world.now + 1)
    world.run(20)
    assert world.record.node != second.id and commits_within(world, 1)
    assert (world.server.joiner == former) == has_seen_primary
    assert [each.keep for each in world.retired] == ([] if has_seen_primary else [Keep.ALWAYS])
