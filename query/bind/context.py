"""The context for binding a statement: catalog, role and search path, plus facts collected while binding."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from query.bound.bound import Constant, Input
from query.catalog.catalog import PG_CATALOG, Catalog
from query.catalog.definitions import Function, Relation, Role, Schema, Table, View
from query.catalog.privileges import Need, may_look_into, usable_path
from query.context.settings import DEFAULT_SETTINGS, Settings
from query.errors import SqlError, unsupported
from query.parse.dotted_names import parts_of
from query.parse.tree import TypeName
from query.resolution.user_types import written_type
from query.types import UNKNOWN

if TYPE_CHECKING:
    from query.bind.variables import VariableBinder


STORED_CLAUSES = ("DEFAULT", "check constraints", "generation expressions", "index expressions")
"""The clauses of a table's own expressions, whose names were resolved when they were defined."""

PARAMETERS_MAX = 65535
"""As many as the protocol can number."""


def refuse_row_type(named: Relation | None) -> None:
    """Raises 0A000 if this has the name of a type that was not found: in PostgreSQL it is one."""
    if isinstance(named, Table | View):
        raise unsupported(f'the row type of "{named.name}"')


class Collation(NamedTuple):
    """The collation of an expression."""

    written: object  # the expression, kept so that no other one gets its identity
    name: str  # "": the default
    is_explicit: bool


@dataclass(slots=True)
class Context:
    """The inputs and accumulated state for binding one statement.

    Args:
        catalog: The catalog snapshot that the statement sees.
        database: The oid of the database in which names are resolved.
        role: The role that runs the statement.
        search_path: The schemas to search for unqualified names, in order.
        settings: The session's settings.
        parameters: The parameter types that the client declared; `UNKNOWN` for undeclared ones.
    """

    catalog: Catalog
    database: int
    role: Role
    search_path: tuple[str, ...] = ("public",)
    settings: Settings = DEFAULT_SETTINGS
    parameters: list[int] = field(default_factory=list)
    sources: int = 0
    """So many relations have a number."""
    privileges: set[Need] = field(default_factory=set)
    """What it takes."""
    owner: int = 0
    """Whose rights count within a view: its owner's. 0: those of who asks."""
    seen: dict[int, int] = field(default_factory=dict)
    """Within a view: so many columns of these relations were there when it was made, and it knows no others."""

    variables: VariableBinder | None = None
    """Those of the function or DO block that executes the statement."""

    called: dict[tuple[int, tuple[str, ...]], str] = field(default_factory=dict)
    """The schema of the user-defined function that each call means, by the call's position and name."""

    lenient: bool = False
    """Whether the alias of a function in FROM is always a record, and names each of its unnamed columns."""

    has_function_source: bool = False
    """Whether a function in FROM was bound, so that `lenient` can make a difference."""

    only_describes: bool = False
    """Whether only the result columns are wanted, and the query will not run."""

    has_failing: bool = False
    """Whether a constant could not be computed."""

    slow: set[str] = field(default_factory=set)
    """Functions that have taken long with constants: they are left to the execution, which can be cancelled."""

    stable: dict[int, Constant] = field(default_factory=dict)
    """By identity: constants that PostgreSQL computes no sooner than a row wants them (`folding.STABLE`)."""

    has_collations: bool = False
    """Whether a column in scope or an expression may have a collation other than the default."""
    collations: dict[int, Collation] = field(default_factory=dict)
    """The expressions with a COLLATE clause or a collation other than the default, by the identity of their trees."""

    has_steps: bool = False
    """Whether its WITH changes rows: such a statement is not `simplified`."""

    may_fail: bool = False
    failure: SqlError | None = None
    """What such a constant makes of a query in any case: clients can prepare it, and are told when they use it."""

    def new_source(self) -> int:
        """A number for another relation."""
        self.sources += 1
        return self.sources

    def note(self, relation: int, privilege: str) -> None:
        """The statement needs this privilege."""
        self.privileges.add((relation, privilege, self.owner))

    # --- parameters -------------------------------------------------------------------------------------------

    def parameter(self, number: int, at: int) -> Input:
        """`$1` and its like, with the type that it has by now."""
        if not 0 < number <= PARAMETERS_MAX:
            raise SqlError("42P02", f"there is no parameter ${number}", position=at + 1)
        while len(self.parameters) < number:
            self.parameters.append(UNKNOWN)
        return Input(self.parameters[number - 1] or UNKNOWN, number)

    def decide(self, parameter: Input, type_: int) -> Input:
        """Its place tells what type a parameter has."""
        if self.parameters[parameter.number - 1] in (UNKNOWN, 0):
            self.parameters[parameter.number - 1] = type_
        return Input(self.parameters[parameter.number - 1], parameter.number)

    def refuse_undecided(self) -> None:
        """Raise 42P18 if nothing in the whole statement has told the type of a parameter."""
        for number, type_ in enumerate(self.parameters, 1):
            if type_ in (UNKNOWN, 0):
                raise SqlError("42P18", f"could not determine data type of parameter ${number}")

    def user_type(self, name: TypeName) -> int | None:
        """Return the oid of an enum or of an extension's type, or None if the name means neither."""
        path = usable_path(self.catalog, self.role, self.database, self.search_path)
        found = written_type(self.catalog, self.database, path, name)
        schema = self.schema(name.name) if found is not None and name.name[1:] else None
        if schema is not None and not self.owner and not may_look_into(self.catalog, self.role, schema):
            raise SqlError("42501", f"permission denied for schema {schema.name}", position=name.at + 1)
        return found

    def find_functions(self, parts: Sequence[str]) -> list[Function]:
        """List the user-defined functions that a name may mean."""
        if len(parts) == 1:
            if not self.catalog.search_functions(self.database, self.search_path, parts[0]):
                return []
            path = usable_path(self.catalog, self.role, self.database, self.search_path)
            return self.catalog.search_functions(self.database, path, parts[0])
        schema = self.schema(parts)
        return [] if schema is None else self.catalog.functions(schema.oid, parts[-1])

    # --- relations --------------------------------------------------------------------------------------------

    def find_relation(self, parts: Sequence[str]) -> Relation | None:
        """What a name means here; its schema, and its database, may stand before it."""
        found = self._relation(parts)
        # The names within a view were judged when it was made.
        if found and not self.owner and not may_look_into(self.catalog, self.role, self.catalog.schema_of(found)):
            self.note(found.schema, "U")
        return found

    def _relation(self, parts: Sequence[str]) -> Relation | None:
        if len(parts) == 1:
            path = usable_path(self.catalog, self.role, self.database, (PG_CATALOG, *self.search_path))
            return self.catalog.search(self.database, path, parts[0])
        schema = self.schema(parts)
        return self.catalog.relation(schema.oid, parts[-1]) if schema is not None else None

    def schema(self, parts: Sequence[str]) -> Schema | None:
        """The schema that a qualified name names; None if there is none."""
        if len(parts) > 3:
            raise SqlError("42601", f"improper qualified name (too many dotted names): {'.'.join(parts)}")
        if len(parts) == 3 and parts[0] not in ("", getattr(self.catalog.find(self.database), "name", "")):
            raise SqlError("0A000", f"cross-database references are not implemented: {'.'.join(parts)}")
        return self.catalog.schema(self.database, parts[-2])

    def relation_number(self, text: str) -> int:
        """Of a name in a text: `'public.t'::regclass`; a number stands for itself, and needs no object."""
        if text.isascii() and text.isdigit():
            return int(text)
        found = self._relation(parts_of(text))
        if found is None:
            raise SqlError("42P01", f'relation "{text}" does not exist')
        if not self.owner and not may_look_into(self.catalog, self.role, schema := self.catalog.schema_of(found)):
            raise SqlError("42501", f"permission denied for schema {schema.name}")
        return found.oid


def with_fallback[T](context: Context, bind: Callable[[Context], T]) -> tuple[T, Context]:
    """Bind a statement under PostgreSQL's rules or, if they reject it, with `Context.lenient`.

    Args:
        context: An unused context.

    Returns:
        The result of `bind`, and the context in which it succeeded. If both attempts fail, the first error is raised.
    """
    parameters = list(context.parameters)
    try:
        return bind(context), context
    except SqlError as error:
        if not context.has_function_source or error.sqlstate == "0A000":  # PostgreSQL may accept what is unsupported
            raise
        second = Context(
            context.catalog, context.database, context.role, context.search_path, context.settings, parameters,
            lenient=True, only_describes=context.only_describes, may_fail=context.may_fail,
            variables=context.variables,
        )  # fmt: skip
        try:
            return bind(second), second
        except SqlError:
            raise error from None
