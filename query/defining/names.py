"""Generate PostgreSQL's default names for unnamed objects, such as `t_pkey`, `t_a_b_key` and `t_a_seq`.

Source: PostgreSQL 15, `indexcmds.c` (makeObjectName, ChooseRelationName, ChooseIndexColumnNames).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from query.bind.result_names import name_of
from query.catalog.catalog import Catalog, constraints_of
from query.catalog.definitions import Check, Extension, ForeignKey, IndexPart, Key, Table, View
from query.parse.statement import parse_expression
from query.parse.tokens import IDENTIFIER_BYTES_MAX
from query.resolution.user_types import EXTENSION_TYPES

Constraint = Key | ForeignKey | Check


def object_name(table: str, columns: str, label: str) -> str:
    """`table_columns_label`, the longer one of the first two made shorter until all fits."""
    room = IDENTIFIER_BYTES_MAX - len(label) - 1 - (1 if columns else 0)
    first, second = len(table.encode()), len(columns.encode())
    while first + second > room:
        if first > second:
            first -= 1
        else:
            second -= 1
    parts = [_cut(table, first), _cut(columns, second), label]
    return "_".join(part for part in parts if part)


def _cut(name: str, size: int) -> str:
    return name.encode()[:size].decode(errors="ignore")


def first_free(table: str, columns: str, label: str, is_taken: Callable[[str], bool]) -> str:
    """The first of `t_a_key`, `t_a_key1`, `t_a_key2` … that nothing has."""
    number = 0
    while is_taken(name := object_name(table, columns, f"{label}{number or ''}")):
        number += 1
    return name


def joined(names: Iterable[str]) -> str:
    """The columns' part of a name."""
    return _cut("_".join(names), IDENTIFIER_BYTES_MAX)


def is_relation(catalog: Catalog, schema: int, name: str) -> bool:
    """Whether a relation of the schema has this name already; the index of a key is one."""
    return catalog.number_in(schema, name) is not None


def has_type(catalog: Catalog, schema: int, name: str) -> bool:
    """Tell whether a type of the schema has this name. Each table and view is also a type."""
    if isinstance(catalog.relation(schema, name), Table | View) or catalog.enum_named(schema, name) is not None:
        return True
    others = catalog.objects.values() if name in EXTENSION_TYPES else ()
    return any(isinstance(each, Extension) and (each.schema, each.name) == (schema, name) for _, each in others)


def is_constraint(catalog: Catalog, schema: int, name: str) -> bool:
    """Whether a constraint of any of the schema's tables has this name."""
    return catalog.has_constraint(schema, name)


def constraint_names(table: Table) -> list[str]:
    return [constraint.name for constraint in constraints_of(table)]


def index_columns(table: Table, parts: tuple[IndexPart, ...]) -> list[str]:
    """How the parts of an index are called: as results of a query, or `expr`; no two alike."""
    names: list[str] = []
    for part in parts:
        name = name_of(parse_expression(part.expression)) if part.expression else table.columns[part.column - 1].name
        number = 0
        while (numbered := f"{name or 'expr'}{number or ''}") in names:
            number += 1
        names.append(numbered)
    return names
