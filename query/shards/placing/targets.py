"""Choose the nodes or external servers that should store each shard, balanced and close to the current placement."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Sequence
from dataclasses import replace
from math import log

from consensus.layout.change import Holder as Member
from consensus.layout.change import next_layout
from consensus.layout.table import COPIES, PARTITIONS, Layout, Place
from query.shards.shard_map import INSTANCE_PREFIX, NamedShard, ShardMap

Targets = dict[int, frozenset[str]]


def choose_targets(current: ShardMap, members: Sequence[Member], part_time: Collection[str] = ()) -> Targets:
    """Return a balanced layout that is close to the current one. A shard that nobody can take has an empty set.

    A part-time node keeps only the shards that are pinned to it, even if the others then have fewer copies.
    """
    for_pins = _with_instance_zones(members)
    members = [member for member in for_pins if member.node_id not in part_time]
    nodes = tuple(sorted(member.node_id for member in members))
    positions: dict[str, int] = {node: position for position, node in enumerate(nodes)}
    places = []
    for place in current.places:
        held = current.ids(place.holders + place.target)
        places.append(Place(tuple(sorted({positions[one] for one in held if one in positions})), (), 1))
    layout = Layout(1, nodes, tuple(places), b"")
    if members:
        layout = next_layout(layout, members, COPIES)
    targets: Targets = {
        shard: frozenset(layout.incoming(shard) or layout.holders(shard)) for shard in range(PARTITIONS)
    }
    named = {one.number: _named_target(current, one, for_pins if one.pinned else members) for one in current.named}
    return targets | named


def _with_instance_zones(members: Sequence[Member]) -> list[Member]:
    """Give each instance a zone of its own, unless that would force a copy of every shard onto it, however small."""
    weights: dict[str, int] = {}
    for member in members:
        if member.weight and not member.node_id.startswith(INSTANCE_PREFIX):
            weights[member.zone] = weights.get(member.zone, 0) + member.weight
    smallest = min(sorted(weights), key=weights.__getitem__, default="")
    return [
        replace(member, zone=member.node_id if len(weights) >= COPIES else smallest)
        if member.node_id.startswith(INSTANCE_PREFIX)
        else member
        for member in members
    ]


def _named_target(current: ShardMap, shard: NamedShard, members: Sequence[Member]) -> frozenset[str]:
    """Keep the shard's holders, and add others from new zones by weighted rendezvous hashing."""
    held = current.ids(shard.place.holders + shard.place.target)
    left = [
        member
        for member in members
        if (member.node_id in shard.pinned or not shard.pinned)
        and (member.node_id in held or (member.has_room and member.weight))
    ]
    chosen: list[Member] = []

    def rank(member: Member) -> tuple[bool, bool, bool, float]:
        digest = hashlib.blake2b(f"{shard.number} {member.node_id}".encode(), digest_size=6).digest()
        score = member.weight / -log((int.from_bytes(digest, "big") + 1) / (2**48 + 1))
        return member.weight > 0, member.node_id in held, all(one.zone != member.zone for one in chosen), score

    while left and len(chosen) < COPIES:
        chosen.append(max(left, key=rank))
        left.remove(chosen[-1])
    return frozenset(member.node_id for member in chosen)
