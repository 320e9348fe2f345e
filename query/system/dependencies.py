"""`pg_depend`, by which `pg_dump` orders objects, and `pg_rewrite`, whose rules carry the dependencies of views.

Source: PostgreSQL 15, sections 53.18 and 53.45; `getDependencies` in `pg_dump.c`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from query.bind.context import Context
from query.bind.queries import Binder
from query.catalog.catalog import Member, constraints_of
from query.catalog.definitions import (
    ROW_ARRAY,
    ROW_TYPE,
    DisabledReferences,
    EnumType,
    Extension,
    Index,
    Key,
    MaterializedView,
    Relation,
    Sequence,
    Table,
    Trigger,
    View,
)
from query.defining.expressions import relations_in
from query.defining.uses import used_by
from query.errors import SqlError
from query.resolution.user_types import enum_in
from query.system.databases import MEMBER_TABLES, PG_CLASS, PG_CONSTRAINT, PG_NAMESPACE
from query.system.extensions import dependency_rows
from query.system.indexes import index_referred_to
from query.system.library import CatalogContext, Record, SystemTables
from query.system.relations import default_number, tables_of_default

TABLES = SystemTables()

PG_TYPE, PG_ATTRDEF, PG_REWRITE = 1247, 2604, 2618

NORMAL, AUTOMATIC, INTERNAL = "n", "a", "i"

Address = tuple[int, int]
"""The system table that has an object, and its number there."""


@TABLES.table("pg_rewrite")
def rules(seen: CatalogContext) -> Iterator[Record]:
    """Each view has one, of the same number."""
    usual: Record = {"rulename": "_RETURN", "ev_type": "1", "ev_enabled": "O", "is_instead": 1, "ev_qual": "<>"}
    for view in seen.catalog.everything(seen.database.oid):
        if isinstance(view, View | MaterializedView):
            yield usual | {"oid": view.oid, "ev_class": view.oid, "ev_action": view.query}


@TABLES.table("pg_depend")
def dependencies(seen: CatalogContext) -> Iterator[Record]:
    yield from dependency_rows(seen)
    for relation in seen.catalog.everything(seen.database.oid):
        yield from _of_relation(seen, relation)
    for member in seen.catalog.members(seen.database.oid):
        yield from _of_member(seen, member)


@TABLES.found_by("pg_depend", "objid")
def dependencies_of(seen: CatalogContext, number: int) -> Iterator[Record]:
    yield from (row for row in dependency_rows(seen) if row["objid"] == number)
    owner = seen.catalog.owner_of(number)
    row_owner = number % (ROW_ARRAY - ROW_TYPE) if number >= ROW_TYPE else 0
    for found in map(seen.catalog.find, {owner.oid if owner else number, row_owner, *tables_of_default(seen, number)}):
        if isinstance(found, Relation) and seen.catalog.schema_of(found).database == seen.database.oid:
            yield from (row for row in _of_relation(seen, found) if row["objid"] == number)
        elif isinstance(found, Member) and found.oid == number and seen.catalog.database_of(found) == seen.database.oid:
            yield from (row for row in _of_member(seen, found) if row["objid"] == number)
    if (enum := enum_in(seen.catalog, seen.database.oid, number)) is not None and enum.array == number:
        yield from (row for row in _of_member(seen, enum) if row["objid"] == number)


def _of_member(seen: CatalogContext, member: Member) -> Iterator[Record]:
    if isinstance(member, Extension | DisabledReferences):
        return
    own = MEMBER_TABLES[type(member)], member.oid
    if isinstance(member, Trigger):
        yield _needs(own, (PG_CLASS, member.table), AUTOMATIC)
        yield from (_needs(own, (PG_CLASS, member.table), NORMAL, number) for number in member.columns)
    else:
        yield _needs(own, (PG_NAMESPACE, member.schema))
    if isinstance(member, EnumType):
        yield _needs((own[0], member.array), own, INTERNAL)
    yield from _uses(seen, member, own)


def _uses(seen: CatalogContext, found: Relation | Member, own: Address) -> Iterator[Record]:
    """Yield the rows for the types, functions and extensions that an object uses."""
    for part, oid in dict.fromkeys(used_by(seen.catalog, found)):
        if (used := seen.catalog.find(oid)) is None:  # another session has dropped what a temporary object uses
            continue
        what = (MEMBER_TABLES[type(used)], oid) if isinstance(used, Member) else (PG_TYPE, ROW_TYPE + oid)
        if part.constraint:
            yield _needs((PG_CONSTRAINT, part.constraint), what)
        elif isinstance(found, Table) and part.default:
            yield _needs((PG_ATTRDEF, default_number(found, found.columns[part.column - 1])), what)
        else:
            yield _needs(own, what) | {"objsubid": part.column}


def _of_relation(seen: CatalogContext, relation: Relation) -> Iterator[Record]:
    own = PG_CLASS, relation.oid
    if isinstance(relation, Table | View):
        yield _needs((PG_TYPE, ROW_TYPE + relation.oid), own, INTERNAL)
        yield _needs((PG_TYPE, ROW_ARRAY + relation.oid), (PG_TYPE, ROW_TYPE + relation.oid), INTERNAL)
    yield _needs(own, (PG_NAMESPACE, relation.schema))
    is_view = isinstance(relation, View | MaterializedView)
    yield from _uses(seen, relation, (PG_REWRITE, relation.oid) if is_view else own)
    match relation:
        case View() | MaterializedView():
            yield from _of_view(seen, relation.as_view())
        case Sequence() if relation.table:
            column = seen.catalog.table(relation.table).columns[relation.column - 1]
            yield _needs(own, (PG_CLASS, relation.table), INTERNAL if column.identity else AUTOMATIC, column.number)
        case Index():
            yield _needs(own, (PG_CLASS, relation.table), AUTOMATIC)
        case Table():
            yield from _of_table(seen, relation)


def _needs(who: Address, what: Address, kind: str = NORMAL, column: int = 0) -> Record:
    needed: Record = {"refclassid": what[0], "refobjid": what[1], "refobjsubid": column}
    return needed | {"classid": who[0], "objid": who[1], "deptype": kind}


def _named_in(who: Address, text: str) -> Iterator[Record]:
    return (_needs(who, (PG_CLASS, oid)) for oid in sorted(set(relations_in(text))))


def _of_table(seen: CatalogContext, table: Table) -> Iterator[Record]:
    own = PG_CLASS, table.oid
    for column in table.columns:
        if column.default:
            default = PG_ATTRDEF, default_number(table, column)
            yield _needs(default, own, AUTOMATIC, column.number)
            yield from _named_in(default, column.default)
    for each in constraints_of(table):
        yield from (_needs((PG_CONSTRAINT, each.oid), own, AUTOMATIC, number) for number in each.columns or (0,))
    for check in table.checks:
        yield from _named_in((PG_CONSTRAINT, check.oid), check.expression)
    for foreign in table.foreign_keys:
        key = PG_CONSTRAINT, foreign.oid
        yield from (_needs(key, (PG_CLASS, foreign.target), NORMAL, number) for number in foreign.target_columns)
        yield _needs(key, (PG_CLASS, index_referred_to(seen, foreign)))


def _of_view(seen: CatalogContext, view: View) -> Iterator[Record]:
    rule = PG_REWRITE, view.oid
    yield _needs(rule, (PG_CLASS, view.oid), INTERNAL)
    yield from _named_in(rule, view.query)
    for oid in view.needs:
        yield _needs(rule, (PG_CLASS, oid))
        if isinstance(table := seen.catalog.find(oid), Table) and (key := _key_grouped_by(seen, view, table)):
            yield _needs(rule, (PG_CONSTRAINT, key.oid))


def _key_grouped_by(seen: CatalogContext, view: View, table: Table) -> Key | None:
    """The primary key, if the view has columns that only this one allows beside GROUP BY: it is tried without."""
    key = next((key for key in table.keys if key.primary), None)
    if key is None or "GROUP BY" not in view.query:
        return None
    without = seen.catalog.with_changes([(table.oid, replace(table, keys=()))])
    try:
        Binder(Context(without, seen.database.oid, seen.role)).view_query(view)
    except SqlError, RecursionError:  # views that speak of each other cannot be tried
        return key
    return None
