"""Tables, views, indexes and sequences, and their columns: `pg_class`, `pg_attribute`, `pg_attrdef`, `pg_sequence`.

Source: PostgreSQL 15, sections 53.6, 53.7, 53.11 and 53.47.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.catalog.catalog import PG_TEMP
from query.catalog.definitions import (
    FIRST_OID,
    Column,
    Index,
    Key,
    MaterializedView,
    Relation,
    Sequence,
    ShardedTable,
    Table,
    UnbuiltIndex,
    View,
)
from query.defining.names import index_columns
from query.defining.shard_values import shard_options
from query.resolution.system_rows import SystemRelation, system_relation_with, system_relations
from query.resolution.system_tables import INFORMATION_SCHEMA, OF_A_SEQUENCE
from query.resolution.types import type_of
from query.system import ddl_text
from query.system.access_lists import access_list, access_list_of_column
from query.system.library import CatalogContext, Record, SystemTables
from query.system.names import INFORMATION_SCHEMA_OID, PG_CATALOG_OID, ROW_TYPE
from query.system.types import type_facts
from query.system.unbuilt_indexes import class_columns
from query.values.array_form import listed

TABLES = SystemTables()

HEAP, BTREE = 2, 403
"""How rows are found, by the numbers of `pg_am`."""

USUAL: Record = {"relpersistence": "p", "relispopulated": 1, "relreplident": "n", "reltuples": -1.0}
OF_INDEXES: Record = {"relpages": 1, "reltuples": 0.0}
"""As PostgreSQL has it of one whose table nobody has analysed."""

COLLATION_OIDS = {"default": 100, "C": 950, "POSIX": 951, "ucs_basic": 12340}

USUAL_ATTRIBUTE: Record = {"attstattarget": -1, "attcacheoff": -1, "attislocal": 1}


def default_number(table: Table, column: Column) -> int:
    """Of a default in `pg_attrdef`: nobody else has a number for it."""
    return (table.oid * 2048 + column.number) % 2**32


def tables_of_default(seen: CatalogContext, number: int) -> range:
    """The numbers of those tables of which a default could have this one."""
    return range(number // 2048, max(seen.catalog.objects) + 1, 2**32 // 2048)


def has_triggers(seen: CatalogContext, table: Table) -> int:
    """What PostgreSQL has triggers for: psql looks for foreign keys only where there are some."""
    is_deferred = any(key.deferrable for key in table.keys)
    has_own = table.foreign_keys or seen.catalog.triggers(table.oid)
    return int(bool(has_own) or is_deferred or seen.catalog.is_referred_to(table.oid))


# --- pg_class -------------------------------------------------------------------------------------------------


def _class(seen: CatalogContext, relation: Relation) -> Record:
    found: Record = USUAL | {"oid": relation.oid, "relname": relation.name, "relnamespace": relation.schema}
    if seen.catalog.schema_of(relation).name == PG_TEMP:
        found["relpersistence"] = "t"
    match relation:
        case Table():
            found |= {"relkind": "r", "relam": HEAP, "relfilenode": relation.oid, "relreplident": "d"}
            found["reltype"] = ROW_TYPE + relation.oid
            found["relnatts"] = len(relation.columns)
            found["relchecks"] = len(relation.checks)
            found["relhastriggers"] = has_triggers(seen, relation)
            found["relhasindex"] = int(bool(relation.keys or seen.catalog.indexes(relation.oid)))
            if isinstance(relation, MaterializedView):
                found |= {"relkind": "m", "relhasrules": 1, "relispopulated": int(relation.is_populated)}
            if isinstance(relation, ShardedTable):
                found["reloptions"] = listed([f"{name}={value}" for name, value in shard_options(relation).items()])
        case View():
            found |= {"relkind": "v", "reltype": ROW_TYPE + relation.oid, "relnatts": len(relation.columns)}
            found["relhasrules"] = 1
        case Sequence():
            found |= {"relkind": "S", "relfilenode": relation.oid, "relnatts": len(OF_A_SEQUENCE), "reltuples": 1.0}
        case Index():
            found |= OF_INDEXES
            found |= {"relkind": "i", "relam": BTREE, "relfilenode": relation.oid, "relnatts": len(relation.parts)}
            found["relowner"] = seen.catalog.table(relation.table).owner
            return found | class_columns(relation) if isinstance(relation, UnbuiltIndex) else found
    found["relowner"] = relation.owner
    found["relacl"] = access_list(seen.catalog, relation)
    return found


def _class_of_key(table: Table, key: Key) -> Record:
    return USUAL | {
        "oid": key.oid,
        "relname": key.name,
        "relnamespace": table.schema,
        "relowner": table.owner,
        "relkind": "i",
        "relam": BTREE,
        "relfilenode": key.oid,
        "relnatts": len(key.columns),
        **OF_INDEXES,
    }


def _class_of_system(seen: CatalogContext, relation: SystemRelation) -> Record:
    is_table = relation.kind == "r"
    return USUAL | {
        "oid": relation.oid,
        "relname": relation.name,
        "relnamespace": INFORMATION_SCHEMA_OID if relation.schema == INFORMATION_SCHEMA else PG_CATALOG_OID,
        "relowner": seen.database.owner,
        "relkind": relation.kind,
        "relam": HEAP if is_table else 0,
        "relfilenode": relation.oid if is_table else 0,
        "relnatts": relation.width,
        "relhasrules": int(not is_table),
    }


@TABLES.table("pg_class")
def classes(seen: CatalogContext) -> Iterator[Record]:
    for relation in seen.catalog.everything(seen.database.oid):
        yield _class(seen, relation)
        if isinstance(relation, Table):
            yield from (_class_of_key(relation, key) for key in relation.keys)
    yield from (_class_of_system(seen, relation) for relation in system_relations())


@TABLES.found_by("pg_class", "oid")
def class_with(seen: CatalogContext, number: int) -> Iterator[Record]:
    found = seen.catalog.find(number)
    if isinstance(found, Table | View | Index | Sequence):
        yield _class(seen, found)
    elif number < FIRST_OID:
        if (system := system_relation_with(number)) is not None:
            yield _class_of_system(seen, system)
    elif (table := seen.catalog.owner_of(number)) is not None:
        yield from (_class_of_key(table, key) for key in table.keys if key.oid == number)


# --- pg_attribute ---------------------------------------------------------------------------------------------


def _attribute(relation: int, number: int, name: str, type_: int, typmod: int = -1, collation: str = "") -> Record:
    length, by_value, align, storage, usual_collation = type_facts(type_)
    return USUAL_ATTRIBUTE | {
        "attrelid": relation,
        "attname": name,
        "atttypid": type_,
        "attlen": length,
        "attnum": number,
        "attndims": int(type_of(type_).category == "A"),
        "atttypmod": typmod,
        "attbyval": by_value,
        "attalign": align,
        "attstorage": storage,
        "attcollation": COLLATION_OIDS.get(collation, usual_collation),
    }


def _of_table(seen: CatalogContext, table: Table) -> Iterator[Record]:
    for column in table.columns:
        if not column.is_visible:
            name = f"........pg.dropped.{column.number}........"
            yield _attribute(table.oid, column.number, name, column.type) | {"atttypid": 0, "attisdropped": 1}
            continue
        found = _attribute(table.oid, column.number, column.name, column.type, column.typmod, column.collation)
        found["attnotnull"] = int(column.not_null)
        found["atthasdef"] = int(bool(column.default or column.generated))
        found["attidentity"] = column.identity
        found["attgenerated"] = "s" if column.generated else ""
        found["attacl"] = access_list_of_column(seen.catalog, table, column.number)
        yield found


def _of_key(table: Table, key: Key) -> Iterator[Record]:
    for place, number in enumerate(key.columns, 1):
        column = table.columns[number - 1]
        yield _attribute(key.oid, place, column.name, column.type, column.typmod)


def _of_index(seen: CatalogContext, index: Index) -> Iterator[Record]:
    table = seen.catalog.table(index.table)
    for place, (part, name) in enumerate(zip(index.parts, index_columns(table, index.parts), strict=True), 1):
        yield _attribute(index.oid, place, name, *ddl_text.part_type(seen, table, part))


def _of_system(relation: SystemRelation) -> Iterator[Record]:
    for place, column in enumerate(relation.columns, 1):
        yield _attribute(relation.oid, place, column.name, column.type) | {"attnotnull": int(column.not_null)}


def _attributes(seen: CatalogContext, relation: Relation) -> Iterator[Record]:
    match relation:
        case Table():
            return _of_table(seen, relation)
        case View():
            columns = enumerate(relation.columns, 1)
            return (
                _attribute(relation.oid, place, each.name, each.type, each.typmod, each.collation)
                for place, each in columns
            )
        case Sequence():
            outputs = enumerate(OF_A_SEQUENCE, 1)
            return (
                _attribute(relation.oid, place, each.name, each.type) | {"attnotnull": 1} for place, each in outputs
            )
        case Index():
            return _of_index(seen, relation)


@TABLES.table("pg_attribute")
def attributes(seen: CatalogContext) -> Iterator[Record]:
    for relation in seen.catalog.everything(seen.database.oid):
        yield from _attributes(seen, relation)
        if isinstance(relation, Table):
            for key in relation.keys:
                yield from _of_key(relation, key)
    for system in system_relations():
        yield from _of_system(system)


@TABLES.found_by("pg_attribute", "attrelid")
def attributes_of(seen: CatalogContext, number: int) -> Iterator[Record]:
    found = seen.catalog.find(number)
    if isinstance(found, Table | View | Index | Sequence):
        yield from _attributes(seen, found)
    elif number < FIRST_OID:
        if (system := system_relation_with(number)) is not None:
            yield from _of_system(system)
    elif (table := seen.catalog.owner_of(number)) is not None:
        for key in table.keys:
            if key.oid == number:
                yield from _of_key(table, key)


# --- defaults and sequences -----------------------------------------------------------------------------------


def _defaults(table: Table) -> Iterator[Record]:
    for column in table.columns:
        if (column.default or column.generated) and column.is_visible:
            number = default_number(table, column)
            yield {"oid": number, "adrelid": table.oid, "adnum": column.number, "adbin": ddl_text.default_node(column)}


@TABLES.table("pg_attrdef")
def defaults(seen: CatalogContext) -> Iterator[Record]:
    for relation in seen.catalog.everything(seen.database.oid):
        if isinstance(relation, Table):
            yield from _defaults(relation)


@TABLES.found_by("pg_attrdef", "adrelid")
def defaults_of(seen: CatalogContext, number: int) -> Iterator[Record]:
    found = seen.catalog.find(number)
    return _defaults(found) if isinstance(found, Table) else iter(())


def _sequence(sequence: Sequence) -> Record:
    return {
        "seqrelid": sequence.oid,
        "seqtypid": sequence.type,
        "seqstart": sequence.start,
        "seqincrement": sequence.increment,
        "seqmax": sequence.maximum,
        "seqmin": sequence.minimum,
        "seqcache": sequence.cache,
        "seqcycle": int(sequence.cycles),
    }


@TABLES.table("pg_sequence")
def sequences(seen: CatalogContext) -> Iterator[Record]:
    for relation in seen.catalog.everything(seen.database.oid):
        if isinstance(relation, Sequence):
            yield _sequence(relation)


@TABLES.found_by("pg_sequence", "seqrelid")
def sequence_with(seen: CatalogContext, number: int) -> Iterator[Record]:
    found = seen.catalog.find(number)
    return iter((_sequence(found),)) if isinstance(found, Sequence) else iter(())
