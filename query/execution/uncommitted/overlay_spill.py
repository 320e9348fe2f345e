"""Move the SQLite tables of uncommitted rows from memory to an encrypted file when a COPY has made them large.

Statements name such a table without a schema, and SQLite looks in `main` first. A move therefore takes effect in one
step, when the table in `main` is dropped, and a failed move leaves only an unused copy.
"""

from __future__ import annotations

from collections.abc import Iterable

import apsw

from query.context import interrupts
from query.execution.uncommitted.uninterruptible_writes import UninterruptibleWrites
from query.spill.database import SCHEMA, SpillDatabase
from query.spill.files import Spill

MEMORY_SHARE = 8
"""The tables in memory may take this fraction of a sort's memory before they move."""

DELETED_ROWS = 10_000
"""Rows that one statement deletes from the file. The journal of the pages that it changes is in memory."""


class SpilledTables:
    """Manages the temporary file to which a session's uncommitted rows move when they take too much memory."""

    def __init__(self, connection: apsw.Connection, writes: UninterruptibleWrites, spill: Spill) -> None:
        self._sqlite, self._writes = connection, writes
        self._memory_bytes = spill.limits.sort_bytes // MEMORY_SHARE
        self.database = SpillDatabase(connection, spill)

    def has(self, oid: int) -> bool:
        """Return whether this table's uncommitted rows have moved from memory to disk."""
        if not self.database.is_attached:
            return False
        return self._exists(SCHEMA, oid) and not self._exists("main", oid)

    def _exists(self, schema: str, oid: int) -> bool:
        return self._sqlite.table_exists(schema, f"x{oid}")

    def move_if_large(self, tables: Iterable[int]) -> None:
        """Move these tables' uncommitted rows to disk if memory use is high. No query may be open on the connection."""
        pragma = self._sqlite.pragma
        if (pragma("page_count") - pragma("freelist_count")) * pragma("page_size") > self._memory_bytes:
            for oid in tables:
                if self._exists("main", oid):
                    self._move(oid)
        self.database.reserve()

    @interrupts.held()
    def _move(self, oid: int) -> None:
        self.database.attach()
        name, run = f"x{oid}", self._writes.run
        listing = "SELECT sql FROM main.sqlite_schema WHERE tbl_name = ? ORDER BY type DESC"  # the table first
        definitions = [str(text) for (text,) in self._sqlite.execute(listing, (name,))]
        run(f"DROP TABLE IF EXISTS {SCHEMA}.{name}")
        for text in definitions:
            run(text.replace(f" {name}", f" {SCHEMA}.{name}", 1))
        run(f"INSERT INTO {SCHEMA}.{name} SELECT * FROM main.{name}")
        run(f"DROP TABLE main.{name}")

    def delete_after(self, oid: int, version: int) -> None:
        """Roll back a table's uncommitted rows on disk to the transaction's write number `version`, in batches."""
        last = f"SELECT _n FROM x{oid} WHERE _made > ? ORDER BY _n DESC LIMIT {DELETED_ROWS}"
        while True:
            self._writes.run(f"DELETE FROM x{oid} WHERE _n IN ({last})", (version,))
            if self._sqlite.changes() < DELETED_ROWS:
                return

    def drop(self, oid: int) -> None:
        if self.database.is_attached:
            self._writes.run(f"DROP TABLE IF EXISTS {SCHEMA}.x{oid}")

    def release(self, kept: Iterable[int]) -> list[int]:
        """Delete the file of uncommitted rows when a transaction ends, and return the oids of the tables that it held.

        The file stays if it holds one of the session's temporary tables (`kept`).
        """
        if not self.database.is_attached or any(map(self.has, kept)):
            return []
        names = self._sqlite.execute(f"SELECT name FROM {SCHEMA}.sqlite_schema WHERE type = 'table'").fetchall()
        self.database.detach()
        return [int(str(name)[1:]) for (name,) in names]
