"""What `pg_dump` reads of this database, or of PostgreSQL, makes the same database again in both.

Each way ends in a PostgreSQL, whose dump is compared with that of one that has never been anywhere else.
"""

from __future__ import annotations

import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
import trio

from tests.conformance.served_sessions import USER, serving_sessions
from tests.conformance.test_backup import SHOP
from tests.postgres import Postgres, programs

DEFINITIONS = SHOP + Path(__file__).with_name("dumped.sql").read_text()
ROLES = 'CREATE ROLE dump_reader; CREATE ROLE "dump Writer"'

READABLE = """SELECT oid::regclass::text, relkind::text FROM pg_class
WHERE oid >= 16384 AND relkind IN ('v', 'S') AND relname <> 'counter'"""

PROGRAM_S_MAX = 60


class Server:
    """Of either kind, with the same roles. Its databases are known by what libpq needs to find them."""

    def __init__(self, conninfo: str) -> None:
        self._conninfo = conninfo
        self.databases: list[str] = []
        execute(conninfo, ROLES)

    def new(self, definitions: str = "") -> str:
        self.databases.append(name := f"dumped_{len(self.databases)}")
        execute(self._conninfo, f"CREATE DATABASE {name}")
        execute(made := f"{self._conninfo} dbname={name}", definitions)
        return made

    def copy_of(self, source: str, form: str) -> str:
        made, dump = self.new(), run("pg_dump", f"--format={form}", source)
        restore = ("psql", "-X", "-v", "ON_ERROR_STOP=1") if form == "plain" else ("pg_restore", "--single-transaction")
        run(*restore, "-d", made, given=dump)
        return made


def execute(conninfo: str, text: str) -> None:
    with psycopg.connect(conninfo, autocommit=True) as connection:
        connection.execute(text.encode())


def run(program: str, *arguments: str, given: bytes = b"") -> bytes:
    command = [f"{programs()}/{program}", *arguments]
    done = subprocess.run(command, input=given, capture_output=True, timeout=PROGRAM_S_MAX)
    assert (done.returncode, done.stderr.decode()) == (0, "")
    return done.stdout


def dump_of(database: str) -> list[str]:
    """Its entries; but a node takes several values of a sequence at a time."""
    text = re.sub(r"\\(un)?restrict .*\n", "", run("pg_dump", database).decode())
    entries = text.split("\n\n--\n-- ")
    return [each.partition("\n")[0] if "Type: SEQUENCE SET;" in each else each for each in entries]


def contents(database: str) -> dict[str, object]:
    """The rows of views, and where sequences stand."""
    found: dict[str, object] = {}
    with psycopg.connect(database) as connection:
        for name, kind in connection.execute(READABLE).fetchall():
            rows = connection.execute(f"SELECT {'*' if kind == 'v' else 'last_value, is_called'} FROM {name}".encode())
            found[name] = [(each.name, each.type_code) for each in rows.description or ()], sorted(rows, key=repr)
    return found


@pytest.fixture
def theirs(postgres: Postgres) -> Iterator[Server]:
    execute(postgres.conninfo(), f"CREATE ROLE {USER} SUPERUSER LOGIN")
    server = Server(f"{postgres.conninfo()} user={USER}")
    yield server
    for name in server.databases:
        execute(postgres.conninfo(), f"DROP DATABASE {name} WITH (FORCE)")
    execute(postgres.conninfo(), f'DROP ROLE {USER}, dump_reader, "dump Writer"')


def there_and_back(theirs: Server, conninfo: str) -> None:
    ours, original = Server(conninfo), theirs.new(DEFINITIONS)
    back = theirs.copy_of(ours.copy_of(original, "custom"), "plain")
    copied = dump_of(theirs.copy_of(original, "plain"))  # PostgreSQL, too, spells a copy otherwise
    assert dump_of(back) == copied
    assert contents(back) == contents(original)

    own = ours.new(DEFINITIONS)
    moved = theirs.copy_of(ours.copy_of(own, "plain"), "custom")
    assert dump_of(moved) == copied
    assert contents(moved) == contents(own)


async def test_a_dump_of_either_makes_the_same_database_in_both(theirs: Server) -> None:
    with tempfile.TemporaryDirectory(prefix="dumped-") as folder:
        async with serving_sessions(Path(folder)) as conninfo:
            await trio.to_thread.run_sync(there_and_back, theirs, conninfo)
