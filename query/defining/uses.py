"""Find the types, functions and extensions that a catalog object uses.

Stored expressions and queries qualify each user-defined function with its schema, so their text is enough to determine
which functions they may call.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from mesh.dataclass import dataclass
from query.catalog.catalog import Catalog, Member
from query.catalog.definitions import (
    ROW_ARRAY,
    ROW_TYPE,
    Function,
    Index,
    MaterializedView,
    Relation,
    Table,
    Trigger,
    View,
)
from query.defining import extension_uses
from query.parse import tree
from query.parse.rewriting import nodes
from query.parse.statement import parse, parse_expression
from query.resolution.user_types import EXTENSION_TYPES, types_in
from query.types import ELEMENT_OF, enum_of

_QUALIFIED_CALL = re.compile(r'\.[^\s.("]++\s*\(|"\s*\(')
"""A text without a match calls no user-defined function, and need not be parsed."""


@dataclass(frozen=True, slots=True)
class ObjectAddress:
    """The address of a catalog object, or of a table's column, constraint or default, for dependency tracking."""

    oid: int
    column: int = 0
    constraint: int = 0
    default: bool = False  # of the column


def definer_of(catalog: Catalog, database: int, type_: int) -> int:
    """Return the oid of the enum, relation or extension that defines a type; 0 for a built-in type."""
    if type_ >= ROW_TYPE:
        return type_ - (ROW_ARRAY if type_ >= ROW_ARRAY else ROW_TYPE)
    for name, oid in EXTENSION_TYPES.items():
        if oid == ELEMENT_OF.get(type_, type_) and (extension := catalog.extension(database, name)) is not None:
            return extension.oid
    return enum_of(type_)


def texts_of(found: Relation | Member) -> Iterator[tuple[ObjectAddress, str]]:
    """Yield the stored expressions and queries of an object, each with the part that it belongs to."""
    whole = ObjectAddress(found.oid)
    match found:
        case View() | MaterializedView():
            yield whole, found.query
        case Table():
            for column in found.columns:
                if column.is_visible and (text := column.default or column.generated):
                    yield ObjectAddress(found.oid, column.number, default=bool(column.default)), text
            yield from ((ObjectAddress(found.oid, constraint=check.oid), check.expression) for check in found.checks)
        case Index():
            yield from ((whole, text) for text in (found.where, *(part.expression for part in found.parts)) if text)
        case Function():
            yield from ((whole, each.default) for each in found.parameters if each.default)
        case Trigger() if found.when:
            yield whole, found.when


def tree_of(found: Relation | Member, text: str) -> object:
    return parse(text) if isinstance(found, View | MaterializedView) else parse_expression(text)


def accepts(function: Function, call: tree.Call) -> bool:
    """Tell whether a function takes the number and the names of a call's arguments."""
    inputs = function.inputs
    is_variadic = bool(inputs) and inputs[-1].mode == "v"
    fits = sum(not each.default for each in inputs) <= len(call.arguments)
    return fits and (is_variadic or len(call.arguments) <= len(inputs)) and {*call.names} <= {p.name for p in inputs}


def callees(catalog: Catalog, database: int, call: tree.Call) -> list[Function]:
    """List the user-defined functions that a stored call may mean. Argument types are not compared."""
    schema = catalog.schema(database, call.name[-2]) if len(call.name) > 1 else None
    return [each for each in catalog.functions(schema.oid, call.name[-1]) if accepts(each, call)] if schema else []


def used_by(catalog: Catalog, found: Relation | Member) -> Iterator[tuple[ObjectAddress, int]]:
    """Yield the parts of an object, each with the oid of an object whose type or function it uses."""
    database, whole = catalog.database_of(found), ObjectAddress(found.oid)
    match found:
        case View() | MaterializedView():
            types = [(whole, column.type) for column in found.columns]
        case Table():
            types = [
                (ObjectAddress(found.oid, column.number), column.type) for column in found.columns if column.is_visible
            ]
        case _:
            types = []
    yield from ((part, oid) for part, type_ in types if (oid := definer_of(catalog, database, type_)))
    if isinstance(found, Function):
        yield from ((whole, oid) for oid in found.needs)
    if isinstance(found, Trigger) and found.function:
        yield whole, found.function
    yield from ((whole, oid) for oid in extension_uses.of_classes(catalog, found))
    for part, text in texts_of(found):
        yield from ((part, oid) for oid in (*types_in(text), *extension_uses.of_text(catalog, found, text)))
        if _QUALIFIED_CALL.search(text):
            calls = (node for node in nodes(tree_of(found, text)) if isinstance(node, tree.Call))
            yield from ((part, each.oid) for call in calls for each in callees(catalog, database, call))
