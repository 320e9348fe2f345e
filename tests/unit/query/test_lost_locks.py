"""A transaction that has lost its locks commits nothing that they would have prevented."""

from __future__ import annotations

import random
from pathlib import Path

import pytest
import trio

from query.channel.messages import AboutLocks
from query.errors import SqlError
from query.prepared import Row
from query.session.session import SqlSession
from tests.unit.query.clients import ask, refusal, say
from tests.unit.query.in_process_worker import hand_over_all
from tests.unit.query.test_mesh_locks import ADD, READ, Nodes, do, three, waiting

TABLES = "CREATE TABLE c (t int REFERENCES t ON DELETE CASCADE)", "CREATE TABLE u (t int)"
CHILD, DELETE = "INSERT INTO c VALUES (1)", "DELETE FROM t WHERE id = 1"
CHILDREN, SHARE = "SELECT count(*) FROM c", "SELECT FROM t WHERE id = 1 FOR SHARE"
WITHIN_LIMIT = "SELECT count(*) FROM u", "INSERT INTO u VALUES (1)"

RIVALS = [
    ((READ, CHILDREN, DELETE), (CHILD,)),
    ((READ, CHILDREN, CHILD), (READ, CHILDREN, CHILD)),
    ((READ, *WITHIN_LIMIT), (SHARE, *WITHIN_LIMIT)),
    ((ADD + "1", *WITHIN_LIMIT), (SHARE, *WITHIN_LIMIT)),
    ((ADD + "1", *WITHIN_LIMIT), ("LOCK t IN SHARE MODE", *WITHIN_LIMIT)),
    (("LOCK t", *WITHIN_LIMIT), ("LOCK t", *WITHIN_LIMIT)),
]
"""Each gives up if it counts a row. In PostgreSQL exactly one of the two commits."""


@pytest.fixture(params=[False, True], ids=["here", "away"])
def _anywhere(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param:
        hand_over_all(monkeypatch, to_and_fro=False)


pytestmark = pytest.mark.usefixtures("_anywhere")


async def test_a_child_that_came_in_spite_of_for_update_stays(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    one, other = await nodes.at(1), await nodes.at(0)
    await do(one, *TABLES, "BEGIN", READ, CHILDREN)
    nodes.cut_off(1)
    await do(other, CHILD)
    await do(one, DELETE)
    assert await refusal(one, "COMMIT") == "40001"
    assert list(await say(one, CHILDREN)) == [(1,)]


@pytest.mark.parametrize(
    ("before", "behind", "told"),
    [
        ([READ, CHILDREN], [], ""),
        ([READ], [ADD + "1"], ""),
        (["LOCK u"], [*WITHIN_LIMIT], ""),
        (["LOCK u IN ROW EXCLUSIVE MODE"], [*WITHIN_LIMIT], "40001"),
        ([CHILDREN], [READ, CHILD], ""),
        (["INSERT INTO t VALUES (4)", *WITHIN_LIMIT], [], ""),
        (["ALTER TABLE t ADD k int"], [], ""),
        (["SAVEPOINT a", READ, "LOCK u"], ["ROLLBACK TO a", READ, CHILD], ""),
        ([READ], ["SAVEPOINT a", "ROLLBACK TO a", READ, CHILD], "40001"),
        (["INSERT INTO t VALUES (4)", "SAVEPOINT a", READ], ["RELEASE a", "SAVEPOINT b", "ROLLBACK TO b"], "40001"),
        ([READ], [DELETE], "40001"),
        ([READ], ["TRUNCATE c"], "40001"),
        ([READ], ["DROP TABLE c"], "40001"),
        ([READ, "SELECT n FROM t WHERE id = 2"], [ADD + "1"], "40001"),
        ([READ], ["UPDATE t SET n = (SELECT sum(n) FROM t) WHERE id = 1"], "40001"),
        ([READ] * 20, [CHILD], "40001"),
    ],
)
async def test_who_commits_under_another_leader(
    tmp_path: Path, before: list[str], behind: list[str], told: str
) -> None:
    nodes = await three(tmp_path)
    await do(one := await nodes.at(0), *TABLES, "BEGIN", *before)
    nodes.elect(1)
    await do(one, *behind)
    assert await refusal(one, "COMMIT") == told


class Client:
    """Goes through one transaction, a statement at a time."""

    def __init__(self, session: SqlSession, texts: tuple[str, ...]) -> None:
        self.session, self.left = session, ["BEGIN", *texts, "COMMIT"]
        self.is_busy = self.has_committed = False

    async def step(self, is_prompt: bool) -> None:
        session, text = self.session, self.left.pop(0)
        told: list[Row] | str
        try:
            told = list(await (ask(session, await session.prepare(text, ())) if is_prompt else say(session, text)))
        except SqlError as error:
            told = error.sqlstate
        if isinstance(told, str) or ("count" in text and told != [(0,)]):
            assert told in ("40001", "23503", [(1,)])
            self.left = ["ROLLBACK"]
        else:
            self.has_committed = text == "COMMIT"
        self.is_busy = False


def disturb(nodes: Nodes, rng: random.Random) -> None:
    follower = (nodes.leader + rng.choice((1, 2))) % 3
    if rng.random() < 0.5:
        nodes.elect(follower)
    else:
        nodes.cut_off(follower)
        nodes.link(follower)


async def interleave(nodes: Nodes, clients: list[Client], rng: random.Random, faults: set[int]) -> None:
    """Locks lapse before these steps: between statements, or while one waits."""
    step = 0
    async with trio.open_nursery() as nursery:
        while any(each.left for each in clients):
            await trio.testing.wait_all_tasks_blocked(0.001)
            ready = [each for each in clients if each.left and not each.is_busy]
            if not ready or any(each.is_busy and not each.session.state.tools.runner.waits_for for each in clients):
                continue
            if step in faults:
                disturb(nodes, rng)
            else:
                client = rng.choice(ready)
                client.is_busy = True
                nursery.start_soon(client.step, rng.random() < 0.5)
            step += 1


@pytest.mark.nightly_except("here-rivals[012]", "away-rivals3")
@pytest.mark.parametrize("rivals", RIVALS)
async def test_of_two_that_exclude_each_other_never_both_commit(
    tmp_path: Path, rivals: tuple[tuple[str, ...], ...]
) -> None:
    nodes = await three(tmp_path)
    sessions = [await nodes.at(node) for node in (0, 1, 2) * 2]
    await do(sessions[0], *TABLES)
    for seed in range(30):
        rng = random.Random(seed)
        await do(sessions[0], DELETE, "DELETE FROM u", "INSERT INTO t VALUES (1, 0)")
        clients = list(map(Client, rng.sample(sessions, 2), rivals, strict=False))
        faults = {seed % 10, rng.randrange(20)} if seed % 10 else set()
        await interleave(nodes, clients, rng, faults)
        assert sum(each.has_committed for each in clients) in ((0, 1) if faults else (1,)), f"seed {seed}"


async def test_what_is_granted_as_the_tunnel_ends_is_asked_for_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = await three(tmp_path)
    take = nodes.ends[1].take

    def take_last(message: AboutLocks) -> None:
        monkeypatch.setattr(nodes.ends[1], "take", take)
        take(message)
        nodes.elect(2)

    monkeypatch.setattr(nodes.ends[1], "take", take_last)
    await do(await nodes.at(1), "BEGIN", READ)
    assert await refusal(await nodes.at(2), READ + " NOWAIT") == "55P03"


async def test_who_has_waited_at_the_old_leader_asks_the_new_one(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    one, other = await nodes.at(0), await nodes.at(0)
    await do(one, "BEGIN", READ)
    await do(other, "BEGIN")
    async with waiting(other, ADD + "1"):
        nodes.elect(1)
        await do(one, "ROLLBACK")
    assert await refusal(await nodes.at(1), READ + " NOWAIT") == "55P03"
