"""Clients of several nodes that read lists and append to them, for `append_histories` to judge.

`python -m tests.unit.query.appending COUNT [FIRST]` tries so many seeds at each level, and tells of what is wrong.
"""

from __future__ import annotations

import random
import sys
import tempfile
from collections.abc import Awaitable, Callable, Sequence
from itertools import count
from pathlib import Path

import trio

from mesh.errors import FreecloudError
from query.pgwire.replies import sqlstate_of
from query.prepared import Prepared, Row
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.types import Value
from tests.tools.append_histories import Appender, Outcome, anomalies
from tests.unit.query.clients import ask, say
from tests.unit.query.replicas import Log, Replica

LEVELS = ("read committed", "repeatable read", "serializable")
PREPARED = 0.8
NODES, CLIENTS, TRANSACTIONS, LISTS = 3, 6, 15, 3
REFUSED = {"40001", "40P01", "57P03"}
TABLES = (
    "CREATE TABLE lists (id int PRIMARY KEY, held text NOT NULL)",
    f"INSERT INTO lists SELECT n, '' FROM generate_series(0, {LISTS - 1}) n",
)

Ask = Callable[..., Awaitable[Sequence[Row]]]
"""Gives the rows of a text with its parameters."""


def in_session(session: SqlSession, rng: random.Random) -> Ask:
    """Some are prepared, and may be answered at once; others come as texts."""
    prepared: dict[str, Prepared] = {}

    async def answer(text: str, *parameters: Value) -> Sequence[Row]:
        if text not in prepared:
            prepared[text] = await session.prepare(text, ())
        elif rng.random() < PREPARED:
            return await ask(session, prepared[text], *parameters)
        for number, value in enumerate(parameters, 1):
            text = text.replace(f"${number}", f"'{value!s}'")
        return await say(session, text)

    return answer


class Client:
    """Appends to lists through one node, and keeps what it was told."""

    def __init__(self, asking: Ask, level: str, rng: random.Random) -> None:
        self._ask = asking
        self._level = level
        self._rng = rng

    async def run(self, name: str, elements: count[int], history: list[Appender]) -> None:
        for number in range(TRANSACTIONS):
            one = Appender(f"{name}.{number}", began=now())
            history.append(one)
            try:
                await self._transact(one, elements)
            except FreecloudError as error:
                sqlstate = sqlstate_of(error)
                assert sqlstate in {*REFUSED, "08007"}, error
                one.outcome = Outcome.REFUSED if sqlstate in REFUSED else Outcome.UNKNOWN
                await self._ask("ROLLBACK")
            else:
                one.outcome, one.ended = Outcome.COMMITTED, now()

    async def _transact(self, one: Appender, elements: count[int]) -> None:
        await self._ask(f"BEGIN ISOLATION LEVEL {self._level}")
        for _ in range(self._rng.randint(1, 4)):
            key = self._rng.randrange(LISTS)
            match self._rng.choice(("read", "append", "replace")):
                case "read":
                    await self._read(one, key)
                case "append":
                    element = next(elements)
                    one.appended.append((key, element))
                    await self._ask("UPDATE lists SET held = held || $1 WHERE id = $2", f"{element} ", key)
                case "replace":
                    held = await self._read(one, key, "FOR UPDATE" if self._level == "read committed" else "")
                    element = next(elements)
                    one.appended.append((key, element))
                    await self._ask("UPDATE lists SET held = $1 WHERE id = $2", f"{held}{element} ", key)
        await self._ask("COMMIT")

    async def _read(self, one: Appender, key: int, lock: str = "") -> str:
        ((held,),) = await self._ask(f"SELECT held FROM lists WHERE id = $1 {lock}", key)
        assert isinstance(held, str)
        own = [element for place, element in one.appended if place == key]
        listed = [int(element) for element in held.split()]
        assert listed[len(listed) - len(own) :] == own, "it sees what it has appended itself"
        one.read.append((key, tuple(listed[: len(listed) - len(own)])))
        return held


def now() -> float:
    """A clock that moves on with each look."""
    return next(_STEPS)


_STEPS = count(1)


async def history_of(folder: Path, level: str, seed: int) -> tuple[list[Appender], dict[int, list[int]]]:
    """What clients of several nodes have done at this level, and what the lists hold then."""
    rng = random.Random(f"{level} {seed}")
    log = Log(rng, 0.0)
    replicas = [Replica(folder / f"n{number}", log) for number in range(NODES)]
    nodes = [Sessions(replica) for replica in replicas]
    first = await nodes[0].begin("freecloud", "freecloud", {})
    for text in TABLES:
        await say(first, text)
    history: list[Appender] = []
    elements = count(1)
    log.fault = rng.choice((0.0, 0.02))
    async with trio.open_nursery() as nursery:
        for number in range(CLIENTS):
            session = await nodes[number % NODES].begin("freecloud", "freecloud", {})
            nursery.start_soon(Client(in_session(session, rng), level, rng).run, f"c{number}", elements, history)
    log.fault = 0.0
    rows = await say(first, "SELECT * FROM lists")
    final = {int(str(key)): [int(each) for each in str(held).split()] for key, held in rows}
    for replica in replicas:
        replica.catch_up(len(log.entries))
    assert len({repr(replica.everything()) for replica in replicas}) == 1, "all nodes have the same"
    return history, final


async def _try(level: str, seed: int) -> list[str]:
    with tempfile.TemporaryDirectory(prefix="appending-") as folder:
        return anomalies(level, *await history_of(Path(folder), level, seed))


def main(seeds: int, first: int = 0) -> int:
    """Returns 1 if something was wrong."""
    wrong = 0
    for seed in range(first, first + seeds):
        for level in LEVELS:
            for what in trio.run(_try, level, seed):
                wrong = 1
                print(f"{level}, seed {seed}: {what}", flush=True)
    print(f"{seeds} seeds at each of {len(LEVELS)} levels")
    return wrong


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
