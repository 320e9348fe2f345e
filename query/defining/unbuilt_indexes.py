"""GIN, GiST and BRIN indexes, which are checked and recorded but never built.

Source: PostgreSQL 15, `indexcmds.c` (DefineIndex, ComputeIndexAttrs).
"""

from __future__ import annotations

from dataclasses import replace

from query.catalog.definitions import Index, IndexPart, Table, UnbuiltIndex
from query.defining.draft import Draft
from query.defining.expressions import bind
from query.errors import SqlError
from query.extensions import index_methods
from query.extensions.index_methods import OperatorClass
from query.extensions.installed import schema_of_extension
from query.parse.definition_tree import CreateIndex, IndexKey
from query.parse.statement import parse_expression
from query.resolution.types import format_type


def check_form(statement: CreateIndex) -> None:
    """Raise 0A000 for the clauses that the access method lacks, as PostgreSQL does."""
    lacking = ""
    if statement.unique:
        lacking = "unique indexes"
    elif statement.included and statement.method != "gist":
        lacking = "included columns"
    elif any(key.key.descending for key in statement.keys):
        lacking = "ASC/DESC options"
    elif any(key.key.nulls_first is not None for key in statement.keys):
        lacking = "NULLS FIRST/LAST options"
    if lacking:
        raise SqlError("0A000", f'access method "{statement.method}" does not support {lacking}')


def unbuilt(draft: Draft, table: Table, index: Index, statement: CreateIndex) -> UnbuiltIndex:
    """Add the access method, operator classes and parameters to an index, and warn that it has no effect."""
    method = statement.method
    options = index_methods.checked(index_methods.PARAMETERS[method], statement.parameters)
    classes, parameters = [], []
    for key, part in zip(statement.keys, index.parts, strict=True):
        found = _class_of(draft, method, key, _type_of(draft, table, part))
        classes.append(found.name)
        parameters.append(index_methods.class_parameters(found, key.parameters))
    draft.notice(f'{method} index "{index.name}" is recorded, but queries will not use it', "00000")
    return UnbuiltIndex(
        index.oid, index.schema, index.name, index.table, index.parts, where=index.where,
        method=method, classes=tuple(classes), class_options=tuple(parameters), options=options,
    )  # fmt: skip


def with_current_types(draft: Draft, table: Table, index: UnbuiltIndex) -> UnbuiltIndex:
    """Choose the default operator classes again after a column's type has changed, and check the others."""
    classes = []
    for name, part in zip(index.classes, index.parts, strict=True):
        found, type_ = index_methods.class_named(index.method, name), _type_of(draft, table, part)
        if found is None or found.is_default:
            found = _default(draft, index.method, type_)
        index_methods.check_accepts(found, type_)
        classes.append(found.name)
    return replace(index, classes=tuple(classes))


def _type_of(draft: Draft, table: Table, part: IndexPart) -> int:
    if part.column:
        return table.columns[part.column - 1].type
    return bind(draft, parse_expression(part.expression), table, "index expressions").type


def _class_of(draft: Draft, method: str, key: IndexKey, type_: int) -> OperatorClass:
    if not key.operator_class:
        return _default(draft, method, type_)
    *qualifiers, name = key.operator_class
    found = index_methods.class_named(method, name)
    schemas = qualifiers[-1:] or ("pg_catalog", *draft.context.search_path)
    if found is None or _schema_of(draft, found) not in schemas:
        what = f'operator class "{".".join(key.operator_class)}" does not exist for access method "{method}"'
        raise SqlError("42704", what)
    index_methods.check_accepts(found, type_)
    return found


def _default(draft: Draft, method: str, type_: int) -> OperatorClass:
    found = index_methods.default_class(method, type_)
    if found is None or _schema_of(draft, found) is None:
        what = f'data type {format_type(type_)} has no default operator class for access method "{method}"'
        hint = "You must specify an operator class for the index or define a default operator class for the data type."
        raise SqlError("42704", what, hint=hint)
    return found


def _schema_of(draft: Draft, found: OperatorClass) -> str | None:
    """Return the name of the class's schema, or None if its extension is not installed."""
    if not found.extension:
        return "pg_catalog"
    return schema_of_extension(draft.catalog, draft.context.database, found.extension)
