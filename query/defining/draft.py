"""A working copy of the catalog, in which a DDL statement looks up, creates and drops objects while planning."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from query.backend import Notice
from query.bind.coercions import located
from query.catalog.catalog import PG_CATALOG, PG_TEMP, Catalog, Member
from query.catalog.definitions import (
    PUBLIC,
    ROW_ARRAY,
    ROW_TYPE,
    Database,
    DefaultPrivileges,
    EnumType,
    Extension,
    Function,
    Grant,
    Index,
    Key,
    MaterializedView,
    Object,
    Relation,
    Role,
    Schema,
    Table,
    Trigger,
    View,
)
from query.catalog.definitions import Sequence as SequenceOf
from query.catalog.privileges import (
    first_grants,
    is_owner,
    kind_of,
    may,
    may_look_into,
    refuse_predefined,
    require,
    usable_path,
)
from query.defining.plan_types import Change, Context, DdlPlan, Step
from query.errors import SqlError, unsupported
from query.parse.table_tree import RoleName
from query.parse.written import qualified, quoted
from query.resolution.types import format_type
from query.resolution.user_types import shown_user_type

__all__ = ["Draft", "kind_of"]


class Draft:
    """The pending changes of one DDL statement. Each is visible immediately through the draft's `catalog`.

    Args:
        catalog: The catalog before the statement.
        context: The role, database and settings with which the statement runs.
    """

    def __init__(self, catalog: Catalog, context: Context) -> None:
        self.before = catalog
        self.context = context
        self.steps: list[Step] = []
        self.emptied: list[int] = []
        self.restarted: list[tuple[int, int]] = []
        self.temporary = False
        self.on_commit = ""
        self._notices = context.notices
        self._changes: dict[int, Object | None] = {}
        self._catalog = catalog
        self._waiting: list[Change] = []

    # --- changes ----------------------------------------------------------------------------------------------

    @property
    def catalog(self) -> Catalog:
        """With all that was changed so far."""
        if self._waiting:
            self._catalog = self._catalog.with_changes(self._waiting)
            self._waiting = []
        return self._catalog

    def put(self, made: Object) -> None:
        """It is new, or has another definition."""
        self._changes[made.oid] = made
        self._waiting.append((made.oid, made))

    def renew(self, table: int) -> None:
        """Store a table's definition again, so that changes computed before this statement cannot commit after it."""
        self.put(self.catalog.table(table))

    def remove(self, oid: int) -> None:
        self._changes[oid] = None
        self._waiting.append((oid, None))

    def notice(self, text: str, sqlstate: str = "00000", *, detail: str = "", severity: str = "NOTICE") -> None:
        self._notices.append(Notice(severity, sqlstate, text, detail))

    def planned(self, tag: str) -> DdlPlan:
        """All of it; what was made and dropped again is left out."""
        changes = (
            (oid, now) for oid, now in self._changes.items() if now is not None or self.before.find(oid) is not None
        )
        return DdlPlan(
            tuple(changes),
            tag,
            tuple(self.steps),
            tuple(self._notices),
            tuple(self.emptied),
            tuple(self.restarted),
            self.temporary,
            self.on_commit,
        )

    # --- schemas ----------------------------------------------------------------------------------------------

    @property
    def path(self) -> tuple[str, ...]:
        """The schemas in which a name without one is looked for."""
        return (PG_TEMP, PG_CATALOG, *self._usable_path())

    def _usable_path(self) -> Iterator[str]:
        return usable_path(self.catalog, self.context.role, self.context.database, self.context.search_path)

    @property
    def database(self) -> Database:
        found = self.catalog.find(self.context.database)
        if not isinstance(found, Database):
            raise SqlError("3D000", "the current database has been dropped")
        return found

    def schema(self, name: str) -> Schema:
        found = self.catalog.schema(self.context.database, name)
        if found is None:
            raise SqlError("3F000", f'schema "{name}" does not exist')
        return found

    def schema_to_create_in(self, name: Sequence[str], at: int, *, temporary: bool = False) -> Schema:
        """Where something of this name is to be made.

        Raises:
            SqlError: 3F000, there is none; 42501, this role must not.
        """
        if temporary or name[:-1] == (PG_TEMP,):
            if len(name) > 1 and name[-2] != PG_TEMP:
                raise SqlError("42P16", "cannot create temporary relation in non-temporary schema", position=at + 1)
            return self._temporary_schema()
        with located(at):
            return self._stored_schema(name)

    def _stored_schema(self, name: Sequence[str]) -> Schema:
        if len(name) > 1:
            self._check_database(name)
            found: Schema | None = self.schema(name[-2])
        else:
            path = (each for each in self._usable_path() if each != PG_TEMP)
            known = (self.catalog.schema(self.context.database, each) for each in path)
            found = next((schema for schema in known if schema is not None), None)
        if found is None:
            raise SqlError("3F000", "no schema has been selected to create in")
        if found.name == PG_CATALOG:
            what = f'permission denied to create "{PG_CATALOG}.{name[-1]}"'
            raise SqlError("42501", what, detail="System catalog modifications are currently disallowed.")
        require(self.catalog, self.context.role, found, "C")
        return found

    def _temporary_schema(self) -> Schema:
        """The session's own; it begins with the first thing in it."""
        if not may(self.catalog, self.context.role, self.database, "T"):
            raise SqlError("42501", f'permission denied to create temporary tables in database "{self.database.name}"')
        self.temporary = True
        found = self.catalog.schema(self.context.database, PG_TEMP)
        if found is None:
            found = Schema(self.context.new_number(), self.context.database, PG_TEMP, self.context.role.oid)
            self.put(found)
        return found

    def _check_database(self, name: Sequence[str]) -> None:
        if len(name) > 3:
            raise SqlError("42601", f"improper qualified name (too many dotted names): {'.'.join(name)}")
        database = self.catalog.find(self.context.database)
        if len(name) == 3 and (database is None or database.name != name[0]):
            raise unsupported(f"the cross-database reference {'.'.join(name)}")

    def is_visible(self, found: Relation | Function) -> bool:
        """Whether its name alone means it."""
        if isinstance(found, Function):
            return found in self.catalog.search_functions(self.context.database, self.path, found.name)
        return self.catalog.search(self.context.database, self.path, found.name) == found

    def shown(self, found: Object) -> str:
        """Its name as errors have it: with its schema where that is needed."""
        if isinstance(found, DefaultPrivileges):
            owner, schema = self.catalog.find(found.owner), self.catalog.find(found.schema)
            where = f" in schema {schema.name}" if schema else ""
            return f"{found.name} belonging to role {owner.name if owner else found.owner}{where}"
        if isinstance(found, EnumType):
            return self.shown_type(found.oid)
        if isinstance(found, Database | Role | Schema | Trigger | Extension):
            return quoted(found.name)
        name = (
            quoted(found.name)
            if self.is_visible(found)
            else qualified((self.catalog.schema_of(found).name, found.name))
        )
        return f"{name}({','.join(map(self.shown_type, found.signature))})" if isinstance(found, Function) else name

    def shown_type(self, type_: int) -> str:
        """Write a type's name for a message."""
        if type_ >= ROW_TYPE and (relation := self.catalog.find(type_ % (ROW_ARRAY - ROW_TYPE))) is not None:
            return self.shown(relation) + "[]" * (type_ >= ROW_ARRAY)
        return shown_user_type(self.catalog, self.context.database, self.path, type_) or format_type(type_)

    # --- relations --------------------------------------------------------------------------------------------

    def find(self, name: Sequence[str]) -> Relation | None:
        """The relation of this name; None: there is none."""
        if len(name) == 1:
            return self.catalog.search(self.context.database, self.path, name[0])
        self._check_database(name)
        schema = self.catalog.schema(self.context.database, name[-2])
        if schema is not None and not may_look_into(self.catalog, self.context.role, schema):
            raise SqlError("42501", f"permission denied for schema {schema.name}")
        return None if schema is None else self.catalog.relation(schema.oid, name[-1])

    def key_named(self, name: Sequence[str]) -> tuple[Table, Key] | None:
        """The key whose index has this name, with its table; None: there is none."""
        for schema in self.path if len(name) == 1 else name[-2:-1]:
            known = self.catalog.schema(self.context.database, schema)
            every = self.catalog.relations(known.oid) if known is not None else ()
            keys = ((table, key) for table in every if isinstance(table, Table) for key in table.keys)
            found = next(((table, key) for table, key in keys if key.name == name[-1]), None)
            if found is not None:
                return found
        return None

    def relation(self, name: Sequence[str], at: int = -1) -> Relation:
        """The relation of this name.

        Raises:
            SqlError: 42P01, there is none; 3F000, nor is there its schema.
        """
        found = self.find(name)
        if found is None:
            raise SqlError("42P01", f'relation "{".".join(name)}" does not exist', position=at + 1)
        return found

    def table(self, name: Sequence[str], at: int = -1) -> Table:
        found = self.relation(name, at)
        if not isinstance(found, Table) or isinstance(found, MaterializedView):
            raise SqlError("42809", f'"{found.name}" is not a table')
        return found

    def owned[R: Table | Index | View | SequenceOf | Member](self, found: R) -> R:
        """The same; raises 42501 if it isn't this role's."""
        self.require_owner(found)
        if self.catalog.schema_of(found).name == PG_TEMP:
            self.temporary = True
        return found

    def require_owner(self, found: Object) -> None:
        if not is_owner(self.catalog, self.context.role, found):
            raise SqlError("42501", f"must be owner of {kind_of(found)} {found.name}")

    # --- roles ------------------------------------------------------------------------------------------------

    def first_grants(self, kind: str, schema: int = 0, owner: int = 0) -> tuple[Grant, ...]:
        """Return the grants of a new object, which belongs to the current role unless `owner` is given."""
        return first_grants(self.before, self.context.database, kind, owner or self.context.role.oid, schema)

    def grantee(self, name: RoleName) -> int:
        return PUBLIC if name.is_keyword and name.name == "public" else self.role(name).oid

    def role(self, name: RoleName) -> Role:
        """The role of this name, or of this place in the session."""
        if name.is_keyword and name.name in ("current_user", "session_user"):
            session = self.context.session_role or self.context.role
            return session if name.name == "session_user" else self.context.role
        found = self.catalog.role(name.name)
        if found is None:
            refuse_predefined(name.name)
            raise SqlError("42704", f'role "{name.name}" does not exist')
        return found
