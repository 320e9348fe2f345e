"""Run the same client code against a new database of ours, and against a new schema of PostgreSQL."""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from pathlib import Path

import psycopg
import trio

from tests.conformance.served_sessions import serving_sessions
from tests.postgres import Postgres

Client = psycopg.Connection[tuple[object, ...]]


def on_ours[T](talk: Callable[[Client], T]) -> T:
    def connected(conninfo: str) -> T:
        with psycopg.connect(conninfo, autocommit=True) as client:
            return talk(client)

    async def serve() -> T:
        with tempfile.TemporaryDirectory(prefix="side-") as folder:
            async with serving_sessions(Path(folder)) as conninfo:
                return await trio.to_thread.run_sync(connected, conninfo)

    return trio.run(serve)


def on_theirs[T](postgres: Postgres, talk: Callable[[Client], T]) -> T:
    with psycopg.connect(postgres.conninfo(), autocommit=True) as client:
        client.execute("CREATE SCHEMA side_by_side; SET search_path = side_by_side; SET TimeZone = 'UTC'")
        try:
            return talk(client)
        finally:
            client.execute("ROLLBACK; DROP SCHEMA side_by_side CASCADE")
