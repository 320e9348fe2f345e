"""Finds the unique constraint or unique index on which a foreign key relies."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from query.catalog.definitions import Index, Key, ReferencedIndex, Table


def can_be_referenced(index: Index, columns: Sequence[int]) -> bool:
    """Return whether an index makes exactly these columns unique, in any order and in all rows."""
    return index.unique and not index.where and sorted(part.column for part in index.parts) == sorted(columns)


def referenced_key(target: Table, indexes: Iterable[Index], columns: Sequence[int]) -> Key | Index | None:
    """Return the key or index of `target` that foreign keys to these columns use.

    An index is marked as referenced only while there is no such key, so it is the older one, which PostgreSQL uses.
    """
    for index in indexes:
        if isinstance(index, ReferencedIndex) and can_be_referenced(index, columns):
            return index
    return next((key for key in target.keys if set(key.columns) == set(columns)), None)
