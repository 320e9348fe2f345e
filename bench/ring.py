"""Claim: membership changes move almost no data needlessly, and each node holds its share to within a few percent.

For each change, this counts the copies that move, relative to the minimum for any balanced placement, and the worst
node's deviation from its share. The same changes are applied to two stateless placements: consistent hashing with
virtual nodes, and weighted rendezvous hashing. Like freecloud, both skip zones that already have a copy. Each figure is
compared with the better of the two.
"""

from __future__ import annotations

import random
import sys
from bisect import bisect
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import cache
from itertools import islice, pairwise
from math import log

from bench.harness import Claim, Figure, Peer, Run, main
from consensus.layout.change import Holder, next_layout, zone_limit
from consensus.layout.shares import FINE, ShareBounds, exact_shares
from consensus.layout.table import PARTITIONS, Layout
from mesh.names import NodeId

COPIES = 3
ZONES = ("home", "office", "cloud")
MORE_ZONES = (*ZONES, "home", "home", "office", "shed", "friend")
"""Of the random history: zones of very different size, and more of them than copies."""

WEIGHTS = (100, 200, 400)

STORY = (1, 2, 3, 5, 20, 4)
"""How many nodes there are. The last step drains sixteen nodes: their copies are the sources of the new ones."""

MOVED_MAX = 1.1
OFF_MAX = 5.0

KEYS = 32 * PARTITIONS
"""What the other placements are measured with: they have no partitions, and with few keys chance would be counted."""

TOKENS = 100
"""On the ring, of a node of mean weight."""

Rows = Sequence[frozenset[NodeId]]
"""Who holds each partition, or each key."""


@dataclass(slots=True)
class Table:
    """Ours: each table is made from the one before, and all moves end before the next change.

    Who leaves drains first, so that its copies are there to be moved.
    """

    layout: Layout | None = None
    members: Sequence[Holder] = ()

    def place(self, members: Sequence[Holder]) -> Rows:
        staying = {member.node_id for member in members}
        leaving = [replace(member, weight=0) for member in self.members if member.node_id not in staying]
        layout = next_layout(self.layout, [*members, *leaving], COPIES)
        self.layout, self.members = layout.finished(layout.moving()), members
        return [frozenset(self.layout.holders(partition)) for partition in range(PARTITIONS)]


def on_ring(members: Sequence[Holder]) -> Rows:
    """Virtual nodes: a key belongs to the next tokens clockwise. The keys are spread evenly: they measure the arcs."""
    mean = sum(WEIGHTS) / len(WEIGHTS)
    tokens = sorted(
        (token, place)
        for place, member in enumerate(members)
        for token in drawn(member.node_id, round(TOKENS * member.weight / mean))
    )
    owners = [place for _, place in tokens] * 2
    starts = [bisect(tokens, (key / KEYS, -1)) for key in range(KEYS)]
    return apart(members, (islice(owners, start, None) for start in starts))


def by_rendezvous(members: Sequence[Holder]) -> Rows:
    """Weighted rendezvous hashing: a node draws a waiting time for each key, with more weight a shorter one."""
    times = [[-log(1 - draw) / member.weight for draw in drawn(member.node_id, KEYS)] for member in members]
    places = range(len(members))
    return apart(members, (sorted(places, key=waits.__getitem__) for waits in zip(*times, strict=True)))


@cache
def drawn(node_id: NodeId, count: int) -> list[float]:
    """A node's own lots, the same in every mesh."""
    rng = random.Random(node_id)
    return [rng.random() for _ in range(count)]


def apart(members: Sequence[Holder], preferred: Iterable[Iterable[int]]) -> Rows:
    """For each key the first nodes of its order that may hold copies side by side."""
    limit = zone_limit(members, COPIES)
    copies = min(COPIES, len(members))
    rows = []
    for order in preferred:
        chosen: list[int] = []
        zones: list[str] = []
        for place in order:
            zone = members[place].zone
            if place not in chosen and zones.count(zone) < limit:
                chosen.append(place)
                zones.append(zone)
                if len(chosen) == copies:
                    break
        rows.append(frozenset(members[place].node_id for place in chosen))
    return rows


def shares(members: Sequence[Holder]) -> dict[NodeId, float]:
    """How many partitions each node holds in perfect balance."""
    rooms = [ShareBounds(member.zone, member.weight, 0, 0, PARTITIONS) for member in members]
    most = {member.zone: zone_limit(members, COPIES) * PARTITIONS for member in members}
    exact = exact_shares(rooms, most, min(COPIES, len(members)) * PARTITIONS)
    return {member.node_id: share / FINE for member, share in zip(members, exact, strict=True)}


@dataclass(slots=True)
class Placement:
    """One way to place copies, and what it did so far."""

    name: str
    place: Callable[[Sequence[Holder]], Rows]
    rows: Rows = ()
    moved: float = 0.0  # copies of partitions, in the last change
    off: float = 0.0  # how far the worst node is off its share, in percent

    def change(self, members: Sequence[Holder]) -> None:
        rows = self.place(members)
        scale = PARTITIONS / len(rows)
        self.moved = sum(len(row - old) for row, old in zip(rows, self.rows, strict=False)) * scale
        self.rows = rows
        held = Counter(node for row in rows for node in row)
        self.off = max(100 * abs(held[node] * scale / share - 1) for node, share in shares(members).items())


def placements() -> list[Placement]:
    """Ours first."""
    return [
        Placement("the table", Table().place),
        Placement("virtual nodes", on_ring),
        Placement("rendezvous hashing", by_rendezvous),
    ]


def least_moved(before: Sequence[Holder], after: Sequence[Holder]) -> float:
    """How many copies have to move between two tables in perfect balance."""
    had = shares(before)
    return sum(max(0.0, share - had.get(node, 0.0)) for node, share in shares(after).items())


def measure(run: Run) -> None:
    rng = random.Random(1)
    nodes = [newcomer(rng, number) for number in range(max(STORY))]
    sides = placements()
    for side in sides:
        side.change(nodes[: STORY[0]])
    for before, after in pairwise(STORY):
        for side in sides:
            side.change(nodes[:after])
        least = least_moved(nodes[:before], nodes[:after])
        tell(
            run,
            f"{before} → {after} nodes",
            sides,
            [side.moved / least for side in sides],
            [side.off for side in sides],
        )
    history(run, rng)


def history(run: Run, rng: random.Random) -> None:
    """Members come, go and change their weight, one at a time."""
    members = [newcomer(rng, 100 + number, MORE_ZONES) for number in range(10)]
    sides = placements()
    for side in sides:
        side.change(members)
    least, moved, off = 0.0, [0.0] * len(sides), [0.0] * len(sides)
    for number in range(run.count):
        before, members = members, changed(members, rng, 200 + number)
        least += least_moved(before, members)
        for place, side in enumerate(sides):
            side.change(members)
            moved[place] += side.moved
            off[place] = max(off[place], side.off)
    tell(run, f"{run.count} random changes", sides, [copies / least for copies in moved], off)


def newcomer(rng: random.Random, number: int, zones: Sequence[str] = ZONES) -> Holder:
    return Holder(NodeId(f"node-{number}"), rng.choice(WEIGHTS), zones[number % len(zones)])


def changed(members: Sequence[Holder], rng: random.Random, number: int) -> list[Holder]:
    """Between 6 and 24 members, in three zones at least."""
    which = rng.randrange(len(members))
    others = [*members[:which], *members[which + 1 :]]
    kind = rng.choice(("join", "leave", "weight"))
    if kind == "leave" and len(members) > 6 and len({member.zone for member in others}) >= len(ZONES):
        return others
    if kind == "weight" or len(members) == 24:
        return [*others, replace(members[which], weight=rng.choice(WEIGHTS))]
    return [*members, newcomer(rng, number, MORE_ZONES)]


def tell(run: Run, what: str, sides: Sequence[Placement], moved: Sequence[float], off: Sequence[float]) -> None:
    """Ours beside the better of the others; all of them as a note."""
    for name, values, unit, target in (
        ("moved", moved, "× the least", MOVED_MAX),
        ("worst node off its share", off, "%", OFF_MAX),
    ):
        run.note(
            f"{what}, {name}: "
            + ", ".join(f"{side.name} {value:.2f} {unit}" for side, value in zip(sides, values, strict=True))
        )
        best, peer = min(zip(values[1:], (side.name for side in sides[1:]), strict=True))
        run.figure(Figure(f"{what}, {name}", values[0], unit, "counted", target, Peer(peer, best), counted=True))


CLAIM = Claim("ring", __doc__ or "", measure, smoke=20, full=100, realtime=False)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
