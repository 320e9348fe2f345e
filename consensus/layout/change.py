"""Computes the next partition table from the previous one and the members.

The previous table is an input because a function of the members alone cannot be both balanced and stable; see
docs/design/performance.md#comparisons-behind-the-design.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

from consensus.layout.exchange import ALL, NO_ZONE, Bits, Exchange, NodeTarget
from consensus.layout.shares import ShareBounds, shares
from consensus.layout.table import PARTITIONS, Layout, Place
from mesh.dataclass import dataclass
from mesh.names import NodeId

SLACK = 50
"""Nothing moves while each member is within 1/50, or one partition, of its share, because capacities fluctuate."""

Row = tuple[int, ...]
"""The holders of one partition, as indexes into the member list."""


@dataclass(frozen=True, slots=True)
class Holder:
    """A member that can hold partitions. Removed members and those down for too long are excluded.

    Args:
        weight: Its capacity, in any common unit such as MiB. A draining node has 0: it gives away all that others can
            take, and keeps the rest until it is removed.
        zone: Its failure zone. All nodes without one ("") count as one zone, because they may fail together.
        has_room: Whether it may receive new partitions; False if it is full or has used up its budget.
    """

    node_id: NodeId
    weight: int
    zone: str
    has_room: bool = True


@dataclass(frozen=True, slots=True)
class _CurrentPlacement:
    """The previous partition table, restricted to the current members.

    Args:
        rows: Each partition's holders, or its destination nodes if it is moving.
        moving: The partitions whose moves continue regardless of the new table.
        known: The nodes that have at least some of each partition's data, and so need less copying.
    """

    rows: list[Row]
    moving: Bits
    known: list[Row]


def next_layout(previous: Layout | None, members: Sequence[Holder], copies: int) -> Layout:
    """Return the layout for these members; the `previous` object itself if nothing has to change.

    A partition's copies are on distinct nodes, and in distinct zones if there are enough. Nodes hold partitions in
    proportion to their weights, and close to the minimum number of partitions moves.

    A moving partition is not reassigned until it arrives, unless one of its destination nodes is gone. So call this
    whenever the members change and whenever the last move ends.

    Args:
        previous: None for a new mesh, whose empty partitions are placed without moves.
        members: In any order. If none accepts partitions, nothing moves.
        copies: The replication factor. With fewer nodes there are fewer copies.

    Source: the aims are Garage's (`doc/book/design/internals.md`, "Layout"); the algorithms are in
    `consensus.layout.shares` and `consensus.layout.exchange`.
    """
    members = sorted(members, key=lambda member: member.node_id)
    members_hash = _members_hash(members, copies)
    if previous is not None and previous.members_hash == members_hash and previous.moving():
        return previous  # already moving towards the layout for these members
    rows = _balanced(_current_placement(previous, members), members, copies)
    if previous is not None and not all(rows):
        return previous  # no member has room for a partition whose holders are all gone, so they keep it
    return _table(previous, members, rows, members_hash)


def _members_hash(members: Sequence[Holder], copies: int) -> bytes:
    inputs = [(member.node_id, member.weight, member.zone, member.has_room) for member in members]
    return hashlib.blake2b(repr((copies, inputs)).encode(), digest_size=8).digest()


def zone_limit(members: Sequence[Holder], copies: int) -> int:
    """Return the lowest feasible limit on copies of one partition per zone; 1 if there are enough zones."""
    nodes_in: dict[str, int] = {}
    for member in members:
        if member.has_room and member.weight:
            nodes_in[member.zone] = nodes_in.get(member.zone, 0) + 1
    for limit in range(1, copies):
        if sum(min(nodes, limit) for nodes in nodes_in.values()) >= copies:
            return limit
    return copies


def _current_placement(previous: Layout | None, members: Sequence[Holder]) -> _CurrentPlacement:
    if previous is None:
        return _CurrentPlacement([()] * PARTITIONS, 0, [()] * PARTITIONS)
    index = {member.node_id: place for place, member in enumerate(members)}
    now = [index.get(node) for node in previous.nodes]
    rows, known, moving = [], [], 0
    for partition, place in enumerate(previous.places):
        holders = _surviving(now, place.holders)
        incoming = _surviving(now, place.incoming)
        if incoming and holders and len(incoming) == len(place.incoming):
            moving |= 1 << partition
            rows.append(incoming)
        else:
            rows.append(holders or incoming)
        known.append(tuple(sorted({*holders, *incoming})))
    return _CurrentPlacement(rows, moving, known)


def _surviving(now: Sequence[int | None], indexes: Row) -> Row:
    return tuple(sorted(index for old in indexes if (index := now[old]) is not None))


def _balanced(current: _CurrentPlacement, members: Sequence[Holder], copies: int) -> list[Row]:
    """Return the nodes that should hold each partition."""
    free = ALL & ~current.moving
    limit = zone_limit(members, copies)
    bound = _bits(current.rows, len(members), current.moving)
    held = _bits(current.rows, len(members), free)
    wanted = _shares(members, bound, held, free.bit_count(), limit=limit, copies=copies)
    rows = _without_surplus(current, members, held, wanted, limit=limit, copies=copies)
    if (
        rows == current.rows
        and _is_balanced(members, bound, held, wanted)
        and _is_fully_replicated(rows, members, copies)
    ):
        return rows
    zones = {zone: number for number, zone in enumerate(sorted({member.zone for member in members}))}
    targets = [
        NodeTarget(zones[member.zone], member.has_room and member.weight > 0, share)
        for member, share in zip(members, wanted, strict=True)
    ]
    gaps = [
        sum(
            1 << partition
            for partition, row in enumerate(rows)
            if free >> partition & 1 and len(row) + missing < copies
        )
        for missing in range(copies)
    ]
    exchange = Exchange(
        [*targets, *[NodeTarget(NO_ZONE, False, 0)] * copies],
        [*_bits(rows, len(members), free), *gaps],
        [*_bits(current.known, len(members), free), *[0] * copies],
        limit,
    )
    exchange.run()
    exchange.fill()
    return _rows(current, exchange.held[: len(members)])


def _shares(
    members: Sequence[Holder], bound: Sequence[Bits], held: Sequence[Bits], free: int, *, limit: int, copies: int
) -> list[int]:
    """Return how many of the non-moving partitions each member should hold."""
    bounds = []
    zone_max = {member.zone: limit * free for member in members}
    for member, moving, staying in zip(members, bound, held, strict=True):
        minimum, has = moving.bit_count(), staying.bit_count()
        maximum = free if member.has_room else has
        bounds.append(
            ShareBounds(member.zone, member.weight, minimum + has, minimum, minimum + maximum * (member.weight > 0))
        )
        zone_max[member.zone] += minimum
    total = copies * free + sum(each.minimum for each in bounds)
    return [share - each.minimum for share, each in zip(shares(bounds, zone_max, total), bounds, strict=True)]


def _is_balanced(members: Sequence[Holder], bound: Sequence[Bits], held: Sequence[Bits], wanted: Sequence[int]) -> bool:
    return all(
        abs(staying.bit_count() - share) <= (max(1, (moving.bit_count() + share) // SLACK) if member.weight else 0)
        for member, moving, staying, share in zip(members, bound, held, wanted, strict=True)
    )


def _is_fully_replicated(rows: Sequence[Row], members: Sequence[Holder], copies: int) -> bool:
    """Return whether every partition has `copies` copies, or one per member if there are fewer members."""
    return min(map(len, rows)) >= min(copies, len(members))


def _without_surplus(
    current: _CurrentPlacement,
    members: Sequence[Holder],
    held: Sequence[Bits],
    wanted: Sequence[int],
    *,
    limit: int,
    copies: int,
) -> list[Row]:
    """Return each partition's nodes, without copies beyond the replication factor or the per-zone limit.

    The node that is furthest over its share loses its copy first.
    """
    excess = [bits.bit_count() - share for bits, share in zip(held, wanted, strict=True)]
    rows = list(current.rows)
    for partition, row in enumerate(rows):
        if current.moving >> partition & 1:
            continue
        while candidates := _surplus_candidates(row, members, limit=limit, copies=copies):
            leaving = max(candidates, key=lambda node: (excess[node], node))
            excess[leaving] -= 1
            row = tuple(node for node in row if node != leaving)
        rows[partition] = row
    return rows


def _surplus_candidates(row: Row, members: Sequence[Holder], *, limit: int, copies: int) -> Row:
    """Return the candidate nodes for dropping a partition's surplus copy; empty if it has no surplus.

    A copy is surplus if it exceeds the per-zone limit or the replication factor.
    """
    for node in row:
        zone = tuple(other for other in row if members[other].zone == members[node].zone)
        if len(zone) > limit:
            return zone
    return row if len(row) > copies else ()


def _bits(rows: Sequence[Row], nodes: int, among: Bits) -> list[Bits]:
    """Return, for each node, the bit set of the partitions in `among` that it holds."""
    held = [0] * nodes
    for partition, row in enumerate(rows):
        for node in row:
            held[node] |= 1 << partition
    return [bits & among for bits in held]


def _rows(current: _CurrentPlacement, held: Sequence[Bits]) -> list[Row]:
    """Convert each node's bit set of partitions into each partition's nodes, leaving moving partitions unchanged."""
    rows: list[list[int]] = [[] for _ in range(PARTITIONS)]
    for node, bits in enumerate(held):
        while bits:
            lowest = bits & -bits
            rows[lowest.bit_length() - 1].append(node)
            bits ^= lowest
    return [
        current.rows[partition] if current.moving >> partition & 1 else tuple(row) for partition, row in enumerate(rows)
    ]


def _table(previous: Layout | None, members: Sequence[Holder], rows: Sequence[Row], members_hash: bytes) -> Layout:
    """Build the next partition table, starting a move for each partition that is not on its desired nodes."""
    nodes = tuple(member.node_id for member in members)
    if previous is None:
        return Layout(1, nodes, tuple(Place(row, (), 1) for row in rows), members_hash)
    version = previous.version + 1
    index = {node: place for place, node in enumerate(nodes)}
    now = [index.get(node) for node in previous.nodes]
    places = []
    for place, row in zip(previous.places, rows, strict=True):
        holders = _surviving(now, place.holders) or row  # if all holders are gone, there is nothing to move
        incoming = () if row == holders else row
        before = (len(place.holders), _surviving(now, place.incoming), len(place.incoming))
        is_same = before == (len(holders), incoming, len(incoming)) and _surviving(now, place.holders) == holders
        places.append(Place(holders, incoming, place.since if is_same else version))
    if all(place.since < version for place in places):
        return previous
    return Layout(version, nodes, tuple(places), members_hash)
