"""The `information_schema` views of schemas, tables, columns, views and sequences.

Unlike `pg_catalog`, they show only objects on which the current user has a privilege, as the SQL standard requires.

Source: PostgreSQL 15, chapter 37; `information_schema.sql` for the precision of types.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from query import types
from query.catalog.catalog import PG_CATALOG
from query.catalog.definitions import Column, MaterializedView, Role, Sequence, Table, View, ViewColumn
from query.catalog.privileges import is_member
from query.defining.expressions import columns_in
from query.parse.simple_views import is_simple
from query.parse.statement import parse, parse_expression
from query.parse.tree import Query
from query.resolution.system_rows import SystemRelation, system_relations
from query.resolution.system_tables import INFORMATION_SCHEMA
from query.resolution.types import format_type, type_of
from query.resolution.user_types import user_type_name
from query.system import ddl_text
from query.system.access_lists import holds
from query.system.library import CatalogContext, Record, SystemTables
from query.values.texts import TYPMOD_OFFSET

TABLES = SystemTables()

YES, NO = "YES", "NO"

OF_RELATIONS = "rawdDxt"
OF_COLUMNS = "rawx"
OF_SEQUENCES = "rwU"

CHARACTER_BYTES_MAX = 4
UNLIMITED_BYTES = 2**30

BITS = {types.INT2: 16, types.INT4: 32, types.INT8: 64, types.FLOAT4: 24, types.FLOAT8: 53}
WHOLE = (types.INT2, types.INT4, types.INT8)
MOMENTS = (types.TIME, types.TIMETZ, types.TIMESTAMP, types.TIMESTAMPTZ)

MICROSECONDS = 6
"""Digits of seconds where nothing is said."""


def may_see(seen: CatalogContext, found: Table | View | Sequence, letters: str) -> bool:
    """Whether the one who asks has any of these privileges."""
    return any(holds(seen.catalog, seen.role, found, letter) for letter in letters)


def relations_seen(seen: CatalogContext) -> Iterator[tuple[str, Table | View]]:
    """The tables and views that the one who asks may do something with, each with its schema."""
    for schema in seen.catalog.schemas(seen.database.oid):
        for relation in seen.catalog.relations(schema.oid):
            if isinstance(relation, MaterializedView):  # the standard has none
                continue
            if isinstance(relation, Table | View) and may_see(seen, relation, OF_RELATIONS):
                yield schema.name, relation


def place(seen: CatalogContext, schema: str, name: str, kind: str = "table") -> Record:
    """Where an object is, in the three columns that most of these views have."""
    return {f"{kind}_catalog": seen.database.name, f"{kind}_schema": schema, f"{kind}_name": name}


# --- schemas and tables ---------------------------------------------------------------------------------------


@TABLES.table("information_schema_catalog_name")
def catalog_name(seen: CatalogContext) -> Iterator[Record]:
    yield {"catalog_name": seen.database.name}


@TABLES.table("schemata")
def schemata(seen: CatalogContext) -> Iterator[Record]:
    owners = [(schema.name, schema.owner) for schema in seen.catalog.schemas(seen.database.oid)]
    for name, owner in (*owners, (INFORMATION_SCHEMA, seen.database.owner)):
        role = seen.catalog.find(owner)
        if role is None or is_member(seen.catalog, seen.role, role):  # type: ignore[arg-type]  # owners are roles
            owned_by = getattr(role, "name", None)
            yield {"catalog_name": seen.database.name, "schema_name": name, "schema_owner": owned_by}


@TABLES.table("tables")
def tables(seen: CatalogContext) -> Iterator[Record]:
    for schema, relation in relations_seen(seen):
        yield place(seen, schema, relation.name) | _kind(is_table=isinstance(relation, Table))
    for system in system_relations():
        yield place(seen, system.schema, system.name) | _kind(is_table=system.kind == "r")


def _kind(*, is_table: bool) -> Record:
    return {
        "table_type": "BASE TABLE" if is_table else "VIEW",
        "is_insertable_into": YES if is_table else NO,
        "is_typed": NO,
    }


@TABLES.table("views")
def views(seen: CatalogContext) -> Iterator[Record]:
    for schema, relation in relations_seen(seen):
        if isinstance(relation, View):
            query = parse(relation.query)
            can_change = YES if isinstance(query, Query) and is_simple(query) else NO
            yield place(seen, schema, relation.name) | {
                "view_definition": ddl_text.query(seen, relation),
                "check_option": "NONE",
                "is_updatable": can_change,
                "is_insertable_into": can_change,
                "is_trigger_updatable": NO,
                "is_trigger_deletable": NO,
                "is_trigger_insertable_into": NO,
            }


@TABLES.table("view_table_usage")
def tables_of_views(seen: CatalogContext) -> Iterator[Record]:
    for schema, relation in relations_seen(seen):
        for needed in relation.needs if isinstance(relation, View) else ():
            found = seen.catalog.find(needed)
            if isinstance(found, Table | View):
                used = place(seen, seen.catalog.schema_of(found).name, found.name)
                yield place(seen, schema, relation.name, "view") | used


# --- columns --------------------------------------------------------------------------------------------------


def precision(type_: int, typmod: int) -> Record:
    """How long, how exact and how fine the values of a type can be."""
    if type_ in (types.BPCHAR, types.VARCHAR) and typmod >= 0:
        length = typmod - TYPMOD_OFFSET
        return {"character_maximum_length": length, "character_octet_length": length * CHARACTER_BYTES_MAX}
    if type_ in (types.TEXT, types.BPCHAR, types.VARCHAR):
        return {"character_octet_length": UNLIMITED_BYTES}
    if type_ in BITS:
        scale = 0 if type_ in WHOLE else None
        return {"numeric_precision": BITS[type_], "numeric_precision_radix": 2, "numeric_scale": scale}
    if type_ == types.NUMERIC:
        told = typmod - TYPMOD_OFFSET
        digits = {"numeric_precision": told >> 16 & 0xFFFF, "numeric_scale": told & 0x7FF} if typmod >= 0 else {}
        return {"numeric_precision_radix": 10, **digits}
    if type_ == types.DATE:
        return {"datetime_precision": 0}
    if type_ in MOMENTS:
        return {"datetime_precision": MICROSECONDS if typmod < 0 else typmod}
    if type_ == types.INTERVAL:
        digits_told = typmod & 0xFFFF
        return {"datetime_precision": MICROSECONDS if typmod < 0 or digits_told == 0xFFFF else digits_told}
    return {}


def described_type(seen: CatalogContext, type_: int, typmod: int) -> Record:
    """What is said of a column's type; that of arrays' elements stands in `element_types`."""
    found = type_of(type_)
    schema, name = user_type_name(seen.catalog, seen.database.oid, type_) or (found.schema, found.name)
    plain = format_type(type_) if schema == PG_CATALOG else "USER-DEFINED"
    return precision(type_, typmod) | {
        "data_type": "ARRAY" if found.element and found.category == "A" else plain,
        "udt_catalog": seen.database.name,
        "udt_schema": schema,
        "udt_name": name,
    }


def _column(seen: CatalogContext, name: str, number: int, type_: int, typmod: int = -1, collation: str = "") -> Record:
    found = described_type(seen, type_, typmod)
    if (collation := types.collation_for(type_, collation)) not in ("", "default"):
        found |= {
            "collation_catalog": seen.database.name,
            "collation_schema": "pg_catalog",
            "collation_name": collation,
        }
    return found | {
        "column_name": name,
        "ordinal_position": number,
        "is_nullable": YES,
        "dtd_identifier": str(number),
        "is_self_referencing": NO,
        "is_identity": NO,
        "identity_cycle": NO,
        "is_generated": "NEVER",
        "is_updatable": NO,
    }


def _column_of_table(seen: CatalogContext, table: Table, column: Column) -> Record:
    found = _column(seen, column.name, column.number, column.type, column.typmod, column.collation)
    found |= {"is_nullable": NO if column.not_null else YES, "is_updatable": YES}
    if column.generated:
        found["is_generated"] = "ALWAYS"
        found["generation_expression"] = ddl_text.node(seen, table, ddl_text.default_node(column))
    elif column.default:
        found["column_default"] = ddl_text.node(seen, None, ddl_text.default_node(column))
    if column.identity:
        found |= {"is_identity": YES, "identity_generation": "ALWAYS" if column.identity == "a" else "BY DEFAULT"}
        for relation in seen.catalog.relations(table.schema):
            if isinstance(relation, Sequence) and (relation.table, relation.column) == (table.oid, column.number):
                found |= {f"identity_{name}": value for name, value in _counting(relation).items()}
    return found


def _counting(sequence: Sequence) -> dict[str, str]:
    return {
        "start": str(sequence.start),
        "increment": str(sequence.increment),
        "maximum": str(sequence.maximum),
        "minimum": str(sequence.minimum),
        "cycle": YES if sequence.cycles else NO,
    }


@TABLES.table("columns")
def columns(seen: CatalogContext) -> Iterator[Record]:
    for schema, relation in relations_seen(seen):
        where = place(seen, schema, relation.name)
        if isinstance(relation, Table):
            for column in relation.columns:
                if column.is_visible:
                    yield where | _column_of_table(seen, relation, column)
        else:
            for number, each in enumerate(relation.columns, 1):
                yield where | _column(seen, each.name, number, each.type, each.typmod, each.collation)
    for system in system_relations():
        yield from _columns_of_system(seen, system)


def _columns_of_system(seen: CatalogContext, relation: SystemRelation) -> Iterator[Record]:
    where = place(seen, relation.schema, relation.name)
    for number, column in enumerate(relation.columns, 1):
        yield where | _column(seen, column.name, number, column.type) | {"is_nullable": NO if column.not_null else YES}


@TABLES.table("column_column_usage")
def columns_of_generated_columns(seen: CatalogContext) -> Iterator[Record]:
    """List the columns that each generated column depends on, for the tables that the role owns."""
    for schema, table in relations_seen(seen):
        owner = seen.catalog.find(table.owner)
        if not (isinstance(table, Table) and isinstance(owner, Role) and is_member(seen.catalog, seen.role, owner)):
            continue
        for column in table.columns:
            if column.generated and column.is_visible:
                for number in columns_in(table, parse_expression(column.generated)):
                    used = table.columns[number - 1].name
                    yield place(seen, schema, table.name) | {"column_name": used, "dependent_column": column.name}


@TABLES.table("element_types")
def element_types(seen: CatalogContext) -> Iterator[Record]:
    for schema, relation in relations_seen(seen):
        kind = "TABLE" if isinstance(relation, Table) else "VIEW"
        columns_: Iterable[Column | ViewColumn] = relation.columns
        for number, column in enumerate(columns_, 1):
            found = type_of(column.type)
            if found.element and not getattr(column, "dropped", False):
                # The standard has them, and PostgreSQL does not know the precision of elements.
                element = described_type(seen, found.element, -1).items()
                kept = {name: value for name, value in element if name.startswith(("udt_", "data_"))}
                where = place(seen, schema, relation.name, "object") | {"object_type": kind}
                yield where | kept | {"collection_type_identifier": str(number), "dtd_identifier": f"a{number}"}


@TABLES.table("sequences")
def sequences(seen: CatalogContext) -> Iterator[Record]:
    for schema in seen.catalog.schemas(seen.database.oid):
        for relation in seen.catalog.relations(schema.oid):
            if not isinstance(relation, Sequence) or not may_see(seen, relation, OF_SEQUENCES):
                continue
            if relation.table and seen.catalog.table(relation.table).columns[relation.column - 1].identity:
                continue  # what counts an identity is no sequence in the standard's eyes
            counting = _counting(relation)
            yield (
                place(seen, schema.name, relation.name, "sequence")
                | precision(relation.type, -1)
                | {
                    "data_type": format_type(relation.type),
                    "start_value": counting["start"],
                    "minimum_value": counting["minimum"],
                    "maximum_value": counting["maximum"],
                    "increment": counting["increment"],
                    "cycle_option": counting["cycle"],
                }
            )
