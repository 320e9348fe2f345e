"""`pg_index` and `pg_constraint`. A primary or unique key has the same OID as its index.

Source: PostgreSQL 15, sections 53.13 and 53.26.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import lru_cache

from query.catalog.definitions import Check, ForeignKey, Index, Key, Table, UnbuiltIndex
from query.catalog.referenced import referenced_key
from query.resolution.types import type_of
from query.system.ddl_text import part_type
from query.system.library import CatalogContext, Record, SystemTables, system_records
from query.system.relations import BTREE
from query.system.types import type_facts
from query.system.unbuilt_indexes import classes_of
from query.types import ANYARRAY, ANYENUM, CITEXT, TEXT, VARCHAR, is_enum
from query.values.array_form import listed

TABLES = SystemTables()

DESCENDING, NULLS_FIRST = 1, 2


# --- pg_index -------------------------------------------------------------------------------------------------


@lru_cache(maxsize=1)
def _operator_classes() -> dict[object, int]:
    """How values of each type are ordered where nothing else is said."""
    found: dict[object, int] = {}
    for each in system_records("pg_opclass"):
        if each["opcmethod"] == BTREE and each["opcdefault"]:
            oid = each["oid"]
            assert isinstance(oid, int), "each object has one"
            found[each["opcintype"]] = oid
    return found


def operator_class(type_: int) -> int:
    """The number of the way in which values of a type are ordered in an index."""
    known = _operator_classes()
    type_ = TEXT if type_ == CITEXT else type_
    if type_of(type_).element:
        return known.get(ANYARRAY, 0)
    return known.get(TEXT if type_ == VARCHAR else ANYENUM if is_enum(type_) else type_, 0)


def _index(oid: int, table: Table, columns: Sequence[int], types: Sequence[int], options: Sequence[int]) -> Record:
    return {
        "indexrelid": oid,
        "indrelid": table.oid,
        "indnatts": len(columns),
        "indnkeyatts": len(columns),
        "indimmediate": 1,
        "indisvalid": 1,
        "indisready": 1,
        "indislive": 1,
        "indkey": listed(columns, 0),
        "indcollation": listed([type_facts(type_)[-1] for type_ in types], 0),
        "indclass": listed([operator_class(type_) for type_ in types], 0),
        "indoption": listed(options, 0),
    }


def _of_key(table: Table, key: Key) -> Record:
    types = [table.columns[number - 1].type for number in key.columns]
    found = _index(key.oid, table, key.columns, types, [0] * len(types))
    return found | {"indisunique": 1, "indisprimary": int(key.primary), "indimmediate": int(not key.deferrable)}


def _of_index(seen: CatalogContext, table: Table, index: Index) -> Record:
    types = [part_type(seen, table, part)[0] for part in index.parts]
    options = [part.descending * DESCENDING + part.nulls_first * NULLS_FIRST for part in index.parts]
    found = _index(index.oid, table, [0 if part.expression else part.column for part in index.parts], types, options)
    found["indisunique"] = int(index.unique)
    found["indexprs"] = ", ".join(part.expression for part in index.parts if part.expression) or None
    found["indpred"] = index.where or None
    if isinstance(index, UnbuiltIndex):
        found["indclass"] = listed([each.oid for each in classes_of(index)], 0)
    return found


def _indexes(seen: CatalogContext, table: Table) -> Iterator[Record]:
    yield from (_of_key(table, key) for key in table.keys)
    yield from (_of_index(seen, table, index) for index in seen.catalog.indexes(table.oid))


@TABLES.table("pg_index")
def indexes(seen: CatalogContext) -> Iterator[Record]:
    for table in _tables(seen):
        yield from _indexes(seen, table)


@TABLES.found_by("pg_index", "indrelid")
def indexes_of(seen: CatalogContext, number: int) -> Iterator[Record]:
    found = seen.catalog.find(number)
    return _indexes(seen, found) if isinstance(found, Table) else iter(())


@TABLES.found_by("pg_index", "indexrelid")
def index_with(seen: CatalogContext, number: int) -> Iterator[Record]:
    index, owner = seen.catalog.find(number), seen.catalog.owner_of(number)
    if isinstance(index, Index):
        yield _of_index(seen, seen.catalog.table(index.table), index)
    elif owner is not None:
        yield from (_of_key(owner, key) for key in owner.keys if key.oid == number)


def _tables(seen: CatalogContext) -> Iterator[Table]:
    return (each for each in seen.catalog.everything(seen.database.oid) if isinstance(each, Table))


# --- pg_constraint --------------------------------------------------------------------------------------------


def index_referred_to(seen: CatalogContext, foreign: ForeignKey) -> int:
    """The index by which a foreign key finds what it refers to."""
    target = seen.catalog.find(foreign.target)
    if not isinstance(target, Table):
        return 0
    found = referenced_key(target, seen.catalog.indexes(target.oid), foreign.target_columns)
    return found.oid if found else 0


def _constraint(table: Table, part: Key | ForeignKey | Check) -> Record:
    return {
        "oid": part.oid,
        "conname": part.name,
        "connamespace": table.schema,
        "conrelid": table.oid,
        "convalidated": int(part.oid not in table.not_valid),
        "conislocal": 1,
        "connoinherit": int(not isinstance(part, Check)),
        "conkey": listed(part.columns),
        "confupdtype": " ",
        "confdeltype": " ",
        "confmatchtype": " ",
    }


def _constraints(seen: CatalogContext, table: Table) -> Iterator[Record]:
    for key in table.keys:
        found = _constraint(table, key) | {"contype": "p" if key.primary else "u", "conindid": key.oid}
        yield found | {"condeferrable": int(key.deferrable), "condeferred": int(key.deferred)}
    for check in table.checks:
        yield _constraint(table, check) | {"contype": "c", "conbin": check.expression}
    for foreign in table.foreign_keys:
        yield _constraint(table, foreign) | {
            "contype": "f",
            "condeferrable": int(foreign.deferrable),
            "condeferred": int(foreign.deferred),
            "conindid": index_referred_to(seen, foreign),
            "confrelid": foreign.target,
            "confkey": listed(foreign.target_columns),
            "confupdtype": foreign.on_update,
            "confdeltype": foreign.on_delete,
            "confmatchtype": foreign.match,
        }


@TABLES.table("pg_constraint")
def constraints(seen: CatalogContext) -> Iterator[Record]:
    for table in _tables(seen):
        yield from _constraints(seen, table)


@TABLES.found_by("pg_constraint", "conrelid")
def constraints_of(seen: CatalogContext, number: int) -> Iterator[Record]:
    found = seen.catalog.find(number)
    return _constraints(seen, found) if isinstance(found, Table) else iter(())


@TABLES.found_by("pg_constraint", "oid")
def constraint_with(seen: CatalogContext, number: int) -> Iterator[Record]:
    owner = seen.catalog.owner_of(number)
    rows = _constraints(seen, owner) if owner is not None else iter(())
    return (row for row in rows if row["oid"] == number)
