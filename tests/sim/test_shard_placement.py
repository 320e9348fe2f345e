"""The shard coordinator under random faults: every shard keeps a valid copy, and the mesh comes to rest balanced."""

from __future__ import annotations

import os

import pytest

from consensus.layout.table import PARTITIONS
from query.shards.messages import Report
from query.shards.placing.safety import endangered_by_removal
from query.shards.transitions import Pin
from tests.sim.shard_world import NAMED, World
from tests.tiers import sized

SEEDS = int(os.environ.get("SIM_SEEDS") or sized(1, full=40))
FAULTS = sized(8, full=40)
SHARDS = [*range(0, PARTITIONS, 16), *NAMED]


def remove_if_allowed(world: World, name: str) -> None:
    reports = {
        other: Report(one.version, 0, one.as_of, tuple(one.copies), 0)
        for other, one in world.holders.items()
        if one.answers
    }
    if len(world.holders) > 3 and not endangered_by_removal(world.facts(), name, reports)[0]:
        del world.holders[name]


def can_lose_a_file(world: World) -> bool:
    """Return whether every shard has three copies, so that one loss cannot be the leader's fault."""
    return world.fewest_copies() >= 3 and not world.map.pinned()


def inject_fault(world: World) -> None:
    rng = world.rng
    name = rng.choice(sorted(world.holders))
    holder = world.holders[name]
    match rng.choice(["crash", "crash", "heal", "heal", "lose", "lose", "elect", "join", "remove", "other"]):
        case "crash" if holder.down_since is None:
            holder.down_since = world.now
        case "heal":
            heal(world, rng.sample(sorted(world.holders), k=(len(world.holders) + 1) // 2))
        case "lose" if can_lose_a_file(world):
            world.lose_file(name)
        case "join" if len(world.holders) < 7:
            world.add(
                rng.choice(["", "", f"pg:i{world.index}"]), rng.choice([5200, 10_200]), rng.choice(["a", "b", "c"])
            )
        case "remove":
            remove_if_allowed(world, name)
        case "other":
            match rng.randrange(5):
                case 0:
                    holder.is_mute = True
                case 1:
                    holder.problem = "the disk is full"
                case 2:
                    holder.transaction = world.index, world.now
                case 3:
                    world.change(name, **{"is_draining" if holder.candidate.is_node else "is_detaching": True})
                case _:
                    world.apply(Pin("eu", tuple(rng.sample(sorted(world.holders), k=min(2, len(world.holders))))))
        case _:
            world.elect()


def heal(world: World, names: list[str]) -> None:
    for name in names:
        world.holders[name].is_mute, world.holders[name].problem = False, ""
        world.start(name)
        world.change(name, is_draining=False, is_detaching=False)


@pytest.mark.parametrize("seed", range(SEEDS))
def test_shards_keep_a_valid_copy_and_converge(seed: int) -> None:
    world = World(seed, nodes=(4, 1, 3, 5)[seed % 4], lateness=0.1)
    for _ in range(FAULTS):
        for _ in range(world.rng.choice([1, 1, 3, 8])):
            world.write(world.rng.choices(SHARDS, k=world.rng.choice([2, 40])))
            world.run(world.rng.choice([0.5, 2.0]))
        inject_fault(world)
        world.check()
    while len(world.holders) < 3:
        world.add()
    heal(world, sorted(world.holders))
    world.apply(Pin("eu", ()))
    world.lateness = 0.0
    world.settle()
    assert world.marks == 0 and world.fewest_copies() == 3
    assert all(len(place.holders) == 3 and not place.target for place in world.map.all_places().values())
    assert world.shares().keys() == world.holders.keys()
    assert all(one.copies.keys() == set(world.map.assigned(name)) for name, one in world.holders.items())
    version = world.map.version
    world.elect()
    world.settle()
    assert world.map.version == version, "a new leader has moved shards"


def test_no_shard_is_copied_through_a_rationed_relay_until_that_ends() -> None:
    world = World(0, nodes=3)
    world.write(range(PARTITIONS))
    world.settle()
    joined = world.add().candidate.id
    world.change(joined, is_rationed=True)
    world.settle()
    assert not world.holders[joined].copies.keys() & set(range(PARTITIONS))
    world.change(joined, is_rationed=False)
    world.settle()
    assert world.shares()[joined] > PARTITIONS // 2
