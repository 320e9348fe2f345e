"""Immutable snapshots of the catalog, with lookup by name or oid.

A transaction that runs DDL continues with a private copy from `with_changes`. Other transactions reload the catalog
when the store reports a new version.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from itertools import chain

from query.catalog.definitions import (
    Check,
    Database,
    DefaultPrivileges,
    DisabledReferences,
    EnumType,
    Extension,
    ForeignKey,
    Function,
    Index,
    Key,
    Object,
    Relation,
    Role,
    Schema,
    Sequence,
    Table,
    Trigger,
    UnbuiltIndex,
    View,
)
from query.errors import SqlError

PG_CATALOG = "pg_catalog"

PG_TEMP = "pg_temp"
"""The schema of what a session has made for itself; no other session knows it."""

Named = dict[str, int]
"""What has which name somewhere."""

Member = EnumType | Function | Trigger | Extension
"""The objects of a database that are neither schemas nor relations."""


Heading = tuple[type, int, str]
"""A kind of member, what contains it, and its name; "" stands for all names."""


def _headings(found: Member | DefaultPrivileges) -> list[Heading]:
    """List the headings under which a member is looked up."""
    match found:
        case Trigger():
            return [(type(found), found.table, ""), (type(found), 0, "")]
        case Extension() | DefaultPrivileges():
            return [(type(found), found.database, "")]
        case EnumType():
            return [(EnumType, found.schema, ""), (EnumType, found.schema, found.name), (EnumType, found.array, "[]")]
    return [(Function, found.schema, ""), (Function, found.schema, found.name)]


def constraints_of(table: Table) -> tuple[Key | ForeignKey | Check, ...]:
    """All that are a table's own."""
    return (*table.keys, *table.foreign_keys, *table.checks)


class ConstraintLookup:
    """An in-memory index of all tables' constraints, for finding one by oid or name without scanning the catalog."""

    def __init__(self) -> None:
        self.owners: dict[int, int] = {}  # the tables of keys, foreign keys and checks
        self.keys: dict[tuple[int, str], int] = {}  # by schema and name
        self.names: Counter[tuple[int, str]] = Counter()  # of all of them; two tables may have the same ones
        self.referring: Counter[int] = Counter()  # foreign keys, by the table that they go to

    def copy(self) -> ConstraintLookup:
        made = ConstraintLookup()
        made.owners, made.keys = dict(self.owners), dict(self.keys)
        made.names, made.referring = self.names.copy(), self.referring.copy()
        return made

    def add(self, table: Table) -> None:
        self.owners.update((part.oid, table.oid) for part in constraints_of(table))
        self.keys.update(((table.schema, key.name), key.oid) for key in table.keys)
        self.names.update((table.schema, part.name) for part in constraints_of(table))
        self.referring.update(foreign.target for foreign in table.foreign_keys)

    def remove(self, table: Table) -> None:
        for part in constraints_of(table):
            del self.owners[part.oid]
        for key in table.keys:
            del self.keys[table.schema, key.name]
        self.names.subtract((table.schema, part.name) for part in constraints_of(table))
        self.referring.subtract(foreign.target for foreign in table.foreign_keys)


class Catalog:
    """An immutable snapshot of all catalog objects.

    Args:
        objects: Maps each oid to the Raft log index of the object's definition (0 if uncommitted) and the object.
        version: The index of the last log entry that changed any object.
        changes: How often the owning transaction has changed the catalog since then. It distinguishes that
            transaction's successive snapshots.
    """

    __slots__ = (
        "_indexes",
        "_members",
        "_parts",
        "_relations",
        "_roles",
        "_schemas",
        "changes",
        "databases",
        "objects",
        "version",
    )

    def __init__(self, objects: Mapping[int, tuple[int, Object]], version: int, changes: int = 0) -> None:
        self.objects = objects
        self.version = version
        self.changes = changes
        self.databases: Named = {}
        self._roles: Named = {}
        self._schemas: dict[int, Named] = {}  # by database
        self._relations: dict[int, Named] = {}  # by schema
        self._indexes: dict[int, tuple[int, ...]] = {}  # by table
        self._members: dict[Heading, tuple[int, ...]] = {}
        self._parts: ConstraintLookup | None = None
        for _, found in objects.values():
            self._note(found)

    def _note(self, found: Object) -> None:
        match found:
            case Database():
                self.databases[found.name] = found.oid
            case Role():
                self._roles[found.name] = found.oid
            case Schema():
                self._schemas.setdefault(found.database, {})[found.name] = found.oid
            case EnumType() | Function() | Trigger() | Extension() | DefaultPrivileges():
                for heading in _headings(found):
                    self._members[heading] = (*self._members.get(heading, ()), found.oid)
            case _:
                self._relations.setdefault(found.schema, {})[found.name] = found.oid
                if isinstance(found, Index):
                    self._indexes[found.table] = (*self._indexes.get(found.table, ()), found.oid)

    def _forget(self, found: Object) -> None:
        """The contrary; what was copied from another catalog is not changed there."""
        match found:
            case Database():
                del self.databases[found.name]
            case Role():
                del self._roles[found.name]
            case Schema():
                del self._schemas[found.database][found.name]
            case EnumType() | Function() | Trigger() | Extension() | DefaultPrivileges():
                for heading in _headings(found):
                    self._members[heading] = tuple(oid for oid in self._members[heading] if oid != found.oid)
            case _:
                del self._relations[found.schema][found.name]
                if isinstance(found, Index):
                    self._indexes[found.table] = tuple(oid for oid in self._indexes[found.table] if oid != found.oid)

    def with_changes(self, changes: Iterable[tuple[int, Object | None]]) -> Catalog:
        """Another one, where these have new definitions, or are gone (None)."""
        changed = dict(changes)
        made = Catalog({}, self.version, self.changes + 1)
        made.databases, made._roles = dict(self.databases), dict(self._roles)
        made._schemas = {database: dict(names) for database, names in self._schemas.items()}
        made._relations = {schema: dict(names) for schema, names in self._relations.items()}
        made._indexes, made._members = dict(self._indexes), dict(self._members)
        made._parts = None if self._parts is None else self._parts.copy()
        objects = made.objects = dict(self.objects)
        for oid in changed:  # names may change hands: all are let go first
            if (before := self.find(oid)) is not None:
                made._forget(before)
                if isinstance(before, Table) and made._parts is not None:
                    made._parts.remove(before)
                del objects[oid]
        for oid, now in changed.items():
            if now is not None:
                objects[oid] = (0, now)
                made._note(now)
                if isinstance(now, Table) and made._parts is not None:
                    made._parts.add(now)
        return made

    # --- by number --------------------------------------------------------------------------------------------

    def find(self, oid: int) -> Object | None:
        """The object of this number."""
        found = self.objects.get(oid)
        return found[1] if found else None

    def entry_of(self, oid: int) -> int:
        """The entry that the object's definition is from; 0: there is none, or it is not committed."""
        found = self.objects.get(oid)
        return found[0] if found else 0

    def plans_as(self, other: Catalog) -> bool:
        """Whether nothing has happened between the two but that sequences were moved."""
        if self.objects.keys() != other.objects.keys():
            return False
        changed = (found for oid, (entry, found) in self.objects.items() if entry != other.objects[oid][0])
        return all(isinstance(found, Sequence) and found == other.find(found.oid) for found in changed)

    def table(self, oid: int) -> Table:
        """A table that something in this catalog speaks of."""
        found = self.find(oid)
        assert isinstance(found, Table), f"there is no table {oid}"
        return found

    def schema_of(self, relation: Relation | Member) -> Schema:
        found = self.find(self.table(relation.table).schema if isinstance(relation, Trigger) else relation.schema)
        assert isinstance(found, Schema), f"{relation.name} is in no schema"
        return found

    def database_of(self, relation: Relation | Member) -> int:
        return self.schema_of(relation).database

    def indexes(self, table: int) -> list[Index]:
        """What CREATE INDEX has made on a table; the indexes of keys are the keys."""
        found = (self.find(oid) for oid in self._indexes.get(table, ()))
        return [index for index in found if isinstance(index, Index)]

    def btrees(self, table: int) -> list[Index]:
        """List the indexes of a table that queries can use."""
        return [index for index in self.indexes(table) if not isinstance(index, UnbuiltIndex)]

    def owner_of(self, part: int) -> Table | None:
        """The table that has this key, foreign key or check."""
        found = self.find(self._all_parts().owners.get(part, 0))
        return found if isinstance(found, Table) else None

    def is_referred_to(self, table: int) -> bool:
        """Whether there is a foreign key to it."""
        return self._all_parts().referring[table] > 0

    def _all_parts(self) -> ConstraintLookup:
        """Build the parts on first use. They are stored only when complete, because other threads read them."""
        if self._parts is None:
            parts = ConstraintLookup()
            for _, found in self.objects.values():
                if isinstance(found, Table):
                    parts.add(found)
            self._parts = parts
        return self._parts

    # --- by name ----------------------------------------------------------------------------------------------

    def database(self, name: str) -> Database | None:
        found = self.find(self.databases.get(name, 0))
        return found if isinstance(found, Database) else None

    def role(self, name: str) -> Role | None:
        found = self.find(self._roles.get(name, 0))
        return found if isinstance(found, Role) else None

    def schema(self, database: int, name: str) -> Schema | None:
        found = self.find(self._schemas.get(database, {}).get(name, 0))
        return found if isinstance(found, Schema) else None

    def relation(self, schema: int, name: str) -> Relation | None:
        """The table, index, view or sequence of this name in a schema."""
        found = self.find(self._relations.get(schema, {}).get(name, 0))
        return found if isinstance(found, Table | Index | View | Sequence) else None

    def number_in(self, schema: int, name: str) -> int | None:
        """The number of what has this name in a schema; the index of a key, too, which is no object of its own."""
        found = self._relations.get(schema, {}).get(name)
        return self._all_parts().keys.get((schema, name)) if found is None else found

    def has_constraint(self, schema: int, name: str) -> bool:
        """Whether a table of the schema has one of this name."""
        return self._all_parts().names[schema, name] > 0

    def search(self, database: int, path: Iterable[str], name: str) -> Relation | None:
        """The first relation of this name in the schemas of a search path."""
        for schema in path:
            found = self.schema(database, schema)
            if found is not None and (relation := self.relation(found.oid, name)) is not None:
                return relation
        return None

    # --- types, functions, triggers and extensions ------------------------------------------------------------

    def _listed[M: Member | DefaultPrivileges](self, kind: type[M], within: int, name: str = "") -> list[M]:
        """Return the members under a heading, ordered by name and then by oid."""
        oids = self._members.get((kind, within, name))
        if not oids:
            return []
        found = (each for each in map(self.find, oids) if isinstance(each, kind))
        return sorted(found, key=lambda each: (each.name, each.oid))

    def enum(self, oid: int) -> EnumType | None:
        """Find the enum that has this oid, or whose array type has it."""
        found = self.find(oid)
        return found if isinstance(found, EnumType) else next(iter(self._listed(EnumType, oid, "[]")), None)

    def enums(self, schema: int) -> list[EnumType]:
        return self._listed(EnumType, schema)

    def enum_named(self, schema: int, name: str) -> EnumType | None:
        return next(iter(self._listed(EnumType, schema, name)), None) if name else None

    def search_enum(self, database: int, path: Iterable[str], name: str) -> EnumType | None:
        """Find the first enum of this name in the schemas of a search path."""
        schemas = filter(None, (self.schema(database, each) for each in path))
        return next(filter(None, (self.enum_named(schema.oid, name) for schema in schemas)), None)

    def function(self, oid: int) -> Function:
        """Return a function that something in this catalog refers to.

        Raises:
            SqlError: 42883. A trigger of a temporary table does not keep other sessions from dropping its function.
        """
        found = self.find(oid)
        if not isinstance(found, Function):
            raise SqlError("42883", f"function with OID {oid} does not exist")
        return found

    def functions(self, schema: int, name: str = "") -> list[Function]:
        """List the overloads of a name in a schema, or all functions of the schema."""
        return self._listed(Function, schema, name)

    def overload(self, schema: int, name: str, types: tuple[int, ...]) -> Function | None:
        """Find the function of a schema that has this name and these input types."""
        return {each.signature: each for each in self.functions(schema, name)}.get(types)

    def search_functions(self, database: int, path: Iterable[str], name: str) -> list[Function]:
        """List the overloads of an unqualified name. An earlier schema hides the same signature in a later one.

        As in PostgreSQL, `pg_temp` is never searched for functions.
        """
        found: dict[tuple[int, ...], Function] = {}
        for schema in filter(None, (self.schema(database, each) for each in path if each != PG_TEMP)):
            for function in self.functions(schema.oid, name):
                found.setdefault(function.signature, function)
        return list(found.values())

    def triggers(self, table: int = 0) -> list[Trigger]:
        """List a table's triggers in name order, disabled ones included; without a table, those of all databases."""
        return self._listed(Trigger, table)

    def disabled_references(self, table: int) -> DisabledReferences | None:
        """Find the record that DISABLE TRIGGER ALL has left on a table."""
        return next(iter(self._listed(DisabledReferences, table)), None)

    def extensions(self, database: int) -> list[Extension]:
        return self._listed(Extension, database)

    def extension(self, database: int, name: str) -> Extension | None:
        return next((each for each in self.extensions(database) if each.name == name), None)

    def members(self, database: int) -> list[Member]:
        """List all enums, functions, triggers and extensions of a database."""
        found: list[Member] = [*self.extensions(database)]
        for schema in self.schemas(database):
            found += [*self.enums(schema.oid), *self.functions(schema.oid)]
        triggers = (*self.triggers(), *self._listed(DisabledReferences, 0))
        return found + [each for each in triggers if self.database_of(each) == database]

    # --- all of a kind ----------------------------------------------------------------------------------------

    def schemas(self, database: int) -> list[Schema]:
        """By name."""
        found = (self.find(oid) for _, oid in sorted(self._schemas.get(database, {}).items()))
        return [schema for schema in found if isinstance(schema, Schema)]

    def relations(self, schema: int) -> list[Relation]:
        """By name."""
        found = (self.find(oid) for _, oid in sorted(self._relations.get(schema, {}).items()))
        return [relation for relation in found if isinstance(relation, Table | Index | View | Sequence)]

    def default_privileges(self, database: int) -> list[DefaultPrivileges]:
        return self._listed(DefaultPrivileges, database)

    def roles(self) -> list[Role]:
        """By name."""
        found = (self.find(oid) for _, oid in sorted(self._roles.items()))
        return [role for role in found if isinstance(role, Role)]

    def everything(self, database: int) -> Iterable[Relation]:
        """All relations of a database."""
        return chain.from_iterable(self.relations(schema.oid) for schema in self.schemas(database))
