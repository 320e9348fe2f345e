"""A state file's header row, which records its applied index and schema version.

The row is written in the same transaction as the changes that it describes, so it is correct after any crash.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import field

import apsw

from consensus.fsm.encrypted_sqlite import damaged
from mesh.dataclass import dataclass
from mesh.errors import UpgradeNeeded

HEAD_TABLE = "state_head"

_FORMAT = 1
_CREATE = f"""CREATE TABLE {HEAD_TABLE} (
    id INTEGER PRIMARY KEY CHECK (id = 1), format INTEGER NOT NULL, tables INTEGER NOT NULL,
    changes INTEGER NOT NULL, applied INTEGER NOT NULL, term INTEGER NOT NULL, note BLOB NOT NULL) STRICT"""
_PUT = f"INSERT OR REPLACE INTO {HEAD_TABLE} VALUES (1, ?, ?, ?, ?, ?, ?)"  # noqa: S608  # a constant of this file
_GET = f"SELECT format, tables, changes, applied, term, note FROM {HEAD_TABLE}"  # noqa: S608  # so is this


@dataclass(frozen=True, slots=True)
class Tables:
    """The schema of a state file, with its migrations.

    Args:
        version: Incremented with every change to `create`.
        create: The statements that create the tables. Each needs a primary key, which orders its rows in digests.
        upgrades: For each older version, the statements that migrate it to the next.
        register_functions: Registers the SQL functions that the indexes use on a connection that writes or copies the
            tables.
    """

    version: int
    create: tuple[str, ...]
    upgrades: Mapping[int, tuple[str, ...]] = field(default_factory=dict)
    register_functions: Callable[[apsw.Connection], None] = field(default=lambda connection: None)


@dataclass(frozen=True, slots=True)
class Head:
    """The header row of a state machine's SQLite file: its transaction count and last applied Raft entry."""

    changes: int = 0  # transactions since the file was created; identifies each state of the file
    applied: int = 0  # the index of the last applied entry
    term: int = 0  # and its term
    metadata: bytes = b""  # opaque caller metadata, such as the configuration at that entry


def create_tables(connection: apsw.Connection, tables: Tables) -> None:
    """Initialize an empty file with the schema and a header at index 0."""
    with connection:
        connection.execute(_CREATE)
        for statement in tables.create:
            connection.execute(statement)
        write_head(connection, tables, Head())


def write_head(connection: apsw.Connection, tables: Tables, head: Head) -> None:
    """Write the SQLite file's header row, which holds the applied Raft index. Call it last in a transaction."""
    connection.execute(_PUT, (_FORMAT, tables.version, head.changes, head.applied, head.term, head.metadata))


def read_head(connection: apsw.Connection) -> Head:
    """Return the SQLite file's header row, which holds the applied Raft index, whatever the schema version."""
    _, _, changes, applied, term, note = _row(connection)
    return Head(changes, applied, term, note)


def upgrade_schema(connection: apsw.Connection, tables: Tables) -> Head:
    """Check that this version can use the file, migrate an older schema, and return the header.

    Raises:
        DamagedError: The file has no header.
        UpgradeNeeded: A newer version wrote it.
    """
    version, found, changes, applied, term, note = _row(connection)
    if version > _FORMAT or found > tables.version:
        raise UpgradeNeeded(
            f"{connection.filename} was written by a newer version of freecloud", hint="upgrade this node"
        )
    head = Head(changes, applied, term, note)
    if any(old not in tables.upgrades for old in range(found, tables.version)):
        raise UpgradeNeeded(
            f"{connection.filename} was written by a development build of freecloud",
            hint="start version 0.3.0 once, which converts it",
        )
    if found < tables.version:
        with connection:
            for old in range(found, tables.version):
                for statement in tables.upgrades[old]:
                    connection.execute(statement)
            head = Head(changes + 1, applied, term, note)
            write_head(connection, tables, head)
    return head


def _row(connection: apsw.Connection) -> tuple[int, int, int, int, int, bytes]:
    # SQLite treats a file truncated to zero bytes as a valid database without tables.
    if not connection.execute("SELECT 1 FROM sqlite_schema WHERE name = ?", (HEAD_TABLE,)).fetchone():
        raise damaged(connection.filename, "it has no header")
    row = connection.execute(_GET).fetchone()
    if row is None:
        raise damaged(connection.filename, "its header is empty")
    version, tables, changes, applied, term, note = row
    return version, tables, changes, applied, term, note
