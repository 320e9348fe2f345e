"""Computes how many partitions each node should hold: proportional to its weight, within zone and copy limits.

This is water filling: a common level rises, each node's share is that level times its weight, and a node stops at its
maximum. In a zone that reaches its limit, the nodes divide the zone's allowance using a level of their own.

All arithmetic is on integers, because floating-point sums differ between Python versions.

Source: weighted max-min fairness, Bertsekas and Gallager, "Data Networks" (1992), §6.5.2.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from mesh.dataclass import dataclass

FINE = 1 << 20
"""The fixed-point scale of shares: units per partition."""


@dataclass(frozen=True, slots=True)
class ShareBounds:
    """A node's weight and its bounds on the number of partitions that it holds.

    Args:
        weight: Its capacity, in any common unit; 0 for a node that should hold nothing.
        has: The number that it holds now.
        least: The lower bound: the partitions already moving to it.
        most: The upper bound.
    """

    zone: str
    weight: int
    has: int
    least: int
    most: int


def shares(rooms: Sequence[ShareBounds], zone_most: Mapping[str, int], total: int) -> tuple[int, ...]:
    """Return how many partitions each node should hold, within one of its exact share.

    Rounding favours nodes that already hold the larger number, so that no partition moves just because of rounding.

    Args:
        rooms: The nodes, in a deterministic order.
        zone_most: How many copies each zone can hold.
        total: The number of partition copies to assign; fewer are assigned if there is no room.
    """
    exact = exact_shares(rooms, zone_most, total)
    whole = [share // FINE for share in exact]
    left = total - sum(whole)
    in_zone = dict.fromkeys(zone_most, 0)
    for room, share in zip(rooms, whole, strict=True):
        in_zone[room.zone] += share
    order = sorted(range(len(rooms)), key=lambda node: (rooms[node].has <= whole[node], -(exact[node] % FINE), node))
    for node in order:
        room = rooms[node]
        if left > 0 and exact[node] % FINE and in_zone[room.zone] < zone_most[room.zone]:
            whole[node] += 1
            in_zone[room.zone] += 1
            left -= 1
    return tuple(whole)


def exact_shares(rooms: Sequence[ShareBounds], zone_most: Mapping[str, int], total: int) -> tuple[int, ...]:
    """Return how many partitions each node should hold, unrounded, scaled by `FINE`. Args as for `shares`."""
    weights = sum(room.weight for room in rooms) or 1
    zones: dict[str, list[ShareBounds]] = {zone: [] for zone in zone_most}
    for room in rooms:
        zones[room.zone].append(room)

    def share(room: ShareBounds, level: int) -> int:
        return max(room.least * FINE, min(room.most * FINE, room.weight * level // weights))

    def in_zone(zone: str, level: int) -> int:
        return sum(share(room, level) for room in zones[zone])

    def everywhere(level: int) -> int:
        return sum(min(most * FINE, in_zone(zone, level)) for zone, most in zone_most.items())

    highest = weights * FINE * max((room.most for room in rooms), default=0)
    level = _lowest(everywhere, total * FINE, highest)
    levels = {zone: _lowest(partial(in_zone, zone), most * FINE, level) for zone, most in zone_most.items()}
    return tuple(share(room, levels[room.zone]) for room in rooms)


def _lowest(held: Callable[[int], int], wanted: int, highest: int) -> int:
    """Binary-search for the lowest fill level at which the nodes hold `wanted` partition copies, up to `highest`.

    `held` returns how many they hold at a level; each node's share is proportional to the level times its weight.
    """
    low, high = 0, highest
    while low < high:
        middle = (low + high) // 2
        if held(middle) >= wanted:
            high = middle
        else:
            low = middle + 1
    return low
