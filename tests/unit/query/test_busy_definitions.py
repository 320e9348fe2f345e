"""Definitions at the sessions' own process, beside clients who write without a pause."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path

import trio

from tests.e2e.cluster import wait_until
from tests.unit.daemon.test_database import Served, served
from tests.unit.query.test_worker import AS_IT_IS

CLIENTS = 4
DEFINITIONS = (
    (b"ALTER TABLE t ADD d int NOT NULL DEFAULT 5",),
    (b"ALTER TABLE t ALTER n TYPE numeric(12, 2)",),
    (b"BEGIN", b"ALTER TABLE t ADD e int NOT NULL DEFAULT 6", b"COMMIT"),
    (b"BEGIN", b"ALTER TABLE t ALTER n TYPE bigint", b"COMMIT"),
)


def write(node: Served, who: int, rounds: list[int], stop: threading.Event) -> None:
    in_blocks, prepare = map(bool, divmod(who, 2))
    with node.connect() as connection:
        while not stop.is_set():
            key = (rounds[who] * CLIENTS + who,)
            with connection.transaction() if in_blocks else nullcontext():
                connection.execute(b"INSERT INTO t (i, n) VALUES (%s, 1)", key, prepare=prepare)
                connection.execute(b"UPDATE t SET n = n + 1 WHERE i = %s", key, prepare=prepare)
            rounds[who] += 1


def define_beside_writers(node: Served) -> None:
    rounds, stop = [0] * CLIENTS, threading.Event()
    with node.connect() as connection, ThreadPoolExecutor(CLIENTS) as pool:
        connection.execute(b"CREATE TABLE t (i int PRIMARY KEY, n int)")
        writers = [pool.submit(write, node, who, rounds, stop) for who in range(CLIENTS)]

        def all_go_on() -> None:
            before = list(enumerate(rounds))
            wait_until("all to write", lambda: all(rounds[who] > had + 2 or writers[who].done() for who, had in before))

        try:
            for texts in DEFINITIONS:
                all_go_on()
                for text in texts:
                    connection.execute(text)
            all_go_on()
        finally:
            stop.set()
            connection.rollback()
        assert [writer.exception() for writer in writers] == [None] * CLIENTS
        found = connection.execute(b"SELECT n, d, e, count(*) FROM t GROUP BY 1, 2, 3").fetchall()
        assert found == [(2, 5, 6, sum(rounds))]


async def test_nobody_is_refused_and_no_row_is_wrong(tmp_path: Path) -> None:
    async with served(tmp_path, program=AS_IT_IS) as node:
        await trio.to_thread.run_sync(define_beside_writers, node)
