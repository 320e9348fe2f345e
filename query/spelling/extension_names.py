"""The names of extensions' functions and operators, qualified where the search path does not find them."""

from __future__ import annotations

from collections.abc import Sequence

from query.bind.context import Context
from query.catalog.catalog import PG_CATALOG
from query.extensions.installed import schema_of_extension
from query.extensions.signatures import FIRST_FUNCTION, extension_with
from query.parse.written import quoted
from query.resolution.functions import Function
from query.resolution.operators import Operator
from query.resolution.tables import table


def _schema(context: Context, oid: int) -> str | None:
    extension = extension_with(oid) if oid >= FIRST_FUNCTION else ""
    return schema_of_extension(context.catalog, context.database, extension) if extension else None


def function_name(context: Context, function: Function, written: Sequence[str]) -> tuple[str, ...]:
    """Return the name to print for a call. That of any other function stays as it was written."""
    schema = _schema(context, function.oid)
    if schema is None:
        return tuple(written)
    is_hidden = not function.arguments and bool(table("functions").lines(function.name))  # gen_random_uuid
    is_visible = schema in (PG_CATALOG, *context.search_path) and not is_hidden
    return (function.name,) if is_visible else (schema, function.name)


def operator_name(context: Context, operator: Operator) -> str:
    """Return the name to print for an operator."""
    schema = _schema(context, operator.oid)
    if schema is None or schema in (PG_CATALOG, *context.search_path):
        return operator.name
    return f"OPERATOR({quoted(schema)}.{operator.name})"
