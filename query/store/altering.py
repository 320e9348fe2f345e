"""Creates, alters and drops SQLite tables and indexes to match the catalog, in the Raft entry that changes it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import apsw

from consensus.fsm.sqlite_state import SqliteState
from mesh.dataclass import dataclass
from query.catalog.definitions import ForeignKey, Index, Key, ReferencedIndex, Sequence, Table
from query.catalog.referenced import referenced_key
from query.store.catalog import Catalog, Change
from query.store.deferred_drops import DeferredDrops
from query.store.duplicates import Duplicates
from query.store.index_backfill import FIRST, IndexBackfill
from query.store.physical import (
    create_index,
    create_like,
    create_table,
    indexes_of,
    is_rewritten,
    kept_columns,
    new_columns,
    place_of,
)
from query.store.references import ROWS_AT_ONCE, References
from query.store.refusals import NotApplied
from query.store.row_sizes import rows_of_a_step
from query.store.sequences import Sequences
from query.store.unique_keys import UniqueKey, duplicated, of_index, of_key
from query.types import Value


@dataclass(frozen=True, slots=True)
class _NewIndex:
    """An index to create after the entry's row changes have been applied."""

    name: str
    statement: str
    table: Table
    key: UniqueKey | None = None  # None for a non-unique index


class DdlApplier:
    """Applies one Raft entry's DDL to SQLite. Call `begin` before the entry's row changes and `finish` after them."""

    def __init__(
        self,
        state: SqliteState,
        catalog: Catalog,
        sequences: Sequences,
        references: References,
        filling: IndexBackfill,
        leaving: DeferredDrops,
        duplicates: Duplicates,
    ) -> None:
        self._state = state
        self._catalog = catalog
        self._sequences = sequences
        self._references = references
        self._filling = filling
        self._leaving = leaving
        self._duplicates = duplicates
        self._last: list[_NewIndex] = []
        self._spare: dict[str, str] = {}  # dropped indexes by `place_of`; a new unique index may reuse one
        self._rewritten: set[int] = set()

    def begin(self, changes: Iterable[Change]) -> Iterator[None]:
        """Change the SQLite tables and sequences to match the new catalog definitions, yielding between steps."""
        for old, new in changes:
            if isinstance(old, Index) and not self._is_same(old, new):
                self._drop_index(old, is_spare=new is None and not old.unique)
        for old, new in changes:
            if isinstance(old, Table | None) and isinstance(new, Table | None):
                yield from self._change_table(old, new)
                yield
            elif isinstance(old, Sequence | None) and isinstance(new, Sequence | None):
                self._sequences.change(old, new)
        for old, new in changes:
            if isinstance(new, Index) and new.table not in self._rewritten and not self._is_same(old, new):
                self._add_index(new)
            elif isinstance(new, Table):
                self._check_targets(old, new)
            elif isinstance(old, ReferencedIndex) and new is None:
                self._check_unreferenced(old)

    def _drop_index(self, old: Index, *, is_spare: bool) -> None:
        found = self._catalog.find(old.table)
        if is_spare and found is not None and isinstance(found[1], Table):
            place = place_of(create_index(old, found[1]))
            if place not in self._spare:
                self._spare[place] = f"i{old.oid}"
                return
        self._leaving.drop_index(f"i{old.oid}")

    def finish(self) -> Iterator[None]:
        """Create the indexes that were deferred until after the row changes.

        A unique index must be complete immediately, because all nodes must agree on duplicates. For a large table, the
        session first has a non-unique index on the same key built in the background. It drops that index in this entry,
        which then reuses it as the unique one.

        Raises:
            NotApplied: Two rows have the same key.
        """
        for index in self._last:
            place = place_of(index.statement)
            if index.key is None and self._filling.is_large(index.table.oid):
                self._filling.begin(index.table, index.name, index.statement)
            elif index.key is not None and self._filling.is_whole(self._spare.get(place, "")):
                yield from self._duplicates.check(self._spare[place], index.table, index.key)
                self._filling.rename(self._spare.pop(place), index.name, index.statement)
            else:
                self._make(index)
            yield
        for name in self._spare.values():
            self._leaving.drop_index(name)

    def _make(self, index: _NewIndex) -> None:
        try:
            self._state.run(index.statement)
        except apsw.ConstraintError as error:
            assert index.key is not None, "all rows fit into any other"
            raise duplicated(self._state, index.table, index.key) from error

    def _change_table(self, old: Table | None, new: Table | None) -> Iterator[None]:
        run = self._state.run
        if new is None:
            if old is not None:
                self._leaving.drop(f"t{old.oid}")
                run("DELETE FROM changed WHERE oid = ?", (old.oid,))
            return
        self._references.note_redefined(new)
        wanted = indexes_of(new)
        if old is None:
            run(create_table(new))
            run("INSERT INTO changed SELECT ?, entry FROM changed WHERE oid = 0", (new.oid,))
            for statement in wanted.values():
                run(statement)
            return
        known = indexes_of(old)
        for name, statement in known.items():
            if wanted.get(name) != statement:
                self._leaving.drop_index(name)
        if is_rewritten(old, new):
            self._rewritten.add(new.oid)
            known = {}
            for index in self._catalog.indexes(new.oid):
                self._add_index(index)
            yield from self._write_anew(old, new)
        else:
            for statement in new_columns(old, new):
                run(statement)
        for key in new.keys:
            if known.get(f"k{key.oid}") != wanted[f"k{key.oid}"]:
                self._last.append(_NewIndex(f"k{key.oid}", wanted.pop(f"k{key.oid}"), new, of_key(new, key)))
        self._last += [
            _NewIndex(name, statement, new) for name, statement in wanted.items() if known.get(name) != statement
        ]
        before = {foreign.oid for foreign in old.foreign_keys} - set(old.not_valid)
        for foreign in new.foreign_keys:
            if foreign.oid not in before:
                self._references.note_new(new, foreign)

    def _write_anew(self, old: Table, new: Table) -> Iterator[None]:
        """Rewrite a table whose column types changed. Those columns start as NULL; the entry supplies their values."""
        run, name, listed = self._state.run, f"t{new.oid}", ", ".join(kept_columns(old, new))
        self._duplicates.forget(new.oid)
        run(create_like("altered", new))
        last: Value = FIRST
        while last is not None:
            which = f"WHERE _id > {last!r} ORDER BY _id"
            count = rows_of_a_step(self._state, name, ROWS_AT_ONCE, which)
            run(f"INSERT INTO altered ({listed}) SELECT {listed} FROM {name} {which} LIMIT {count}")
            row = self._state.row("SELECT max(_id) FROM altered WHERE _id > ?", (last,))
            last = row[0] if row is not None else None
            yield
        self._leaving.drop(name)
        run(f"ALTER TABLE altered RENAME TO {name}")

    def _is_same(self, old: object, new: object) -> bool:
        """Return whether two index definitions map to the same SQLite index, as they do after a rename."""
        if not isinstance(old, Index) or not isinstance(new, Index) or old.table != new.table:
            return False
        table = self._catalog.table(new.table)
        return create_index(old, table) == create_index(new, table)

    def _add_index(self, index: Index) -> None:
        table = self._catalog.table(index.table)
        if statement := create_index(index, table):
            key = of_index(table, index) if index.unique else None
            self._last.append(_NewIndex(f"i{index.oid}", statement, table, key))

    def _check_targets(self, old: object, table: Table) -> None:
        """Check that every foreign key from or to the table references a unique key."""
        for foreign in table.foreign_keys:
            if not self._key_for(self._catalog.table(foreign.target), foreign):
                target = self._catalog.table(foreign.target).name
                what = f'there is no unique constraint matching given keys for referenced table "{target}"'
                raise NotApplied("42830", what)
        for other, foreign in self._catalog.referring(table.oid):
            if not self._key_for(table, foreign):
                gone = self._key_for(old, foreign) if isinstance(old, Table) else None
                name = gone.name if gone else ""
                what = f"cannot drop constraint {name} on table {table.name} because other objects depend on it"
                detail = f"constraint {foreign.name} on table {other.name} depends on index {name}"
                raise NotApplied("2BP01", what, detail)

    def _check_unreferenced(self, index: Index) -> None:
        """Refuse to drop an index that a foreign key needs, which another session may just have added."""
        if self._catalog.find(index.table) is not None:
            for other, foreign in self._catalog.referring(index.table):
                if not self._key_for(self._catalog.table(index.table), foreign):
                    what = f"cannot drop index {index.name} because other objects depend on it"
                    detail = f"constraint {foreign.name} on table {other.name} depends on index {index.name}"
                    raise NotApplied("2BP01", what, detail)

    def _key_for(self, table: Table, foreign: ForeignKey) -> Key | Index | None:
        return referenced_key(table, self._catalog.indexes(table.oid), foreign.target_columns)
