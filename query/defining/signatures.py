"""Look up the types and functions that a DDL statement names."""

from __future__ import annotations

from collections.abc import Sequence

from query.catalog.catalog import PG_CATALOG
from query.catalog.definitions import ROW_ARRAY, ROW_TYPE, Function, Table, View
from query.catalog.privileges import may_look_into
from query.defining.columns import type_named
from query.defining.draft import Draft
from query.errors import SqlError
from query.extensions.members import functions_in
from query.parse.routine_tree import MemberName
from query.parse.table_tree import Names
from query.parse.tree import TypeName
from query.resolution.tables import table
from query.resolution.types import all_types
from query.resolution.user_types import written_type


def find_type(draft: Draft, name: TypeName) -> int | None:
    """Return the oid of a built-in type, an enum, an extension's type, or a relation's row type."""
    check_schema(draft, name.name)
    if (own := written_type(draft.catalog, draft.context.database, draft.path, name)) is not None:
        return own
    try:
        return type_named(name)[0]
    except SqlError as error:
        if error.sqlstate not in ("42704", "3F000"):
            raise
    relation = draft.find(name.name)
    return relation.oid + (ROW_ARRAY if name.dimensions else ROW_TYPE) if isinstance(relation, Table | View) else None


def require_type(draft: Draft, name: TypeName) -> int:
    found = find_type(draft, name)
    if found is None:
        raise missing(draft, name.name, "42704", f'type "{type_text(name)}" does not exist')
    return found


def type_text(name: TypeName) -> str:
    return ".".join(name.name) + "[]" * bool(name.dimensions)


def check_schema(draft: Draft, name: Names) -> None:
    """Raise 42501 if a name is qualified by a schema that the role may not use."""
    schema = draft.catalog.schema(draft.context.database, name[-2]) if len(name) > 1 else None
    if schema is not None and not may_look_into(draft.catalog, draft.context.role, schema):
        raise SqlError("42501", f"permission denied for schema {schema.name}")


def missing(draft: Draft, name: Names, sqlstate: str, what: str) -> SqlError:
    """Make the error for an object that does not exist. If its schema does not exist either, the error says that."""
    if len(name) > 1 and draft.catalog.schema(draft.context.database, name[-2]) is None:
        return SqlError("3F000", f'schema "{name[-2]}" does not exist')
    return SqlError(sqlstate, what)


def overloads(draft: Draft, name: Names) -> list[Function]:
    """List the user-defined functions that a name may mean."""
    if len(name) == 1:
        return draft.catalog.search_functions(draft.context.database, draft.path, name[0])
    check_schema(draft, name)
    schema = draft.catalog.schema(draft.context.database, name[-2])
    return draft.catalog.functions(schema.oid, name[-1]) if schema is not None else []


def built_in_signatures(name: Names) -> list[tuple[int, ...]]:
    known = all_types().by_name
    lines = table("functions").lines(name[-1]) if name[:-1] in ((), (PG_CATALOG,)) else []
    return [tuple(known[each].oid for each in fields[3].rstrip("*").split(",") if each) for fields in lines]


def find_function(draft: Draft, target: MemberName, kind: str = "function") -> Function | None:
    """Find the function that ALTER, DROP, COMMENT or GRANT names. None stands for a built-in one.

    Raises:
        SqlError: 42883 if there is none, 42725 if the name alone is ambiguous.
    """
    name = ".".join(target.name)
    found: dict[tuple[int, ...], Function | None] = {each.signature: each for each in overloads(draft, target.name)}
    found |= dict.fromkeys(built_in_signatures(target.name))
    members = functions_in(draft.catalog, draft.context.database, target.name[-2:-1] or draft.path)
    found = {**{each.signature: None for each in members if each.name == target.name[-1]}, **found}
    if target.arguments is None:
        if len(found) > 1:
            hint = f"Specify the argument list to select the {kind} unambiguously."
            raise SqlError("42725", f'{kind} name "{name}" is not unique', hint=hint)
        if not found:
            raise missing(draft, target.name, "42883", f'could not find a function named "{name}"')
        return next(iter(found.values()))
    types = tuple(require_type(draft, each) for each in target.arguments)
    if types not in found:
        raise missing(draft, target.name, "42883", f"function {name}({type_list(draft, types)}) does not exist")
    return found[types]


def type_list(draft: Draft, types: Sequence[int]) -> str:
    return ", ".join(map(draft.shown_type, types))
