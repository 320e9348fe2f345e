"""Check unique and foreign key constraints within a transaction.

A statement gets its violation immediately. The Raft state machine checks again at commit, against concurrent changes.
It cannot do so for temporary tables, NOT VALID foreign keys (`query.store.references`) or sharded tables, most of whose
rows it lacks. Their deferred checks are recorded, and run here before the commit.

Source: PostgreSQL 15, section 5.4; `ri_triggers.c`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from hashlib import blake2b
from itertools import chain

import apsw

from mesh.dataclass import dataclass
from query.catalog.catalog import PG_TEMP, Catalog
from query.catalog.definitions import Column, ForeignKey, Key, ShardedTable, Table
from query.catalog.padded_references import refuse_padded
from query.context import interrupts
from query.emit.changes import EmittedChange, EmittedConflict
from query.errors import SqlError
from query.execution.concurrency.holders import Scope, as_parent
from query.execution.concurrency.locks import KEY_SHARE, NO_LOCK, UPDATE
from query.execution.connection import Connection
from query.execution.fast_path.short_reads import ShortReads
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.uncommitted.overlay import Overlay
from query.execution.writing.copied_keys import LOCKED_ROWS_MAX, are_free, row_ids
from query.execution.writing.deferred_constraints import DeferredConstraints
from query.execution.writing.error_details import shown_key
from query.shards.writing.new_keys import free_keys
from query.shards.writing.prefetching import ID, prefetch
from query.store.columns import case_folded, compared, named
from query.triggers.firing_state import is_replica
from query.types import Value

Row = tuple[Value, ...]

CASCADES = frozenset("cnd")
NO_ACTION, RESTRICT = "a", "r"
DISABLED = "disabled"
"""Replaces the action of a foreign key that is disabled: no row is changed, and the commit checks the references."""

TABLES_KEPT = 256

WORTH_AN_INDEX = 50
"""The number of lookups from which it pays to index the transaction's uncommitted rows."""


@dataclass(frozen=True, slots=True)
class IncomingForeignKey:
    """A foreign key and its referencing table."""

    table: Table
    key: ForeignKey


def references_to(catalog: Catalog, table: Table) -> Sequence[IncomingForeignKey]:
    """Return the foreign keys that reference a table, oldest first."""
    if not catalog.is_referred_to(table.oid):
        return []
    return _references_to(catalog, table.oid)


@lru_cache(TABLES_KEPT)
def _references_to(catalog: Catalog, oid: int) -> Sequence[IncomingForeignKey]:
    tables = (each for each in catalog.everything(catalog.database_of(catalog.table(oid))) if isinstance(each, Table))
    found = (IncomingForeignKey(each, key) for each in tables for key in each.foreign_keys if key.target == oid)
    return sorted(found, key=lambda referred: referred.key.oid)


def is_plain(written: EmittedChange, table: Table, catalog: Catalog) -> bool:
    """Return whether a write is plain, meaning that its unique and foreign key checks can all wait until commit."""
    if written.conflict is not None:
        return False
    if written.kind == "insert":
        return True
    keys = (referred.key for referred in references_to(catalog, table))
    if written.kind == "delete":
        return not any(key.on_delete in CASCADES for key in keys)
    # RESTRICT does not qualify either: the store accepts it if another row ends up with the key.
    return all(key.on_update == NO_ACTION or written.changed.isdisjoint(key.target_columns) for key in keys)


def scope_of(written: EmittedChange, table: Table, catalog: Catalog) -> Scope:
    """Return the ids of the tables and keys that a plain INSERT would lock, or () for any other statement.

    A node that has cached a lock on all of them can run the INSERT without contacting the leader.
    """
    if written.kind != "insert" or written.conflict is not None:
        return ()
    referred = (_referred_key(catalog.table(key.target), key) for key in table.foreign_keys)
    return table.oid, *unique_keys(table, catalog), *referred, *parents_of(written, table)


def parents_of(written: EmittedChange, table: Table) -> Scope:
    """Return the parent tables whose rows a write may newly reference by foreign key, as lock ids (negated oids)."""
    keys = (key for key in table.foreign_keys if written.kind == "insert" or written.changed.intersection(key.columns))
    return tuple(as_parent(key.target) for key in keys)


def unique_keys(table: Table, catalog: Catalog) -> dict[int, tuple[int, ...]]:
    """Return the columns of each unique constraint and unique index of a table, by its oid."""
    indexes = (index for index in catalog.indexes(table.oid) if index.unique)
    found = {key.oid: key.columns for key in table.keys}
    return found | {index.oid: tuple(part.column for part in index.parts if part.column) for index in indexes}


def keyed_columns(table: Table, catalog: Catalog) -> set[int]:
    """Return the columns that belong to any unique constraint or unique index of a table."""
    return set().union(*unique_keys(table, catalog).values())


class ConstraintChecker:
    """Checks unique and foreign keys against the rows that one transaction sees, and collects the locks needed.

    Args:
        connection: The connection that has the transaction's overlay.
        catalog: The transaction's catalog.
        overlay: The transaction's uncommitted changes.
        timing: Its SET CONSTRAINTS state.
        newest: Reads the latest committed state, if the transaction has a fixed snapshot.
    """

    def __init__(
        self,
        connection: Connection,
        catalog: Catalog,
        overlay: Overlay,
        timing: DeferredConstraints,
        newest: ShortReads | None,
    ) -> None:
        self._connection = connection
        self._catalog = catalog
        self._overlay = overlay
        self._timing = timing
        self._newest = newest
        self.keys: dict[int, dict[int, set[int]]] = {}
        """The key values and rows that the statement has to lock for these checks; see `Keys`."""

    def _note(self, key: int, values: Row) -> None:
        if self._timing.ahead is None or self._overlay.count <= LOCKED_ROWS_MAX:  # `ahead` is set during a COPY
            self.keys.setdefault(UPDATE, {}).setdefault(key, set()).add(hash(tuple(map(_as_number, values))))

    def note_copied(self, key: int, values: Sequence[Row]) -> None:
        """Record the values to lock of a unique key, for the rows that a COPY has just written."""
        locked = values[: max(0, LOCKED_ROWS_MAX - self._overlay.count + len(values))]
        if set(map(type, chain.from_iterable(locked))) != {int}:
            locked = [tuple(map(_as_number, each)) for each in locked]
        if locked:
            self.keys.setdefault(UPDATE, {}).setdefault(key, set()).update(map(hash, locked))

    def note_row(self, strength: int, table: Table, row: int) -> None:
        """Record that the statement must lock a committed row that it relies on but does not change."""
        if row > 0:
            self.keys.setdefault(strength, {}).setdefault(table.oid, set()).add(row)

    def note_removal(self, table: Table, row: int) -> None:
        """Make concurrent inserts wait for this DELETE or UPDATE if they need a unique key value that it may free.

        Inserts look for conflicting rows before their commit only while some key value is locked. So this records a
        dummy key lock, using the row id as a value that no other transaction requests.
        """
        if key := next(iter(unique_keys(table, self._catalog)), 0):
            self.keys.setdefault(UPDATE, {}).setdefault(key, set()).add(row)

    def match(self, table: Table, numbers: Sequence[int], equals: str = "=") -> str:
        """Return a SQL condition that compares each of these columns with a parameter."""
        return matching_on(self._connection, table, numbers, equals)

    # --- unique keys ------------------------------------------------------------------------------------------

    def check_unique(
        self,
        table: Table,
        rows: Sequence[ChangedRow],
        touched: frozenset[int] | None,
        conflict: EmittedConflict | None = None,
    ) -> None:
        """Check that the rows just written violate no unique constraint.

        Args:
            touched: The columns that may have changed; None for any.
            conflict: The statement's ON CONFLICT clause, which has already looked for duplicates.

        Raises:
            SqlError: 23505; or 40001 for a duplicate that the transaction's snapshot must not see.
        """
        live = places_of(table)
        for oid, name, numbers, where in self._unique(table, rows):
            if conflict is not None:
                self._timing.found_free.add(name)
            if touched is not None and touched.isdisjoint(numbers) and not where:
                continue
            if len(rows) >= WORTH_AN_INDEX:
                self._overlay.index(table, oid, numbers)
            columns = [table.columns[number - 1] for number in numbers]
            if isinstance(table, ShardedTable) and not (where or conflict or self._newest):
                free = free_keys(self._connection, table, numbers, rows, are_all=self._overlay.count == len(rows))
                if free is not None:
                    for each in interrupts.checked(free):
                        self._note(oid, case_folded(columns, each))
                    continue
            partly = f" AND ({where})" if where else ""
            match = self.match(table, numbers) + partly
            text = f"SELECT _id FROM t{table.oid} WHERE {match} AND _id <> ?{len(columns) + 1}"
            prefetch(self._connection, table, numbers, values_in(table, numbers, rows))
            if self._timing.ahead is not None and not (where or self._newest or isinstance(table, ShardedTable)):
                places = [live[number] for number in numbers]
                if are_free(self._connection, text, places, rows, partial(self.note_copied, oid)):
                    continue
            for row in interrupts.checked(rows):
                if row.values is None:
                    continue
                key = [row.values[live[number]] for number in numbers]
                if None in key or (where and not self._holds(table, row, where)):
                    continue
                self._note(oid, case_folded(columns, key))
                is_taken = self._is_taken(table, numbers, partly, key)
                if is_taken and (conflict is not None or table.oid in self._timing.read):
                    raise SqlError("40001", "could not serialize access due to concurrent update")
                if there := self._connection.execute(text, (*key, row.number)).fetchone():
                    self.note_row(NO_LOCK, table, there[0])
                if is_taken or there:
                    raise self._duplicate(table, name, columns, key)

    def _duplicate(self, table: Table, name: str, columns: Sequence[Column], key: Sequence[Value]) -> SqlError:
        what = f'duplicate key value violates unique constraint "{name}"'
        detail = f"Key {shown_key(columns, key)} already exists."
        return SqlError("23505", what, detail=detail, fields={"n": name, "t": table.name})

    def _holds(self, table: Table, row: ChangedRow, condition: str) -> bool:
        text = f"SELECT 1 FROM t{table.oid} WHERE _id = ? AND ({condition})"  # the condition is generated SQL
        return self._connection.execute(text, (row.number,)).fetchone() is not None

    def _is_taken(self, table: Table, numbers: tuple[int, ...], partly: str, key: Sequence[Value]) -> bool:
        """Return whether a row with this key was committed after the transaction's snapshot."""
        if self._newest is None:
            return False
        row = self._newest.row_with(table.oid, matching(named(table, numbers)) + partly, key)
        if row is None:
            return False
        rows, match = self._connection.committed(table.oid), self.match(table, numbers) + partly
        before = f"SELECT 1 FROM {rows} WHERE {match} AND +_id = ?{len(key) + 1}"  # row ids can be reused
        return self._connection.sqlite.execute(before, (*key, row)).fetchone() is None

    def _unique(self, table: Table, rows: Sequence[ChangedRow]) -> Iterator[tuple[int, str, tuple[int, ...], str]]:
        """Yield the oid, name, columns and predicate of each unique key to check now, and record the deferred ones."""
        for key in table.keys:
            if self._timing.is_deferred(key):
                self._put_off(table, key, values_in(table, key.columns, rows))
            else:
                yield key.oid, key.name, key.columns, ""
        for index in self._catalog.indexes(table.oid):
            numbers = tuple(part.column for part in index.parts)
            if index.unique and all(numbers) and (index.stored_where or not index.where):
                yield index.oid, index.name, numbers, index.stored_where

    # --- references -------------------------------------------------------------------------------------------

    def are_disabled(self, table: Table) -> bool:
        """Return whether a table's foreign key triggers are disabled. Unlike in PostgreSQL, the commit still checks."""
        return self._catalog.disabled_references(table.oid) is not None or is_replica(self._connection.moment)

    def keys_before(self, table: Table, rows: Sequence[ChangedRow]) -> dict[int, Row]:
        """Return the old values of rows by row id, if foreign keys need them. Call this before writing the rows."""
        may_move = table.foreign_keys and any(row.values is not None for row in rows)
        if not self._catalog.is_referred_to(table.oid) and not may_move:
            return {}
        columns = ", ".join(f"c{column.number}" for column in table.columns)
        text = f"SELECT {columns} FROM t{table.oid} WHERE _id = ?"  # contains no client text
        prefetch(self._connection, table, ID, ((row.number,) for row in rows if row.number > 0))
        found = ((row.number, self._connection.execute(text, (row.number,)).fetchone()) for row in rows)
        return {number: values for number, values in found if values is not None}

    def note_left(self, key: ForeignKey, was: Row) -> None:
        """Add a deleted or changed key value to the statement's locks, because other transactions may reference it."""
        target = self._catalog.table(key.target)
        self._note(_referred_key(target, key), case_folded(named(target, key.target_columns), was))

    def referring(self, referred: IncomingForeignKey, key: Row) -> list[tuple[int, int]]:
        """Return the row id and version stamp of each row that references this key."""
        match = self.match(referred.table, referred.key.columns, "IS")
        text = f"SELECT _id, _stamp FROM t{referred.table.oid} WHERE {match}"  # contains no client text
        return list(self._connection.execute(text, key))

    def refuse_unseen(self, referred: IncomingForeignKey, key: Row) -> None:
        """Raise 40001 if a row written after the snapshot references this key, because a cascade would miss it."""
        if self._newest is None:
            return
        oid, match = referred.table.oid, matching(named(referred.table, referred.key.columns))
        since = f"{match} AND _stamp > ?{len(key) + 1}"
        if self._newest.row_with(oid, since, (*key, self._connection.changed_by(oid))) is not None:
            raise SqlError("40001", "could not serialize access due to concurrent update")

    def check_left(self, referred: IncomingForeignKey, was: Row, action: str) -> None:
        """Raise 23503 if rows still reference a removed key value, unless the check is deferred."""
        key, table = referred.key, self._catalog.table(referred.key.target)
        if action == DISABLED:  # the store would take a missing cascade for a race
            self._timing.put_off.setdefault((key.oid, True), {}).setdefault(was, self._overlay.version)
            return
        if action == NO_ACTION and self._timing.is_deferred(key):
            self._put_off(referred.table, key, [was], is_left=True)
            return
        is_replaced = action != RESTRICT and self._row_with(table, key.target_columns, was)
        if not is_replaced and (row := self._row_with(referred.table, key.columns, was)):
            self.note_row(NO_LOCK, referred.table, row)
            raise _still_referred(table, referred, was)

    def check_targets(self, table: Table, rows: Sequence[ChangedRow], before: Mapping[int, Row]) -> None:
        """Raise 23503 if these rows reference a missing key. `before` has their old values, from `keys_before`."""
        for key in table.foreign_keys:
            old = before if key.oid in table.not_valid else {row: was for row, was in before.items() if row > 0}
            new = moved(table, key.columns, rows, old) if old else rows
            self.check_references(table, key, values_in(table, key.columns, new))

    def check_references(self, table: Table, key: ForeignKey, written: Iterable[Row]) -> None:
        """Raise 23503 if one of a foreign key's new values is missing in the parent, unless the check is deferred."""
        keys, target = dict.fromkeys(written), self._catalog.table(key.target)
        if self._timing.is_deferred(key) or self.are_disabled(table):
            self._put_off(table, key, keys)
            if any(None not in values for values in keys) and self._catalog.schema_of(table).name != PG_TEMP:
                self._timing.referring.setdefault(key.oid, self._overlay.version)
            return
        prefetch(self._connection, target, key.target_columns, keys)
        if len(keys) >= WORTH_AN_INDEX and not (self._newest or isinstance(target, ShardedTable)):
            lookup = f"SELECT _id FROM t{target.oid} WHERE {self.match(target, key.target_columns)}"
            rows = row_ids(self._connection, lookup, keys)
            if committed := {row for row in rows if row is not None and row > 0}:
                self.keys.setdefault(KEY_SHARE, {}).setdefault(target.oid, set()).update(committed)
            keys = {values: None for values, row in zip(keys, rows, strict=True) if row is None}
        for values in keys:
            self._check_target(table, key, values)

    def _check_target(self, table: Table, key: ForeignKey, values: Row) -> None:
        if None not in values:
            self.check_reference(table, key, values)
        elif key.match == "f" and any(value is not None for value in values):
            what = f'insert or update on table "{table.name}" violates foreign key constraint "{key.name}"'
            detail = "MATCH FULL does not allow mixing of null and nonnull key values."
            raise SqlError("23503", what, detail=detail, fields={"n": key.name, "t": table.name})

    def check_reference(self, table: Table, key: ForeignKey, values: Row) -> None:
        """Raise 23503 unless the referenced row exists, or may still arrive later in the same COPY."""
        target = self._catalog.table(key.target)
        if row := self._row_with(target, key.target_columns, values):
            self._refuse_gone(target, key, values)
            self.note_row(KEY_SHARE, target, row)
            return
        if self._timing.ahead is not None and key.target == table.oid:
            self._timing.ahead.append((key, values))
            return
        raise not_present(table, key, target, values)

    def _refuse_gone(self, target: Table, key: ForeignKey, values: Row) -> None:
        """Raise 40001 if the referenced key exists in the snapshot but has since been removed."""
        if self._newest is None:
            return
        match = matching(named(target, key.target_columns))
        if self._newest.row_with(target.oid, match, values) is None:
            rows, own_match = self._connection.committed(target.oid), self.match(target, key.target_columns)
            with suppress(apsw.SQLError):  # the transaction has created the table or column
                text = f"SELECT _id, _stamp FROM {rows} WHERE {own_match} LIMIT 1"
                was = self._connection.sqlite.execute(text, values).get
                if was and self._newest.has_lost_key(target.oid, was[0], was[1], match, values):
                    raise SqlError("40001", "could not serialize access due to concurrent update")

    def _row_with(self, table: Table, numbers: Sequence[int], values: Row) -> int:
        """Return the id of a row with these values in these columns, or 0 if there is none."""
        text = f"SELECT _id FROM t{table.oid} WHERE {self.match(table, numbers)}"  # contains no client text
        found = self._connection.execute(text, values).fetchone()
        return 0 if found is None else int(found[0])

    # --- deferred checks that the store cannot make -----------------------------------------------------------

    def _put_off(self, table: Table, key: Key | ForeignKey, values: Iterable[Row], *, is_left: bool = False) -> None:
        # New references need nothing here: `query.execution.writing.deferred_references` finds their rows, and the
        # commit has the images.
        is_sharded = isinstance(table, ShardedTable) and (is_left or isinstance(key, Key))
        if is_sharded or self._catalog.schema_of(table).name == PG_TEMP or key.oid in table.not_valid:
            noted = self._timing.put_off.setdefault((key.oid, is_left), {})
            for each in values:
                noted.setdefault(each, self._overlay.version)

    def check_put_off(self) -> None:
        """Run the postponed checks of deferred constraints that are now due, skipping dropped rows and constraints.

        Raises:
            SqlError: 23503, 23505.
        """
        for (oid, is_left), noted in self._timing.put_off.items():
            if (table := self._catalog.owner_of(oid)) is None:
                continue
            keys: list[Key | ForeignKey] = [*table.keys, *table.foreign_keys]
            key = next(each for each in keys if each.oid == oid)
            if self._timing.is_deferred(key):
                continue
            if len(noted) >= WORTH_AN_INDEX:
                self._overlay.index(table, oid, key.columns)
            prefetch(self._connection, table, key.columns, noted)
            if isinstance(key, ForeignKey):
                prefetch(self._connection, self._catalog.table(key.target), key.target_columns, noted)
            for values in noted:
                if isinstance(key, Key):
                    self._check_once(table, key, values)
                elif is_left:
                    self.check_left(IncomingForeignKey(table, key), values, NO_ACTION)
                elif self.referring(IncomingForeignKey(table, key), values):
                    self._check_target(table, key, values)

    def _check_once(self, table: Table, key: Key, values: Row) -> None:
        columns = named(table, key.columns)
        text = f"SELECT 1 FROM t{table.oid} WHERE {self.match(table, key.columns)} LIMIT 1 OFFSET 1"
        if self._connection.execute(text, values).fetchone():
            raise self._duplicate(table, key.name, columns, values)


def _referred_key(target: Table, reference: ForeignKey) -> int:
    """Return the oid that identifies locks on a foreign key's referenced values: the parent's unique constraint.

    If the parent has only a unique index, use the foreign key's oid, because the table's oid identifies row locks.
    """
    return next((key.oid for key in target.keys if key.columns == reference.target_columns), reference.oid)


def places_of(table: Table) -> dict[int, int]:
    """Map each column number to its position among a changed row's values."""
    live = [column for column in table.columns if not column.dropped]
    return {column.number: place for place, column in enumerate(live)}


def values_in(table: Table, columns: Sequence[int], rows: Iterable[ChangedRow]) -> Iterator[Row]:
    """Yield the values of these columns in each row that is not deleted."""
    places = places_of(table)
    for row in interrupts.checked(rows):
        if row.values is not None:
            yield tuple(row.values[places[number]] for number in columns)


def moved(
    table: Table, columns: Collection[int], rows: Sequence[ChangedRow], before: Mapping[int, Row]
) -> list[ChangedRow]:
    """Return the rows that were inserted or deleted, or whose values in these columns changed."""
    places = places_of(table)

    def stays(old: Row | None, new: Row | None) -> bool:
        return old is not None and new is not None and all(old[each - 1] == new[places[each]] for each in columns)

    return [row for row in interrupts.checked(rows) if not stays(before.get(row.number), row.values)]


def matching(columns: Sequence[Column], equals: str = "=") -> str:
    """Return a SQL condition that compares the nth column with the nth parameter."""
    there = (compared(column, f"c{column.number}") for column in columns)
    wanted = (compared(column, f"?{place}") for place, column in enumerate(columns, 1))
    return " AND ".join(f"{one} {equals} {other}" for one, other in zip(there, wanted, strict=True))


def matching_on(connection: Connection, table: Table, numbers: Sequence[int], equals: str = "=") -> str:
    """Return a SQL condition that compares columns with parameters, in a form that can be pushed down to shards."""
    columns = named(table, tuple(numbers))
    there = (connection.compared(table.oid, column) for column in columns)
    wanted = (compared(column, f"?{place}") for place, column in enumerate(columns, 1))
    return " AND ".join(f"{one} {equals} {other}" for one, other in zip(there, wanted, strict=True))


def not_present(table: Table, key: ForeignKey, target: Table, values: Row) -> SqlError:
    """Return the 23503 error for a row that references a missing key."""
    refuse_padded(table, key, target, values)
    what = f'insert or update on table "{table.name}" violates foreign key constraint "{key.name}"'
    detail = f'Key {shown_key(named(table, key.columns), values)} is not present in table "{target.name}".'
    return SqlError("23503", what, detail=detail, fields={"n": key.name, "t": table.name})


def _still_referred(table: Table, referred: IncomingForeignKey, key: Row) -> SqlError:
    what = (
        f'update or delete on table "{table.name}" violates foreign key constraint "{referred.key.name}" '
        f'on table "{referred.table.name}"'
    )
    columns = [table.columns[number - 1] for number in referred.key.target_columns]
    detail = f'Key {shown_key(columns, key)} is still referenced from table "{referred.table.name}".'
    return SqlError("23503", what, detail=detail, fields={"n": referred.key.name, "t": referred.table.name})


def _as_number(value: Value) -> float:
    """Map a value to a number for hashing, because Python hashes only numbers identically in all processes."""
    if isinstance(value, str):
        value = value.encode(errors="surrogatepass")
    return int.from_bytes(blake2b(value, digest_size=8).digest()) if isinstance(value, bytes) else value or 0
