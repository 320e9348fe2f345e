"""What a session has made for itself, in the schema `pg_temp`: it ends with the session, and nobody else knows it.

Its definitions lie here, and are laid over the catalog of the store. Its rows stay in the overlay when a transaction
ends.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from query.catalog.catalog import PG_TEMP, Catalog
from query.catalog.definitions import Database, Function, Index, Object, Role, Schema, Sequence, Table, Trigger, View
from query.errors import SqlError
from query.execution.overlay import Overlay
from query.execution.own_sequences import OwnSequences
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
        """The catalog as this session sees it."""
        if not self._objects:
            return stored
        if self._over is None or self._over[0] is not stored:
            self._over = stored, stored.with_changes(self._objects.items())
        return self._over[1]

    def has(self, oid: int, catalog: Catalog) -> bool:
        """Whether an object of this catalog is temporary, or one that is gone was."""
        found = catalog.find(oid)
        match found:
            case None:
                return oid in self._objects
            case Schema():
                return found.name == PG_TEMP
            case Database() | Role():
                return False
        return catalog.schema_of(found).name == PG_TEMP

    def ends_with(self, table: int, on_commit: str) -> None:
        """What becomes of a table, or its rows, when a transaction is committed."""
        self._on_commit[table] = on_commit

    def commit(
        self,
        defined: Mapping[int, Object | None],
        restarts: Mapping[int, OwnSequences],
        catalog: Catalog,
        overlay: Overlay,
    ) -> None:
        """Keep what is temporary of a transaction, which ends with this catalog."""
        self._keep({oid: now for oid, now in defined.items() if self.has(oid, catalog)})
        if self:
            for at in (each for oid, own in restarts.items() if self.has(oid, catalog) for each in own.stand()):
                self.sequences.set(SetSequence(at.sequence, at.value, at.is_called))
            for oid in self.emptied():
                overlay.empty(self.tables()[oid], None)

    def _keep(self, changes: Mapping[int, Object | None]) -> None:
        """A transaction is committed that has changed these."""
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
        """With all that depends on it, as by CASCADE."""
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
        """Raise 0A000 if one of these would keep rows that refer to those which a commit deletes."""
        emptied = {oid for oid, what in self._on_commit.items() if what != ON_COMMIT_DROP}
        for table in (each for each in defined if isinstance(each, Table) and each.oid not in emptied):
            for key in (key for key in table.foreign_keys if key.target in emptied):
                both = f'Table "{table.name}" references "{catalog.table(key.target).name}"'
                detail = f"{both}, but they do not have the same ON COMMIT setting."
                raise SqlError("0A000", "unsupported ON COMMIT and foreign key combination", detail=detail)

    def tables(self) -> dict[int, Table]:
        """By number."""
        return {oid: found for oid, found in self._objects.items() if isinstance(found, Table)}

    def emptied(self) -> list[int]:
        """The tables that lose their rows at each commit."""
        return list(self._on_commit)


def _without(table: Table, gone: int) -> Table:
    """Without foreign keys to a table, and defaults from a sequence."""
    columns = (replace(each, default="") if f"'{gone}'::regclass" in each.default else each for each in table.columns)
    keys = (key for key in table.foreign_keys if key.target != gone)
    return replace(table, columns=tuple(columns), foreign_keys=tuple(keys))
