"""The SQLite tables that hold a transaction's changed rows; see `query.execution.uncommitted.overlay`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from operator import add
from typing import TYPE_CHECKING

import apsw

from query.catalog.definitions import Table
from query.context import interrupts
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.uncommitted.overlay_views import types_of
from query.execution.uncommitted.uninterruptible_writes import UninterruptibleWrites
from query.prepared import Row
from query.store.columns import compared
from query.store.multi_row import multi_row

if TYPE_CHECKING:
    from query.execution.uncommitted.overlay_spill import SpilledTables
    from query.spill.files import Spill


class OverlayTables:
    """Manages the SQLite tables, in memory or on disk, that hold one connection's uncommitted rows."""

    def __init__(self, connection: apsw.Connection, writes: UninterruptibleWrites) -> None:
        self._sqlite, self._writes = connection, writes
        self._spilled: SpilledTables | None = None

    def _schema(self, oid: int) -> str:
        return "spill" if self.is_spilled(oid) else "main"

    @interrupts.held()
    def create(self, table: Table, types: Mapping[str, str]) -> None:
        """Create the SQLite table for a table's uncommitted rows, with indexes on its keys, unless they exist."""
        columns = "".join(f", {column} {type_}" for column, type_ in types.items())
        name = f"{self._schema(table.oid)}.x{table.oid}"
        self._writes.run(
            f"""CREATE TABLE IF NOT EXISTS {name} (_n INTEGER PRIMARY KEY, _id INTEGER, _stamp INTEGER,
                _made INTEGER, _over INTEGER, _gone INTEGER{columns}) STRICT"""
        )
        self._writes.run(f"CREATE INDEX IF NOT EXISTS {name}_id ON x{table.oid} (_id, _over)")
        for key in table.keys:
            self.index(table, key.oid, key.columns)

    def index(self, table: Table, oid: int, columns: Sequence[int]) -> None:
        """Index a table's uncommitted rows on the columns of a key or index, unless that index exists."""
        parts = ", ".join(compared(table.columns[number - 1], f"c{number}") for number in columns)
        run = self._writes.run_sorting if self._sqlite.in_transaction else self._sqlite.execute  # it may take long
        parts += ", _over"  # so that a lookup skips the earlier versions of a row
        run(f"CREATE INDEX IF NOT EXISTS {self._schema(table.oid)}.x{table.oid}_{oid} ON x{table.oid} ({parts})")

    def fit(self, table: Table) -> None:
        """Adapt the SQLite table of uncommitted rows after ALTER TABLE, keeping the rows that a rollback may restore.

        Rolled-back columns stay. A column with values of two types becomes ANY, or SQLite would turn '007' into 7.
        """
        name, run = f"x{table.oid}", self._sqlite.execute
        types = {str(row[1]): str(row[2]) for row in run(f"PRAGMA table_info({name})") if str(row[1])[0] == "c"}
        mixed = {}
        for column, wanted in types_of(table).items():
            if column not in types:
                self._writes.run(f"ALTER TABLE {name} ADD COLUMN {column} {wanted}")
                types[column] = wanted
            elif types[column] not in (wanted, "ANY"):
                mixed[column] = "ANY"
        if mixed:
            rows = list(run(f"SELECT * FROM {name}"))
            with interrupts.held(), self._sqlite:
                self.drop(table.oid)
                self.create(table, types | mixed)
                if rows:
                    self._writes.run_all(f"INSERT INTO {name} VALUES ({', '.join('?' * len(rows[0]))})", rows)

    def drop(self, oid: int) -> None:
        if self._spilled is not None:
            self._spilled.drop(oid)
        self._writes.run(f"DROP TABLE IF EXISTS main.x{oid}")

    def write(self, table: Table, version: int, rows: Sequence[ChangedRow], *, may_replace: bool) -> None:
        """Store the rows of one uncommitted write, tagged with its sequence number `version` so that it can be undone.

        With `may_replace`, mark earlier versions of the same rows as superseded.
        """
        live = [column.number for column in table.columns if not column.dropped]
        columns = ", ".join(["_id", "_stamp", "_made", "_gone", *(f"c{number}" for number in live)])
        nothing = (None,) * len(live)
        if may_replace:
            self._writes.run_in_time(
                f"UPDATE x{table.oid} SET _over = {version} WHERE _id = ? AND _over IS NULL",
                [(row.number,) for row in rows],
            )
        self._writes.run_in_time(
            f"INSERT INTO x{table.oid} ({columns}) VALUES ({', '.join('?' * (len(live) + 4))})",
            [
                (row.number, row.stamp, version, row.values is None, *(row.values or nothing))
                for row in interrupts.checked(rows)
            ],
        )

    def insert(self, table: Table, version: int, numbers: range, rows: Sequence[Row]) -> None:
        """Store a batch of new rows under these provisional ids, all or none, without a safe point."""
        live = [f"c{column.number}" for column in table.columns if not column.dropped]
        into = f"x{table.oid} (_stamp, _gone, _made, _id, {', '.join(live)})"
        given = list(map(add, zip(numbers), rows, strict=False))
        with interrupts.held(), self._sqlite:
            for each in multi_row(f"INSERT INTO {into} VALUES (0, 0, ?1, ?{', ?' * len(live)})", given, version):
                self._writes.run_all(*each)

    def reserve(self) -> None:
        """Reserve disk space for the file of uncommitted rows, if any. Raises 53400 or 53100 if it may not grow."""
        if self._spilled is not None:
            self._spilled.database.reserve()

    def lowest_number(self, oid: int) -> int:
        """Return the id of the newest uncommitted insert stored for a table, or 0. Such ids count down from -1."""
        return min(self._sqlite.execute(f"SELECT min(_id) FROM x{oid}").get or 0, 0)

    def undo(self, oid: int, version: int) -> None:
        """Roll back a table's uncommitted rows to the transaction's write number `version`."""
        if self._spilled is not None and self._spilled.has(oid):
            self._spilled.delete_after(oid, version)
        else:
            self._writes.run(f"DELETE FROM x{oid} WHERE _made > ?", (version,))
        self._writes.run(f"UPDATE x{oid} SET _over = NULL WHERE _over > ?", (version,))

    def is_spilled(self, oid: int) -> bool:
        return self._spilled is not None and self._spilled.has(oid)

    def spill(self, tables: Iterable[int], spill: Spill) -> None:
        """Move these tables' uncommitted rows to disk if the session's uncommitted rows take too much memory."""
        if self._spilled is None:
            from query.execution.uncommitted.overlay_spill import SpilledTables

            self._spilled = SpilledTables(self._sqlite, self._writes, spill)
        self._spilled.move_if_large(tables)

    def release(self, kept: Iterable[int]) -> Sequence[int]:
        """Delete the file that uncommitted rows spilled to, and return the oids of the tables that it held.

        The file stays if it holds one of the session's temporary tables (`kept`).
        """
        return () if self._spilled is None else self._spilled.release(kept)
