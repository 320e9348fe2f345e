"""Histories of appended lists, and PostgreSQL's conversations, over the wire of three real daemons.

Of the conversations a part fits into the suite; run as a program, or with ALL_CONVERSATIONS=1, it leaves none out.
"""

from __future__ import annotations

import os
import random
import re
import sys
from collections.abc import Sequence
from contextlib import ExitStack, closing
from itertools import count

import psycopg
import pytest
import trio

from daemon.config.home import SQL_PORT, Home
from daemon.sql.sql_access import OWNER
from query.errors import SqlError
from query.prepared import Row
from query.types import Value
from tests.e2e.bank_clients import Connection, connect
from tests.e2e.cluster import Cluster, Daemon
from tests.e2e.sql import clear_databases
from tests.tools.append_histories import Appender, Outcome, anomalies
from tests.unit.query.appending import CLIENTS, LEVELS, PREPARED, TABLES, Ask, Client
from tests.unit.query.conversing import Conversation, Server, held
from tests.unit.query.test_conversations import SCRIPTS

COMMITS_MIN = 5
"""That append, through each node: a history in which all are refused has no anomaly either."""

ONE_IN = 10

HURRIED = re.compile(r"set (statement|lock)_timeout|pg_sleep\(0\.")
"""What follows has to be done within milliseconds."""

CHOSEN = [
    pytest.param(script.setup, conversation, id=f"{name}: {conversation.name}")
    for name, script in SCRIPTS.items()
    for number, conversation in enumerate(script.conversations)
    if os.environ.get("ALL_CONVERSATIONS")
    or (number % ONE_IN == 0 and not any(HURRIED.search(line.text) for line in conversation.lines))
]


def over_the_wire(connection: Connection, rng: random.Random) -> Ask:
    def execute(text: str, parameters: Sequence[Value], prepare: bool) -> Sequence[Row]:
        try:
            cursor = psycopg.RawCursor(connection).execute(text.encode(), parameters, prepare=prepare)
        except psycopg.Error as error:
            raise SqlError(error.sqlstate or "", str(error)) from error
        return cursor.fetchall() if cursor.description else []

    async def answer(text: str, *parameters: Value) -> Sequence[Row]:
        prepare = rng.random() < PREPARED
        return await trio.to_thread.run_sync(execute, text, parameters, prepare, abandon_on_cancel=True)

    return answer


@pytest.mark.nightly
@pytest.mark.parametrize("level", LEVELS)
async def test_lists_that_are_appended_to_through_all_nodes_show_no_anomaly(mesh: Cluster, level: str) -> None:
    rng, elements, names = random.Random(level), count(1), count()
    history: list[Appender] = []

    def commits(node: Daemon) -> int:
        own = (each for each in history if each.name.startswith(node.name) and each.appended)
        return sum(each.outcome is Outcome.COMMITTED for each in own)

    with ExitStack() as stack:
        nodes = mesh.nodes * (CLIENTS // len(mesh.nodes))
        ways = [over_the_wire(stack.enter_context(closing(connect(node))), rng) for node in nodes]
        for text in ("DROP TABLE IF EXISTS lists", *TABLES):
            await ways[0](text)
        while min(map(commits, nodes)) < COMMITS_MIN:
            async with trio.open_nursery() as nursery:
                for node, way in zip(nodes, ways, strict=True):
                    nursery.start_soon(Client(way, level, rng).run, f"{node.name}/{next(names)}", elements, history)
        for way in ways[: len(mesh.nodes)]:
            rows = await way("SELECT * FROM lists")
            final = {int(str(key)): [int(each) for each in str(listed).split()] for key, listed in rows}
            assert anomalies(level, history, final) == []


@pytest.mark.parametrize(("setup", "conversation"), CHOSEN)
def test_a_follower_says_what_postgresql_says(mesh: Cluster, setup: list[str], conversation: Conversation) -> None:
    leader = mesh.leader()
    follower = next(node for node in mesh.nodes if node is not leader)
    clear_databases(follower)
    server = Server(Home(follower.home).sql / f".s.PGSQL.{SQL_PORT}", OWNER, OWNER)
    found = trio.run(held, server, setup, conversation)
    for ours, right in zip(found.lines, conversation.lines, strict=True):
        assert ours.heard == (right.instead or right.heard), right.text


if __name__ == "__main__":
    os.environ["ALL_CONVERSATIONS"] = "1"
    sys.exit(pytest.main([__file__, "--tb=short", *sys.argv[1:]]))
