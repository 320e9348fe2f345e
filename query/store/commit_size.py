"""Estimates the disk space that applying a commit takes, so that one which cannot fit is refused before it is logged.

SQLite writes each changed page to its write-ahead log, so a deletion needs space too.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection
from io import BytesIO

import msgpack

from consensus.fsm.sqlite_state import PAGE_BYTES, SqliteState
from query.catalog.definitions import CATALOG, Index, Object, Table
from query.store.catalog import Catalog
from query.store.entries import Commit, ObjectChange, TableChanges
from query.store.physical import create_index, indexes_of, is_rewritten, place_of
from query.store.refusals import NotApplied
from query.store.row_sizes import weight_of
from query.store.staging import Staging

ROW_HEADER_BYTES = 16
SAMPLED_ROWS = 200

COUNTED_ROWS_MAX = 20_000
"""A larger table's rows are estimated from the range of their ids, because counting would block the event loop."""

DECODED_BYTES_MAX = 16 * 1024 * 1024
"""A larger transaction is judged by its size alone, because decoding it would block the event loop."""

NEW_PAGE_COPIES = 2
"""A new page takes space in the write-ahead log, and again in the file."""

SMALL_CHANGE_BYTES = 128 * 1024
"""The indexes are not examined for a smaller change, because that would slow down ordinary statements."""

_INDEXES = "SELECT sql FROM sqlite_schema WHERE type = 'index' AND tbl_name = ? AND sql IS NOT NULL"


class _Writes:
    """The sum of a transaction's changes to one table."""

    def __init__(self) -> None:
        self.rows = 0
        self.new_bytes = 0
        self.row_ids: list[int] = []  # of the updated and deleted rows

    def add(self, changes: TableChanges) -> None:
        self.new_bytes += len(changes.inserted) + len(changes.updated)
        if changes.inserted:
            self.rows += msgpack.Unpacker(BytesIO(changes.inserted)).read_array_header()
        for packed in filter(None, (changes.updated, changes.deleted)):
            row_ids = [row[0] for row in msgpack.unpackb(packed)]
            self.row_ids += row_ids
            self.rows += len(row_ids)


def commit_bytes(state: SqliteState, catalog: Catalog, commit: Commit) -> int:
    """Estimate the disk space that a commit takes, with the parts that were sent ahead of it."""
    return _row_changes_bytes(state, commit) + sum(_definition_bytes(state, catalog, each) for each in commit.objects)


def _row_changes_bytes(state: SqliteState, commit: Commit) -> int:
    """Estimate the space for a commit's row changes, and for deleting its staged parts."""
    staging = Staging(state)
    staged_bytes = staging.size_of(commit.staged) if commit.staged else 0
    if staged_bytes > DECODED_BYTES_MAX:
        return staged_bytes
    try:
        staged = list(staging.tables(commit.staged)) if commit.staged else []
    except NotApplied:  # they have expired, so the commit will be refused
        return 0
    writes: defaultdict[int, _Writes] = defaultdict(_Writes)
    for changes in (*staged, *commit.tables):
        writes[changes.table].add(changes)
    return staged_bytes + sum(_table_bytes(state, f"t{table}", each) for table, each in writes.items())


def _table_bytes(state: SqliteState, name: str, writes: _Writes) -> int:
    """Estimate the space for the changes to one table and its indexes."""
    if not writes.rows or not (columns := _columns(state, name)):  # it may have been dropped
        return 0
    row_bytes = _row_bytes(state, name, columns, min(writes.rows, SAMPLED_ROWS))
    rows_per_page = max(1, PAGE_BYTES // row_bytes)
    pages = len({row_id // rows_per_page for row_id in writes.row_ids})  # rows with adjacent ids share pages
    table_bytes = NEW_PAGE_COPIES * writes.new_bytes + pages * max(PAGE_BYTES, row_bytes)
    if table_bytes + writes.rows * PAGE_BYTES < SMALL_CHANGE_BYTES:
        return table_bytes
    total_bytes, row_count = table_bytes, _row_count(state, name)
    for (statement,) in list(state.rows(_INDEXES, (name,))):
        key_bytes = _key_bytes(state, name, columns, str(statement))
        scattered_bytes = min(writes.rows * PAGE_BYTES, row_count * key_bytes)  # each key may be on another page
        total_bytes += scattered_bytes + table_bytes * min(key_bytes, row_bytes) // row_bytes
    return total_bytes


def _definition_bytes(state: SqliteState, catalog: Catalog, change: ObjectChange) -> int:
    """Estimate the space for the indexes that a catalog change adds to an existing table, or for its rewrite."""
    new: Object | None = CATALOG.decode(change.definition) if change.definition else None
    if not isinstance(new, Index | Table):
        return 0
    found = catalog.find(new.table if isinstance(new, Index) else new.oid)
    if found is None or not isinstance(table := found[1], Table):
        return 0
    name = f"t{table.oid}"
    if not (columns := _columns(state, name)):  # its rows are in shards
        return 0
    if isinstance(new, Index):
        statements = [create_index(new, table)] if change.before == 0 and _has_columns(table, new) else []
    elif is_rewritten(table, new):
        indexes = [str(statement) for (statement,) in state.rows(_INDEXES, (name,))]
        row_bytes = _row_bytes(state, name, columns) + sum(_key_bytes(state, name, columns, each) for each in indexes)
        return NEW_PAGE_COPIES * _row_count(state, name) * row_bytes
    else:
        known = indexes_of(table)
        statements = [statement for index, statement in indexes_of(new).items() if index not in known]
    key_bytes = sum(_key_bytes(state, name, columns, statement) for statement in statements if statement)
    return _row_count(state, name) * key_bytes if key_bytes else 0


def _has_columns(table: Table, index: Index) -> bool:
    """Return whether the table has the index's columns already. The same commit may add them."""
    return all(part.column <= len(table.columns) for part in index.parts)


def _key_bytes(state: SqliteState, name: str, columns: Collection[str], statement: str) -> int:
    """Return the average space for one row in the index of a CREATE INDEX statement, whose pages are not full."""
    key = set(re.findall(r"\w+", place_of(statement))).intersection(columns)
    return _row_bytes(state, name, key) * 3 // 2


def _columns(state: SqliteState, name: str) -> list[str]:
    return [str(column) for (column,) in state.rows("SELECT name FROM pragma_table_info(?)", (name,))]


def _row_bytes(state: SqliteState, name: str, columns: Collection[str], sampled_rows: int = SAMPLED_ROWS) -> int:
    """Return the average size of a record with these columns, in the table's first rows."""
    sample = f"SELECT {weight_of(list(columns))} AS size FROM {name} NOT INDEXED LIMIT {sampled_rows}"
    return _number(state, f"SELECT CAST(ifnull(avg(size), 0) AS INTEGER) FROM ({sample})") + ROW_HEADER_BYTES


def _row_count(state: SqliteState, name: str) -> int:
    counted = _number(state, f"SELECT count(*) FROM (SELECT 1 FROM {name} LIMIT {COUNTED_ROWS_MAX})")
    if counted < COUNTED_ROWS_MAX:
        return counted
    return _number(state, f"SELECT (SELECT max(_id) FROM {name}) - (SELECT min(_id) FROM {name}) + 1")


def _number(state: SqliteState, statement: str) -> int:
    found = state.row(statement)
    assert found is not None and isinstance(found[0], int), "an aggregate has one row"
    return found[0]
