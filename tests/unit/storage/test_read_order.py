"""Reads prefer a copy in the reader's zone, and then the nearest one."""

from math import inf

from mesh.names import NodeId
from storage.chunks.chunks import name_of
from storage.replication.placement import ChunkPlacement
from storage.replication.read_order import read_order
from storage.replication.rendezvous import Holder

NODES = [NodeId(letter * 52) for letter in "abcde"]
ME = NODES[0]


def order(zones, rtts, *, down=(), chunk=0):
    """Return the holders of a chunk that ME does not hold, and the order in which ME asks for it."""
    placement = ChunkPlacement(None, tuple(Holder(node, zone) for node, zone in zip(NODES, zones, strict=True)))
    names = (name_of(b"%d" % number) for number in range(100 * chunk, 100 * chunk + 100))
    name = next(name for name in names if ME not in placement.holders(name))
    holders = placement.holders(name)
    rtt = dict(zip(holders, rtts, strict=True))
    away = {holders[place] for place in down}
    asked = read_order(
        ME, name, placement, is_alive=lambda node: node not in away, rtt_s=lambda node: rtt.get(node, 0.0)
    )
    return holders, asked


def test_the_nearest_holder_is_first_and_other_nodes_are_last():
    holders, asked = order([""] * 5, [inf, 0.120, 0.020])
    assert asked[:3] == [holders[2], holders[1], holders[0]]
    assert sorted(asked) == NODES[1:]


def test_a_holder_in_the_same_zone_is_first_even_if_another_is_nearer():
    seen = 0
    for chunk in range(10):
        holders, asked = order(["eu", "us", "asia", "eu", "africa"], [0.02, 0.01, 0.03], chunk=chunk)
        if NODES[3] in holders:
            seen += holders[1] != NODES[3]
            assert asked[0] == NODES[3]
    assert seen


def test_a_node_that_is_down_is_last():
    holders, asked = order([""] * 5, [0.001, 0.1, 0.2], down=[0])
    assert (asked[0], asked[-1]) == (holders[1], holders[0])


def test_equally_near_holders_keep_the_order_of_the_chunk():
    holders, asked = order([""] * 5, [0.003, 0.001, 0.002])
    assert tuple(asked[:3]) == holders
