"""The coordinator's rules, one by one, on the model of `tests.sim.shard_world`."""

from __future__ import annotations

from copy import deepcopy
from functools import cache

import pytest

from consensus.layout.table import PARTITIONS
from query.shards.keys import named_shard
from query.shards.placing.coordinator import BATCH_MAX, OLD_TRANSACTION_S
from query.shards.placing.health import SILENT_S
from query.shards.placing.safety import left_on, needed_after_stop, shard_warnings
from query.shards.transitions import Forget, Pin
from tests.sim.shard_world import BUFFER_ROWS, DROP_AFTER_S, TICK_S, World

EU = named_shard("eu")


@cache
def _settled(nodes: int) -> World:
    world = World(1, nodes)
    world.write([*range(50), EU])
    world.settle()
    assert world.marks == 0
    return world


def settled(nodes: int) -> World:
    return deepcopy(_settled(nodes))


def stop(world: World, name: str) -> None:
    world.holders[name].down_since = world.now


def test_an_idle_mesh_sends_and_proposes_nothing() -> None:
    world = settled(3)
    before = world.counts.copy()
    world.run(60)
    assert world.counts == before and not shard_warnings(world.facts())


def test_a_single_node_that_gains_peers_ends_with_three_copies_in_batches() -> None:
    world = settled(1)
    world.add(), world.add()
    while world.fewest_copies() < 3:
        world.run(TICK_S)
        assert sum(bool(place.target) for place in world.map.all_places().values()) <= BATCH_MAX
        assert world.now < 100


def test_a_drained_peer_does_not_keep_a_single_node_from_trimming() -> None:
    world = settled(1)
    world.add()
    world.change("n2", is_draining=True)
    world.write([1])
    world.settle()
    assert world.marks == 0


@pytest.mark.nightly
def test_a_rolling_restart_moves_nothing() -> None:
    world = settled(4)
    version = world.map.version
    for name in world.holders:
        stop(world, name)
        world.change(name, is_draining=True, capacity=9500)
        world.elect()
        world.write([1])
        world.run(3)
        world.start(name)
        world.change(name, is_draining=False)
    world.settle()
    assert world.map.version == version and world.marks == 0


def test_a_dead_holder_of_an_idle_mesh_is_replaced_in_time() -> None:
    world = settled(4)
    stop(world, "n1")
    world.run(DROP_AFTER_S - 5)
    assert "n1" in world.shares() and "too few reachable copies" in shard_warnings(world.facts())[0]
    world.settle()
    assert "n1" not in world.shares() and world.fewest_copies() == 3 and not shard_warnings(world.facts())


def test_a_stop_needs_another_valid_copy_and_waits_for_a_running_holder_that_is_behind() -> None:
    world = settled(3)
    reports = {name: holder.report() for name, holder in world.holders.items()}
    assert needed_after_stop(world.facts(), "n1", reports) == (0, set())
    assert needed_after_stop(world.facts(), "n1", {"n2": reports["n2"]}) == (0, {"n3"})
    stop(world, "n3")
    assert needed_after_stop(world.facts(), "n1", None) == (0, set())
    stop(world, "n2")
    assert needed_after_stop(world.facts(), "n1", None) == (0, {"n2", "n3"})
    only, needed = needed_after_stop(settled(1).facts(), "n1", None)
    assert only and not needed


def test_a_half_full_buffer_drops_a_silent_holder_early() -> None:
    world = settled(3)
    stop(world, "n1")
    world.write([1] * (BUFFER_ROWS // 2))
    world.run(SILENT_S + 5)
    assert world.marks == 0 and world.shares().keys() == {"n2", "n3"}
    assert any(kind == "shards.dropped" and "n1" in text for kind, text in world.events)


@pytest.mark.nightly
def test_the_last_holders_stay_however_long_they_are_away() -> None:
    world = settled(6)
    away = world.valid(1)
    for name in away:
        stop(world, name)
    world.settle()
    assert world.valid(1) == away and "no reachable copy" in shard_warnings(world.facts())[0]
    world.start(away[0])
    world.settle()
    assert world.fewest_copies() == 3


def test_only_a_full_buffer_passes_an_old_transaction() -> None:
    world = settled(1)
    world.holders["n1"].transaction = world.index, world.now - 2 * OLD_TRANSACTION_S
    world.write([1] * 10)
    world.run(5)
    entries = world.counts["Advance"]
    world.run(5)
    assert world.marks == 10 and world.counts["Advance"] == entries
    world.write([1] * BUFFER_ROWS)
    assert "nearly full" in shard_warnings(world.facts())[0]
    world.run(3)
    assert world.marks == 0


@pytest.mark.nightly
def test_a_full_holder_stays_and_every_node_can_warn_of_it() -> None:
    world = settled(3)
    world.holders["n2"].problem = "the disk is full"
    world.write([1] * BUFFER_ROWS)
    world.run(SILENT_S + 1)
    assert world.marks == BUFFER_ROWS and world.shares()["n2"] == PARTITIONS
    assert "shard holder n2: the disk is full" in shard_warnings(world.facts())
    world.holders["n2"].problem = ""
    world.settle()
    assert world.marks == 0 and not shard_warnings(world.facts())


@pytest.mark.nightly
def test_a_holder_that_lost_its_file_gets_its_shards_again() -> None:
    world = settled(3)
    world.lose_file("n3")
    world.settle()
    assert world.fewest_copies() == 3 and world.counts["copied"] == PARTITIONS + 2


@pytest.mark.nightly
def test_a_draining_node_and_a_detaching_instance_are_emptied() -> None:
    world = settled(4)
    world.add("pg:small", capacity=1000)
    world.settle()
    assert world.shares()["pg:small"] == pytest.approx(3 * PARTITIONS / 41, abs=3)
    world.change("n1", is_draining=True)
    assert left_on(world.facts(), "n1") > 0
    world.change("pg:small", is_detaching=True)
    world.settle()
    assert {one.id for one in world.map.holders} == {"n2", "n3", "n4"} and left_on(world.facts(), "n1") == 0


@pytest.mark.nightly
def test_an_instance_that_stops_answering_is_reported_and_keeps_the_second_copy() -> None:
    world = settled(1)
    world.add("pg:one")
    world.settle()
    stop(world, "pg:one")
    world.write([1])
    world.run(2 * DROP_AFTER_S)
    assert "shard holder pg:one: it does not answer: timed out" in shard_warnings(world.facts())
    assert world.marks == 1 and world.fewest_copies() == 2
    world.change("pg:one", is_detaching=True)
    world.run(10)
    assert world.marks == 0 and world.shares().keys() == {"n1"}


def test_copies_are_spread_over_zones_and_follow_capacity() -> None:
    world = World(1, 0)
    for zone, capacity in (("a", 10_200), ("a", 30_200), ("b", 10_200), ("c", 10_200)):
        world.add(capacity=capacity, zone=zone)
    world.settle()
    assert world.shares() == {"n1": 256, "n2": 768, "n3": 1024, "n4": 1024}
    assert {"n3", "n4"} < set(world.valid(EU))


def test_a_shard_pinned_to_one_holder_is_trimmed_and_can_be_forgotten() -> None:
    world = settled(4)
    (other,) = world.holders.keys() - set(world.valid(EU))
    assert world.apply(Pin("eu", (other,)))
    world.write([EU])
    world.settle()
    assert world.valid(EU) == [other] and world.marks == 0
    world.rows[EU].clear()
    assert world.apply(Forget(world.map.version, (EU,)))
    world.write([EU])
    world.settle()
    assert world.holders[other].copies[EU] == world.rows[EU], "the copy from before was taken for a new one"
