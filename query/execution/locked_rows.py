"""Rows that SELECT … FOR UPDATE, and its like, has locked for a transaction.

A function of the statement asks for each row as it is found. It cannot wait in the middle: if somebody else has the
row, the statement ends, and begins anew when he is through. Where another node keeps the locks the rows are only noted,
and asked for behind the statement. Locks may lapse, so the transaction's entry says what these rows were like, and is
refused if one of them has changed.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice

import apsw
import msgpack

from mesh.dataclass import dataclass
from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable, Table
from query.context import interrupts
from query.errors import SqlError
from query.execution.connection import Connection, Row
from query.execution.holders import Holder
from query.execution.locks import KEY_SHARE, SHARE, RowLocks
from query.execution.pieces import ChangedRows
from query.execution.rules import keyed_columns
from query.execution.short_reads import ShortReads
from query.execution.table_locks import WRITING
from query.shards.writing.prefetching import ID
from query.shards.writing.rechecks import stamp_query
from query.store.entries import RowsSeen, TableChanges
from query.types import Value

LOOKED_UP_MAX = 1000

SHARED_MAX = 1000
"""Rows of a transaction that its entry only looks at, in one step. Further ones are told as changed."""

KEY_BYTES_MAX = 256
"""A row with longer keys is known by its stamp."""

STAMP = (0,)
"""See `RowsSeen.columns`."""

NOWAIT, SKIP_LOCKED = "nowait", "skip locked"

Staying = tuple[tuple[int, ...], tuple[Value, ...]]
"""Columns of a row, and their values."""


class RowTaken(Exception):
    """A statement has to wait for another transaction, and to begin anew then."""

    def __init__(self, holder: Holder) -> None:
        super().__init__(holder)
        self.holder = holder


@dataclass(frozen=True, slots=True)
class Shared:
    """The rows that others may have locked, too."""

    seen: tuple[RowsSeen, ...]
    as_changes: tuple[TableChanges, ...]  # for a mesh that is not at `SHARING_LEVEL`


class LockedRows:
    """Those of one transaction.

    Args:
        locks: Of the process.
        holder: The transaction.
        now: What everybody else sees by now.
    """

    _before: list[tuple[int, int, int | None, Staying | None]] | None = None
    """From the first savepoint on: tables and rows, with what `_stamps` and `shared` had of them before a change."""

    since = 0
    """See `Reliance`."""

    def __init__(self, locks: RowLocks, holder: Holder, now: ShortReads) -> None:
        self._locks = locks
        self._now = now
        self._holder = holder
        self._stamps: dict[int, dict[int, int]] = {}
        """By table and row."""
        self.shared: dict[tuple[int, int], Staying] = {}
        """Those of them that are only shared: the columns that have to stay, and their values."""
        self._outdated: set[tuple[int, int, int]] = set()
        self._last: dict[tuple[int, int, int], int] = {}  # with the strengths
        self.wanted: dict[tuple[int, int, str], set[int]] = {}
        """What the statement has found, and the keeper is to be asked for: by table, strength and how it waits."""
        self.parents: set[int] = set()
        """Tables, `as_parent`, of which the statement has found a row FOR UPDATE that others may come to refer to."""
        self._skipped: set[tuple[int, int]] = set()
        self._fetched: dict[tuple[int, Value], Row] = {}  # see `fetch_keys`

    def __bool__(self) -> bool:
        """Whether there are any."""
        return bool(self._stamps)

    @property
    def tables(self) -> Iterable[int]:
        """That they are of."""
        return self._stamps

    @property
    def found(self) -> Iterable[tuple[int, int, int]]:
        """Table, number and stamp of each row that the statement under way has found."""
        return self._last

    def rely(self, sqlite: apsw.Connection) -> None:
        """What the transaction reads from now on may go by a lock: of these rows, a table, or a new reference."""
        if not self.since:
            self.since = sqlite.execute("SELECT max(entry) FROM store.changed").get

    def rely_since(self, since: int) -> None:
        """Another process says so."""
        self.since = min(self.since, since) or self.since or since

    def packed(self) -> bytes:
        """What they were like, for another process that goes on with the transaction."""
        packed: bytes = msgpack.packb((self._stamps, self.shared, self.since))
        return packed

    def take_over(self, packed: bytes) -> None:
        """Go by what was `packed` there."""
        self._stamps, self.shared, since = msgpack.unpackb(packed, use_list=False, strict_map_key=False)
        self.rely_since(since)

    def save(self) -> int:
        """SAVEPOINT."""
        if self._before is None:
            self._before = []
        return len(self._before)

    def roll_back_to(self, saved: int) -> None:
        """What was locked since may be changed by others again."""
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
        """It has found no row yet."""
        self._last.clear()
        self._fetched.clear()
        self.wanted.clear()
        self.parents.clear()

    def skip_none(self) -> None:
        """Another statement follows: what others had may be free by now."""
        self._skipped.clear()

    def pass_over(self, table: Table, rows: Iterable[int], wait: str) -> None:
        """The keeper says that others have these; raises as `take`."""
        if wait == NOWAIT:
            raise _not_obtained(table)
        self._skipped.update((table.oid, row) for row in rows)

    def take(self, table: Table, row: int, stamp: int, strength: int, wait: str) -> bool:
        """Lock a row that a statement has found; False: it is to be passed over.

        Args:
            strength: See `bind.locking.STRENGTHS`.
            wait: What happens if somebody else has it: "", `NOWAIT`, `SKIP_LOCKED`.

        Raises:
            RowTaken: Somebody else has it.
            SqlError: 55P03, the same with NOWAIT.
        """
        other = None
        if self._locks.keeper is None:
            # As a writer, which its commit makes it. NOWAIT and SKIP LOCKED speak of rows alone.
            says_so = self._locks.tables or strength == KEY_SHARE  # see `has_rows_of`
            if says_so and (other := self._locks.take_table(self._holder, table.oid, WRITING)):
                raise RowTaken(other)
            other = self._locks.take(self._holder, {table.oid: {row}}, strength)
            self._locks.lapse_if_elsewhere(self._holder)
        elif wait == SKIP_LOCKED and (table.oid, row) in self._skipped:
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
        raise RowTaken(other)

    def fetch_keys(self, connection: Connection, stored: Catalog) -> None:
        """Read the sharded rows that the statement has found FOR KEY SHARE, because `keep` cannot wait for a holder."""
        wanted: dict[int, list[Row]] = {}
        for (table, row, _), strength in self._last.items():
            if strength == KEY_SHARE and isinstance(stored.find(table), ShardedTable):
                wanted.setdefault(table, []).append((row,))
        for table, rows in wanted.items():
            columns = _key_columns(stored, table)
            for number, _, _, *values in connection.shards.lookup(table, ID, rows[:SHARED_MAX]):
                self._fetched[table, number] = (number, *(values[column - 1] for column in columns))

    def _keys_of(self, sqlite: apsw.Connection, stored: Catalog, table: int, row: int) -> Staying | None:
        """The columns of a row's keys, and their values; None: they are long, or gone."""
        columns = _key_columns(stored, table)
        listed = "".join(f", c{number}" for number in columns)
        text = f"SELECT _id{listed} FROM store.t{table} WHERE _id = ?"
        found = self._fetched.get((table, row)) or sqlite.execute(text, (row,)).fetchone()
        return (columns, found[1:]) if found and len(msgpack.packb(found)) <= KEY_BYTES_MAX else None

    def keep(self, sqlite: apsw.Connection, stored: Catalog, *, is_snapshot: bool) -> bool:
        """The statement has found all its rows; False: one has changed before it was locked, look again.

        Args:
            is_snapshot: The transaction would not see another state.

        Raises:
            SqlError: 40001, in such a transaction.
        """
        if is_snapshot:
            self.refuse_old(self._last)
        for table, row, stamp in () if is_snapshot else self._last:
            if sqlite.execute(stamp_query(stored, table), (row, stamp)).get != stamp:
                if (table, row, stamp) in self._outdated:  # it is as the transaction has changed it: no other comes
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
        """See that rows of a transaction that sees an old state are still as they were. If there are many, the last
        ones are left to the end of the transaction, which is told the same.

        Raises:
            SqlError: 40001.
        """
        for table, row, stamp in islice((each for each in found if each[1] > 0), LOOKED_UP_MAX):
            now = self._now.stamp(table, row, stamp)
            if now != stamp:
                what = "delete" if now is None else "update"
                raise SqlError("40001", f"could not serialize access due to concurrent {what}")

    def check(self, found: Iterable[tuple[int, int, int]]) -> None:
        """See that nobody at another node has changed rows that are found again: tables, numbers and stamps.

        Raises:
            SqlError: 40001.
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
        """Those that the transaction has not changed itself, as changes of nothing: the store looks whether they are
        still the same.

        Args:
            changes: All that the transaction has changed.
            shares: Without those `to_look_at`.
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

    def to_look_at(self, changes: Sequence[ChangedRows], catalog: Catalog) -> Shared | None:
        """Those that are `shared`, if any are, for an entry with these changes."""
        if not self.shared:
            return None
        own = {
            (each.table, row[0])
            for each in changes
            for row in (*each.updated, *each.deleted)
            if (each.table, row[0]) in self.shared
        }
        emptied = {each.table for each in changes if each.emptied}
        seen: dict[tuple[int, tuple[int, ...]], list[Sequence[Value]]] = {}
        stamps: dict[int, list[tuple[int, int]]] = {}
        for (table, row), (columns, values) in self.shared.items():
            if table not in emptied and catalog.find(table) is not None:
                seen.setdefault((table, columns), []).append((row, *values))
                if (table, row) not in own:
                    stamps.setdefault(table, []).append((row, self._stamps[table][row]))
        entry, pack = catalog.entry_of, msgpack.packb
        return Shared(
            tuple(RowsSeen(table, entry(table), columns, pack(rows)) for (table, columns), rows in seen.items()),
            tuple(TableChanges(table, entry(table), (), updated=pack(rows)) for table, rows in stamps.items()),
        )


def _key_columns(stored: Catalog, table: int) -> tuple[int, ...]:
    return tuple(sorted(keyed_columns(stored.table(table), stored)))


def _not_obtained(table: Table) -> SqlError:
    return SqlError("55P03", f'could not obtain lock on row in relation "{table.name}"')
