"""The one row in which a state file says what it is: how far the log is applied in it, and which tables it has.

It is written in the same transaction as the tables that it speaks of, so it is true after any
crash.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import field

import apsw

from consensus.fsm.sealed_sqlite import damaged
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
    """The tables that a kind of state has.

    Args:
        version: Raised with every change of `create`.
        create: The statements that make them, empty. Each table has a primary key: digests follow its order.
        upgrades: For each older version, the statements that turn its tables into the next version's.
        provide: Gives a connection that writes or copies them the functions that their indexes are on.
    """

    version: int
    create: tuple[str, ...]
    upgrades: Mapping[int, tuple[str, ...]] = field(default_factory=dict)
    provide: Callable[[apsw.Connection], None] = field(default=lambda connection: None)


@dataclass(frozen=True, slots=True)
class Head:
    """What the row says."""

    changes: int = 0  # transactions since the file was made: no two states of a file have the same
    applied: int = 0  # the last entry of the log that is in the tables
    term: int = 0  # and its term
    note: bytes = b""  # what the driver wants to find with the state, such as the configuration at that entry


def create_tables(connection: apsw.Connection, tables: Tables) -> None:
    """Make an empty file a state file with nothing applied."""
    with connection:
        connection.execute(_CREATE)
        for statement in tables.create:
            connection.execute(statement)
        write_head(connection, tables, Head())


def write_head(connection: apsw.Connection, tables: Tables, head: Head) -> None:
    """To be called last in the transaction that `head` describes."""
    connection.execute(_PUT, (_FORMAT, tables.version, head.changes, head.applied, head.term, head.note))


def read_head(connection: apsw.Connection) -> Head:
    """What the connection sees at this moment, whatever tables it has."""
    _, _, changes, applied, term, note = _row(connection)
    return Head(changes, applied, term, note)


def bring_up_to_date(connection: apsw.Connection, tables: Tables) -> Head:
    """Check that this program can use the file, and upgrade the tables of an older one.

    Raises:
        DamagedError: It has no head.
        UpgradeNeeded: A newer program wrote it.
    """
    version, found, changes, applied, term, note = _row(connection)
    if version > _FORMAT or found > tables.version:
        raise UpgradeNeeded(
            f"{connection.filename} was written by a newer version of freecloud", hint="upgrade this node"
        )
    head = Head(changes, applied, term, note)
    if found < tables.version:
        with connection:
            for old in range(found, tables.version):
                for statement in tables.upgrades[old]:
                    connection.execute(statement)
            head = Head(changes + 1, applied, term, note)
            write_head(connection, tables, head)
    return head


def _row(connection: apsw.Connection) -> tuple[int, int, int, int, int, bytes]:
    # An emptied file is a database without tables: nothing in it is wrong, and nothing is there.
    if not connection.execute("SELECT 1 FROM sqlite_schema WHERE name = ?", (HEAD_TABLE,)).fetchone():
        raise damaged(connection.filename, "it has no header")
    row = connection.execute(_GET).fetchone()
    if row is None:
        raise damaged(connection.filename, "its header is empty")
    version, tables, changes, applied, term, note = row
    return version, tables, changes, applied, term, note
