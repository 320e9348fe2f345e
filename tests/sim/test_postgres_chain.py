"""The chain of the managed PostgreSQL server under faults; `postgres.World` checks each tick for lost commits."""

from __future__ import annotations

from collections import Counter
from math import inf

import pytest

from consensus.ledger.ledger_postgres import CHAIN_MAX
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.postgres_records import Keep, Step
from scheduler.postgres.departures import drain_pending
from scheduler.postgres.health import Health
from tests.sim.postgres import TICK_S, Rules, World
from tests.tiers import simulator_seeds

FAULTY_S = 400
SIZES = (1, 2, 3, 3, 3, 4, 5)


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


def test_no_commit_is_lost_and_the_chain_heals():
    steps = Counter()
    for seed in range(len(SIZES) * simulator_seeds()):
        world = World(seed, SIZES[seed % len(SIZES)])
        try:
            world.run(FAULTY_S)
            world.heal()
            world.run(45)
            check_healed(world)
            if len(world.server.chain) == CHAIN_MAX:
                world.kill(world.node_of(world.rng.choice(world.server.chain)), inf)
                world.run(16)
                assert commits_within(world, 2), "commits did not resume"
        except AssertionError as error:
            error.add_note(f"seed {seed}: {world.server}")
            raise
        steps += world.steps
    assert set(steps) >= set(Step) - {Step.RELOCATE}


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
    world = World(0, size)
    world.is_faulty = False
    world.run(40)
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
    world = World(0, size)
    world.is_faulty = False
    world.run(40)
    chain = world.server.chain
    for place in full:
        world.node_of(chain[place]).until["full"] = inf
    world.run(5)
    assert world.server.chain == chain
    world.run(60)
    assert world.server.chain == chain[primary:] and world.server.in_sync
    world.heal()
    world.run(45)
    check_healed(world)


def run_seeds(rules, seeds):
    for seed in range(seeds):
        World(seed, 3 + seed % 2, rules).run(FAULTY_S)


@pytest.mark.nightly_except("early promotion", "confirmation")
@pytest.mark.parametrize(
    ("rules", "failure"),
    [
        pytest.param(Rules(planner_needs_in_sync=False, ledger_needs_in_sync=False), "lost", id="early promotion"),
        pytest.param(Rules(barrier_before_confirming=False), "lost", id="confirmation without a barrier"),
        pytest.param(Rules(barrier_before_serving=False), "lost", id="clients before a barrier"),
        pytest.param(Rules(see_commit_wait=False), "lost", id="commits that do not wait yet"),
        pytest.param(Rules(close_old_tunnels=False), "diverged", id="old tunnel left open"),
    ],
)
def test_the_simulation_notices_a_missing_safeguard(rules, failure):
    with pytest.raises(AssertionError, match=failure):
        run_seeds(rules, 2000)


def test_the_cluster_state_refuses_the_early_promotions_of_a_faulty_planner():
    run_seeds(Rules(planner_needs_in_sync=False), simulator_seeds())
