"""The types that a user-defined function takes and returns."""

from __future__ import annotations

from dataclasses import replace

from query.bound.routine_calls import CallShape, Field
from query.catalog.catalog import Catalog
from query.catalog.definitions import ROW_TYPE, Function, Table, View
from query.errors import SqlError, unsupported
from query.resolution.polymorphism import POLYMORPHIC, resolve
from query.routines.effects import may_have_effects
from query.types import RECORD

ROW_ARRAYS = 0xC000_0000
"""The array of a relation's row type has the relation's oid plus this."""

TRIGGER = 2279


def value_type(declared: int) -> int:
    """Return the type of the values of a declared type: a table's row travels as a record."""
    if declared >= ROW_ARRAYS:
        raise unsupported("an array of a table's row type")
    return RECORD if declared >= ROW_TYPE else declared


def row_fields(catalog: Catalog, declared: int) -> tuple[Field, ...]:
    """List the fields of a relation's row type; any other type has none."""
    if not ROW_TYPE <= declared < ROW_ARRAYS:
        return ()
    relation = catalog.find(declared - ROW_TYPE)
    if isinstance(relation, Table):
        columns = (each for each in relation.columns if not (each.dropped or each.hidden))
        return tuple((each.name, each.type, each.typmod, each.collation) for each in columns)
    if isinstance(relation, View):
        return tuple((each.name, each.type, each.typmod, each.collation) for each in relation.columns)
    raise SqlError("42704", f"type with OID {declared} does not exist")


def result_fields(catalog: Catalog, function: Function) -> tuple[Field, ...]:
    """List the columns of a composite result; a scalar and an anonymous record have none."""
    outputs = function.outputs
    if len(outputs) < 2:
        return row_fields(catalog, function.returns)
    return tuple(
        (each.name or f"column{place}", value_type(each.type), -1, "") for place, each in enumerate(outputs, 1)
    )


def specialized(function: Function, arguments: tuple[int, ...]) -> Function:
    """Replace a function's polymorphic types with those that these argument types imply."""
    if POLYMORPHIC.isdisjoint(function.signature):
        return function
    declared = [*(each.type for each in function.parameters), function.returns]
    _, (*types, returns) = resolve(arguments, [value_type(each) for each in function.signature], declared)
    parameters = tuple(replace(each, type=type_) for each, type_ in zip(function.parameters, types, strict=True))
    return replace(function, parameters=parameters, returns=returns)


def shape_for(catalog: Catalog, function: Function, arguments: tuple[int, ...]) -> CallShape:
    """Describe a call with arguments of these types."""
    function = specialized(function, arguments)
    columns = result_fields(catalog, function)
    result, has_effects = value_type(function.returns), may_have_effects(catalog, function)
    return CallShape(function.oid, arguments, result, columns, function.volatility, has_effects=has_effects)
