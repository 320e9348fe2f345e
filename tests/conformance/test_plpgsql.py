"""PL/pgSQL scripts on our server and on PostgreSQL: the same rows, notices and errors, with their CONTEXT lines."""

from __future__ import annotations

from pathlib import Path

import psycopg
import pytest
import trio
from psycopg.errors import Diagnostic

from query.parse.statement import split
from tests.conformance.served_sessions import serving_sessions
from tests.postgres import Postgres

SCRIPTS = sorted((Path(__file__).parent / "plpgsql_scripts").glob("*.sql"))


def _message(diag: Diagnostic) -> tuple[str | None, ...]:
    return diag.severity, diag.sqlstate, diag.message_primary, diag.message_detail, diag.message_hint


def _outcome(connection: psycopg.Connection, text: str) -> object:
    try:
        cursor = connection.execute(text, prepare=False)
    except psycopg.Error as error:
        lines = (error.diag.context or "").splitlines()
        return _message(error.diag), [line for line in lines if line.startswith("PL/pgSQL function")]
    found = cursor.pgresult
    assert found is not None, "there is an answer"
    rows = [[found.get_value(row, column) for column in range(found.nfields)] for row in range(found.ntuples)]
    return cursor.statusmessage, rows


def outcomes(conninfo: str, statements: list[str]) -> list[tuple[object, object]]:
    """Return the result and the notices of each statement."""
    notices: list[object] = []
    found: list[tuple[object, object]] = []
    with psycopg.connect(conninfo, autocommit=True) as connection:
        connection.add_notice_handler(lambda diag: notices.append(_message(diag)))
        for text in statements:
            found.append((_outcome(connection, text), list(notices)))
            notices.clear()
    return found


def our_outcomes(folder: Path, statements: list[str]) -> list[tuple[object, object]]:
    async def run() -> list[tuple[object, object]]:
        async with serving_sessions(folder) as conninfo:
            return await trio.to_thread.run_sync(outcomes, conninfo, statements)

    return trio.run(run)


@pytest.mark.nightly_except("control", "errors", "functions", "triggers", "variables")
@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.stem)
def test_a_script_does_what_it_does_in_postgresql(postgres: Postgres, tmp_path: Path, script: Path) -> None:
    statements = split(script.read_text())
    with psycopg.connect(postgres.conninfo(), autocommit=True) as server:
        server.execute("create database plpgsql")
        try:
            expected = outcomes(postgres.conninfo("plpgsql"), statements)
        finally:
            server.execute("drop database plpgsql")
    compared = zip(statements, our_outcomes(tmp_path, statements), expected, strict=True)
    differences = [f"{text}\n  ours:   {ours}\n  theirs: {theirs}" for text, ours, theirs in compared if ours != theirs]
    assert not differences, "\n".join(differences)
