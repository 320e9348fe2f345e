"""Decide whether a query, a write or a DDL statement involves sharded tables. All others keep their fast paths."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import TYPE_CHECKING

from query.catalog.catalog import Catalog
from query.catalog.definitions import Index, Object, ShardedTable, Table
from query.emit.changes import EmittedChange
from query.execution.uncommitted.overlay import tables_of

if TYPE_CHECKING:
    from query.execution.planning.plans import Plan

CATALOGS_KEPT = 8

CASCADING = frozenset("cnd")
"""The referential actions that change the referencing rows."""


@lru_cache(CATALOGS_KEPT)
def sharded_tables(catalog: Catalog) -> frozenset[int]:
    """Return the oids of the sharded tables."""
    return frozenset(oid for oid, (_, found) in catalog.objects.items() if isinstance(found, ShardedTable))


@lru_cache(CATALOGS_KEPT)
def involved_tables(catalog: Catalog) -> frozenset[int]:
    """Return the tables whose writes the store cannot check alone.

    These are the sharded tables, the tables joined to one by a foreign key, and those that cascade to these.
    """
    sharded = sharded_tables(catalog)
    if not sharded:
        return sharded
    tables = (found for _, found in catalog.objects.values() if isinstance(found, Table))
    keys = [(table.oid, key) for table in tables for key in table.foreign_keys]
    found = set(sharded)
    for oid, key in keys:
        if oid in sharded or key.target in sharded:
            found |= {oid, key.target}
    cascades = [(oid, key.target) for oid, key in keys if CASCADING & {key.on_delete, key.on_update}]
    while more := {target for oid, target in cascades if oid in found} - found:
        found |= more
    return frozenset(found)


def is_involved(plan: Plan, catalog: Catalog) -> bool:
    """Return whether a statement reads a sharded table, or writes one of the `involved_tables`."""
    sharded = sharded_tables(catalog)
    if not sharded or (plan.read or plan.change) is None:
        return False
    involved = involved_tables(catalog)
    return any(
        (isinstance(does, EmittedChange) and does.table in involved) or not sharded.isdisjoint(tables_of(does.text))
        for does in (part.does for part in plan.parts)
    ) or any(oid in sharded for oid, _, _ in plan.privileges)


def defines_involved(defined: Mapping[int, Object | None], *catalogs: Catalog) -> bool:
    """Return whether one of the objects is an involved table, or an index on one, in any of the catalogs."""
    for catalog in catalogs:
        involved = involved_tables(catalog)
        for oid in defined if involved else ():
            found = catalog.find(oid)
            if oid in involved or (isinstance(found, Index) and found.table in involved):
                return True
    return False
