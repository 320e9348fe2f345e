"""Claim: stalled members cause a twentieth of the false deaths that they cause in plain SWIM, at no extra cost.

Both variants run freecloud's state machines in one simulator with the same seeds. Plain SWIM is the same core with
Lifeguard disabled and memberlist's constants. Every eighth member stalls repeatedly, with the durations and intervals
of the Lifeguard paper. Without stalls, a death must be detected and disseminated as fast as in plain SWIM, and traffic
per member must not grow with the mesh. The simulations are independent and run in parallel.

A false death means that a member that never stalled is declared dead. Stalled members are silent for up to 33 s, and
their deaths count for neither variant.
"""

from __future__ import annotations

import random
import sys
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from itertools import product, repeat

from bench.gossip_world import Node, World
from bench.harness import Claim, Figure, Peer, Run, main
from bench.samples import NotMeasuredError, median
from mesh.names import NodeId

HELD_UP = 8  # one in so many
TROUBLED_S = 60.0
HOLDS_S = ((2.048, 0.064), (16.384, 0.064), (16.384, 4.096), (32.768, 0.064))
"""How long a member is held up, and how long it may then work: the paper's worst."""

QUIET_S = 60.0
KILLS = 5
NOTICED_WITHIN_S = 120.0
FALSE_DEATHS_MIN = 200
"""Of plain SWIM: with fewer there is nothing to compare."""

PLAIN_DEATHS_ENOUGH = 250
"""Of plain SWIM in one mesh: its simulation ends there, and the figure is in its favour."""

SMALL = 100


@dataclass(frozen=True, slots=True)
class Deaths:
    """How long after members died one other knew, and all did."""

    first_s: list[float]
    all_s: list[float]


def measure(run: Run) -> None:
    with ProcessPoolExecutor() as pool:
        measure_by(pool, run)


def measure_by(pool: ProcessPoolExecutor, run: Run) -> None:
    count = run.count
    if "pauses" in run.parts:
        found = {False: 0, True: 0}
        worlds = list(product(HOLDS_S, (False, True)))
        for (hold, is_plain), number in zip(
            worlds, pool.map(false_deaths, repeat(count), *zip(*worlds, strict=True)), strict=True
        ):
            found[is_plain] += number
            whose = "plain SWIM's" if is_plain else "ours"
            run.note(f"{number} false deaths, {whose}, held up for {hold[0]:g} s and free for {hold[1]:g} s")
        ours, plain = found[False], found[True]
        if count > SMALL and plain < FALSE_DEATHS_MIN:
            raise NotMeasuredError(f"plain SWIM had only {plain} false deaths")
        tell(run, "false deaths", ours, plain, f"{count} members, {len(HOLDS_S)} kinds of hold-up", "deaths", 1 / 20)
    if "deaths" in run.parts:
        ours_died, plain_died = pool.map(deaths, (count, count), (False, True))
        basis = f"median of {KILLS}, {count} members"
        tell(run, "a death noticed", median(ours_died.first_s), median(plain_died.first_s), basis, "s", 1.1)
        tell(run, "a death known to all", median(ours_died.all_s), median(plain_died.all_s), basis, "s", 1.1)
    if "bytes" in run.parts:
        few = max(10, count // 10)
        small, large = pool.map(bytes_a_second, (few, count))
        of_small = Peer(f"in a mesh of {few}", small)
        basis = f"{count} members, nothing new"
        run.figure(Figure("sent by a member", large, "bytes/s", basis, 1.1 * small, of_small, counted=True))


def tell(run: Run, name: str, ours: float, plain: float, basis: str, unit: str, share: float) -> None:
    """A figure of the simulator: nothing that the machine does changes it."""
    run.figure(Figure(name, ours, unit, basis, share * plain, Peer("plain SWIM", plain), counted=True))


def false_deaths(count: int, hold: tuple[float, float], plain: bool) -> int:
    """How often a member was declared dead that was never held up, in a minute; of plain SWIM, until it is enough."""
    held_s, free_s = hold
    world = World(count, seed=1, plain=plain)
    rng = random.Random(1)
    troubled = rng.sample(world.nodes, count // HELD_UP)
    for node in troubled:
        hold_up_again_and_again(world, node, rng.random() * held_s, held_s, free_s)
    excused = {node.node_id for node in troubled}
    found: set[tuple[NodeId, int]] = set()
    while world.now < TROUBLED_S and not (plain and len(found) >= PLAIN_DEATHS_ENOUGH):
        world.run(1.0)
        found = {(death.node_id, death.incarnation) for death in world.deaths if death.node_id not in excused}
    return len(found)


def hold_up_again_and_again(world: World, node: Node, first_s: float, held_s: float, free_s: float) -> None:
    def hold() -> None:
        world.hold_up(node, held_s)
        world.after(held_s + free_s, hold)

    world.after(first_s, hold)


def deaths(count: int, plain: bool) -> Deaths:
    """Some members die, one after the other."""
    world = World(count, seed=2, plain=plain)
    noticed = Deaths([], [])
    for node in random.Random(2).sample(world.nodes, KILLS):
        world.run(random.Random(node.node_id).random() * 5)
        world.kill(node)
        first_s = world.run_until(lambda: world.seen_down(node) > 0, within=NOTICED_WITHIN_S)  # noqa: B023
        living = sum(other.up for other in world.nodes)
        rest_s = world.run_until(lambda: world.seen_down(node) == living, within=NOTICED_WITHIN_S)  # noqa: B023
        noticed.first_s.append(first_s)
        noticed.all_s.append(first_s + rest_s)
    return noticed


def bytes_a_second(count: int) -> float:
    """What one member sends while nothing happens, comparisons over links included."""
    world = World(count, seed=3, plain=False)
    world.run(QUIET_S / 2)
    before = world.bytes_sent
    world.run(QUIET_S)
    return (world.bytes_sent - before) / count / QUIET_S


PARTS = ("pauses", "deaths", "bytes")
CLAIM = Claim("gossip", __doc__ or "", measure, smoke=32, full=1000, realtime=False, parts=PARTS)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
