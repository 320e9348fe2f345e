"""Find the unsupported functions, casts and statements in a function's body, so that CREATE FUNCTION can warn of them.

The tables of a body need not exist yet, so only its syntax is read. A use that depends on types is not reported.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import fields, is_dataclass

from query.bind.context import Context
from query.catalog.catalog import PG_CATALOG
from query.context import interrupts
from query.errors import SqlError, Unsupported
from query.extensions import signatures
from query.functions.all import is_implemented
from query.parse import command_tree, tree
from query.parse.rewriting import nodes
from query.parse.statement import parse, parse_expression, split
from query.plpgsql import tree as plpgsql
from query.resolution.functions import overloads
from query.resolution.types import type_named, type_of
from query.values.codecs import has_codec

STATEMENTS: dict[type, str] = {
    command_tree.Listen: "LISTEN",
    command_tree.Notify: "NOTIFY",
    command_tree.Copy: "COPY inside a function",
}

SIGNAL = re.compile(r"\s*(listen|notify)\s", re.I)

BUILT_IN = ((), (PG_CATALOG,))
"""The qualifiers with which a name can mean a built-in object."""


def in_script(script: str, context: Context) -> Iterator[str]:
    """Yield a sentence for each unsupported feature in these SQL statements."""
    try:
        for text in split(script):
            yield from _in_statement(text, context)
    except SqlError as error:
        if error.sqlstate.startswith(("53", "57")):  # a syntax error is for the validator, or the call, to report
            raise


def in_program(program: plpgsql.Program, context: Context) -> Iterator[str]:
    """Yield a sentence for each unsupported feature in the SQL of a PL/pgSQL body."""
    waiting: list[object] = [program.block]
    while waiting:
        match part := waiting.pop():
            case plpgsql.Sql():
                yield from in_script(f"SELECT {part.text}" if part.is_expression else part.text, context)
            case plpgsql.Dynamic():
                yield from _in_dynamic(part.text.text, context)
                waiting += part.using, part.text
            case tuple():
                waiting += reversed(part)
            case _ if is_dataclass(part):
                waiting += (getattr(part, each.name) for each in reversed(fields(part)))


def _in_dynamic(expression: str, context: Context) -> Iterator[str]:
    """Read the string of EXECUTE if it is a constant, and otherwise its first word if that is."""
    try:
        whole = first = parse_expression(expression)
    except SqlError as error:
        if error.sqlstate not in ("42601", "0A000"):  # PL/pgSQL also allows a FROM clause here
            raise
        return
    while True:
        match first:
            case tree.Operation(operator="||", left=left) if left is not None:
                first = left
            case tree.Call(name=("format" | "concat",), arguments=(argument, *_)):
                first = argument
            case _:
                break
    if isinstance(first, tree.Literal):
        if first is whole:
            yield from in_script(first.text, context)
        elif signal := SIGNAL.match(first.text):
            yield f"{signal[1].upper()} is not supported"


def _in_statement(text: str, context: Context) -> Iterator[str]:
    try:
        statement = parse(text)
    except Unsupported as error:
        yield error.what
        return
    for node in nodes(statement):
        interrupts.check()
        if type(node) in STATEMENTS:
            yield f"{STATEMENTS[type(node)]} is not supported"
        elif isinstance(node, tree.Call) and _is_unsupported_call(node, context):
            yield f"function {node.name[-1]} is not supported"
        elif isinstance(node, tree.Cast) and _is_unsupported_cast(node, context):
            yield f"type {node.type.name[-1]} is not supported"


def _is_unsupported_call(call: tree.Call, context: Context) -> bool:
    catalog, qualifier, name = context.catalog, call.name[:-1], call.name[-1]
    schemas = (each for each in catalog.schemas(context.database) if qualifier in ((), (each.name,)))
    if any(catalog.functions(each.oid, name) for each in schemas):  # the caller's search path is not known
        return False
    for extension in catalog.extensions(context.database):
        if name in signatures.MISSING.get(extension.name, ()):
            return qualifier in ((), (catalog.schema_of(extension).name,))
    is_cast = (named := type_named(name)) is not None and has_codec(named.oid)
    if qualifier not in BUILT_IN or name in signatures.functions() or is_cast or call.within_group:
        return False
    candidates = overloads(name, len(call.arguments), call.names, variadic=call.variadic)
    if any(each.kind == "w" or is_implemented(each.function) for each in candidates):
        return False
    # A name such as `area` or `strip`, whose arguments cannot exist here, means a function that is created later.
    return any(all(map(_is_usable, each.takes)) for each in candidates)


def _is_unsupported_cast(cast: tree.Cast, context: Context) -> bool:
    qualifier, name = cast.type.name[:-1], cast.type.name[-1]
    if qualifier not in BUILT_IN or (isinstance(cast.operand, tree.Literal) and cast.operand.kind == "null"):
        return False
    named = type_named(name)
    return named is not None and not _is_usable(named.oid) and context.user_type(cast.type) is None


def _is_usable(type_: int) -> bool:
    found = type_of(type_)
    return has_codec(type_) or (found.kind == "p" and not found.name.endswith(("range", "internal")))
