"""Estimates the disk space that applying a commit takes, so that one which cannot fit is refused before it is logged.

SQLite writes each changed page to its write-ahead log, so a deletion needs space too.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection

import msgpack

from consensus.fsm.sqlite_state import PAGE_BYTES, SqliteState
from query.catalog.definitions import CATALOG, Index, Object, Table
from query.store.catalog import Catalog
from query.store.entries import Commit, ObjectChange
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


def commit_bytes(state: SqliteState, catalog: Catalog, commit: Commit) -> int:
    """Estimate the disk space that a commit takes, with the parts that were sent ahead of it."""
    return _row_changes_bytes(state, commit) + sum(_definition_bytes(state, catalog, each) for each in commit.objects)


def _row_changes_bytes(state: SqliteState, commit: Commit) -> int:
    """Estimate the bytes that a commit's row changes add to the write-ahead log."""
    staging = Staging(state)
    staged_bytes = staging.size_of(commit.staged) if commit.staged else 0
    if staged_bytes > DECODED_BYTES_MAX:
        return staged_bytes
    try:
        staged = list(staging.tables(commit.staged)) if commit.staged else []
    except NotApplied:  # they have expired, so the commit will be refused
        return 0
    written_bytes = 0
    changed: defaultdict[int, list[int]] = defaultdict(list)  # row ids by table
    for changes in (*staged, *commit.tables):
        written_bytes += len(changes.inserted) + len(changes.updated)
        for rows in filter(None, (changes.updated, changes.deleted)):
            changed[changes.table] += [row[0] for row in msgpack.unpackb(rows)]
    table_bytes = sum(_bytes_of_pages(state, f"t{table}", row_ids) for table, row_ids in changed.items())
    return written_bytes + table_bytes * 3 // 2  # half as much again for the indexes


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
        return 2 * _row_count(state, name) * _row_bytes(state, name, columns)  # in the write-ahead log, then the file
    else:
        known = indexes_of(table)
        statements = [statement for index, statement in indexes_of(new).items() if index not in known]
    keys = [set(re.findall(r"\w+", place_of(statement))).intersection(columns) for statement in statements if statement]
    entry_bytes = sum(_row_bytes(state, name, key) for key in keys)
    return _row_count(state, name) * entry_bytes * 3 // 2 if keys else 0  # an index's pages are not full


def _has_columns(table: Table, index: Index) -> bool:
    """Return whether the table has the index's columns already. The same commit may add them."""
    return all(part.column <= len(table.columns) for part in index.parts)


def _bytes_of_pages(state: SqliteState, name: str, row_ids: list[int]) -> int:
    """Estimate the size of the pages that hold these rows. Rows with adjacent ids share pages."""
    if not (columns := _columns(state, name)):  # the table has been dropped
        return 0
    row_bytes = _row_bytes(state, name, columns, min(len(row_ids), SAMPLED_ROWS))
    rows_per_page = max(1, PAGE_BYTES // row_bytes)
    return len({row_id // rows_per_page for row_id in row_ids}) * max(PAGE_BYTES, row_bytes)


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
