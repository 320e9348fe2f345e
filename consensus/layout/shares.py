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
        minimum: The lower bound: the partitions already moving to it.
        maximum: The upper bound.
    """

    zone: str
    weight: int
    has: int
    minimum: int
    maximum: int


def shares(bounds: Sequence[ShareBounds], zone_max: Mapping[str, int], total: int) -> tuple[int, ...]:
    """Return how many partitions each node should hold, within one of its exact share.

    Rounding favours nodes that already hold the larger number, so that no partition moves just because of rounding.

    Args:
        bounds: The nodes, in a deterministic order.
        zone_max: How many copies each zone can hold.
        total: The number of partition copies to assign; fewer are assigned if there is no room.
    """
    exact = exact_shares(bounds, zone_max, total)
    whole = [share // FINE for share in exact]
    left = total - sum(whole)
    in_zone = dict.fromkeys(zone_max, 0)
    for bound, share in zip(bounds, whole, strict=True):
        in_zone[bound.zone] += share
    order = sorted(range(len(bounds)), key=lambda node: (bounds[node].has <= whole[node], -(exact[node] % FINE), node))
    for node in order:
        bound = bounds[node]
        if left > 0 and exact[node] % FINE and in_zone[bound.zone] < zone_max[bound.zone]:
            whole[node] += 1
            in_zone[bound.zone] += 1
            left -= 1
    return tuple(whole)


def exact_shares(bounds: Sequence[ShareBounds], zone_max: Mapping[str, int], total: int) -> tuple[int, ...]:
    """Return how many partitions each node should hold, unrounded, scaled by `FINE`. Args as for `shares`."""
    weights = sum(bound.weight for bound in bounds) or 1
    zones: dict[str, list[ShareBounds]] = {zone: [] for zone in zone_max}
    for bound in bounds:
        zones[bound.zone].append(bound)

    def share(bound: ShareBounds, level: int) -> int:
        return max(bound.minimum * FINE, min(bound.maximum * FINE, bound.weight * level // weights))

    def in_zone(zone: str, level: int) -> int:
        return sum(share(bound, level) for bound in zones[zone])

    def everywhere(level: int) -> int:
        return sum(min(maximum * FINE, in_zone(zone, level)) for zone, maximum in zone_max.items())

    highest = weights * FINE * max((bound.maximum for bound in bounds), default=0)
    level = _lowest(everywhere, total * FINE, highest)
    levels = {zone: _lowest(partial(in_zone, zone), maximum * FINE, level) for zone, maximum in zone_max.items()}
    return tuple(share(bound, levels[bound.zone]) for bound in bounds)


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
