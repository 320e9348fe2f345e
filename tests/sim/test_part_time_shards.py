"""The shard coordinator with part-time nodes that sleep, wake and change role, and a recovery from one of them."""

from __future__ import annotations

import os
from copy import deepcopy
from functools import cache

import pytest

from consensus.layout.table import PARTITIONS
from query.shards.placing.extras import ASLEEP_S
from query.shards.placing.safety import left_on, shard_warnings
from query.shards.transitions import Forget
from tests.sim.shard_world import BUFFER_ROWS, DROP_AFTER_S, NAMED, TICK_S, World
from tests.tiers import sized

SEEDS = int(os.environ.get("SIM_SEEDS") or sized(1, full=24))
STEPS = sized(6, full=30)
SHARDS = [*range(0, PARTITIONS, 16), *NAMED]
SERVER, LAPTOP = "n1", "laptop"


def with_laptop(world: World) -> World:
    world.add(LAPTOP)
    world.set_role(LAPTOP, is_part_time=True)
    return world


@cache
def settled() -> World:
    world = with_laptop(World(1, 1))
    world.write(SHARDS)
    world.settle()
    assert world.marks == 0 and not world.map.extra_lag(LAPTOP) and world.shares().keys() == {SERVER}
    return world


@pytest.fixture
def world() -> World:
    return deepcopy(settled())


@pytest.mark.parametrize("is_noticed", [False, True])
def test_a_sleeping_laptop_holds_nothing_back_and_raises_no_warning(world: World, is_noticed: bool) -> None:
    laptop, version, events = world.holders[LAPTOP], world.map.version, len(world.events)
    laptop.transaction = world.index, world.now
    world.write(SHARDS[:2])
    world.run(ASLEEP_S)
    assert world.marks == 2, "the horizon has passed the transaction of a node that answers"
    laptop.is_mute, laptop.down_since = True, world.now if is_noticed else None
    world.run(4 * ASLEEP_S)
    assert world.marks == 0
    world.run(2 * DROP_AFTER_S)
    assert shard_warnings(world.facts()) == [] and world.events[events:] == [] and world.map.version == version
    assert world.map.extra_lag(LAPTOP) == len(world.map.all_places())
    laptop.is_mute = False
    world.start(LAPTOP)
    world.settle()
    assert not world.map.extra_lag(LAPTOP)


def test_no_floor_passes_a_laptop_that_follows_and_its_transaction_never_fills_the_buffer(world: World) -> None:
    laptop = world.holders[LAPTOP]
    laptop.transaction = world.index, world.now
    for _ in range(30):
        world.write(SHARDS[:8])
        world.run(TICK_S)
        assert laptop.as_of >= world.map.place(0).floor and world.marks < BUFFER_ROWS / 2
    rows = deepcopy(world.rows)
    assert world.recover(LAPTOP) == set() and world.rows == rows


def test_a_laptop_that_sleeps_through_forget_sees_a_gap(world: World) -> None:
    world.holders[LAPTOP].down_since = world.now
    world.rows[0].clear()
    world.apply(Forget(world.map.version, (0,)))
    world.settle()
    world.write([0])
    world.settle()
    assert world.map.place(0).floor > world.holders[LAPTOP].as_of


def test_a_server_that_loses_its_file_gets_the_rows_back_from_the_laptop(world: World) -> None:
    world.lose_file(SERVER)
    world.settle()
    assert world.counts["Adopt"] and world.shares().keys() == {SERVER} and world.fewest_copies() == 1


def disturb(world: World) -> None:
    name = world.rng.choice(sorted(world.holders))
    holder, part_time = world.holders[name], world.facts().part_time()
    match world.rng.choice(["sleep", "sleep", "wake", "wake", "role", "role", "elect"]):
        case "sleep" if name in part_time:
            holder.transaction = world.index, world.now
            holder.is_mute, holder.down_since = True, world.rng.choice([None, world.now])
        case "wake":
            holder.is_mute = False
            world.start(name)
        case "role" if holder.answers and (name in part_time or len(world.holders) - len(part_time) > 1):
            world.set_role(name, is_part_time=name not in part_time)
        case "elect":
            world.elect()


@pytest.mark.parametrize("seed", range(SEEDS))
def test_sleeps_and_changes_of_role_lose_no_row_and_a_recovery_names_what_it_lacks(seed: int) -> None:
    world = with_laptop(World(seed, nodes=(1, 2, 3)[seed % 3], lateness=0.1))
    for _ in range(STEPS):
        for _ in range(world.rng.choice([1, 3, 8])):
            world.write(world.rng.choices(SHARDS, k=world.rng.choice([2, 40])))
            world.run(world.rng.choice([0.5, 2.0]))
        disturb(world)
        world.check()
    for name, holder in world.holders.items():
        holder.is_mute = False
        world.start(name)
    world.lateness = 0.0
    world.set_role(SERVER, is_part_time=False)
    world.set_role(LAPTOP, is_part_time=True)
    world.settle()
    part_time = world.facts().part_time()
    assert world.marks == 0 and world.fewest_copies() == min(3, len(world.holders) - len(part_time))
    assert [(left_on(world.facts(), name), world.map.extra_lag(name)) for name in part_time] == [(0, 0)] * len(
        part_time
    )
    assert [name for name, one in world.holders.items() if one.keeps_extra] == part_time

    seen, has_slept = deepcopy(world.rows), bool(seed % 2)
    world.holders[LAPTOP].down_since = world.now if has_slept else None
    world.write(SHARDS)
    world.run(10)
    written = deepcopy(world.rows)
    older = world.recover(LAPTOP)
    assert bool(older) == has_slept
    assert all(seen[shard] <= rows if shard in older else rows == written[shard] for shard, rows in world.rows.items())
    world.holders = {LAPTOP: world.holders[LAPTOP]}
    world.write(SHARDS)
    world.settle()
    assert world.marks == 0 and world.shares().keys() == {LAPTOP}
