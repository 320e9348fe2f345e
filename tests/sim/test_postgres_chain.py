"""The managed PostgreSQL server under faults; `postgres.World` checks each tick for lost commits and old rows."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from math import inf

import pytest

from consensus.ledger.features.replica_sets import CHAIN_MAX, Keep, Step
from consensus.ledger.ledger_state import LedgerState
from scheduler.postgres.departures import drain_pending, stop_obstacle
from scheduler.postgres.health import Health
from tests.sim.postgres import TICK_S, World
from tests.sim.postgres_node import Rules
from tests.tiers import simulator_seeds

FAULTY_S = 400
SIZES = (1, 2, 3, 3, 3, 4, 5)
LONG_LEASE_S = 20
"""Longer than a failover, as the real lease would be if the planner were quicker."""


def commits_within(world, seconds):
    before = len(world.acknowledged)
    world.run(seconds)
    return len(world.acknowledged) > before


def check_healed(world):
    server, retired = world.server, world.state.postgres.retired
    staying = {node.id for node in world.staying()}
    assert server.in_sync and server.joiner is None
    assert len(server.chain) == min(CHAIN_MAX, len(staying)) and {each.node for each in server.chain} <= staying
    assert server.is_alone == (len(staying) == 1)
    assert all(each.keep is Keep.ALWAYS for each in retired)
    assert {name for node in world.nodes for name in node.folders} <= {each.id for each in (*server.chain, *retired)}
    assert commits_within(world, 2)
    restored = LedgerState()
    restored.restore(world.state.snapshot())
    assert (restored.postgres.server, restored.postgres.retired) == (server, retired)


def test_no_commit_is_lost_and_the_server_heals():
    steps = Counter()
    for seed in range(len(SIZES) * simulator_seeds()):
        world = World(seed, SIZES[seed % len(SIZES)])
        try:
            world.run(FAULTY_S)
            world.heal()
            world.run(75)
            check_healed(world)
            if len(world.server.chain) == CHAIN_MAX:
                world.kill(world.node_of(world.rng.choice(world.server.chain)), inf)
                world.run(9)
                assert commits_within(world, 2), "commits did not resume"
        except AssertionError as error:
            error.add_note(f"seed {seed}: {world.server}")
            raise
        steps += world.steps
    assert set(steps) >= {*Step, "rewind"} - {Step.SWAP, Step.CONVERT, Step.RELOCATE, Step.DETACH}


def settled(size, **options):
    world = World(0, size, **options)
    world.is_faulty = False
    world.run(40)
    return world


@pytest.mark.parametrize("place", [1, 2])
def test_losing_a_replica_pauses_nothing(place):
    world = settled(3)
    world.kill(world.node_of(world.server.chain[place]), inf)
    assert all(commits_within(world, 2 * TICK_S) for _ in range(100))


@pytest.mark.parametrize("is_planned", [True, False])
def test_a_rolling_restart_copies_nothing(is_planned):
    world = settled(3)
    copies = world.steps[Step.COPY]
    for _ in range(3):
        node = world.node_of(world.server.primary)
        node.terminate(40) if is_planned else world.kill(node, world.now + 40)
        world.run(60)
        check_healed(world)
    assert (world.steps[Step.PROMOTE], world.steps[Step.COPY]) == (3, copies)
    assert world.steps["rewind"] == (0 if is_planned else 3)


@pytest.mark.parametrize("is_planned", [True, False])
@pytest.mark.parametrize("place", [0, 1, 2])
def test_commits_go_on_if_each_node_stops_as_soon_as_it_has_no_obstacle(place, is_planned):
    world = settled(3)
    for _ in range(4):
        for _ in range(round(120 / TICK_S)):
            reports = {each.id: each.report() for each in world.nodes if each.is_awake}
            replayed = {key: replace(each, replayed=each.position) for key, each in reports.items()}  # not modelled
            health = Health(world.server, world.hosts, replayed)
            node = world.node_of(world.server.chain[min(place, len(world.server.chain) - 1)])
            if node.is_awake and stop_obstacle(health, node.id) is None:
                break
            world.run(TICK_S)
        else:
            pytest.fail(f"it never became safe: {world.server}")
        node.terminate(40) if is_planned else world.kill(node, world.now + 40)
        world.run(16)
        assert not node.is_awake and commits_within(world, 2)


def test_a_primary_keeps_its_role_when_the_whole_mesh_stops():
    world = settled(3)
    chain = world.server.chain
    for node in world.nodes:
        node.terminate(20)
    world.run(18)
    assert world.server.chain == chain and not world.server.is_held


def test_a_former_primary_keeps_its_files_while_only_one_other_copy_runs():
    world = settled(3)
    former, _, replica = world.server.chain
    world.kill(world.node_of(former), world.now + 15)
    world.run(12)
    world.node_of(replica).until["frozen"] = inf
    while len(world.server.chain) < CHAIN_MAX or not world.server.in_sync:
        assert world.now < 120 and world.folder_of(former) is not None
        world.run(TICK_S)
    assert commits_within(world, 2)
    assert not world.steps["rewind"]


def test_no_commit_is_lost_while_roles_change_and_none_waits_for_a_part_time_node():
    part_time = 0
    for seed in range(4 * simulator_seeds()):
        world = World(seed, 2 + seed % 4, changes_roles=True)
        try:
            world.run(FAULTY_S / 2)
            world.heal()
            world.run(60)
            check_healed(world)
            for node in world.nodes:
                if world.hosts[node.id].is_part_time:
                    node.until["paused"], part_time = inf, part_time + 1
            assert all(commits_within(world, 2) for _ in range(10))
        except AssertionError as error:
            error.add_note(f"seed {seed}: {world.server}")
            raise
    assert part_time


def pending_for(world, node):
    health = Health(world.server, world.hosts, {each.id: each.report() for each in world.nodes})
    return drain_pending(health, node.id, world.state.postgres.retired)


@pytest.mark.parametrize(("size", "place"), [(2, 0), (2, 1), (3, 0), (3, 1), (3, 2), (4, 0), (4, 1), (4, 2)])
def test_a_member_that_became_part_time_may_sleep_as_soon_as_nothing_is_pending(size, place):
    world = settled(size)
    laptop = world.node_of(world.server.chain[place])
    world.change_role(laptop)
    assert pending_for(world, laptop)
    while pending_for(world, laptop):
        assert world.now < 100
        world.run(TICK_S)
    world.kill(laptop, inf)
    assert all(commits_within(world, 2) for _ in range(20))
    assert len(world.server.chain) == min(CHAIN_MAX, size - 1) and world.server.member_on(laptop.id) is None


@pytest.mark.parametrize(("size", "full", "primary"), [(3, [0], 1), (3, [0, 1], 0), (3, [0, 2], 0), (2, [0], 0)])
def test_a_primary_leaves_a_full_disk_only_if_two_other_members_have_room(size, full, primary):
    world = settled(size)
    chain = world.server.chain
    for place in full:
        world.node_of(chain[place]).until["full"] = inf
    world.run(5)
    assert world.server.chain == chain
    world.run(60)
    assert world.server.primary == chain[primary] and world.server.in_sync
    world.heal()
    world.run(45)
    check_healed(world)


def run_seeds(rules, seeds):
    for seed in range(seeds):
        World(seed, 3 + seed % 2, rules).run(FAULTY_S)


EARLY = Rules(planner_needs_in_sync=False, ledger_needs_in_sync=False)
ONE_REPLICA = Rules(planner_asks_every_replica=False, ledger_asks_every_replica=False)


@pytest.mark.nightly_except("unconfirmed", "one replica", "early rewind", "no lease", "early successor")
@pytest.mark.parametrize(
    ("rules", "failure"),
    [
        pytest.param(Rules(barrier_before_confirming=False), "lost", id="confirmation without a barrier"),
        pytest.param(EARLY, "lost|diverged", id="unconfirmed star"),
        pytest.param(ONE_REPLICA, "lost", id="promotion that asks one replica"),
        pytest.param(Rules(barrier_before_rewinding=False), "one disk", id="early rewind"),
        pytest.param(Rules(barrier_before_serving=False), "lost", id="clients before a barrier"),
        pytest.param(Rules(see_commit_wait=False), "lost", id="commits that do not wait yet"),
        pytest.param(Rules(close_old_tunnels=False), "lost|diverged", id="old tunnel left open"),
        pytest.param(Rules(cut_off_survives_restart=False), "lost|diverged", id="forgotten cut-off"),
        pytest.param(Rules(held_primary_stays_stopped=False), "lost|diverged", id="held primary restarts"),
        pytest.param(Rules(answers_need_lease=False), "old rows", id="no lease"),
        pytest.param(Rules(successor_outwaits_lease=False, lease_s=LONG_LEASE_S), "old rows", id="early successor"),
    ],
)
def test_the_simulation_notices_a_missing_safeguard(rules, failure):
    with pytest.raises(AssertionError, match=failure):
        run_seeds(rules, 2000)


def test_no_old_rows_are_read_although_a_lease_outlasts_the_failover():
    run_seeds(Rules(lease_s=LONG_LEASE_S), 2 * simulator_seeds())


def test_a_replica_renews_the_lease_while_there_is_no_quorum():
    world = settled(3)
    world.node_of(world.server.primary).until["lagging"] = inf
    world.run(10)
    assert world.read_at == world.now


def test_the_cluster_state_refuses_the_promotions_of_a_faulty_planner():
    run_seeds(Rules(planner_needs_in_sync=False, planner_asks_every_replica=False), simulator_seeds())
