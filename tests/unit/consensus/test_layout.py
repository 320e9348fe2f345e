"""The table of partitions: balanced, steady, spread over zones, and never two moves of one partition at once."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.layout.change import Holder, next_layout, zone_limit
from consensus.layout.table import PARTITIONS, Layout, partition_of
from mesh.errors import ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec

COPIES = 3
ZONES = ("attic", "basement", "cloud")
CODEC = Codec()


@CODEC.message("test.layout")
@dataclass(frozen=True, slots=True)
class Written:
    layout: Layout


def node(number: int, weight: int = 100, zone: str | None = None) -> Holder:
    return Holder(NodeId(f"node-{number:03}"), weight, ZONES[number % 3] if zone is None else zone)


def wished(layout: Layout, partition: int) -> tuple[NodeId, ...]:
    return layout.incoming(partition) or layout.holders(partition)


def loads(layout: Layout) -> Counter[NodeId]:
    return Counter(holder for partition in range(PARTITIONS) for holder in wished(layout, partition))


def copied(layout: Layout) -> int:
    """Copies that have to be made for this layout's moves."""
    return sum(len(set(layout.incoming(at)) - set(layout.holders(at))) for at in layout.moving())


def settled(layout: Layout) -> Layout:
    return layout.finished(layout.moving())


def grown(members: Sequence[Holder], previous: Layout | None = None) -> Layout:
    return settled(next_layout(previous, members, COPIES))


members = st.lists(
    st.builds(lambda weight, zone: (weight, zone), st.sampled_from((50, 100, 200, 400)), st.sampled_from("abcd")),
    min_size=1,
    max_size=12,
).map(lambda nodes: [node(number, weight, zone) for number, (weight, zone) in enumerate(nodes)])


def changed(before: Sequence[Holder], seed: int) -> list[Holder]:
    """Some go, some come, some weigh something else, some are full or drain; one stays at least."""
    rng = random.Random(seed)
    after = [member for member in before if rng.random() < 0.8] or [before[0]]
    after = [replace(member, weight=rng.choice((50, 100, 400))) if rng.random() < 0.2 else member for member in after]
    after = [replace(member, has_room=rng.random() < 0.9) for member in after]
    after = [replace(member, weight=0) if rng.random() < 0.1 else member for member in after]
    return after + [node(100 + rng.randrange(100), 100, rng.choice("abcd"))] * (rng.random() < 0.7)


def unique(nodes: Sequence[Holder]) -> list[Holder]:
    return list({member.node_id: member for member in nodes}.values())


@settings(max_examples=15, deadline=None)
@given(members)
def test_copies_lie_on_distinct_nodes_and_in_distinct_zones_where_there_are_enough(nodes: list[Holder]) -> None:
    layout = next_layout(None, nodes, COPIES)
    zone_of = {member.node_id: member.zone for member in nodes}
    for partition in range(PARTITIONS):
        holders = layout.holders(partition)
        assert len(set(holders)) == len(holders) == min(COPIES, len(nodes))
        assert len({zone_of[holder] for holder in holders}) == min(COPIES, len(set(zone_of.values())))


@settings(max_examples=15, deadline=None)
@given(members, st.integers(0, 1 << 32))
def test_the_order_of_the_members_means_nothing_and_the_same_members_change_nothing(
    nodes: list[Holder], seed: int
) -> None:
    layout = grown(nodes)
    shuffled = random.Random(seed).sample(nodes, len(nodes))
    assert grown(shuffled) == layout
    assert next_layout(layout, shuffled, COPIES) is layout
    later = unique(changed(nodes, seed))
    after = next_layout(layout, later, COPIES)
    assert after == next_layout(layout, later[::-1], COPIES)
    assert next_layout(after, later, COPIES) is after
    steady = grown(later, grown(later, settled(after)))  # a full or draining node may need another turn
    assert next_layout(steady, later, COPIES) is steady


@settings(max_examples=15, deadline=None)
@given(members, st.lists(st.integers(0, 1 << 32), max_size=5))
def test_a_move_is_neither_lost_nor_doubled_whatever_happens_to_the_members(
    nodes: list[Holder], seeds: list[int]
) -> None:
    layout = next_layout(None, nodes, COPIES)
    for seed in seeds:
        moving = layout.moving()
        layout = layout.finished({at: moving[at] for at in random.Random(seed).sample(list(moving), len(moving) // 2)})
        nodes = unique(changed(nodes, seed))
        after = next_layout(layout, nodes, COPIES)
        living = {member.node_id for member in nodes}
        for partition in range(PARTITIONS):
            holders, incoming = layout.holders(partition), layout.incoming(partition)
            staying = tuple(holder for holder in holders if holder in living)
            if staying:
                assert after.holders(partition) == staying, "who has a partition keeps it until the move has ended"
            if incoming and staying and set(incoming) <= living:
                assert after.incoming(partition) == incoming
            assert wished(after, partition) or not any(member.has_room and member.weight for member in nodes)
            assert len(wished(after, partition)) >= min(len(staying), COPIES), "no copy is given up for nothing"
        layout = after


def test_growth_moves_what_it_must_and_stays_in_balance() -> None:
    nodes = [node(number, (100, 200, 400, 200, 100)[number % 5]) for number in range(20)]
    layout = grown(nodes[:1])
    for count, copies_needed in ((2, 1024), (3, 1024)):
        after = next_layout(layout, nodes[:count], COPIES)
        assert copied(after) == copies_needed
        layout = settled(after)
    for now in (nodes[:5], nodes, [*nodes[:4], *(replace(member, weight=0) for member in nodes[4:])]):
        before = loads(layout)
        after = next_layout(layout, now, COPIES)
        held = loads(after)
        assert copied(after) == sum((held - before).values()), "nobody gives what it gets, and gets what it gives"
        layout = settled(after)
        for zone in ZONES:
            inside = [member for member in now if member.zone == zone]
            weight = sum(member.weight for member in inside)
            for member in inside:
                assert abs(held[member.node_id] - PARTITIONS * member.weight / weight) <= 1
    assert grown(nodes[:4], layout).places == grown(nodes[:4], grown(nodes[:4], layout)).places


def test_a_write_needs_both_sides_of_a_move_and_a_read_may_ask_either() -> None:
    a, b, c, d = (node(number, zone="") for number in range(4))
    layout = grown([a, b, c])
    layout = next_layout(layout, [a, b, replace(c, weight=0), d], COPIES)
    assert len(layout.moving()) == PARTITIONS
    assert layout.all_holders(0) == (a.node_id, b.node_id, c.node_id, d.node_id)
    assert layout.is_written(0, {a.node_id, b.node_id})
    assert layout.is_written(0, {a.node_id, c.node_id, d.node_id})
    assert not layout.is_written(0, {a.node_id, c.node_id})
    assert not layout.is_written(0, {a.node_id, d.node_id})


def test_word_of_an_older_move_ends_no_newer_one() -> None:
    nodes = [node(number) for number in range(4)]
    moving = next_layout(grown(nodes[:3]), [*nodes[1:], replace(nodes[0], weight=0)], COPIES)
    moves = moving.moving()
    ended = moving.abandoned(moves)
    assert ended.holders(0) == moving.holders(0)
    assert ended.finished(moves) is ended
    again = next_layout(ended, [*nodes[1:], replace(nodes[0], weight=0)], COPIES)
    assert again.moving().keys() == moves.keys()
    assert again.finished(moves) is again
    ended = again.finished(again.moving())
    assert all(ended.holders(at) == again.incoming(at) for at in moves)


def test_only_who_asks_for_what_moved_needs_the_newer_table() -> None:
    nodes = [node(number) for number in range(7)]
    before = grown(nodes[:6])
    after = next_layout(before, nodes, COPIES)
    moving = set(after.moving())
    assert 0 < len(moving) < PARTITIONS
    for partition in range(PARTITIONS):
        assert after.accepts(partition, before.version) == (partition not in moving)
        assert after.accepts(partition, after.version)


def test_a_full_node_is_given_nothing_and_a_draining_one_keeps_what_nobody_else_can_take() -> None:
    nodes = [node(number) for number in range(6)]
    full = replace(nodes[5], has_room=False)
    layout = grown([*nodes[:5], full])
    assert not loads(layout)[full.node_id]
    three = grown(nodes[:3])
    assert next_layout(three, [*nodes[:2], replace(nodes[2], weight=0)], COPIES) is three


def test_when_a_node_dies_the_others_share_the_work() -> None:
    nodes = [node(number) for number in range(21)]
    layout = grown(nodes)
    partners = Counter(
        other
        for partition in range(PARTITIONS)
        if nodes[0].node_id in (held := layout.holders(partition))
        for other in held
    )
    lost = partners.pop(nodes[0].node_id)
    assert max(partners.values()) < 3 * 2 * lost / 14, "fourteen nodes in other zones have two copies of each"


def test_keys_fall_evenly_into_partitions() -> None:
    found = Counter(partition_of(b"photo-%d.jpg" % number) for number in range(100 * PARTITIONS))
    assert len(found) == PARTITIONS
    assert max(found.values()) < 150


def test_the_table_of_a_hundred_nodes_is_a_small_record() -> None:
    layout = next_layout(grown([node(number) for number in range(90)]), [node(number) for number in range(100)], COPIES)
    ids = tuple(NodeId(f"{name:>26}") for name in layout.nodes)
    payload = CODEC.encode(Written(replace(layout, nodes=ids)))
    assert len(payload) < 16 * 1024
    assert CODEC.decode(payload, Written).layout == replace(layout, nodes=ids)


def test_a_damaged_table_is_refused() -> None:
    layout = grown([node(1)])
    with pytest.raises(ValueError, match="does not name"):
        replace(layout, nodes=())
    payload = CODEC.encode(Written(layout)).replace(b"\x93\x91\x00\x90\x01", b"\x93\x91\x07\x90\x01", 1)
    with pytest.raises(ProtocolError):
        CODEC.decode(payload, Written)


@pytest.mark.parametrize(
    ("zones", "copies", "limit"),
    [("abc", 3, 1), ("aab", 3, 2), ("aaa", 3, 3), ("ab", 3, 3), ("aaabbb", 4, 2), ("abcccc", 4, 2), ("abcd", 2, 1)],
)
def test_a_zone_holds_no_more_copies_than_it_must(zones: str, copies: int, limit: int) -> None:
    assert zone_limit([node(number, zone=zone) for number, zone in enumerate(zones)], copies) == limit


def test_what_nobody_has_room_for_stays_with_those_who_are_away() -> None:
    members = [node(number, zone="") for number in range(9)]
    layout = next_layout(None, members, COPIES)
    assert next_layout(layout, [replace(each, has_room=False) for each in members[:2]], COPIES) is layout


def test_a_new_node_replaces_the_only_holder() -> None:
    """A part-time node holds nothing, so this is the change after its server is lost and removed."""
    server, laptop = (Holder(NodeId(name), 1000, "", True) for name in ("server", "laptop"))
    assert next_layout(next_layout(None, [server], 3), [laptop], 3).nodes == ("laptop",)
