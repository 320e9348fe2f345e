"""The simulated mesh that gossip is measured in: quiet when all is well, quick to see a death, the same every time."""

from __future__ import annotations

import pytest

from tests.sim.gossip_world import World


@pytest.mark.parametrize("plain", [False, True], ids=["ours", "plain"])
def test_nobody_dies_but_who_was_killed(plain: bool) -> None:
    world = World(12, 1, plain=plain)
    world.run(20)
    assert not world.deaths
    world.kill(world.nodes[3])
    assert world.run_until(lambda: world.seen_down(world.nodes[3]) == 11, within=60) < 60
    assert {death.node_id for death in world.deaths} == {world.nodes[3].node_id}


def test_what_a_held_up_member_is_sent_reaches_it_later() -> None:
    world = World(12, 1, plain=False)
    node = world.nodes[3]
    world.hold_up(node, 2.0)
    world.run(1.0)
    assert node.waiting_in and node.waiting_out
    world.run(2.0)
    assert not (node.waiting_in or node.waiting_out)


def test_one_seed_is_one_story() -> None:
    worlds = [World(12, seed, plain=True) for seed in (1, 1, 2)]
    for world in worlds:
        world.hold_up(world.nodes[3], 30.0)
        world.run(40.0)
    assert worlds[0].deaths == worlds[1].deaths != worlds[2].deaths
