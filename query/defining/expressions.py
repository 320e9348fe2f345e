"""Validate and store the expressions of defaults, CHECK constraints, generated columns and indexes.

Each expression is bound once to detect errors, then stored as text that means the same in every session. Relations are
stored by oid, so the search path does not matter and sequences can be renamed. Column names are unqualified.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache

from query.bind.context import Context as BindingContext
from query.bind.context import with_fallback
from query.bind.extension_calls import stored_call
from query.bind.queries import Binder
from query.bind.scope import Clause, Scope
from query.bound.bound import Bound, Output, Reread
from query.bound.routine_calls import shape_of
from query.catalog.catalog import PG_TEMP, Catalog
from query.catalog.definitions import Table
from query.defining.draft import Draft
from query.defining.stored_literals import LiteralNormalizer
from query.defining.uses import accepts
from query.errors import SqlError
from query.extensions.installed import STORED_SCHEMA
from query.extensions.signatures import changeable
from query.parse import tree
from query.parse.rewriting import nodes, rewritten
from query.parse.statement import parse_expression
from query.parse.written import string
from query.parse.written_queries import QueryWriter, written
from query.resolution.tables import table
from query.resolution.types import format_type, read_type
from query.resolution.user_types import numbered_type
from query.types import (
    ARRAY_OF,
    CITEXT,
    DATE,
    ELEMENT_OF,
    INTERVAL,
    TIME,
    TIMESTAMP,
    TIMESTAMPTZ,
    TIMETZ,
    UNKNOWN,
    enum_of,
)
from query.types import REGCLASS as REGCLASS_OID

OF_SEQUENCES = frozenset({"nextval", "currval", "setval"})
"""Functions whose first argument is a sequence, also where it is only a string."""

REGCLASS = tree.TypeName(("regclass",), (), 0, 0)

WRITTEN_BY_SETTINGS = frozenset({DATE, TIME, TIMESTAMP, TIMESTAMPTZ, TIMETZ, INTERVAL, REGCLASS_OID, *ELEMENT_OF})
"""Types whose text depends on who reads it, as PostgreSQL has it; times are written alike for all."""

_NUMBERED = re.compile(r"'(\d+)'::regclass")


def binder(draft: Draft, catalog: Catalog | None = None) -> Binder:
    """Who understands expressions and queries, in the draft's catalog or another one."""
    context = draft.context
    path = (PG_TEMP, *context.search_path)
    return Binder(BindingContext(catalog or draft.catalog, context.database, context.role, path, context.settings))


def describe(
    draft: Draft, query: tree.Query, catalog: Catalog | None = None, *, lenient: bool = False
) -> tuple[Output, ...]:
    """The columns of a query."""
    return describe_with_rules(draft, query, catalog, lenient=lenient)[0]


def describe_with_rules(
    draft: Draft, query: tree.Query, catalog: Catalog | None = None, *, lenient: bool = False
) -> tuple[tuple[Output, ...], bool]:
    """Return the columns of a query, and whether it was bound with `Context.lenient`."""
    context = binder(draft, catalog).context
    context.only_describes, context.lenient = True, lenient
    found, context = with_fallback(context, lambda each: Binder(each).query(query, None))
    return found.outputs, context.lenient


def bind(draft: Draft, expression: tree.Expression, table: Table | None, place: str) -> Bound:
    """What an expression means, with a table's columns in sight.

    Args:
        place: As errors have it, such as "DEFAULT expressions".
    """
    if any(isinstance(node, tree.Query) for node in nodes(expression)):
        raise SqlError("0A000", f"cannot use subquery in {place.removesuffix('s')}")
    if any(isinstance(node, tree.Parameter) for node in nodes(expression)):
        number = next(node.number for node in nodes(expression) if isinstance(node, tree.Parameter))
        raise SqlError("42P02", f"there is no parameter ${number}")
    return bound_by(binder(draft), draft, expression, table, place)


def bound_by(found: Binder, draft: Draft, expression: tree.Expression, table: Table | None, place: str) -> Bound:
    scope = Scope(clause=Clause(place))
    if table is not None:
        scope.namespace = found.table_scan(table, None, draft.catalog.schema_of(table).name, 0)[1]
    return found.bind(expression, scope)


def stored(draft: Draft, expression: tree.Expression, table: Table | None = None) -> str:
    """The expression as the catalog keeps it."""
    has_strings = any(isinstance(node, tree.Literal) and node.kind == "string" for node in nodes(expression))
    if has_strings or may_call_routines(draft, expression):
        moments = LiteralNormalizer(binder(draft).context)
        bound_by(moments, draft, expression, table, "check constraints")  # overloads resolve as in any stored clause
        expression = rewritten(expression, moments.fixed)
    return written(rewritten(expression, resolver(draft, table)))


def may_call_routines(draft: Draft, found: tree.Expression | tree.Query) -> bool:
    """Return whether an unqualified call has the name of a user-defined function."""
    names = (node.name[0] for node in nodes(found) if isinstance(node, tree.Call) and len(node.name) == 1)
    return any(draft.catalog.search_functions(draft.context.database, draft.path, name) for name in names)


def resolver(draft: Draft, table: Table | None) -> Callable[[object], object]:
    """What makes names in a tree mean the same for everybody; see `rewriting.rewritten`."""

    def change(node: object) -> object:
        match node:
            case tree.Call(name=(name,)) if schema := _schema_called(draft, node):
                return replace(node, name=(schema, name))
            case tree.Name(parts=(*_, qualifier, name), at=at) if table is not None and qualifier == table.name:
                return tree.Name((name,), at)
            case tree.TypeName():
                own = binder(draft).context.user_type(node)
                if own in (CITEXT, ARRAY_OF[CITEXT]):
                    return plain_type(own)
                return numbered_type(own, node.name[-1]) if own and enum_of(own) else canonical(node)
            case tree.Cast(operand=tree.Literal(kind="string", text=text, at=at), type=tree.TypeName(name=name)):
                return _numbered(draft, text, at) if name[-1] == "regclass" else node
            case tree.Call() if (own_call := stored_call(binder(draft).context, node)) is not node:
                return own_call
            case tree.Call(name=name, arguments=(tree.Literal(kind="string", text=text, at=at), *rest)):
                if name[-1] in OF_SEQUENCES:
                    return tree.Call(name, (_numbered(draft, text, at), *rest), node.at)
        return node

    return change


def _schema_called(draft: Draft, call: tree.Call) -> str:
    """Return the schema of the user-defined function that an unqualified call means; "" if it may mean another."""
    found = draft.catalog.search_functions(draft.context.database, draft.path, call.name[0])
    schemas = {draft.catalog.schema_of(each).name for each in found if accepts(each, call)}
    if len(schemas) != 1:
        return ""
    counts = (len([each for each in line[3].split(",") if each]) for line in table("functions").lines(call.name[0]))
    return "" if len(call.arguments) in counts else schemas.pop()


def canonical(name: tree.TypeName) -> tree.TypeName:
    """The type by the name that PostgreSQL shows: `integer` for int4."""
    found = read_type(QueryWriter().type_name(replace(name, dimensions=0)).removeprefix("pg_catalog."))
    if found is None or name.fields:
        return name
    return replace(plain_type(found[0], name.dimensions), modifiers=name.modifiers)


def plain_type(type_: int, dimensions: int = 0) -> tree.TypeName:
    """A type without a modifier, to be written in a cast."""
    if enum_of(type_):
        return numbered_type(ARRAY_OF[type_] if dimensions else type_)
    if type_ in (CITEXT, ARRAY_OF[CITEXT]):
        return tree.TypeName((STORED_SCHEMA, "citext"), (), dimensions or int(type_ != CITEXT), 0)
    name = format_type(type_, -1)
    dimensions += name.count("[]")
    name = name.replace("[]", "").strip('"').removesuffix(" without time zone")
    return tree.TypeName((name,), (), dimensions, 0)


def _numbered(draft: Draft, name: str, at: int) -> tree.Cast:
    number = binder(draft).context.relation_number(name)
    return tree.Cast(tree.Literal("string", str(number), at), REGCLASS, at)


def relations_in(text: str) -> list[int]:
    """The relations that a stored expression names by their numbers."""
    return [int(number) for number in _NUMBERED.findall(text)]


def with_names(text: str, name_of: Callable[[int], str]) -> str:
    """A stored expression as people are shown it: `nextval('t_a_seq'::regclass)`."""
    return _NUMBERED.sub(lambda found: f"{string(name_of(int(found[1])))}::regclass", text)


def columns_in(table: Table, expression: tree.Expression) -> tuple[int, ...]:
    """The numbers of the table's columns that an expression speaks of."""
    names = {node.parts[-1] for node in nodes(expression) if isinstance(node, tree.Name)}
    return tuple(column.number for column in table.columns if column.name in names and column.is_visible)


def uses(text: str, column: str) -> bool:
    """Whether a stored expression speaks of this column."""
    return any(isinstance(node, tree.Name) and node.parts[-1] == column for node in nodes(parse_expression(text)))


def with_column_renamed(text: str, old: str, new: str) -> str:
    """A stored expression when a column that it may speak of has another name."""

    def change(node: object) -> object:
        if isinstance(node, tree.Name) and node.parts[-1] == old:
            return tree.Name((*node.parts[:-1], new), node.at)  # a trigger's names begin with `old` or `new`
        return node

    return written(rewritten(parse_expression(text), change)) if text else text


@lru_cache
def _changeable() -> frozenset[str]:
    """The functions that do not always give the same for the same arguments, by their internal names."""
    every = table("functions").all()
    return frozenset(function for _, _, _, _, _, flags, function, *_ in every if flags[0] != "i") | changeable()


def is_immutable(found: object) -> bool:
    """Whether a bound expression gives the same for the same row, whenever and by whomever it is asked."""
    waiting = [found]
    while waiting:
        node = waiting.pop()
        if isinstance(node, tuple):
            waiting.extend(node)
        elif type(node).__module__.startswith("query.bound.bound"):
            if getattr(node, "function", "") in _changeable():
                return False
            if (call := shape_of(node)) is not None and call.volatility != "i":
                return False
            if isinstance(node, Reread) and ({node.type} | {node.operand.type} - {TIME, TIMETZ}) & WRITTEN_BY_SETTINGS:
                return False
            if isinstance(node, Reread) and (enum_of(node.type) or enum_of(node.operand.type)):  # labels are renamed
                return False
            waiting.extend(getattr(node, field) for field in type(node).__slots__)  # type: ignore[attr-defined]
    return True


def is_untyped(found: Bound) -> bool:
    """A string, or NULL, that can become a value of any type."""
    return found.type == UNKNOWN
