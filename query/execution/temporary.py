"""A session's temporary objects, in the schema `pg_temp`. They are private and end with the session.

Their definitions are kept here and merged into the committed catalog. Their rows stay in the session's private SQLite
tables, which otherwise hold only uncommitted changes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from query.catalog.catalog import PG_TEMP, Catalog
from query.catalog.definitions import (
    Database,
    DefaultPrivileges,
    Function,
    Index,
    Object,
    Role,
    Schema,
    Sequence,
    Table,
    Trigger,
    View,
)
from query.errors import SqlError
from query.execution.sequence.private_sequences import OwnSequences
from query.execution.uncommitted.overlay import Overlay
from query.store.entries import SetSequence

ON_COMMIT_DROP = "drop"


class Temporary:
    """The temporary objects of one session."""

    def __init__(self) -> None:
        self.sequences = OwnSequences()
        self._objects: dict[int, Object] = {}
        self._on_commit: dict[int, str] = {}
        self._over: tuple[Catalog, Catalog] | None = None

    def __bool__(self) -> bool:
        return bool(self._objects)

    def over(self, stored: Catalog) -> Catalog:
        """Return the committed catalog with this session's temporary objects added."""
        if not self._objects:
            return stored
        if self._over is None or self._over[0] is not stored:
            self._over = stored, stored.with_changes(self._objects.items())
        return self._over[1]

    def has(self, oid: int, catalog: Catalog) -> bool:
        """Return whether an object is temporary, or was before the transaction dropped it."""
        found = catalog.find(oid)
        match found:
            case None:
                return oid in self._objects
            case Schema():
                return found.name == PG_TEMP
            case Database() | Role() | DefaultPrivileges():
                return False
        return catalog.schema_of(found).name == PG_TEMP

    def ends_with(self, table: int, on_commit: str) -> None:
        """Record a temporary table's ON COMMIT action."""
        self._on_commit[table] = on_commit

    def commit(
        self,
        defined: Mapping[int, Object | None],
        restarts: Mapping[int, OwnSequences],
        catalog: Catalog,
        overlay: Overlay,
    ) -> None:
        """Keep a committed transaction's changes to temporary objects, and run the ON COMMIT actions."""
        self._keep({oid: now for oid, now in defined.items() if self.has(oid, catalog)})
        if self:
            for at in (each for oid, own in restarts.items() if self.has(oid, catalog) for each in own.stand()):
                self.sequences.set(SetSequence(at.sequence, at.value, at.is_called))
            for oid in self.emptied():
                overlay.empty(self.tables()[oid], None)

    def _keep(self, changes: Mapping[int, Object | None]) -> None:
        """Apply committed DDL on temporary objects, and drop the ON COMMIT DROP tables."""
        self._over = None
        for oid, now in changes.items():
            if now is None:
                self._objects.pop(oid, None)
            else:
                self._objects[oid] = now
        for oid, what in list(self._on_commit.items()):
            if what == ON_COMMIT_DROP or oid not in self._objects:
                del self._on_commit[oid]
                self._forget(oid)

    def _forget(self, relation: int) -> None:
        """Drop a temporary object and everything that depends on it, as CASCADE does."""
        self._objects.pop(relation, None)
        for oid in list(self._objects):
            match self._objects.get(oid):
                case Index(table=table) | Sequence(table=table) | Trigger(table=table) if table == relation:
                    self._forget(oid)
                case Function(needs=needs) if relation in needs:
                    self._forget(oid)
                case View(needs=needs, query=query) if relation in needs or f"'{relation}'::regclass" in query:
                    self._forget(oid)
                case Table() as found:
                    self._objects[oid] = _without(found, relation)

    def refuse_references(self, defined: Iterable[Object | None], catalog: Catalog) -> None:
        """Raise 0A000 if a table that keeps its rows references an ON COMMIT DELETE ROWS table."""
        emptied = {oid for oid, what in self._on_commit.items() if what != ON_COMMIT_DROP}
        for table in (each for each in defined if isinstance(each, Table) and each.oid not in emptied):
            for key in (key for key in table.foreign_keys if key.target in emptied):
                both = f'Table "{table.name}" references "{catalog.table(key.target).name}"'
                detail = f"{both}, but they do not have the same ON COMMIT setting."
                raise SqlError("0A000", "unsupported ON COMMIT and foreign key combination", detail=detail)

    def tables(self) -> dict[int, Table]:
        """Return the temporary tables by oid."""
        return {oid: found for oid, found in self._objects.items() if isinstance(found, Table)}

    def names_of(self, kind: type[Object]) -> list[str]:
        return [found.name for found in self._objects.values() if isinstance(found, kind)]

    def emptied(self) -> list[int]:
        """Return the oids of the ON COMMIT DELETE ROWS tables."""
        return list(self._on_commit)


def _without(table: Table, gone: int) -> Table:
    """Return the table without the foreign keys and defaults that use a dropped table or sequence."""
    columns = (replace(each, default="") if f"'{gone}'::regclass" in each.default else each for each in table.columns)
    keys = (key for key in table.foreign_keys if key.target != gone)
    return replace(table, columns=tuple(columns), foreign_keys=tuple(keys))
