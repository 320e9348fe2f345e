"""PostgreSQL judges the system's own tables and functions: psql shows the same of the same tables."""

from __future__ import annotations

import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from difflib import unified_diff
from pathlib import Path

import psycopg
import pytest
import trio

from tests.conformance.served_sessions import DATABASE, USER, serving_sessions
from tests.postgres import Postgres

HERE = Path(__file__).parent

OTHER_HERE = (
    # SQLite's pages have another size, and an empty table has one.
    (re.compile(r"\d+ (bytes|kB)"), "SIZE"),
    # The first role has another name, and there is one in PostgreSQL that stands for whoever owns the database.
    (re.compile(r"\bpostgres\b|pg_database_owner"), USER),
    (re.compile(r"Replication, "), ""),
)
"""What is told otherwise, and is not wrong."""

WIDTHS = ((re.compile(r" +"), " "), (re.compile(r"-+"), "-"), (re.compile(r" ?\| ?"), "|"))


@pytest.fixture
def conninfo(postgres: Postgres) -> Iterator[str]:
    """A database of the real server with the name that ours has from the beginning."""
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        connection.execute(f"create database {DATABASE}")
        yield postgres.conninfo(DATABASE)
        connection.execute(f"drop database {DATABASE}")
        connection.execute("drop role reader, writer")


@pytest.fixture
def folder() -> Iterator[Path]:
    """pytest's own is too long for a socket's path."""
    made = Path(tempfile.mkdtemp(prefix="sessions-"))
    yield made
    shutil.rmtree(made)


def plain(shown: str) -> str:
    """What psql has printed, without what may differ."""
    for pattern, instead in (*OTHER_HERE, *WIDTHS):
        shown = pattern.sub(instead, shown)
    return "\n".join(line.rstrip() for line in shown.splitlines())


def psql(conninfo: str, arguments: Sequence[str]) -> list[str]:
    return ["psql", "--no-psqlrc", "--set=VERBOSITY=terse", conninfo, *arguments]


async def shown(conninfo: str, statement: str, *, sort: bool) -> str:
    command = psql(conninfo, [*(["--no-align", "--tuples-only"] if sort else []), "--command", statement])
    done = await trio.run_process(command, capture_stdout=True, stderr=subprocess.STDOUT, check=False)
    lines = done.stdout.decode().splitlines()
    return plain("\n".join(sorted(lines) if sort else lines))


async def differences(folder: Path, judge: str, statements: Sequence[str], *, sort: bool) -> list[str]:
    """What our server shows otherwise."""
    found = []
    async with serving_sessions(folder) as ours:
        for server in (judge, ours):
            await trio.run_process(psql(server, ["--quiet", "--set=ON_ERROR_STOP=1", "--file", str(HERE / "shop.sql")]))
        for statement in statements:
            wanted, got = [await shown(server, statement, sort=sort) for server in (judge, ours)]
            if wanted != got:
                lines = unified_diff(wanted.splitlines(), got.splitlines(), "PostgreSQL", "ours", lineterm="", n=0)
                found.append("\n".join((statement, *lines)))
    return found


def statements_in(name: str) -> list[str]:
    return [line for line in (HERE / name).read_text().splitlines() if line and not line.startswith("--")]


@pytest.mark.nightly
async def test_psql_shows_the_same_by_every_command_that_looks_at_the_database(conninfo: str, folder: Path) -> None:
    found = await differences(folder, conninfo, statements_in("psql_commands.txt"), sort=False)
    assert not found, "\n".join(found)


@pytest.mark.parametrize("queries", ["system_queries.sql", "client_queries.sql"])
async def test_system_tables_and_functions_say_the_same(conninfo: str, folder: Path, queries: str) -> None:
    found = await differences(folder, conninfo, statements_in(queries), sort=True)
    assert not found, "\n".join(found)
