"""If locks were lost unnoticed or granted twice, the second transaction that relied on them is refused."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from query.errors import SqlError
from query.locking.insert_locks import STREAM
from query.session.session import SqlSession
from tests.unit.query.clients import ask, say
from tests.unit.query.test_lost_locks import CHILD, CHILDREN, DELETE, SHARE, TABLES, WITHIN_LIMIT, _anywhere
from tests.unit.query.test_mesh_locks import ADD, READ, Nodes, do, three, waiting

__all__ = ["_anywhere"]
pytestmark = pytest.mark.usefixtures("_anywhere")

OTHER_CHILD = "INSERT INTO c VALUES (2)"


async def told(session: SqlSession, text: str) -> str:
    """As `refusal`, but at once where that can be."""
    try:
        await ask(session, await session.prepare(text, ()))
    except SqlError as error:
        return error.sqlstate
    return ""


@asynccontextmanager
async def under_way(session: SqlSession, text: str, then: str = "") -> AsyncIterator[None]:
    """Its entry has left when the block begins, and is ordered behind it."""
    access, has_left, arrives = session.state.shared.access, trio.Event(), trio.Event()
    propose = access.propose

    async def late(entry: bytes, **options: Any) -> str:
        has_left.set()
        await arrives.wait()
        return await propose(entry, **options)

    async def execute() -> None:
        assert await told(session, text) == then

    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(access, "propose", late)
                nursery.start_soon(execute)
                await has_left.wait()
            yield
            arrives.set()


def lapse(nodes: Nodes, node: int) -> None:
    """The first one leads no more; another one gets a new tunnel to the same keeper."""
    if node == 0:
        nodes.elect(1)
    else:
        nodes.cut_off(node)
        nodes.link(node)


@pytest.mark.parametrize("node", [0, 1], ids=["election", "tunnel"])
@pytest.mark.parametrize(
    "texts",
    [
        [CHILD],
        [OTHER_CHILD] * (STREAM + 2) + [CHILD],
        [OTHER_CHILD, "UPDATE c SET t = 1"],
        ["BEGIN", CHILD, "COMMIT"],
        ["BEGIN", "SET CONSTRAINTS ALL DEFERRED", CHILD, "COMMIT"],
        ["BEGIN", CHILD, "CREATE TABLE more ()", "COMMIT"],
    ],
    ids=["alone", "permit", "moved", "block", "deferred", "defining"],
)
async def test_a_child_that_was_under_way_stays(tmp_path: Path, node: int, texts: list[str]) -> None:
    nodes = await three(tmp_path)
    child, holder, count = await nodes.at(node), await nodes.at(2), CHILDREN + " WHERE t = 1"
    await do(child, "CREATE TABLE c (t int REFERENCES t ON DELETE CASCADE DEFERRABLE)", *texts[:-1])
    async with under_way(child, texts[-1]):
        lapse(nodes, node)
        await do(holder, "BEGIN", READ)
        assert list(await say(holder, count)) == [(0,)]
    await do(await nodes.at(2), OTHER_CHILD)  # it does not hide the one before
    await do(holder, DELETE)
    assert (await told(holder, "COMMIT"), list(await say(holder, count))) == ("40001", [(1,)])


@pytest.mark.parametrize("places", [(0, 1), (1, 0), (2, 1)], ids=str)
async def test_a_child_stays_though_a_node_keeps_its_own_locks(tmp_path: Path, places: tuple[int, int]) -> None:
    nodes = await three(tmp_path)
    nodes.cut_off(1)
    holder, child = [await nodes.at(node) for node in places]
    await do(holder, *TABLES, "BEGIN", READ, CHILDREN)
    assert await told(child, CHILD) == ""
    await do(holder, DELETE)
    assert (await told(holder, "COMMIT"), list(await say(holder, CHILDREN))) == ("40001", [(1,)])
    await do(holder, "BEGIN", READ, DELETE, "COMMIT")


@pytest.mark.parametrize("node", [0, 1], ids=["election", "tunnel"])
@pytest.mark.parametrize("locks", [(READ, SHARE), (READ, CHILD), (CHILD, READ), ("LOCK t", "LOCK t")])
async def test_who_was_overtaken_by_the_next_holder_is_refused(
    tmp_path: Path, node: int, locks: tuple[str, str]
) -> None:
    nodes = await three(tmp_path)
    one, other = await nodes.at(node), await nodes.at(2)
    await do(one, *TABLES, "BEGIN", "INSERT INTO u VALUES (0)", locks[0], *WITHIN_LIMIT)
    async with under_way(one, "COMMIT", "40001"):
        lapse(nodes, node)
        await do(other, "BEGIN", locks[1], *WITHIN_LIMIT, "COMMIT")


@pytest.mark.parametrize("text", [CHILD, "INSERT INTO c SELECT id FROM t WHERE id = 1 FOR UPDATE"])
async def test_a_statement_alone_is_not_told(tmp_path: Path, text: str) -> None:
    nodes = await three(tmp_path)
    await do(one := await nodes.at(0), *TABLES)
    async with under_way(one, text):
        nodes.elect(1)
        await do(await nodes.at(2), "BEGIN", SHARE, *WITHIN_LIMIT, "COMMIT")
    assert list(await say(one, CHILDREN)) == [(1,)]


async def test_references_have_nothing_against_each_other(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    nodes.cut_off(1)
    await do(one := await nodes.at(0), *TABLES, "BEGIN", CHILD)
    await do(await nodes.at(1), CHILD, "BEGIN", "LOCK u", *WITHIN_LIMIT, "COMMIT")
    await do(one, "COMMIT")


async def test_nor_have_those_of_one_keeper_when_others_have_lost_their_tunnels(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    await do(holder := await nodes.at(2), *TABLES, OTHER_CHILD)
    await do(await nodes.at(1), "BEGIN", READ)
    await do(holder, "BEGIN")
    async with waiting(holder, READ, [(10,)]):
        lapse(nodes, 1)
    for node in range(3):
        await do(await nodes.at(node), OTHER_CHILD)
    lapse(nodes, 1)  # it has nothing
    await do(holder, DELETE, "COMMIT")


async def test_the_first_commit_that_names_one_may_be_refused_and_a_large_one_names_it_too(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    await do(one := await nodes.at(0), *TABLES, "ALTER TABLE c ADD words text")
    assert await told(one, "INSERT INTO c VALUES (9)") == "23503"
    nodes.cut_off(1)
    await do(one, "BEGIN", READ)
    await do(await nodes.at(1), "INSERT INTO c VALUES (1, repeat('x', 2000000))")
    await do(one, DELETE)
    assert await told(one, "COMMIT") == "40001"


async def test_who_has_waited_through_an_election_has_children_wait(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    await do(holder := await nodes.at(2), *TABLES, "BEGIN")
    await do(await nodes.at(0), "BEGIN", ADD + "1")
    async with waiting(holder, READ, [(10,)]):
        nodes.elect(1)
    async with waiting(await nodes.at(1), CHILD, "23503"):
        await do(holder, DELETE, "COMMIT")


@pytest.mark.parametrize("value", ["2", "NULL"])
async def test_a_node_whose_first_rows_are_of_a_new_child_fails_nobody(tmp_path: Path, value: str) -> None:
    nodes = await three(tmp_path)
    await do(holder := await nodes.at(2), "BEGIN", READ)
    await do(await nodes.at(1), "BEGIN", *TABLES, f"INSERT INTO c VALUES ({value})", "COMMIT")
    await do(holder, ADD + "1", "COMMIT")


async def test_the_rows_of_a_new_child_wait_for_their_parent(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    await do(holder := await nodes.at(2), "BEGIN", READ)
    await do(child := await nodes.at(1), "BEGIN", *TABLES)
    async with waiting(child, CHILD, "23503"):
        await do(holder, DELETE, "COMMIT")
