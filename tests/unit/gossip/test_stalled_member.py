"""A stalled member that hears no peer suspects none, because that would only burden the healthy members."""

from __future__ import annotations

from gossip.members import MemberState
from tests.sim.gossip_world import World


def accused_by_one_that_is_held_up(members: int) -> int:
    """How many of the others it suspects after so long that each was probed in vain."""
    world = World(members, seed=1, plain=False)
    world.run(5)
    held = world.nodes[0]
    world.hold_up(held, 20)
    world.run(19)
    return sum(held.swim.state_of(other.node_id) is not MemberState.ALIVE for other in world.nodes[1:])


def test_who_hears_nobody_at_all_accuses_nobody() -> None:
    assert accused_by_one_that_is_held_up(12) == 0


def test_in_a_small_mesh_silence_is_taken_for_what_it_is() -> None:
    assert accused_by_one_that_is_held_up(3) == 2
