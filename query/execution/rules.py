"""What holds between rows: unique keys, and references with what follows from them.

Within a transaction a statement is told at once that it breaks such a rule. Whatever is committed is checked by the
store once more, against what others have done meanwhile.

Source: PostgreSQL 15, section 5.4; `ri_triggers.c` for what cascades, and in which order.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from mesh.dataclass import dataclass
from query.catalog import Catalog
from query.definitions import Column, ForeignKey, Table
from query.emit.changes import WrittenChange, WrittenConflict
from query.errors import SqlError
from query.execution.changed_rows import ChangedRow
from query.execution.connection import Connection
from query.execution.locks import KEY_SHARE, UPDATE
from query.execution.short_reads import ShortReads
from query.execution.shown_rows import shown_key
from query.execution.timing import Timing
from query.store.columns import compared
from query.types import Value

Row = tuple[Value, ...]
Write = Callable[[Table, Sequence[ChangedRow], frozenset[int] | None], None]
"""Has a transaction see rows; see `Overlay.write`."""

CASCADES = frozenset("cnd")
RESTRICT = "r"


@dataclass(frozen=True, slots=True)
class Referred:
    """A foreign key, and whose it is."""

    table: Table
    key: ForeignKey


def references_to(catalog: Catalog, table: Table) -> list[Referred]:
    """The foreign keys that refer to a table."""
    if not catalog.is_referred_to(table.oid):
        return []
    tables = (each for each in catalog.everything(catalog.database_of(table)) if isinstance(each, Table))
    return [Referred(each, key) for each in tables for key in each.foreign_keys if key.target == table.oid]


def is_plain(written: WrittenChange, table: Table, catalog: Catalog) -> bool:
    """Whether the store can see to all that a statement has to keep to."""
    if written.conflict is not None:
        return False
    if written.kind == "insert":
        return True
    keys = (referred.key for referred in references_to(catalog, table))
    actions = (key.on_delete if written.kind == "delete" else key.on_update for key in keys)
    return not any(action in CASCADES for action in actions)


class Rules:
    """The rules between the rows that one transaction sees.

    Args:
        connection: On which the transaction's overlay is.
        catalog: Of the transaction.
        write: Has the transaction see changed rows.
        timing: What SET CONSTRAINTS has said.
        newest: See `Settling`.
    """

    def __init__(
        self, connection: Connection, catalog: Catalog, write: Write, timing: Timing, newest: ShortReads | None
    ) -> None:
        self._connection = connection
        self._catalog = catalog
        self._write = write
        self._timing = timing
        self._newest = newest
        self.keys: dict[int, dict[int, set[int]]] = {}
        """See `locks.Keys`: others who want the same wait for this transaction."""

    def _note(self, strength: int, key: int, values: Row) -> None:
        self.keys.setdefault(strength, {}).setdefault(key, set()).add(hash(values))

    # --- unique keys ------------------------------------------------------------------------------------------

    def check_unique(
        self,
        table: Table,
        rows: Sequence[ChangedRow],
        touched: frozenset[int] | None,
        conflict: WrittenConflict | None = None,
    ) -> None:
        """No other row has the same key as one of these, which are written.

        Args:
            touched: Columns that may be others than before; None: any.
            conflict: What was to become of rows with the same key, which were looked for already.

        Raises:
            SqlError: 23505; 40001, there is such a row that the transaction must not see.
        """
        live = {column.number: place for place, column in enumerate(_live(table))}
        for oid, name, numbers in self._unique(table):
            if touched is not None and touched.isdisjoint(numbers):
                continue
            columns = [table.columns[number - 1] for number in numbers]
            match = _match(columns)
            text = f"SELECT 1 FROM t{table.oid} WHERE {match} AND _id <> ?{len(columns) + 1}"  # numbers
            for row in rows:
                if row.values is None:
                    continue
                key = [row.values[live[number]] for number in numbers]
                if None in key:
                    continue
                self._note(UPDATE, oid, tuple(key))
                is_taken = self._is_taken(table, match, key)
                if is_taken and conflict is not None:
                    raise SqlError("40001", "could not serialize access due to concurrent update")
                if is_taken or self._connection.execute(text, (*key, row.number)).fetchone():
                    what = f'duplicate key value violates unique constraint "{name}"'
                    detail = f"Key {shown_key(columns, key)} already exists."
                    raise SqlError("23505", what, detail=detail, fields={"n": name, "t": table.name})

    def _is_taken(self, table: Table, match: str, key: Sequence[Value]) -> bool:
        """Whether a row has this key that has come since the state that the transaction sees."""
        row = None if self._newest is None else self._newest.row_with(table.oid, match, key)
        before = f"SELECT 1 FROM main.t{table.oid} WHERE _id = ?"  # a number
        return row is not None and self._connection.sqlite.execute(before, (row,)).fetchone() is None

    def _unique(self, table: Table) -> Iterator[tuple[int, str, tuple[int, ...]]]:
        for key in table.keys:
            if not self._timing.is_deferred(key):
                yield key.oid, key.name, key.columns
        for index in self._catalog.indexes(table.oid):
            numbers = tuple(part.column for part in index.parts)
            if index.unique and not index.where and all(numbers):
                yield index.oid, index.name, numbers

    # --- references -------------------------------------------------------------------------------------------

    def keys_before(self, table: Table, rows: Sequence[ChangedRow]) -> dict[int, Row]:
        """The columns of rows that are about to be changed, for `follow`; to be asked before they are written."""
        if not references_to(self._catalog, table):
            return {}
        columns = ", ".join(f"c{column.number}" for column in table.columns)
        text = f"SELECT {columns} FROM t{table.oid} WHERE _id = ?"  # numbers
        found = ((row.number, self._connection.execute(text, (row.number,)).fetchone()) for row in rows)
        return {number: values for number, values in found if values is not None}

    def follow(self, table: Table, rows: Sequence[ChangedRow], before: dict[int, Row]) -> None:
        """What these changes mean for rows that refer to the table, and for what they refer to themselves.

        Raises:
            SqlError: 23503.
        """
        self._check_targets(table, rows)
        for referred in references_to(self._catalog, table):
            for row in rows:
                old = before.get(row.number)
                if old is not None:
                    self._follow_one(table, referred, row, old)

    def _follow_one(self, table: Table, referred: Referred, row: ChangedRow, old: Row) -> None:
        key = referred.key
        was = tuple(old[number - 1] for number in key.target_columns)
        if None in was:
            return
        live = {column.number: place for place, column in enumerate(_live(table))}
        now = None if row.values is None else tuple(row.values[live[number]] for number in key.target_columns)
        if now == was:
            return
        self._note(UPDATE, _referred_key(table, key), was)
        action = key.on_delete if now is None else key.on_update
        referring = self._referring(referred, was)
        if not referring:
            return
        if action not in CASCADES:
            waits = action != RESTRICT and self._timing.is_deferred(key)
            if waits or self._is_there(table, key.target_columns, was):
                return
            raise _still_referred(table, referred, was)
        changed = [self._cascaded(referred, each, now, action) for each in referring]
        before = self.keys_before(referred.table, changed)
        self._write(referred.table, changed, None)
        self.follow(referred.table, changed, before)

    def _referring(self, referred: Referred, key: Row) -> list[Row]:
        """The rows that refer to this key: their numbers, stamps and columns."""
        table = referred.table
        columns = [table.columns[number - 1] for number in referred.key.columns]
        listed = ", ".join(["_id", "_stamp", *(f"c{column.number}" for column in _live(table))])
        text = f"SELECT {listed} FROM t{table.oid} WHERE {_match(columns)}"  # numbers
        return self._connection.execute(text, key).fetchall()

    def _cascaded(self, referred: Referred, row: Row, now: Row | None, action: str) -> ChangedRow:
        number, stamp, *values = row
        assert isinstance(number, int) and isinstance(stamp, int), "the table is STRICT"
        if action == "c" and now is None:
            return ChangedRow(number, stamp, None)
        live = {column.number: place for place, column in enumerate(_live(referred.table))}
        for place, column in enumerate(referred.key.columns):
            if action == "d" and referred.table.columns[column - 1].default:
                raise SqlError("0A000", "SET DEFAULT with a default that is not NULL is not supported")
            values[live[column]] = now[place] if action == "c" and now is not None else None
        return ChangedRow(number, stamp, tuple(values))

    def _check_targets(self, table: Table, rows: Sequence[ChangedRow]) -> None:
        """What the rows refer to is there."""
        live = {column.number: place for place, column in enumerate(_live(table))}
        for key in table.foreign_keys:
            target = self._catalog.table(key.target)
            for row in rows:
                if row.values is None or self._timing.is_deferred(key):
                    continue
                values = tuple(row.values[live[number]] for number in key.columns)
                if None not in values:
                    self._note(KEY_SHARE, _referred_key(target, key), values)
                    self.check_reference(table, key, values)

    def check_reference(self, table: Table, key: ForeignKey, values: Row) -> None:
        """Raise 23503 unless the row is there that one of this table refers to by these values, or may still come."""
        target = self._catalog.table(key.target)
        if self._is_there(target, key.target_columns, values):
            return
        if self._timing.ahead is not None and key.target == table.oid:
            self._timing.ahead.append((key, values))
            return
        what = f'insert or update on table "{table.name}" violates foreign key constraint "{key.name}"'
        columns = [table.columns[number - 1] for number in key.columns]
        detail = f'Key {shown_key(columns, values)} is not present in table "{target.name}".'
        raise SqlError("23503", what, detail=detail, fields={"n": key.name, "t": table.name})

    def _is_there(self, table: Table, numbers: Sequence[int], values: Row) -> bool:
        columns = [table.columns[number - 1] for number in numbers]
        text = f"SELECT 1 FROM t{table.oid} WHERE {_match(columns)}"  # numbers
        return self._connection.execute(text, values).fetchone() is not None


def _referred_key(target: Table, reference: ForeignKey) -> int:
    """The number of the key that a reference goes to; of its table, if it is an index."""
    return next((key.oid for key in target.keys if key.columns == reference.target_columns), target.oid)


def _live(table: Table) -> list[Column]:
    return [column for column in table.columns if not column.dropped]


def _match(columns: Sequence[Column]) -> str:
    """These columns, each equal to the parameter of its place."""
    there = (compared(column, f"c{column.number}") for column in columns)
    wanted = (compared(column, f"?{place}") for place, column in enumerate(columns, 1))
    return " AND ".join(f"{one} = {other}" for one, other in zip(there, wanted, strict=True))


def _still_referred(table: Table, referred: Referred, key: Row) -> SqlError:
    what = (
        f'update or delete on table "{table.name}" violates foreign key constraint "{referred.key.name}" '
        f'on table "{referred.table.name}"'
    )
    columns = [table.columns[number - 1] for number in referred.key.target_columns]
    detail = f'Key {shown_key(columns, key)} is still referenced from table "{referred.table.name}".'
    return SqlError("23503", what, detail=detail, fields={"n": referred.key.name, "t": referred.table.name})
