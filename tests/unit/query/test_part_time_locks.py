"""A part-time node that falls asleep with locks loses its own transactions, and fails no other node's."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.channel.messages import Passed
from query.locking.insert_locks import STREAM
from query.locking.messages import LOCKS, Permitted, WantsPermit
from tests.unit.query.clients import refusal, say
from tests.unit.query.test_mesh_locks import ADD, READ, Nodes, do, three, waiting

LAPTOP = 2


async def with_laptop(folder: Path) -> Nodes:
    nodes = await three(folder)
    nodes.part_time.add(LAPTOP)
    nodes.cut_off(LAPTOP)
    nodes.link(LAPTOP)
    return nodes


@pytest.mark.parametrize("server", [0, 1])
async def test_open_transactions_of_other_nodes_commit_after_its_locks_are_lost(tmp_path: Path, server: int) -> None:
    nodes = await with_laptop(tmp_path)
    laptop, first, second, third = [await nodes.at(node) for node in (LAPTOP, server, server, server)]
    await do(laptop, "BEGIN", READ)
    await do(first, "BEGIN", "SELECT n FROM t WHERE id = 2 FOR UPDATE", ADD + "2")
    await do(second, "BEGIN", "SELECT n FROM t WHERE id = 3 FOR UPDATE", ADD + "3", "COMMIT")
    await do(third, "BEGIN")
    async with waiting(third, READ, [(10,)]):
        nodes.suspend(LAPTOP)
    await do(first, "COMMIT")
    await do(third, ADD + "1", "COMMIT")
    assert await say(first, "SELECT n FROM t ORDER BY id") == [(11,), (21,), (31,)]


@pytest.mark.parametrize("has_noticed", [False, True])
async def test_its_late_commit_is_refused_instead_of_the_next_holders(tmp_path: Path, has_noticed: bool) -> None:
    nodes = await with_laptop(tmp_path)
    laptop, server = await nodes.at(LAPTOP), await nodes.at(0)
    await do(laptop, "BEGIN", "UPDATE t SET n = 0 WHERE id = 1")
    await do(server, "BEGIN")
    async with waiting(server, ADD + "1"):
        (nodes.cut_off if has_noticed else nodes.suspend)(LAPTOP)
    assert await refusal(laptop, "COMMIT") == "40001"
    await do(server, "COMMIT")
    nodes.cut_off(LAPTOP)
    nodes.link(LAPTOP)
    await do(laptop, "BEGIN", READ, ADD + "1", "COMMIT")
    assert await say(server, "SELECT n FROM t WHERE id = 1") == [(12,)]


async def test_it_gets_no_cached_insert_lock(tmp_path: Path) -> None:
    nodes = await with_laptop(tmp_path)
    for node in (LAPTOP, 1):
        await do(await nodes.at(node), *(f"INSERT INTO t VALUES ({100 * node + n}, 0)" for n in range(STREAM + 2)))
        said = {type(LOCKS.decode(one.payload)) for one in nodes.said if isinstance(one, Passed)}
        assert WantsPermit in said and (Permitted in said) == (node != LAPTOP)
