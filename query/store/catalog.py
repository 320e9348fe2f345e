"""The stored SQL catalog, which consists of four SQLite tables.

objects    each oid's definition (`query.catalog.definitions.CATALOG`), and the Raft index that wrote it
names      the oid of each name in a namespace; the name of a key's index maps to its table
needs      dependencies: an object cannot be dropped while another needs it
changed    the Raft index of the last change to each table's rows; oid 0 stands for the catalog
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from consensus.fsm.sqlite_state import SqliteState
from mesh.errors import ProtocolError
from query.catalog.definitions import (
    CATALOG,
    PUBLIC,
    Database,
    DefaultPrivileges,
    EnumType,
    Extension,
    ForeignKey,
    Function,
    Grant,
    Index,
    MaterializedView,
    Object,
    Role,
    Schema,
    Table,
    Trigger,
    View,
)
from query.catalog.definitions import Sequence as SequenceOf
from query.store.entries import ObjectChange
from query.store.refusals import NotApplied, stale
from query.types import enum_of

OWNER = Role(10, "freecloud", "sldrib")
DATABASE = Database(5, "freecloud", OWNER.oid)
PG_CATALOG = Schema(11, DATABASE.oid, "pg_catalog", OWNER.oid, (Grant(PUBLIC, "U", "", OWNER.oid),))
PUBLIC_SCHEMA = replace(PG_CATALOG, oid=2200, name="public")

MAINTENANCE = Database(12, "postgres", OWNER.oid)
"""The `postgres` database, which createdb, Django's tests and pgAdmin connect to when they create or drop others."""

MAINTENANCE_SCHEMAS = (
    replace(PG_CATALOG, oid=13, database=MAINTENANCE.oid),
    replace(PUBLIC_SCHEMA, oid=14, database=MAINTENANCE.oid),
)

FIRST_OBJECTS = (OWNER, DATABASE, PG_CATALOG, PUBLIC_SCHEMA, MAINTENANCE, *MAINTENANCE_SCHEMAS)

FIRST_ENTRY = 1
"""The Raft index recorded for built-in objects. Entry 1 founds the cluster, so no SQL change can have this index."""

KNOWN_MAX = 500
"""The most decoded catalog definitions to cache. An idle node may have a thousand tables and little memory."""

Change = tuple[Object | None, Object | None]
"""A catalog object's old and new definition. The old is None for CREATE, and the new is None for DROP."""


def first_rows() -> Iterator[str]:
    """Yield the statements that create the catalog tables and insert the initial role, databases and schemas."""
    yield "CREATE TABLE objects (oid INTEGER PRIMARY KEY, entry INTEGER NOT NULL, definition BLOB NOT NULL) STRICT"
    yield """CREATE TABLE names (space TEXT NOT NULL, name TEXT NOT NULL, oid INTEGER NOT NULL,
        PRIMARY KEY (space, name)) STRICT, WITHOUT ROWID"""
    yield """CREATE TABLE needs (needed INTEGER NOT NULL, oid INTEGER NOT NULL,
        PRIMARY KEY (needed, oid)) STRICT, WITHOUT ROWID"""
    yield "CREATE INDEX needs_of ON needs (oid)"
    yield "CREATE TABLE changed (oid INTEGER PRIMARY KEY, entry INTEGER NOT NULL) STRICT"
    yield f"INSERT INTO changed VALUES (0, {FIRST_ENTRY})"
    for made in FIRST_OBJECTS:
        yield f"INSERT INTO objects VALUES ({made.oid}, {FIRST_ENTRY}, x'{CATALOG.encode(made).hex()}')"
        for space, name in _names_of(made):
            yield f"INSERT INTO names VALUES ('{space}', '{name}', {made.oid})"
        for needed in _needs_of(made):
            yield f"INSERT INTO needs VALUES ({needed}, {made.oid})"


class Catalog:
    """Reads, caches and updates the stored definitions of tables, indexes and other SQL objects.

    Args:
        state: A SQLite file with the tables that `first_rows` creates.
    """

    def __init__(self, state: SqliteState) -> None:
        self._state = state
        self._generation = state.generation
        self._version = 0  # 0: not cached
        self._known: dict[int, tuple[int, Object]] = {}
        self._referring: dict[int, tuple[tuple[Table, ForeignKey], ...]] = {}
        self._indexes: dict[int, tuple[Index, ...]] = {}
        self.texts: dict[tuple[int, int], str] = {}
        """Cached foreign-key check queries, by table and constraint oid. Cleared with the cached definitions."""

    def forget(self) -> None:
        """Invalidate all cached definitions."""
        self._version = 0
        self._known.clear()
        self._referring.clear()
        self._indexes.clear()
        self.texts.clear()

    def _look(self) -> None:
        if self._generation != self._state.generation:
            self._generation = self._state.generation
            self.forget()

    @property
    def version(self) -> int:
        """The Raft index of the last catalog change."""
        self._look()
        if not self._version:
            row = self._state.row("SELECT entry FROM changed WHERE oid = 0")
            assert row is not None and isinstance(row[0], int), "the store is born with its first catalog"
            self._version = row[0]
        return self._version

    def find(self, oid: int) -> tuple[int, Object] | None:
        """Return the Raft index that last defined the object and its definition, or None if it does not exist."""
        self._look()
        found = self._known.get(oid)
        if found is None:
            row = self._state.row("SELECT entry, definition FROM objects WHERE oid = ?", (oid,))
            if row is None:
                return None
            entry, definition = row
            assert isinstance(entry, int) and isinstance(definition, bytes), "the table is STRICT"
            if len(self._known) >= KNOWN_MAX:
                self._known.clear()
            found = self._known[oid] = entry, CATALOG.decode(definition)
        return found

    def table(self, oid: int) -> Table:
        """Return the definition of a table that must exist. Raise `ProtocolError` if it does not."""
        found = self.find(oid)
        if found is None or not isinstance(found[1], Table):
            raise ProtocolError(f"object {oid} is no table")
        return found[1]

    def indexes(self, table: int) -> tuple[Index, ...]:
        """Return the table's indexes that were made by CREATE INDEX, not by constraints."""
        self._look()
        if table not in self._indexes:
            self._indexes[table] = tuple(found for found in self._on(table) if isinstance(found, Index))
        return self._indexes[table]

    def referring(self, table: int) -> tuple[tuple[Table, ForeignKey], ...]:
        """Return each foreign key that references the table, together with its referencing table."""
        self._look()
        if table not in self._referring:
            tables = [found for found in (*self._on(table), self.table(table)) if isinstance(found, Table)]
            self._referring[table] = tuple(
                (other, foreign) for other in tables for foreign in other.foreign_keys if foreign.target == table
            )
        return self._referring[table]

    def _on(self, oid: int) -> list[Object]:
        rows = list(self._state.rows("SELECT oid FROM needs WHERE needed = ? ORDER BY oid", (oid,)))
        found = [self.find(each) for (each,) in rows if isinstance(each, int)]
        return [each[1] for each in found if each is not None]

    def change(self, changes: Sequence[ObjectChange], index: int) -> list[Change]:
        """Create, replace or drop catalog objects, and return their old and new definitions.

        Raises:
            NotApplied: An object was changed concurrently, a name is taken, or a dependency would be broken.
        """
        self.forget()
        changed = [(self._as_it_was(change), _read(change)) for change in changes]
        run = self._state.run
        for old, new in changed:  # free all old names first, because objects may swap names
            if old is not None:
                self._state.run_each("DELETE FROM names WHERE space = ? AND name = ?", _names_of(old))
                run("DELETE FROM needs WHERE oid = ?", (old.oid,))
                if new is None:
                    run("DELETE FROM objects WHERE oid = ?", (old.oid,))
        for change, (_, new) in zip(changes, changed, strict=True):
            if new is not None:
                self._take_names(new)
                self._state.run_each("INSERT INTO needs VALUES (?, ?)", [(each, new.oid) for each in _needs_of(new)])
                run("INSERT OR REPLACE INTO objects VALUES (?, ?, ?)", (new.oid, index, change.definition))
        run("INSERT OR REPLACE INTO changed VALUES (0, ?)", (index,))
        self.forget()
        for old, new in changed:
            self._check_needs(old, new)
        return changed

    def _as_it_was(self, change: ObjectChange) -> Object | None:
        found = self.find(change.oid)
        if change.before != (found[0] if found else 0):
            raise stale(f"The definition of object {change.oid} has changed.")
        return found[1] if found else None

    def _take_names(self, new: Object) -> None:
        for space, name in _names_of(new):
            if self._state.row("SELECT 1 FROM names WHERE space = ? AND name = ?", (space, name)):
                raise NotApplied(*_taken(new, name))
            self._state.run("INSERT INTO names VALUES (?, ?, ?)", (space, name, new.oid))

    def _check_needs(self, old: Object | None, new: Object | None) -> None:
        if new is not None:
            needed = self._state.row(
                "SELECT 1 FROM needs WHERE oid = ? AND needed NOT IN (SELECT oid FROM objects)", (new.oid,)
            )
            if needed:
                raise stale(f"Something that {new.name} needs is gone.")
        elif old is not None and self._state.row("SELECT 1 FROM needs WHERE needed = ?", (old.oid,)):
            what = f"cannot drop {type(old).__name__.lower()} {old.name} because other objects depend on it"
            raise NotApplied("2BP01", what)


def _read(change: ObjectChange) -> Object | None:
    if not change.definition:
        return None
    read: Object = CATALOG.decode(change.definition)
    if read.oid != change.oid:
        raise ProtocolError(f"the definition of {change.oid} is one of {read.oid}")
    return read


def _names_of(made: Object) -> list[tuple[str, str]]:
    """Return the (namespace, name) pairs that a catalog object occupies."""
    match made:
        case Database():
            return [("databases", made.name)]
        case Role():
            return [("roles", made.name)]
        case Schema():
            return [(f"schemas {made.database}", made.name)]
        case EnumType():
            return [(f"types {made.schema}", made.name)]
        case Function():
            return [(f"functions {made.schema} {' '.join(map(str, made.signature))}", made.name)]
        case Trigger():
            return [(f"triggers {made.table}", made.name)]
        case Extension():
            return [(f"extensions {made.database}", made.name)]
        case DefaultPrivileges():
            return [(f"default privileges {made.database} {made.schema} {made.owner}", made.kind)]
        case Table():
            return [(f"relations {made.schema}", name) for name in (made.name, *(key.name for key in made.keys))]
        case _:
            return [(f"relations {made.schema}", made.name)]


def _needs_of(made: Object) -> list[int]:
    match made:
        case Role():
            return []
        case Database():
            needed = {made.owner}
        case Schema():
            needed = {made.owner, made.database}
        case Trigger():
            return [made.table, made.function] if made.function else [made.table]
        case Extension():
            return [made.owner, made.schema]
        case DefaultPrivileges():
            needed = {made.owner, made.schema or made.database}
        case EnumType():
            needed = {made.owner, made.schema}
        case MaterializedView() | Function():
            needed = {made.owner, made.schema, *made.needs}
        case Table():
            needed = {made.owner, made.schema, *(foreign.target for foreign in made.foreign_keys)}
        case Index():
            return [made.schema, made.table]
        case View():
            needed = {made.owner, made.schema, *made.needs}
        case SequenceOf():
            needed = {made.owner, made.schema, *([made.table] if made.table else [])}
    if isinstance(made, Table | View):
        needed.update(filter(None, (enum_of(column.type) for column in made.columns if column.name)))
    needed.update(grant.role for grant in made.grants if grant.role != PUBLIC)
    return sorted(needed - {made.oid})


def _taken(new: Object, name: str) -> tuple[str, str]:
    match new:
        case Database():
            return "42P04", f'database "{name}" already exists'
        case Role():
            return "42710", f'role "{name}" already exists'
        case Schema():
            return "42P06", f'schema "{name}" already exists'
        case EnumType():
            return "42710", f'type "{name}" already exists'
        case Function():
            return "42723", f'function "{name}" already exists with same argument types'
        case DefaultPrivileges():
            return "40001", f"could not serialize access due to concurrent update of {new.name}"
        case Trigger() | Extension():
            return "42710", f'{type(new).__name__.lower()} "{name}" already exists'
        case _:
            return "42P07", f'relation "{name}" already exists'
