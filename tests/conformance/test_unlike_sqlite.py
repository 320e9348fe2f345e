"""PostgreSQL judges statements that SQLite would understand otherwise if they were passed on word for word."""

from __future__ import annotations

import tempfile
from pathlib import Path

import psycopg
import trio

from tests.conformance.mirrored import Answer, answer_of
from tests.conformance.served_sessions import serving_sessions
from tests.postgres import Postgres

PARTS = Path(__file__).with_name("unlike_sqlite.sql").read_text().split("\n\n")
TABLES, ANSWERED, REFUSED = (part.splitlines()[1:] for part in PARTS)


def answers(conninfo: str) -> dict[str, Answer]:
    """Each statement finds the same tables."""
    found = {}
    with psycopg.connect(conninfo, autocommit=True) as connection:
        for text in ("create schema unlike; set search_path = unlike", *TABLES):
            connection.execute(text.encode())
        for text in (*ANSWERED, *REFUSED):
            connection.execute("select setval('s', 1, false)")
            with connection.transaction(force_rollback=True):
                found[text] = answer_of(connection.pgconn.exec_(text.encode()))
        connection.execute("drop schema unlike cascade")
    return found


async def test_the_answers_are_postgresqls_or_a_refusal(postgres: Postgres) -> None:
    with tempfile.TemporaryDirectory(prefix="unlike-") as folder:
        async with serving_sessions(Path(folder)) as conninfo:
            ours = await trio.to_thread.run_sync(answers, conninfo)
    right = answers(postgres.conninfo())
    for text in ANSWERED:
        order = range(len(right[text].types)) if "order by" in text else None
        assert not ours[text].difference(right[text], sorted_by=order), text
    assert {ours[text].sqlstate for text in REFUSED} == {"0A000"}
