"""Who stands in for holders: even, in different zones, and hardly anything moves."""

from __future__ import annotations

import random
from collections import Counter

from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st

from consensus.layout.table import COPIES
from mesh.names import NodeId
from storage.replication.rendezvous import Holder, ranked

NAMES = [blake3(number.to_bytes(4, "big")).digest() for number in range(3000)]


def nodes(count: int, zones: int = 1) -> list[Holder]:
    return [Holder(NodeId(f"node{number}"), f"zone{number % zones}") for number in range(count)]


def test_each_node_gets_its_share() -> None:
    counts = Counter(node_id for name in NAMES for node_id in ranked(name, nodes(6))[:COPIES])
    fair = len(NAMES) * COPIES / 6
    assert all(abs(count - fair) < 0.1 * fair for count in counts.values()), counts


@given(st.integers(3, 9), st.integers(1, 5), st.binary(min_size=32, max_size=32), st.randoms(use_true_random=False))
def test_copies_lie_in_as_many_zones_as_there_are(count: int, zones: int, name: bytes, rng: random.Random) -> None:
    holders = nodes(count, zones)
    zone_of = {holder.node_id: holder.zone for holder in holders}
    order = ranked(name, holders)
    assert sorted(order) == sorted(zone_of)
    assert len({zone_of[node_id] for node_id in order[:COPIES]}) == min(COPIES, len(set(zone_of.values())))
    rng.shuffle(holders)
    assert ranked(name, holders) == order, "the order in which they are known says nothing"


def test_only_what_a_newcomer_wins_moves() -> None:
    before, after = nodes(5), nodes(6)
    moved = 0
    for name in NAMES:
        old, new = set(ranked(name, before)[:COPIES]), set(ranked(name, after)[:COPIES])
        assert new - old <= {NodeId("node5")}
        moved += len(new - old)
    assert abs(moved - len(NAMES) * COPIES / 6) < 0.1 * len(NAMES) * COPIES / 6
