"""Checks foreign keys after all of an entry's changes are applied. PostgreSQL would check some of them earlier.

An inserted or updated row must have its parent. The keys of deleted or updated parent rows are recorded, and at the end
each must exist again or be unreferenced.

Under a NOT VALID foreign key, a row may keep its old values. An entry that redefines either table does not say which
rows predate the change, so the proposing session's own check must suffice until VALIDATE CONSTRAINT checks all rows.

The store may lack old rows of a sharded table, so a commit carries the parents of the references that it writes. An
unchanged reference needs none, and the session verifies a new foreign key to such a table.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

from consensus.fsm.sqlite_state import SqliteState
from query.catalog.definitions import ForeignKey, Table
from query.catalog.padded_references import padded_column, padding_refusal
from query.store import error_details
from query.store.catalog import Catalog
from query.store.columns import compared, named
from query.store.refusals import NotApplied, stale
from query.types import Value

Keys = dict[tuple[Value, ...], None]
"""An insertion-ordered set of key values, so that every node reports the same violation."""

Runs = list[tuple[int, int]]
"""Inclusive ranges of row ids, as (first, last)."""

NO_ACTIONS = ("a", "r")
"""The codes of NO ACTION and RESTRICT. The session performs all other referential actions on the rows that it sees."""

ROWS_AT_ONCE = 1000
"""Rows processed per step of a long-running entry, which takes a few milliseconds."""

ALL = (-(2**63), 2**63 - 1)


class References:
    """Collects the row changes of one Raft entry that could violate foreign keys, and checks them at its end.

    Args:
        is_partial: Returns whether the store lacks rows of a sharded table. None if all tables are complete.
    """

    def __init__(self, state: SqliteState, catalog: Catalog, is_partial: Callable[[int], bool] | None = None) -> None:
        self._is_partial = is_partial
        self._new: tuple[int, ...] = ()
        self._state = state
        self._catalog = catalog
        self._coming: dict[tuple[int, int], tuple[Table, ForeignKey, Runs]] = {}
        self._leaving: dict[tuple[int, int, str], tuple[Table, ForeignKey, Keys]] = {}
        self._redefined: tuple[int, ...] = ()
        # old values by foreign key and row; see `_may_stay`
        self._before: dict[tuple[int, Value], tuple[Value, ...]] = {}

    def note_redefined(self, table: Table) -> None:
        """Record that the Raft entry redefines this table, so NOT VALID foreign keys from or to it go unchecked."""
        self._redefined += (table.oid,)

    def _is_passed_over(self, table: Table, foreign: ForeignKey) -> bool:
        return foreign.oid in table.not_valid and (table.oid in self._redefined or foreign.target in self._redefined)

    def _lacks_parents(self, foreign: ForeignKey) -> bool:
        return self._is_partial is not None and self._is_partial(foreign.target)

    def _may_stay(self, table: Table, foreign: ForeignKey) -> bool:
        """Return whether a row whose foreign key value is unchanged may lack its parent row in the local store.

        It may if the constraint is NOT VALID, or if some rows of the parent table are stored only on shard nodes.
        """
        return foreign.oid in table.not_valid or self._lacks_parents(foreign)

    def _note_before(self, table: Table, rows: Runs, changed: Sequence[int]) -> None:
        for foreign in table.foreign_keys:
            if not set(foreign.columns).isdisjoint(changed) and self._may_stay(table, foreign):
                listed = ", ".join(f"c{number}" for number in foreign.columns)
                text = f"SELECT _id, {listed} FROM t{table.oid} WHERE _id BETWEEN ? AND ?"
                for row in (row for run in rows for row in self._state.rows(text, run)):
                    self._before.setdefault((foreign.oid, row[0]), row[1:])

    def note_new(self, table: Table, foreign: ForeignKey) -> None:
        """Record a foreign key added to an existing table, so that all its rows are checked."""
        self._new += (foreign.oid,)
        self._note(table, foreign, [ALL])

    def note_emptied(self, table: Table) -> None:
        """Record that the table is about to be truncated, so that all referencing rows are checked."""
        for other, foreign in self._catalog.referring(table.oid):
            self._note(other, foreign, [ALL])

    def note_coming(self, table: Table, columns: Sequence[int], rows: Runs) -> None:
        """Record rows that were inserted, or updated in `columns`, so that their foreign keys are checked."""
        for foreign in table.foreign_keys:
            if not set(foreign.columns).isdisjoint(columns):
                self._note(table, foreign, rows)

    def _note(self, table: Table, foreign: ForeignKey, rows: Runs) -> None:
        self._coming.setdefault((table.oid, foreign.oid), (table, foreign, []))[2].extend(rows)

    def note_leaving(self, table: Table, rows: Runs, changed: Sequence[int] | None = None) -> None:
        """Record the referenced keys of rows that are about to be deleted, or updated in the `changed` columns."""
        if changed and (table.not_valid or self._is_partial):
            self._note_before(table, rows, changed)
        for other, foreign in self._catalog.referring(table.oid):
            if changed is not None and set(foreign.target_columns).isdisjoint(changed):
                continue
            action = foreign.on_delete if changed is None else foreign.on_update
            _, _, keys = self._leaving.setdefault((other.oid, foreign.oid, action), (other, foreign, {}))
            listed = ", ".join(f"c{number}" for number in foreign.target_columns)
            for run in rows:
                keys.update(
                    dict.fromkeys(self._state.rows(f"SELECT {listed} FROM t{table.oid} WHERE _id BETWEEN ? AND ?", run))
                )

    def check(self) -> Iterator[None]:
        """Check the foreign keys that the recorded changes affect, yielding between steps.

        Raises:
            NotApplied: A row references a missing parent.
        """
        for table, foreign, rows in self._coming.values():
            if self._is_passed_over(table, foreign) or (foreign.oid in self._new and self._lacks_parents(foreign)):
                continue
            target = self._catalog.table(foreign.target)
            lost = self._catalog.texts.get((table.oid, foreign.oid))
            if lost is None:
                lost = self._catalog.texts[table.oid, foreign.oid] = _lost(table, foreign, target)
            for first, last in self._in_steps(table, rows):
                while (row := self._state.row(lost, (first, last))) is not None:
                    number, key = row[0], row[1:]
                    if self._before.get((foreign.oid, number)) != key or not self._may_stay(table, foreign):
                        _check_mixed(table, foreign, key)
                        raise _not_present(table, foreign, target, key)
                    assert isinstance(number, int), "it is a row's"
                    first = number + 1
                yield
        for (_, _, action), (table, foreign, keys) in self._leaving.items():
            if self._is_passed_over(table, foreign):
                continue
            target = self._catalog.table(foreign.target)
            there, here = _with_key(target, foreign.target_columns), _with_key(table, foreign.columns)
            for number, key in enumerate(keys, 1):
                if number % ROWS_AT_ONCE == 0:
                    yield
                if None not in key and not self._state.row(there, key) and self._state.row(here, key):
                    if action not in NO_ACTIONS:  # the session would have cascaded to this row if it had seen it
                        raise stale(f'A row of "{table.name}" refers to one that was changed.')
                    raise _still_referenced(table, foreign, target, key)

    def _in_steps(self, table: Table, rows: Runs) -> Iterator[tuple[int, int]]:
        for first, last in rows:
            if (first, last) == ALL:
                # With min and max in the same SELECT, SQLite would scan the table.
                found = self._state.row(f"SELECT (SELECT min(_id) FROM t{table.oid}), max(_id) FROM t{table.oid}")
                assert found is not None, "a minimum has a row"
                if not isinstance(found[0], int) or not isinstance(found[1], int):
                    continue  # there are no rows
                first, last = found[0], found[1]
            for start in range(first, last + 1, ROWS_AT_ONCE):
                yield start, min(start + ROWS_AT_ONCE - 1, last)


def runs(rows: Iterable[int]) -> Runs:
    """Merge row ids into sorted, inclusive ranges of consecutive ids."""
    found: Runs = []
    first = last = None
    for row in sorted(rows):
        if last is None or row > last + 1:
            if first is not None and last is not None:
                found.append((first, last))
            first = row
        last = row
    return found if first is None or last is None else [*found, (first, last)]


def _lost(table: Table, foreign: ForeignKey, target: Table) -> str:
    """Return a query for the id and key of the first row in an id range that violates the foreign key."""
    own = named(table, foreign.columns)
    listed = ", ".join(f"t.c{column.number}" for column in own)
    same = " AND ".join(
        f"{compared(column, f'o.c{column.number}')} = {compared(column, f't.c{mine.number}')}"
        for column, mine in zip(named(target, foreign.target_columns), own, strict=True)
    )
    some = " AND ".join(f"t.c{column.number} IS NOT NULL" for column in own)
    lost = f"{some} AND NOT EXISTS (SELECT 1 FROM t{target.oid} o WHERE {same})"
    if foreign.match == "f":
        none = " AND ".join(f"t.c{column.number} IS NULL" for column in own)
        lost = f"({lost}) OR NOT ({some} OR {none})"
    return f"SELECT t._id, {listed} FROM t{table.oid} t WHERE t._id BETWEEN ? AND ? AND ({lost}) ORDER BY 1 LIMIT 1"


def _with_key(table: Table, numbers: tuple[int, ...]) -> str:
    """Return a query that tests whether a row has given values in these columns."""
    same = " AND ".join(
        f"{compared(column, f'c{column.number}')} = {compared(column, '?')}" for column in named(table, numbers)
    )
    return f"SELECT 1 FROM t{table.oid} WHERE {same}"


def _check_mixed(table: Table, foreign: ForeignKey, key: tuple[Value, ...]) -> None:
    if foreign.match == "f" and None in key and any(value is not None for value in key):
        detail = "MATCH FULL does not allow mixing of null and nonnull key values."
        raise NotApplied("23503", _violated(table, foreign), detail)


def _violated(table: Table, foreign: ForeignKey) -> str:
    return f'insert or update on table "{table.name}" violates foreign key constraint "{foreign.name}"'


def _not_present(table: Table, foreign: ForeignKey, target: Table, key: tuple[Value, ...]) -> NotApplied:
    if (column := padded_column(table, foreign, target, key)) is not None:
        return NotApplied("0A000", padding_refusal(column, foreign).what)
    detail = f'{error_details.key_of(table, foreign.columns, key)} is not present in table "{target.name}".'
    return NotApplied("23503", _violated(table, foreign), detail)


def _still_referenced(table: Table, foreign: ForeignKey, target: Table, key: tuple[Value, ...]) -> NotApplied:
    what = f'update or delete on table "{target.name}" violates foreign key constraint "{foreign.name}" on table'
    detail = (
        f'{error_details.key_of(target, foreign.target_columns, key)} is still referenced from table "{table.name}".'
    )
    return NotApplied("23503", f'{what} "{table.name}"', detail)
