"""Plan a non-unique index as the first stage of each new unique index, so that the build does not block writers.

A unique index must be built in one step, whereas a non-unique index is built incrementally. The finished index is
converted instantly when one Raft log entry both drops it and creates the unique index (`query.store.altering`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace

from query.catalog.catalog import Catalog
from query.catalog.definitions import Index, IndexPart, Table
from query.defining.names import first_free, is_relation, joined
from query.defining.plan_types import Change
from query.store.duplicates import BUILDING


def ahead(changes: Iterable[Change], catalog: Catalog, new_number: Callable[[], int]) -> Iterator[Index]:
    """Plain indexes for the unique ones that these changes ask for.

    Args:
        catalog: As it is before them. What is on columns that are still to come can't be made ahead.
    """
    for _, now in changes:
        if isinstance(now, Index) and now.unique and catalog.find(now.oid) is None:
            table = catalog.find(now.table)
            if isinstance(table, Table) and all(0 < part.column <= len(table.columns) for part in now.parts):
                yield _plain(replace(now, unique=False, comment=""), table, catalog, new_number)
        elif isinstance(now, Table) and isinstance(table := catalog.find(now.oid), Table):
            known = {key.oid for key in table.keys}
            same = {new.number for old, new in zip(table.columns, now.columns, strict=False) if old.type == new.type}
            for key in now.keys:
                if key.oid not in known and same.issuperset(key.columns):
                    parts = tuple(IndexPart(number) for number in key.columns)
                    yield _plain(Index(0, now.schema, "", now.oid, parts), table, catalog, new_number)


def _plain(index: Index, table: Table, catalog: Catalog, new_number: Callable[[], int]) -> Index:
    """It is there for all to see until the other one is made, so its name says what it is."""
    names = joined(table.columns[part.column - 1].name for part in index.parts)
    name = first_free(table.name, names, BUILDING, lambda each: is_relation(catalog, table.schema, each))
    return replace(index, oid=new_number(), name=name)
