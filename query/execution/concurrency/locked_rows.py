"""Track the rows that a transaction locks with FOR UPDATE, FOR SHARE and their variants.

A SQLite callback locks each row as the query finds it. The callback cannot wait, so on a conflict the statement aborts
and restarts once the lock is released. If the lock manager is on another node, the rows are collected and requested
after the statement. Locks can be lost, so the commit entry records the rows' versions and is rejected if one has
changed.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice

import apsw
import msgpack

from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable, Table
from query.context import interrupts
from query.errors import SqlError
from query.execution.commit.chunks import ChangedRows
from query.execution.concurrency.holders import Holder
from query.execution.concurrency.locks import KEY_SHARE, SHARE, RowLocks
from query.execution.concurrency.table_locks import WRITING
from query.execution.connection import Connection, Row
from query.execution.fast_path.short_reads import ShortReads
from query.execution.writing.constraints import keyed_columns
from query.shards.writing.prefetching import ID
from query.shards.writing.rechecks import stamp_query
from query.store.entries import RowsSeen
from query.types import Value

LOOKED_UP_MAX = 1000

SHARED_MAX = 1000
"""Share-locked rows that a commit only verifies, in one step. Further ones are sent as no-op updates."""

KEY_BYTES_MAX = 256
"""A row locked FOR KEY SHARE whose keys are longer than this is verified by its version stamp instead."""

STAMP = (0,)
"""The column list that selects a row's version stamp, and so covers the whole row; see `RowsSeen.columns`."""

NOWAIT, SKIP_LOCKED = "nowait", "skip locked"

Staying = tuple[tuple[int, ...], tuple[Value, ...]]
"""The columns of a share-locked row that must not change, and their values."""


class RowLockConflict(Exception):
    """Aborts a statement that needs a lock held by another transaction. It waits and then restarts."""

    def __init__(self, holder: Holder) -> None:
        super().__init__(holder)
        self.holder = holder


class LockedRows:
    """The rows that one transaction has locked explicitly, and their versions for the commit.

    Args:
        locks: The process's lock table.
        holder: The transaction's lock state.
        now: Reads the latest committed state.
    """

    _before: list[tuple[int, int, int | None, Staying | None]] | None = None
    """Undo log, kept from the first savepoint on: table, row id, and the row's old `_stamps` and `shared` values."""

    since = 0
    """The log index from which the transaction's reads may depend on its locks, or 0; see `Reliance`."""

    def __init__(self, locks: RowLocks, holder: Holder, now: ShortReads) -> None:
        self._locks = locks
        self._now = now
        self._holder = holder
        self._stamps: dict[int, dict[int, int]] = {}
        """The version stamps of the locked rows, by table and row id."""
        self.shared: dict[tuple[int, int], Staying] = {}
        """For each row that is only share-locked: the columns that must not change, and their values."""
        self._outdated: set[tuple[int, int, int]] = set()
        self._last: dict[tuple[int, int, int], int] = {}  # lock strengths of the rows in `found`
        self.wanted: dict[tuple[int, int, str], set[int]] = {}
        """The row ids to request from the remote lock manager, by table, lock strength and wait policy."""
        self.parents: set[int] = set()
        """The foreign key targets (`as_parent`) in which the statement has found a row FOR UPDATE."""
        self.skipped: set[tuple[int, int]] = set()
        self._fetched: dict[tuple[int, Value], Row] = {}  # see `fetch_keys`

    def __bool__(self) -> bool:
        """Return whether any row is locked."""
        return bool(self._stamps)

    @property
    def tables(self) -> Iterable[int]:
        """The oids of the tables that have locked rows."""
        return self._stamps

    @property
    def found(self) -> Iterable[tuple[int, int, int]]:
        """The table, row id and version stamp of each row that the current statement has selected for locking."""
        return self._last

    def rely(self, sqlite: apsw.Connection) -> None:
        """Record the Raft index at which the transaction starts to rely on its locks. Later calls do nothing.

        The commit is refused if, after that index, a transaction committed with conflicting locks from another leader.
        """
        if not self.since:
            self.since = sqlite.execute("SELECT max(entry) FROM store.changed").get

    def rely_since(self, since: int) -> None:
        """Record that the transaction has relied on its locks since this Raft index, unless an earlier one is known.

        The index comes from another process that ran part of the transaction.
        """
        self.since = min(self.since, since) or self.since or since

    def packed(self) -> bytes:
        """Serialize the locked rows' versions for another process that continues the transaction."""
        packed: bytes = msgpack.packb((self._stamps, self.shared, self.since))
        return packed

    def take_over(self, packed: bytes) -> None:
        """Load the locked rows' versions from the process that has run this transaction so far."""
        self._stamps, self.shared, since = msgpack.unpackb(packed, use_list=False, strict_map_key=False)
        self.rely_since(since)

    def save(self) -> int:
        """Start a savepoint, and return the position to pass to `roll_back_to`."""
        if self._before is None:
            self._before = []
        return len(self._before)

    def roll_back_to(self, saved: int) -> None:
        """Forget the rows locked since a savepoint, so that the commit no longer verifies them."""
        while self._before and len(self._before) > saved:
            table, row, stamp, staying = self._before.pop()
            if stamp is not None:
                self._stamps[table][row] = stamp
            elif len(self._stamps[table]) > 1:
                del self._stamps[table][row]
            else:
                del self._stamps[table]
            if staying is None:
                self.shared.pop((table, row), None)
            else:
                self.shared[table, row] = staying

    def begin_statement(self) -> None:
        """Clear the rows that the previous statement, or its previous attempt, selected for locking."""
        self._last.clear()
        self._fetched.clear()
        self.wanted.clear()
        self.parents.clear()

    def skip_none(self) -> None:
        """Forget the rows that SKIP LOCKED skipped, because they may be free for the next statement."""
        self.skipped.clear()

    def pass_over(self, table: Table, rows: Iterable[int], wait: str) -> None:
        """Handle rows that the lock manager reports as locked: raise 55P03 for NOWAIT, or else skip them."""
        if wait == NOWAIT:
            raise _not_obtained(table)
        self.skipped.update((table.oid, row) for row in rows)

    def take(self, table: Table, row: int, stamp: int, strength: int, wait: str) -> bool:
        """Lock a row that a FOR UPDATE or FOR SHARE query has found. Return False if SKIP LOCKED skips it.

        Args:
            strength: See `query.bind.locking.STRENGTHS`.
            wait: The wait policy: "", `NOWAIT` or `SKIP_LOCKED`.

        Raises:
            RowLockConflict: Another transaction holds a conflicting lock.
            SqlError: 55P03, the same with NOWAIT.
        """
        other = None
        if self._locks.keeper is None:
            # Lock the table as a writer, which the commit will be. NOWAIT and SKIP LOCKED apply only to rows.
            says_so = self._locks.tables or strength == KEY_SHARE  # see `has_rows_of`
            if says_so and (other := self._locks.take_table(self._holder, table.oid, WRITING)):
                raise RowLockConflict(other)
            other = self._locks.take(self._holder, {table.oid: {row}}, strength)
            self._locks.lapse_if_elsewhere(self._holder)
        elif wait == SKIP_LOCKED and (table.oid, row) in self.skipped:
            return False
        else:
            self.wanted.setdefault((table.oid, strength, wait), set()).add(row)
        if other is None:
            self._last[table.oid, row, stamp] = max(strength, self._last.get((table.oid, row, stamp), strength))
            return True
        if wait == SKIP_LOCKED:
            return False
        if wait == NOWAIT:
            raise _not_obtained(table)
        raise RowLockConflict(other)

    def fetch_keys(self, connection: Connection, stored: Catalog) -> None:
        """Fetch from the shards the key values of rows locked FOR KEY SHARE, which the commit will verify.

        The later step that records them (`keep`) cannot wait for other nodes.
        """
        wanted: dict[int, list[Row]] = {}
        for (table, row, _), strength in self._last.items():
            if strength == KEY_SHARE and isinstance(stored.find(table), ShardedTable):
                wanted.setdefault(table, []).append((row,))
        for table, rows in wanted.items():
            columns = _key_columns(stored, table)
            for number, _, _, *values in connection.shards.lookup(table, ID, rows[:SHARED_MAX]):
                self._fetched[table, number] = (number, *(values[column - 1] for column in columns))

    def _keys_of(self, sqlite: apsw.Connection, stored: Catalog, table: int, row: int) -> Staying | None:
        """Return the key columns and values of a row locked FOR KEY SHARE, for the commit to verify.

        Return None if the values are too long or the row is deleted.
        """
        columns = _key_columns(stored, table)
        listed = "".join(f", c{number}" for number in columns)
        text = f"SELECT _id{listed} FROM store.t{table} WHERE _id = ?"
        found = self._fetched.get((table, row)) or sqlite.execute(text, (row,)).fetchone()
        return (columns, found[1:]) if found and len(msgpack.packb(found)) <= KEY_BYTES_MAX else None

    def keep(self, sqlite: apsw.Connection, stored: Catalog, *, is_snapshot: bool) -> bool:
        """Record the statement's locked rows. Return False, for a restart, if one changed before it was locked.

        Args:
            is_snapshot: The transaction has a fixed snapshot, so a restart would not help.

        Raises:
            SqlError: 40001 if a row has changed and a restart would not help.
        """
        if is_snapshot:
            self.refuse_old(self._last)
        for table, row, stamp in () if is_snapshot else self._last:
            if sqlite.execute(stamp_query(stored, table), (row, stamp)).get != stamp:
                if (table, row, stamp) in self._outdated:  # the transaction's own stale copy: a restart won't help
                    raise SqlError("40001", "could not serialize access due to concurrent update")
                self._outdated.add((table, row, stamp))
                return False
        self.check(self._last)
        for (table, row, stamp), strength in self._last.items():
            self.rely(sqlite)
            stamps = self._stamps.setdefault(table, {})
            was = stamps.get(row), self.shared.get((table, row))
            if strength > SHARE:
                self.shared.pop((table, row), None)
            elif row not in stamps and len(self.shared) < SHARED_MAX:
                keys = self._keys_of(sqlite, stored, table, row) if strength == KEY_SHARE else None
                self.shared[table, row] = keys or (STAMP, (stamp,))
            elif strength == SHARE and (table, row) in self.shared:
                self.shared[table, row] = STAMP, (stamp,)
            stamps[row] = stamp
            if self._before is not None and was != (stamp, self.shared.get((table, row))):
                self._before.append((table, row, *was))
        self._last.clear()
        return True

    def refuse_old(self, found: Iterable[tuple[int, int, int]]) -> None:
        """Raise 40001 if rows read in the transaction's snapshot have since been changed or deleted.

        Rows beyond `LOOKED_UP_MAX` are left to the commit, which raises the same error.
        """
        for table, row, stamp in islice((each for each in found if each[1] > 0), LOOKED_UP_MAX):
            now = self._now.stamp(table, row, stamp)
            if now != stamp:
                what = "delete" if now is None else "update"
                raise SqlError("40001", f"could not serialize access due to concurrent {what}")

    def check(self, found: Iterable[tuple[int, int, int]]) -> None:
        """Raise 40001 if another node has changed a row that this transaction locked earlier.

        Args:
            found: The table, row id and version stamp of each row just read.
        """
        for table, row, stamp in interrupts.checked(found if self._stamps else ()):
            if (
                self._stamps.get(table, {}).get(row, stamp) != stamp
                and self.shared.get((table, row), (STAMP,))[0] == STAMP
            ):
                raise SqlError("40001", "could not serialize access due to concurrent update")

    def unchanged(
        self, changes: Sequence[ChangedRows], catalog: Catalog, *, shares: bool = False
    ) -> Iterable[ChangedRows]:
        """Yield the locked but unmodified rows as no-op updates, so that the commit verifies their versions.

        Args:
            changes: All changes of the transaction.
            shares: Omit share-locked rows, which `to_look_at` returns.
        """
        emptied = {each.table for each in changes if each.emptied}
        for table, stamps in self._stamps.items():
            if table in emptied or catalog.find(table) is None:
                continue
            own = {row[0] for each in changes if each.table == table for row in (*each.updated, *each.deleted)}
            rows = [
                (row, stamp)
                for row, stamp in stamps.items()
                if row not in own and not (shares and (table, row) in self.shared)
            ]
            if rows:
                yield ChangedRows(table, catalog.entry_of(table), (), updated=rows)

    def to_look_at(self, changes: Sequence[ChangedRows], catalog: Catalog) -> tuple[RowsSeen, ...]:
        """Return the rows locked FOR SHARE or FOR KEY SHARE, which must be unchanged at commit."""
        if not self.shared:
            return ()
        emptied = {each.table for each in changes if each.emptied}
        seen: dict[tuple[int, tuple[int, ...]], list[Sequence[Value]]] = {}
        for (table, row), (columns, values) in self.shared.items():
            if table not in emptied and catalog.find(table) is not None:
                seen.setdefault((table, columns), []).append((row, *values))
        entry, pack = catalog.entry_of, msgpack.packb
        return tuple(RowsSeen(table, entry(table), columns, pack(rows)) for (table, columns), rows in seen.items())


def _key_columns(stored: Catalog, table: int) -> tuple[int, ...]:
    return tuple(sorted(keyed_columns(stored.table(table), stored)))


def _not_obtained(table: Table) -> SqlError:
    return SqlError("55P03", f'could not obtain lock on row in relation "{table.name}"')
