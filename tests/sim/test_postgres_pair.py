"""The managed PostgreSQL server in a mesh of two with a main node; the world checks each tick as for three nodes."""

from __future__ import annotations

from collections import Counter
from math import inf

import pytest

from consensus.ledger.features.replica_sets import Keep, Step
from scheduler.postgres.departures import stop_obstacle
from scheduler.replication.model import State
from tests.sim.postgres import TICK_S
from tests.sim.postgres_node import Rules, contains
from tests.sim.postgres_pair import PairWorld
from tests.tiers import simulator_seeds

FAULTY_S = 400


def settled(size=2, rules=None, seed=0):
    """Return a healthy world, with its main node and its second one."""
    world = PairWorld(seed, size, rules)
    world.is_faulty = False
    world.run(60)
    return world, *world.nodes[:2]


def longest_pause(world, seconds):
    """Run the world, and return the longest time without a commit."""
    longest, last = 0.0, world.now
    for _ in range(round(seconds / TICK_S)):
        before = len(world.acknowledged)
        world.run(TICK_S)
        last = world.now if len(world.acknowledged) > before else last
        longest = max(longest, world.now - last)
    return longest


def check_healed(world):
    server, staying = world.server, {node.id for node in world.staying()}
    assert server.in_sync and server.joiner is None and {each.node for each in server.chain} == staying
    assert server.is_alone == (len(staying) == 1)
    assert world.pair is None or server.primary.node == world.pair.main
    assert all(each.keep is Keep.ALWAYS or (each.is_kept and server.is_alone) for each in world.state.postgres.retired)
    assert longest_pause(world, 5) <= TICK_S


def start_on_second(world, main, second):
    """Move the primary to the second node, and make the other one the main node before it can follow."""
    world.set_mesh(main_node=second.id)
    world.run(30)
    assert world.server.primary.node == second.id
    main.until["full"] = inf
    world.set_mesh(main_node=main.id)
    world.run(10)
    assert (world.pair.main, world.server.primary.node) == (main.id, second.id)


def test_no_commit_is_lost_while_nodes_fail_roles_move_and_the_mesh_grows_and_shrinks():
    steps = Counter()
    for seed in range(6 * simulator_seeds()):
        world = PairWorld(seed, 3 if seed % 3 == 2 else 2)
        try:
            world.run(FAULTY_S)
            world.heal()
            world.run(150)
            check_healed(world)
            if world.pair is not None:
                world.kill(world.node(world.pair.second), inf)
                assert longest_pause(world, 20) <= 6
        except AssertionError as error:
            error.add_note(f"seed {seed}: {world.raft} {world.server}")
            raise
        steps += world.steps
    assert all(steps[step] for step in (Step.DETACH, Step.HAND_OVER, Step.PROMOTE, Step.RUN_ALONE, Step.REMOVE))


@pytest.mark.parametrize("fault", ["dead", "cut", "paused", "frozen"])
def test_the_primary_goes_on_alone_and_the_second_catches_up_with_its_files(fault):
    world, _, second = settled()
    chain, copies = world.server.chain, world.steps[Step.COPY]
    world.kill(second, world.now + 200) if fault == "dead" else second.until.update({fault: world.now + 200})
    assert longest_pause(world, 190) <= 7
    assert world.server.is_behind and world.server.copies == world.server.members and world.folder_of(chain[1])
    assert longest_pause(world, 40) <= 2
    check_healed(world)
    assert (world.server.standby, world.steps[Step.COPY], world.steps[Step.DETACH]) == (chain[1], copies, 1)


def test_a_copy_that_is_behind_gets_no_main_role_and_is_not_promoted_even_with_it(monkeypatch):
    world, main, second = settled()
    second.until["cut"] = world.now + 20
    world.run(15)
    main.until["frozen"], promotions = inf, world.steps[Step.PROMOTE]
    world.set_mesh(main_node=second.id)
    world.run(100)
    assert world.pair.main == main.id
    monkeypatch.setattr("consensus.ledger.main_node._is_copying_postgres", lambda state, node: False)
    world.run(100)
    assert world.pair.main == second.id and world.steps[Step.PROMOTE] == promotions


def test_an_outdated_copy_stays_until_its_replacement_is_admitted():
    world, _, second = settled()
    old = world.server.standby
    second.until["cut"] = world.now + 20
    world.run(15)
    second.process, second.state, second.driver = None, State.BROKEN, iter(())  # its WAL is gone
    while world.server.standby is None or not world.server.in_sync:
        assert world.folder_of(old) is not None and world.now < 200
        world.run(TICK_S)
    world.run(10)
    assert world.folder_of(old) is None
    check_healed(world)


def test_commits_wait_with_the_waiting_setting_and_with_one_node_of_three():
    world, _, second = settled()
    world.set_mesh(waits_for_both=True)
    world.run(5)
    world.kill(second, inf)
    assert longest_pause(world, 100) > 95
    world = settled(3)[0]
    for replica in world.server.replicas:
        world.node_of(replica).until["frozen"] = inf
    assert longest_pause(world, 100) > 95


def test_the_main_node_replaces_a_primary_on_the_second():
    world, main, second = settled()
    start_on_second(world, main, second)
    main.until["full"], second.until["cut"] = 0, world.now + 60
    assert longest_pause(world, 50) <= 10
    assert world.server.primary.node == main.id and world.server.is_alone
    world.run(60)
    check_healed(world)


def test_each_node_stops_in_turn_and_the_primary_moves_once_in_each_direction():
    world, main, second = settled()
    before = world.steps.copy()
    for node, pause_s in ((second, 2), (main, 10)):
        assert stop_obstacle(world.health(node), node.id) is None
        node.terminate(40)
        assert longest_pause(world, 25) <= pause_s and not node.is_awake and world.server.is_alone
        assert longest_pause(world, 200) <= pause_s
        check_healed(world)
        assert world.server.primary.node == main.id
    steps = world.steps - before
    assert (steps[Step.PROMOTE], steps[Step.COPY], steps[Step.RESUME]) == (2, 0, 0)


def test_growing_and_shrinking_needs_no_step():
    world, first, second = settled(3)
    for node, size in ((world.nodes[2], 2), (first, 1), (first, 2), (world.nodes[2], 3)):
        world.drain(node)
        assert longest_pause(world, 90) <= 10
        check_healed(world)
        assert len(world.server.chain) == size and (world.pair is not None) == (size == 2)
    assert world.server.member_on(second.id)


def roll_back_main_node(rules, *, second_is_away, primary_on_second=False):
    world, main, second = settled(rules=rules)
    if primary_on_second:
        start_on_second(world, main, second)
    member = world.server.member_on(main.id)
    length = len(world.folder_of(member).wal)
    world.run(20)
    world.roll_back(member, length)
    main.until["full"] = 0
    if second_is_away:
        world.kill(second, world.now + 60)
    world.run(200)
    check_healed(world)
    return world


def test_a_replica_replaces_a_primary_that_was_rolled_back():
    world = roll_back_main_node(Rules(), second_is_away=False)
    assert contains(world.folder_of(world.server.primary).wal, world.given_up)


@pytest.mark.parametrize("primary_on_second", [False, True])
def test_the_newer_copy_is_kept_if_a_main_node_that_was_rolled_back_has_gone_on_alone(primary_on_second):
    world = roll_back_main_node(Rules(), second_is_away=True, primary_on_second=primary_on_second)
    (kept,) = world.state.postgres.retired
    assert contains(world.folder_of(kept).wal, world.given_up)
    (problem,) = world.health(world.nodes[0]).problems()
    assert "may have newer commits" in problem.summary and kept.id in problem.hint


@pytest.mark.parametrize("second_is_away", [False, True])
def test_the_simulation_notices_a_replica_that_streams_without_comparing_its_wal(second_is_away):
    with pytest.raises(AssertionError, match="overwritten"):
        roll_back_main_node(Rules(wal_is_compared=False), second_is_away=second_is_away)


@pytest.mark.parametrize(
    ("rules", "failure"),
    [
        pytest.param(Rules(lease_minds_main_node=False), "old rows", id="lease of two voters"),
        pytest.param(
            Rules(lease_minds_uncommitted_main=False),
            "old rows",
            id="unnoticed change of the main node",
            marks=[pytest.mark.nightly, pytest.mark.deadline(900)],
        ),
    ],
)
def test_the_simulation_notices_a_missing_safeguard(rules, failure):
    with pytest.raises(AssertionError, match=failure):
        for seed in range(2000):
            PairWorld(seed, rules=rules).run(FAULTY_S)


def lose_the_primary_just_after_the_second(rules, seed):
    """Freeze the primary between the main node's going alone and PostgreSQL's, and bring the second node back."""
    world, main, second = settled(rules=rules, seed=seed)
    second.until["cut"] = inf
    world.poll_and_plan = lambda: None  # the leader is slow to plan
    world.run(10)
    assert world.pair.is_alone
    del world.poll_and_plan
    main.until["frozen"], second.until["cut"] = inf, 0
    world.set_mesh(main_node=second.id)
    world.run(200)


def test_the_simulation_notices_a_primary_that_goes_on_alone_without_an_entry():
    for seed in range(10):
        lose_the_primary_just_after_the_second(Rules(), seed)
    with pytest.raises(AssertionError, match=r"lost|old rows"):
        for seed in range(10):
            lose_the_primary_just_after_the_second(Rules(alone_needs_entry=False), seed)
