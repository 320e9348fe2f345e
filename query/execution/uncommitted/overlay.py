"""The overlay: a transaction's uncommitted changes, in temporary tables of its own SQLite connection.

For a table `t17`, the in-memory table `x17` holds every row version that the transaction has written. A temporary view
`t17` merges them with the committed rows. SQLite resolves temporary names first, so statements use the view without
being rewritten. Each write has a version number, and rolling back to a savepoint removes the later versions.

    x17    _n, _id, _stamp, _made, _over, _gone, c1, c2 …    written at version _made, superseded at _over

Rows are flushed to these tables when a statement has to read them (`Overlay.see`). Creating the table and the view
would dominate a short transaction, so they are kept, empty, for later ones, unless too many reads use the view
needlessly. Tables that a COPY has made large move to disk (`query.execution.uncommitted.overlay_spill`).

In the worker, a COPY's rows skip these tables and are encoded for the commit, if they are the table's only changes.
They too are flushed when anything else uses the table.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from itertools import chain, takewhile
from operator import attrgetter
from typing import TYPE_CHECKING

import apsw

from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable, Table
from query.context import interrupts
from query.emit.functions import calls_volatile
from query.execution.commit.chunks import ChangedRows
from query.execution.fast_path.inlined_rows import FEW_ROWS, Changed
from query.execution.transfer import Extent, MovedRow
from query.execution.uncommitted.changed_rows import BufferedWrites, ChangedRow, LiveColumns, for_the_store
from query.execution.uncommitted.overlay_rows import InsertedRows, current_rows, rows_after
from query.execution.uncommitted.overlay_tables import OverlayTables
from query.execution.uncommitted.overlay_views import OverlayView, create_view, types_of
from query.execution.uncommitted.uninterruptible_writes import UninterruptibleWrites
from query.prepared import Row

if TYPE_CHECKING:
    from query.execution.uncommitted.encoded_rows import EncodedRows
    from query.shards.reading.tables import ShardedReads
    from query.spill.files import Spill

UNSEEN_MAX = 1000
"""Changed rows per table that are buffered before they are flushed to its temporary table."""

IN_VAIN_MAX = 16
"""Reads through an overlay view that holds no changes before it is dropped, because views can worsen SQLite's plans.

A read with ORDER BY drops it immediately: through the view, SQLite may sort all rows instead of using an index. So does
a join with a volatile call, which SQLite would repeat for both arms of the view.
"""

TEXTS_KEPT = 1000

_NUMBER = attrgetter("number")
_TABLES = re.compile(r"\bt(\d+)\b")


class Overlay:
    """The uncommitted changes of a session's current transaction. Successive transactions reuse the object.

    Args:
        connection: The connection that owns the temporary tables.
    """

    def __init__(self, connection: apsw.Connection) -> None:
        self._sqlite = connection
        self._writes = UninterruptibleWrites(connection)
        self._tables = OverlayTables(connection, self._writes)
        self._unseen: dict[int, BufferedWrites] = {}
        self._encoded: dict[int, EncodedRows] = {}  # each table also has an empty entry in `_unseen`
        self._touched: dict[int, frozenset[int] | None] = {}
        self._shown: dict[int, OverlayView] = {}
        self._unused: dict[int, int] = {}  # empty overlay tables, and the number of reads through each
        self._altered: set[int] = set()  # tables whose temporary table has been adapted to DDL
        self.stored: Catalog | None = None
        self.shards: ShardedReads | None = None  # once the session has used a sharded table
        self._live = LiveColumns()
        self._versions = 0
        self._new = 0
        self._count = 0  # row changes since the transaction began, counting repeats
        self._is_changed = False
        self.lays_late = False
        """Whether large writes stay buffered until `lay_many` or a read, because the commit often comes first."""
        self.is_query_open = False
        """Whether a query is open on the connection, during which SQLite cannot drop tables."""

    @property
    def version(self) -> int:
        """The sequence number of the transaction's latest write, which a savepoint records to roll back to."""
        return self._versions

    def new_row(self) -> int:
        """Allocate a provisional, negative id for an inserted row."""
        self._new -= 1
        return self._new

    @property
    def count(self) -> int:
        """The number of row changes since the transaction began."""
        return self._count

    @property
    def has_few_rows(self) -> bool:
        """Whether the changes are few enough to process without delaying the event loop."""
        return self._count <= UNSEEN_MAX

    @property
    def tables(self) -> list[Table]:
        """The tables that the transaction has changed or created."""
        shown = {oid: shown.table for oid, shown in self._shown.items() if oid not in self._unused}
        return list((shown | {oid: unseen.table for oid, unseen in self._unseen.items()}).values())

    def has_written(self, table: int) -> bool:
        """Return whether the transaction has written rows of this table, even if they were rolled back since."""
        return table in self._touched

    def written_since(self, version: int) -> set[int]:
        """Return the tables that the transaction has changed or truncated after its write number `version`."""
        if version == self._versions:
            return set()
        found = set()
        for oid, unseen in self._unseen.items():
            if any(rows for _, rows in takewhile(lambda write: write[0] > version, reversed(unseen.writes))):
                found.add(oid)
        for oid in self._shown.keys() - self._unused.keys() - found:
            last = self._sqlite.execute(f"SELECT _made FROM x{oid} ORDER BY _n DESC LIMIT 1").get or 0
            if max(last, self._shown[oid].emptied) > version:
                found.add(oid)
        return found

    # --- visibility ---------------------------------------------------------------------------------------------

    def follow(self, stored: Catalog) -> None:
        """Adopt the committed catalog at the start of a statement.

        Empty SQLite tables are cached to hold future uncommitted rows. Drop those that no longer match their table's
        definition.
        """
        if self.shards is not None:
            self.shards.end_statement()
        if stored is not self.stored:
            self.stored = stored
            for oid in list(self._unused):
                if stored.find(oid) is not self._shown[oid].base:
                    self._drop(oid)

    def shown(self, oid: int) -> OverlayView | None:
        """Describe the view that merges a table with its uncommitted rows; None if the transaction uses none."""
        return None if oid in self._unused else self._shown.get(oid)

    def few_of(self, tables: frozenset[int]) -> Sequence[Changed] | None:
        """Return these tables' uncommitted rows, if they are few enough to pass to a query as parameters.

        Return None if there are too many, or if they were already copied to SQLite.
        """
        if not self._count:
            return ()
        found = []
        for oid in tables:
            if (oid in self._shown and oid not in self._unused) or oid in self._encoded:
                return None
            unseen = self._unseen.get(oid)
            if unseen is not None:
                if unseen.count > FEW_ROWS or unseen.is_shown_in_part or unseen.table is not unseen.base:
                    return None
                found.append((unseen.table, list(unseen.rows())))
        return found

    def see(self, text: str) -> None:
        """Copy uncommitted rows from Python to SQLite for the tables that a statement names, so that it sees them."""
        if not (self._unseen or self._unused):
            return
        for oid in tables_of(text):
            if oid in self._unseen:
                self._lay(oid)
            elif oid in self._unused and not self.is_query_open:
                is_harmful = " ORDER BY " in text or (" JOIN " in text and calls_volatile(text))
                self._unused[oid] += IN_VAIN_MAX + 1 if is_harmful else 1
                if self._unused[oid] > IN_VAIN_MAX:
                    self._drop(oid)

    def show(self, table: Table, base: Table | None) -> None:
        """Create or update the view that merges a table with its uncommitted rows, as after the transaction's DDL.

        `base` is the table's committed definition.
        """
        if table.oid in self._unseen:
            self._lay(table.oid)
        self._show(table, base)

    def _show(self, table: Table, base: Table | None) -> None:
        self._is_changed = True
        oid, known = table.oid, self._shown.get(table.oid)
        if known is None or self._unused.get(oid, 0) > IN_VAIN_MAX:
            if known is not None and known.table != table:
                self._drop(oid)
            # If this fails, as for lack of memory, the table counts as half dropped.
            self._shown[oid], self._unused[oid] = OverlayView(table, base), IN_VAIN_MAX + 1
            self._tables.create(table, types_of(table))
            self._view(self._shown[oid])
            del self._unused[oid]
            return
        self._unused.pop(oid, None)
        if known.table is not table and known.table != table:
            self._altered.add(oid)
            self._tables.fit(table)
            self._view(OverlayView(table, base, known.emptied))

    def _view(self, shown: OverlayView) -> None:
        oid = shown.table.oid
        self._writes.run(f"DROP VIEW IF EXISTS temp.t{oid}")
        if not isinstance(shown.base, ShardedTable):  # its virtual table reads the changes itself
            self._writes.run(create_view(shown))
        self._shown[oid] = shown

    def index(self, table: Table, oid: int, columns: Sequence[int]) -> None:
        """Index a table's uncommitted rows on the columns of an index or constraint, ahead of many lookups."""
        if table.oid in self._unseen:
            self._lay(table.oid)
        if table.oid in self._shown and table.oid not in self._unused:
            self._tables.index(table, oid, columns)

    def _drop(self, oid: int) -> None:
        self._writes.run(f"DROP VIEW IF EXISTS temp.t{oid}")
        self._tables.drop(oid)
        del self._shown[oid]
        self._unused.pop(oid, None)

    # --- changes ----------------------------------------------------------------------------------------------

    def write(
        self, table: Table, base: Table | None, rows: Sequence[ChangedRow], touched: frozenset[int] | None = None
    ) -> None:
        """Record changed rows as the transaction's next numbered write. No row may appear twice.

        Args:
            base: The committed definition; None if the table has none.
            touched: The columns that may have changed; None for any.
        """
        oid = table.oid
        self._tables.reserve()
        if oid in self._encoded:
            self._lay(oid)
        unseen = self._unseen.get(oid)
        if unseen is not None and (unseen.table is not table or unseen.count + len(rows) > UNSEEN_MAX):
            self._lay(oid)
            unseen = None
        if unseen is None:
            unseen = self._unseen[oid] = BufferedWrites(table, base)
        before = self._touched.get(oid, frozenset())
        self._touched[oid] = None if touched is None or before is None else before | touched
        self._versions += 1
        self._count += len(rows)
        unseen.add(self._versions, rows)
        if unseen.count > UNSEEN_MAX and not self.lays_late:
            self._lay(oid)

    def insert(self, table: Table, base: Table | None, rows: Sequence[Row], spill: Spill | None) -> range:
        """Record a batch of a COPY's rows as the next write, and return their provisional ids.

        Args:
            spill: The space for keeping them encoded; None if they are about to be read.
        """
        oid, numbers = table.oid, range(self._new - 1, self._new - 1 - len(rows), -1)
        self._tables.reserve()
        self._versions += 1
        if spill is not None and self.lays_late and oid not in self._unseen and self.shown(oid) is None:
            from query.execution.uncommitted.encoded_rows import EncodedRows

            self._encoded[oid], self._unseen[oid] = EncodedRows(table, spill), BufferedWrites(table, base)
        if spill is not None and self.is_encoded(oid):
            self._encoded[oid].add(self._versions, numbers, rows)
        else:
            self.show(table, base)
            self._tables.insert(table, self._versions, numbers, rows)
        self._touched[oid], self._new = None, numbers[-1]
        self._count += len(rows)
        return numbers

    def is_encoded(self, oid: int) -> bool:
        """Return whether all changes of a table are rows of the latest COPY that are encoded for the commit."""
        return oid in self._encoded and self.shown(oid) is None

    def lay_many(self) -> None:
        """Move uncommitted rows to private SQLite tables, for each table that has many, before another statement."""
        for oid in list(self._encoded):
            self._lay(oid)
        self._lay_long_lists()

    def _lay_long_lists(self) -> None:
        for oid in [oid for oid, unseen in self._unseen.items() if unseen.count > UNSEEN_MAX]:
            self._lay(oid)

    def spill(self, spill: Spill) -> None:
        """Move the changed rows to disk if they take much memory. No query may be open on the connection."""
        self._lay_long_lists()
        used = [shown.table for oid, shown in self._shown.items() if oid not in self._unused and oid in self._touched]
        self._tables.spill([table.oid for table in used if not isinstance(table, ShardedTable)], spill)

    def _lay(self, oid: int) -> None:
        """Move a table's uncommitted rows from Python objects to a private SQLite table, for queries to read."""
        unseen = self._unseen[oid]
        is_first = len(unseen.writes) == 1 and (oid not in self._shown or oid in self._unused)
        self._show(unseen.table, unseen.base)
        if oid in self._encoded:
            self._lay_encoded(self._encoded[oid])
        if unseen.is_shown_in_part and unseen.writes:
            self._tables.undo(oid, unseen.writes[0][0] - 1)
        unseen.is_shown_in_part = True
        for version, rows in unseen.writes:
            is_new = is_first or (len(rows) > FEW_ROWS and max(map(_NUMBER, rows)) < self._tables.lowest_number(oid))
            self._tables.write(unseen.table, version, rows, may_replace=not is_new)
        del self._unseen[oid]

    def _lay_encoded(self, encoded: EncodedRows) -> None:
        """Decode a COPY's rows into SQLite, in bounded memory. After an interrupt, the next call continues."""
        while encoded.batches:
            interrupts.check()
            batch = encoded.batches[0]
            self._tables.insert(encoded.table, batch.version, batch.numbers, batch.rows())
            encoded.drop_first()
            self._tables.spill([encoded.table.oid], encoded.spill)
        self._encoded.pop(encoded.table.oid).close()

    def empty(self, table: Table, base: Table | None) -> None:
        """Hide all of a table's current rows from the transaction, for TRUNCATE."""
        self.show(table, base)
        self._versions += 1
        self._writes.run(f"UPDATE x{table.oid} SET _over = ? WHERE _over IS NULL", (self._versions,))
        self._view(OverlayView(table, base, self._shown[table.oid].emptied or self._versions))

    def undo(self, version: int) -> None:
        """Roll back the transaction's writes after number `version`. The caller restores older table definitions."""
        if version == self._versions and not any(unseen.is_shown_in_part for unseen in self._unseen.values()):
            return
        for oid, encoded in list(self._encoded.items()):
            encoded.undo(version)
            if not encoded.batches:
                self._encoded.pop(oid).close()
        for oid, unseen in list(self._unseen.items()):
            unseen.undo(version)
            if not unseen.writes and not unseen.is_shown_in_part and oid not in self._encoded:
                del self._unseen[oid]
        for oid, shown in list(self._shown.items()):
            if oid not in self._unused:
                self._tables.undo(oid, version)
                if shown.emptied > version:
                    self._view(OverlayView(shown.table, shown.base))

    def let_go(self, oid: int) -> bool:
        """Stop tracking a table if the transaction has no uncommitted changes to it, and return whether it had none."""
        if oid in self._unseen or self._shown[oid].emptied or self._sqlite.execute(f"SELECT 1 FROM x{oid}").fetchone():
            return False
        self._drop(oid)
        return True

    def changes(self, catalog: Catalog) -> list[ChangedRows]:
        """Return the net changes of each table, for the commit."""
        if not (self._shown or self._encoded) and len(self._unseen) == 1:  # the usual case for an autocommit statement
            ((oid, only),) = self._unseen.items()
            one = for_the_store(only.table, catalog.entry_of(oid), only.rows(), self._live, self._touched.get(oid))
            return [] if one is None else [one]
        for oid in [oid for oid in self._unseen if oid in self._shown and oid not in self._unused]:
            self._lay(oid)
        found = []
        for oid, unseen in self._unseen.items():
            entry, touched, encoded = catalog.entry_of(oid), self._touched.get(oid), self._encoded.get(oid)
            found.append(for_the_store(unseen.table, entry, unseen.rows(), self._live, touched, new=encoded))
        for oid, shown in self._shown.items():
            if oid not in self._unused and oid not in self._unseen:
                is_large = not self.has_few_rows or self._tables.is_spilled(oid)
                new = InsertedRows(self._sqlite, shown.table) if is_large and catalog.find(oid) else None
                rows, emptied = current_rows(self._sqlite, shown.table, with_new=new is None), shown.emptied > 0
                entry, touched = catalog.entry_of(oid), self._touched.get(oid)
                found.append(for_the_store(shown.table, entry, rows, self._live, touched, emptied=emptied, new=new))
        return [each for each in found if each is not None]

    def rows_of(self, table: Table) -> Iterable[ChangedRow]:
        """Return the latest version of each row that the transaction has changed in this table."""
        if self.is_encoded(table.oid):
            return self._encoded[table.oid].changed_rows()
        if table.oid in self._unseen:
            if table.oid not in self._shown or table.oid in self._unused:
                return self._unseen[table.oid].rows()
            self._lay(table.oid)
        return current_rows(self._sqlite, table)

    def clear(self, kept: Mapping[int, Table], version: int) -> None:
        """Clear the session's store of uncommitted rows at the end of a transaction.

        Args:
            kept: The current definitions of the session's temporary tables, whose rows stay.
            version: Writes after this version are rolled back.
        """
        if kept:
            if version < self._versions:
                self.undo(version)
            for oid in [oid for oid in self._unseen if oid in kept]:
                self._lay(oid)
        if self.shards is not None:
            self.shards.end_transaction()
        while self._encoded:
            self._encoded.popitem()[1].close()
        self._unseen.clear()
        self._touched.clear()
        for oid in self._tables.release(kept):
            if oid in self._shown and oid not in kept:
                self._drop(oid)
        for oid, shown in list(self._shown.items()) if self._is_changed else ():
            if oid in kept:
                self._writes.run(f"DELETE FROM x{oid} WHERE _over IS NOT NULL OR _gone")
                if shown != (now := OverlayView(kept[oid], None)):
                    self._view(now)
            elif oid not in self._unused:
                if shown.table is shown.base and not shown.emptied and not self._is_unusual(oid):
                    self._writes.run(f"DELETE FROM x{oid}")
                    self._unused[oid] = 0
                else:
                    self._drop(oid)
        self._altered.clear()
        self._is_changed = False
        self._count = 0
        if not kept:
            self._versions = self._new = 0

    def _is_unusual(self, oid: int) -> bool:
        return oid in self._altered or self._tables.is_spilled(oid)

    # --- transfer between processes -----------------------------------------------------------------------------

    @property
    def has_only_rows(self) -> bool:
        """Whether the transaction's changes are just rows in memory: no table DDL, TRUNCATE or spill to disk."""
        if self._encoded or any(map(self._tables.is_spilled, self._shown)):
            return False
        return not self._altered and all(each.table == each.base and not each.emptied for each in self._shown.values())

    @property
    def extent(self) -> Extent:
        """A summary of how much the transaction has written, and to which columns, for a process that continues it."""
        touched = tuple((oid, None if columns is None else tuple(columns)) for oid, columns in self._touched.items())
        return Extent(self._versions, self._new, self._count, touched)

    def reach(self, extent: Extent) -> None:
        """Resume numbering the transaction's writes and new rows where another process that ran it left off.

        Also adopt that process's record of which columns were written.
        """
        self._versions, self._new, self._count = extent.version, extent.new, extent.count
        self._touched = {oid: None if columns is None else frozenset(columns) for oid, columns in extent.touched}

    def note_written(self, table: int) -> None:
        """Record that the transaction has written to a table, in a statement that was offloaded to another process."""
        self._touched.setdefault(table, frozenset())

    def rows_behind(self, version: int) -> Iterable[MovedRow]:
        """Return the rows that the transaction wrote after its first `version` writes, to send to another process.

        They are in write order per table, and include versions that it later overwrote. Rows on disk are read lazily.
        """
        for oid in [oid for oid, unseen in self._unseen.items() if unseen.is_shown_in_part or oid in self._encoded]:
            self._lay(oid)
        tables = [shown.table for oid, shown in self._shown.items() if oid not in self._unused]
        found: list[MovedRow] = []
        for oid, unseen in self._unseen.items():
            for made, rows in unseen.writes:
                found += [(oid, made, row.number, row.stamp, row.values) for row in rows if made > version]
        every = chain(*(rows_after(self._sqlite, table, version) for table in tables), found)
        return every if any(self._tables.is_spilled(table.oid) for table in tables) else list(every)

    def write_as(self, version: int, table: Table, rows: Sequence[ChangedRow]) -> None:
        """Replay a write that this transaction made in another process, under its original write number.

        After the last one, call `reach` to restore the transaction's counters.
        """
        self._versions = version - 1
        self.write(table, table, rows)


@lru_cache(TEXTS_KEPT)
def tables_of(text: str) -> frozenset[int]:
    """Return the oids of the tables that a SQLite statement names."""
    return frozenset(tables_named(text))


def tables_named(text: str) -> list[int]:
    """Return the oids of the tables that a SQLite statement names, once per occurrence."""
    return list(map(int, _TABLES.findall(text)))
