"""The nodes on which copies belong, their handoff nodes, and when a chunk counts as stored."""

from __future__ import annotations

from dataclasses import replace

from blake3 import blake3

from consensus.layout.change import Holder as Member
from consensus.layout.change import next_layout
from consensus.layout.table import COPIES, PARTITIONS, Layout
from mesh.names import NodeId
from storage.replication.placement import NAME_BITS, ChunkPlacement, before, partition_of_chunk
from storage.replication.rendezvous import Holder, ranked

A, B, C, D, E = NODES = tuple(NodeId(name) for name in "abcde")
ALL = tuple(Holder(node, "") for node in NODES)
NAME = blake3(b"a chunk").digest()


def table(*nodes: NodeId, draining: str = "", previous: Layout | None = None) -> Layout:
    members = [Member(node, 0 if node in draining else 1, "") for node in nodes]
    return next_layout(previous, members, COPIES)


def test_a_partition_is_one_piece_of_all_names() -> None:
    names = sorted(blake3(b"%d" % number).digest() for number in range(5000))
    partitions = [partition_of_chunk(name) for name in names]
    assert partitions == sorted(partitions)
    assert {0, PARTITIONS - 1} < set(partitions) <= set(range(PARTITIONS))
    for name, partition in zip(names, partitions, strict=True):
        assert before(partition) < name <= (before(partition + 1) if partition + 1 < PARTITIONS else b"\xff" * 32)
    assert len(before(1)) * 8 == NAME_BITS


def test_a_chunk_is_kept_once_a_quorum_has_it() -> None:
    placement = ChunkPlacement(table(A, B, C), ALL[:3])
    assert placement.slots(NAME) == (A, B, C)
    assert not placement.is_safe(NAME, {A}, 1)
    assert placement.is_safe(NAME, {A, C}, 2)


def test_while_its_partition_moves_the_heirs_need_a_quorum_too() -> None:
    moving = table(A, B, C, D, E, draining="ab", previous=table(A, B, C))
    placement = ChunkPlacement(moving, ALL)
    assert set(placement.slots(NAME)) == set(NODES)
    assert placement.holders(NAME) == (A, B, C)
    assert set(moving.incoming(partition_of_chunk(NAME))) == {C, D, E}
    assert not placement.is_safe(NAME, {A, B}, 2), "if the move ended now, none of its holders would have it"
    assert not placement.is_safe(NAME, {D, E}, 2)
    assert placement.is_safe(NAME, {A, C, D}, 3)


def test_who_is_not_trusted_is_counted_for_nothing() -> None:
    for layout in (table(A), None):
        placement, without = ChunkPlacement(layout, ALL[:2], untrusted=ALL[2:]), ChunkPlacement(layout, ALL[:2])
        for ask in (
            ChunkPlacement.slots,
            ChunkPlacement.handoff_nodes,
            ChunkPlacement.order,
            ChunkPlacement.holders,
            ChunkPlacement.quorum_size,
        ):
            assert ask(placement, NAME) == ask(without, NAME)


def test_as_long_as_the_table_knows_too_few_others_get_copies_as_well() -> None:
    placement = ChunkPlacement(table(A), ALL[:2])
    assert placement.slots(NAME) == (A, None)
    assert placement.handoff_nodes(NAME) == (B,)
    assert not placement.is_safe(NAME, {A}, 1), "there are two nodes, and any one of them may die"
    assert placement.is_safe(NAME, {A, None}, 2)
    assert not placement.is_safe(NAME, {None}, 2), "who looks for it asks its holder first"
    alone = ChunkPlacement(table(A), ALL[:1])
    assert alone.slots(NAME) == (A,)
    assert alone.is_safe(NAME, {A}, 1)


def test_without_a_table_the_best_lots_hold_a_chunk() -> None:
    placement = ChunkPlacement(None, ALL)
    lots = ranked(NAME, ALL)
    assert placement.holders(NAME) == placement.slots(NAME) == lots[:COPIES]
    assert placement.order(NAME) == lots
    assert not placement.is_safe(NAME, set(lots[:1]), 1)
    assert placement.is_safe(NAME, set(lots[:2]), 2)
    assert ChunkPlacement(None, ()).slots(NAME) == ()
    assert not ChunkPlacement(None, ()).is_safe(NAME, set(), 0)


def test_readers_ask_holders_first_and_then_everybody() -> None:
    placement = ChunkPlacement(table(A, B, C, D, draining="a", previous=table(A, B, C)), ALL)
    assert placement.order(NAME)[:3] == (A, B, C)
    assert sorted(placement.order(NAME)) == sorted(NODES)


def test_who_knows_an_older_table_is_in_step_as_long_as_the_place_is_the_same() -> None:
    old = table(A, B, C)
    new = table(A, B, C, D, previous=old)
    placement = ChunkPlacement(new, ALL)
    for number in range(50):
        name = blake3(b"%d" % number).digest()
        assert placement.accepts(name, old.version) != placement.is_moving(name)
        assert placement.accepts(name, new.version)
        assert not placement.accepts(name, 0), "who knows none knows no place"
    assert replace(placement, table=None).accepts(NAME, 0)
