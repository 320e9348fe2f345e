"""The next table of partitions, from the previous one and the members.

The previous table is an input because a pure function of the members cannot be both balanced and steady: measured side
by side in `bench/ring.py`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

from consensus.layout.exchange import ALL, NO_ZONE, Bits, Exchange, Taker
from consensus.layout.shares import Room, shares
from consensus.layout.table import PARTITIONS, Layout, Place
from mesh.dataclass import dataclass
from mesh.names import NodeId

SLACK = 50
"""A member that is off its share by one in fifty, or by one partition, is no reason to move anything: what nodes say of
their capacity wavers."""

Row = tuple[int, ...]
"""Who holds one partition, by their place among the members."""


@dataclass(frozen=True, slots=True)
class Holder:
    """A member as the layout sees it. Who was removed, or is down too long, is not among them.

    Args:
        weight: How much it can hold, in any unit that all share (MiB, say); 0 while it drains: it gives away all that
            others can take, and keeps the rest until it is gone.
        zone: Where it stands. Those that name none ("") count as one zone: nobody knows that they are apart.
        takes: Whether it may be given partitions that it does not hold. Not if it is full or has used up its budget.
    """

    node_id: NodeId
    weight: int
    zone: str
    takes: bool = True


@dataclass(frozen=True, slots=True)
class _Standing:
    """What the previous table still says about the members of today.

    Args:
        rows: Who holds each partition; who will, where it moves.
        moving: The partitions that move on, whatever the new table says.
        known: Who has at least a part of each partition, so that little has to be copied there.
    """

    rows: list[Row]
    moving: Bits
    known: list[Row]


def next_layout(previous: Layout | None, members: Sequence[Holder], copies: int) -> Layout:
    """The layout that these members should have; the previous one itself if nothing has to change.

    Copies of a partition lie on distinct nodes, and in distinct zones wherever there are enough zones; nodes hold as
    much as their weights say; and of all such tables it is one that moves next to nothing more than it must.

    A partition that moves goes on to where it moves, and takes part in later layouts once it is there: call this
    whenever the members changed and whenever the last move has ended. One whose heir is gone moves somewhere else.

    Args:
        previous: None for a new mesh: its partitions are empty, and lie where they belong at once.
        members: In any order. Without any who takes partitions, all stay where they are.
        copies: How many of each partition are wanted. Where there are fewer nodes there are fewer copies.

    Source: the aims are Garage's (`doc/book/design/internals.md`, "Layout"), the means are in `shares` and `exchange`.
    """
    members = sorted(members, key=lambda member: member.node_id)
    made_for = _mark(members, copies)
    if previous is not None and previous.made_for == made_for and previous.moving():
        return previous  # on its way to what these members should have
    rows = _balanced(_standing(previous, members), members, copies)
    if previous is not None and not all(rows):
        return previous  # nobody has room for what only those had who are gone: it is theirs still
    return _table(previous, members, rows, made_for)


def _mark(members: Sequence[Holder], copies: int) -> bytes:
    told = [(member.node_id, member.weight, member.zone, member.takes) for member in members]
    return hashlib.blake2b(repr((copies, told)).encode(), digest_size=8).digest()


def zone_limit(members: Sequence[Holder], copies: int) -> int:
    """How many copies of one partition a zone has to hold at least, and so may hold at most: 1 if there are zones
    enough."""
    nodes_in: dict[str, int] = {}
    for member in members:
        if member.takes and member.weight:
            nodes_in[member.zone] = nodes_in.get(member.zone, 0) + 1
    for limit in range(1, copies):
        if sum(min(nodes, limit) for nodes in nodes_in.values()) >= copies:
            return limit
    return copies


def _standing(previous: Layout | None, members: Sequence[Holder]) -> _Standing:
    if previous is None:
        return _Standing([()] * PARTITIONS, 0, [()] * PARTITIONS)
    index = {member.node_id: place for place, member in enumerate(members)}
    now = [index.get(node) for node in previous.nodes]
    rows, known, moving = [], [], 0
    for partition, place in enumerate(previous.places):
        holders = _living(now, place.holders)
        heirs = _living(now, place.heirs)
        if heirs and holders and len(heirs) == len(place.heirs):
            moving |= 1 << partition
            rows.append(heirs)
        else:
            rows.append(holders or heirs)
        known.append(tuple(sorted({*holders, *heirs})))
    return _Standing(rows, moving, known)


def _living(now: Sequence[int | None], indexes: Row) -> Row:
    return tuple(sorted(index for old in indexes if (index := now[old]) is not None))


def _balanced(standing: _Standing, members: Sequence[Holder], copies: int) -> list[Row]:
    """Who should hold each partition."""
    free = ALL & ~standing.moving
    limit = zone_limit(members, copies)
    bound = _bits(standing.rows, len(members), standing.moving)
    held = _bits(standing.rows, len(members), free)
    wanted = _shares(members, bound, held, free.bit_count(), limit=limit, copies=copies)
    rows = _thinned(standing, members, held, wanted, limit=limit, copies=copies)
    if rows == standing.rows and _is_balanced(members, bound, held, wanted) and _is_whole(rows, members, copies):
        return rows
    zones = {zone: number for number, zone in enumerate(sorted({member.zone for member in members}))}
    takers = [
        Taker(zones[member.zone], member.takes and member.weight > 0, share)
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
        [*takers, *[Taker(NO_ZONE, False, 0)] * copies],
        [*_bits(rows, len(members), free), *gaps],
        [*_bits(standing.known, len(members), free), *[0] * copies],
        limit,
    )
    exchange.run()
    exchange.fill()
    return _rows(standing, exchange.held[: len(members)])


def _shares(
    members: Sequence[Holder], bound: Sequence[Bits], held: Sequence[Bits], free: int, *, limit: int, copies: int
) -> list[int]:
    """How many of the partitions that do not move each member should hold."""
    rooms = []
    zone_most = {member.zone: limit * free for member in members}
    for member, moving, staying in zip(members, bound, held, strict=True):
        least, has = moving.bit_count(), staying.bit_count()
        most = free if member.takes else has
        rooms.append(Room(member.zone, member.weight, least + has, least, least + most * (member.weight > 0)))
        zone_most[member.zone] += least
    total = copies * free + sum(room.least for room in rooms)
    return [share - room.least for share, room in zip(shares(rooms, zone_most, total), rooms, strict=True)]


def _is_balanced(members: Sequence[Holder], bound: Sequence[Bits], held: Sequence[Bits], wanted: Sequence[int]) -> bool:
    return all(
        abs(staying.bit_count() - share) <= (max(1, (moving.bit_count() + share) // SLACK) if member.weight else 0)
        for member, moving, staying, share in zip(members, bound, held, wanted, strict=True)
    )


def _is_whole(rows: Sequence[Row], members: Sequence[Holder], copies: int) -> bool:
    """Whether every partition has as many copies as there are members for them."""
    return min(map(len, rows)) >= min(copies, len(members))


def _thinned(
    standing: _Standing,
    members: Sequence[Holder],
    held: Sequence[Bits],
    wanted: Sequence[int],
    *,
    limit: int,
    copies: int,
) -> list[Row]:
    """The rows without what no longer may stand together: too many copies, or too many in one zone.

    The one with the most too much goes.
    """
    excess = [bits.bit_count() - share for bits, share in zip(held, wanted, strict=True)]
    rows = list(standing.rows)
    for partition, row in enumerate(rows):
        if standing.moving >> partition & 1:
            continue
        while crowd := _crowd(row, members, limit=limit, copies=copies):
            leaving = max(crowd, key=lambda node: (excess[node], node))
            excess[leaving] -= 1
            row = tuple(node for node in row if node != leaving)
        rows[partition] = row
    return rows


def _crowd(row: Row, members: Sequence[Holder], *, limit: int, copies: int) -> Row:
    """Those of whom one has to leave this row, if any."""
    for node in row:
        zone = tuple(other for other in row if members[other].zone == members[node].zone)
        if len(zone) > limit:
            return zone
    return row if len(row) > copies else ()


def _bits(rows: Sequence[Row], nodes: int, among: Bits) -> list[Bits]:
    """What each node holds of these partitions."""
    held = [0] * nodes
    for partition, row in enumerate(rows):
        for node in row:
            held[node] |= 1 << partition
    return [bits & among for bits in held]


def _rows(standing: _Standing, held: Sequence[Bits]) -> list[Row]:
    """Who holds each partition; those that move stay as they are."""
    rows: list[list[int]] = [[] for _ in range(PARTITIONS)]
    for node, bits in enumerate(held):
        while bits:
            lowest = bits & -bits
            rows[lowest.bit_length() - 1].append(node)
            bits ^= lowest
    return [
        standing.rows[partition] if standing.moving >> partition & 1 else tuple(row)
        for partition, row in enumerate(rows)
    ]


def _table(previous: Layout | None, members: Sequence[Holder], rows: Sequence[Row], made_for: bytes) -> Layout:
    """The layout with these rows; partitions that lie elsewhere begin to move."""
    nodes = tuple(member.node_id for member in members)
    if previous is None:
        return Layout(1, nodes, tuple(Place(row, (), 1) for row in rows), made_for)
    version = previous.version + 1
    index = {node: place for place, node in enumerate(nodes)}
    now = [index.get(node) for node in previous.nodes]
    places = []
    for place, row in zip(previous.places, rows, strict=True):
        holders = _living(now, place.holders) or row  # if all who had it are gone, there is nothing to move
        heirs = () if row == holders else row
        before = (len(place.holders), _living(now, place.heirs), len(place.heirs))
        is_same = before == (len(holders), heirs, len(heirs))
        places.append(Place(holders, heirs, place.since if is_same else version))
    if all(place.since < version for place in places):
        return previous
    return Layout(version, nodes, tuple(places), made_for)
