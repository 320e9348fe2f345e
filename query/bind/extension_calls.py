"""Finds functions and operators among the built-in ones and those of the installed extensions.

The overloads of `citext` apply to every `citext` argument, and the operators of `pg_trgm` wherever it is installed.
They ignore the search path, so that a stored definition means the same for every session.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from query.bind.context import Context
from query.bound.bound import Bound, Relabel, Sorting
from query.catalog.catalog import PG_CATALOG
from query.errors import SqlError, unsupported
from query.extensions import signatures
from query.extensions.installed import STORED_SCHEMA, installed_in
from query.parse import tree
from query.resolution.functions import Function, find_function
from query.resolution.operators import Operator, find_operator
from query.resolution.system_tables import INFORMATION_SCHEMA
from query.resolution.tables import table
from query.types import CITEXT


def extensions_for(context: Context, name: Sequence[str]) -> tuple[str, ...]:
    """List the installed extensions in which a function name is looked up."""
    installed = context.catalog.extensions(context.database)
    if not installed or tuple(name[:-1]) == (STORED_SCHEMA,):
        return tuple(each.name for each in installed)
    return installed_in(context.catalog, context.database, name[-2:-1] or (PG_CATALOG, *context.search_path))


def is_of_extension(context: Context, name: Sequence[str]) -> bool:
    """Return whether an extension has a function of this name, in the schemas where the name is looked up."""
    extensions = extensions_for(context, name)
    for extension in extensions:
        if name[-1] in signatures.MISSING.get(extension, ()):
            raise unsupported(f"the function {name[-1]} of {extension}")
    return bool(extensions) and any(each in extensions for each, _ in signatures.functions().get(name[-1], ()))


def function_called(context: Context, call: tree.Call, types: Sequence[int]) -> Function:
    """Find the built-in function, or the function of an extension, that a call means."""
    *schema, name = call.name
    if schema == [INFORMATION_SCHEMA]:
        return find_function(".".join(call.name), types, names=call.names, variadic=call.variadic)
    extensions = extensions_for(context, call.name) if is_of_extension(context, call.name) else ()
    if not schema:
        extensions = (*(each for each in extensions if each != "citext"), *("citext",) * (CITEXT in types))
    is_built_in = schema in ([], [PG_CATALOG])
    if not (is_built_in or extensions):
        raise SqlError("42883", f"function {'.'.join(call.name)} does not exist", position=call.at + 1)
    return find_function(
        name, types, names=call.names, variadic=call.variadic, extensions=extensions, built_in=is_built_in
    )


def operator_called(context: Context, name: str, left: int | None, right: int) -> Operator:
    """Find the built-in operator, or the operator of an extension, that fits these operands."""
    if name in signatures.TRIGRAM_OPERATORS and context.catalog.extension(context.database, "pg_trgm"):
        return find_operator(name, left, right, "pg_trgm")
    return find_operator(name, left, right)


def stored_call(context: Context, call: tree.Call) -> tree.Call:
    """Give a call the name that a stored expression has for it, if only an extension has such a function."""
    *schema, name = call.name
    if not is_of_extension(context, call.name) or (not schema and table("functions").lines(name)):
        return call
    if context.catalog.search_functions(context.database, schema[-1:] or context.search_path, name):
        return call
    return replace(call, name=(STORED_SCHEMA, name))


def sorted_as_argument(key: Sorting, call: tree.Call, arguments: Sequence[Bound]) -> Sorting:
    """Sort a citext as text if the aggregate takes it as text: PostgreSQL does in `string_agg(c, ',' ORDER BY c)`."""
    if key.expression.type == CITEXT:
        for written, argument in zip(call.arguments, arguments, strict=False):
            if (
                isinstance(argument, Relabel)
                and argument.operand == key.expression
                and not isinstance(written, tree.Cast)
            ):
                return replace(key, expression=argument)
    return key
