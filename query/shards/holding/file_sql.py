"""Build the SQL statements for the SQLite file in which a node stores its shards.

A table has the same name and layout as in the replicated database (`t17` for oid 17), with two more columns: `_shard`,
and `_bytes` for the row's size. No index is unique, because the file mixes current rows with outdated ones that readers
filter out.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import apsw
import msgpack

from mesh.errors import ProtocolError
from query.shards.holding.backend import (
    PURGE_ROWS,
    Change,
    Delete,
    Put,
    altered_columns,
    index_name,
    listed,
    page_limit,
)
from query.shards.holding.state import CopyState, HeldTable
from query.shards.messages import Comparison, Scan, Scope

FEW_SHARDS = 64
"""With more shards than this, the index by shard is slower than reading the table."""

SORTED_ROWS_MAX = 20_000
"""An index is used if at most this many rows match, because each page sorts all of their ids."""

FEW_ROWS = 100
VALUES_MAX = 30_000
"""SQLite takes 32,766 parameters. A comparison that exceeds this is left to the reader."""

RANGES = ("<", "<=", ">", ">=")

Filter = tuple[str, str, list[Any]]
"""An expression, a condition on it, and the condition's parameters."""


def alterations(old: HeldTable | None, new: HeldTable | None) -> Iterator[str]:
    """Yield the statements that create, alter or drop a table."""
    if new is None:
        assert old is not None
        yield f"DROP TABLE t{old.oid}"
        return
    name, known = f"t{new.oid}", old.indexes if old else ()
    if old is None:
        own = "_id INTEGER PRIMARY KEY, _shard INTEGER NOT NULL, _stamp INTEGER NOT NULL, _bytes INTEGER NOT NULL"
        columns = "".join(f", c{number} {column.type}" for number, column in enumerate(new.columns, 1))
        yield f"CREATE TABLE {name} ({own}{columns}) STRICT"
        yield f"CREATE INDEX {name}_shard ON {name} (_shard, _id, _bytes)"
    else:
        yield from (f"DROP INDEX {index_name(old, index)}" for index in known if index not in new.indexes)
        dropped, added = altered_columns(old, new)
        yield from (f"ALTER TABLE {name} DROP COLUMN c{number}" for number in dropped)
        yield from (f"ALTER TABLE {name} ADD COLUMN c{number} {new.columns[number - 1].type}" for number in added)
    for index in new.indexes:
        if index not in known:
            parts = ", ".join(new.columns[number - 1].compared for number in index)
            yield f"CREATE INDEX {index_name(new, index)} ON {name} ({parts})"


def apply(connection: apsw.Connection, change: Change) -> int:
    """Apply a change, and return the number of rows if it is a `Purge`."""
    name = f"t{change.table.oid}"
    if isinstance(change, Put):
        names = ["_shard", "_stamp", *(f"c{number}" for number in range(1, len(change.table.columns) + 1)), "_bytes"]
        updates = ", ".join(f"{column} = excluded.{column}" for column in names)
        connection.executemany(
            f"INSERT INTO {name} (_id, {', '.join(names)}) VALUES (?{', ?' * len(names)}) "
            f"ON CONFLICT (_id) DO UPDATE SET {updates}{' WHERE excluded._stamp >= _stamp' * change.keeps_newer}",
            ((*row, size) for row, size in zip(change.rows, change.sizes, strict=True)),
        )
        return 0
    if isinstance(change, Delete):
        connection.executemany(f"DELETE FROM {name} WHERE _id = ? AND _shard = ?", change.rows)
        return 0
    which = f"_shard IN ({listed(change.shards)})" if change.shards else f"_id < {change.below}"
    connection.execute(f"DELETE FROM {name} WHERE _id IN (SELECT _id FROM {name} WHERE {which} LIMIT {PURGE_ROWS})")
    return connection.changes()


def selected(table: HeldTable | None, columns: Iterable[int]) -> str:
    """Return the select list of a row with these columns."""
    width = len(table.columns) if table else 0
    values = (f", c{n}" if 0 < n <= width else ", _id" if n == 0 else f", NULL AS c{abs(n)}" for n in columns)
    return "_id, _shard, _stamp" + "".join(values)


def scope_query(state: CopyState, table: HeldTable | None, scope: Scope, width: int, schema: str) -> str:
    """Return a query for all rows of a scope, with the first `width` columns."""
    columns = selected(table, range(1, width + 1))
    if table is None:
        return f"SELECT {columns} FROM (SELECT 0 AS _id, 0 AS _shard, 0 AS _stamp) WHERE 0"
    conditions = _shard_conditions(state, scope, is_indexed=len(scope.shards) <= FEW_SHARDS)
    if scope.first_id > table.first_id:
        conditions.append(f"_id >= {scope.first_id}")
    return f"SELECT {columns} FROM {schema}.t{table.oid} WHERE {' AND '.join(conditions) or 1}"


def scan_query(connection: apsw.Connection, state: CopyState, table: HeldTable, request: Scan) -> tuple[str, list[Any]]:
    """Return the query for a page and its parameters. It has one row more than the page can take."""
    name, scope, filters = f"t{table.oid}", request.scope, _filters(table, request.comparisons)
    index = _choose_index(connection, table, scope, filters)
    by_shard = index == f"{name}_shard"
    conditions = _shard_conditions(state, scope, is_indexed=by_shard)
    conditions += (f"{expression} {condition}" for expression, condition, _ in filters)
    conditions.append("_id >= ? AND (_id > ? OR +_shard > ?)")
    parameters = [value for _, _, values in filters for value in values]
    parameters += (max(scope.first_id, request.after[0]), *request.after, page_limit(request) + 1)
    source = f"{name} INDEXED BY {index}" if index else f"{name} NOT INDEXED"
    rest = f"FROM {source} WHERE {' AND '.join(conditions)} ORDER BY _id LIMIT ?"
    if index and not (by_shard and len(scope.shards) == 1):  # sort the ids alone, because rows can be large
        rest = f"FROM {name} NOT INDEXED WHERE _id IN (SELECT _id {rest}) ORDER BY _id"
    return f"SELECT {selected(table, request.columns)} {rest}", parameters


def values_of(comparison: Comparison) -> list[Any]:
    """Return a comparison's values. Raises ProtocolError if it is malformed."""
    try:
        values = msgpack.unpackb(comparison.values)
    except ValueError:
        values = None
    if (
        not isinstance(values, list)
        or not all(isinstance(value, int | float | str | bytes | None) for value in values)
        or not (len(values) == 1 if comparison.operator in RANGES else comparison.operator in ("in", "key"))
    ):
        raise ProtocolError("cannot scan a shard", why="a comparison is malformed")
    return values


def _shard_conditions(state: CopyState, scope: Scope, *, is_indexed: bool) -> list[str]:
    if is_indexed:
        return [f"_shard IN ({listed(scope.shards)})"]
    others = state.stored_shards().difference(scope.shards)
    if len(others) < len(scope.shards):
        return [f"+_shard NOT IN ({listed(sorted(others))})"] if others else []
    return [f"+_shard IN ({listed(scope.shards)})"]


def _filters(table: HeldTable, comparisons: Iterable[Comparison]) -> list[Filter]:
    filters, room = list[Filter](), VALUES_MAX
    for comparison in comparisons:
        number, values = comparison.column, values_of(comparison)
        if not 0 <= number <= len(table.columns) or len(values) > room or len(filters) == FEW_ROWS:
            continue
        room -= len(values)
        expression = f"c{number}" if number else "_id"
        if number and comparison.operator == "key":
            expression = table.columns[number - 1].compared
        if comparison.operator in RANGES:
            filters.append((expression, f"{comparison.operator} ?", values))
        else:
            filters.append((expression, f"IN ({','.join('?' * len(values))})", values))
    return filters


def _choose_index(connection: apsw.Connection, table: HeldTable, scope: Scope, filters: list[Filter]) -> str:
    """Return the index that matches the fewest rows, or "" to read the table in the order of `_id`.

    The matches are counted, because SQLite has no statistics here and does not know that pages repeat its sort.
    """
    if any(expression == "_id" and condition.startswith("IN") for expression, condition, _ in filters):
        return ""
    by_shard, candidates = f"t{table.oid}_shard", {}
    for index in table.indexes:
        parts = [table.columns[number - 1].compared for number in index]
        if any(expression == parts[0] for expression, _, _ in filters):
            candidates[index_name(table, index)] = [one for one in filters if one[0] in parts]
    best, fewest = by_shard if len(scope.shards) == 1 else "", SORTED_ROWS_MAX
    if 0 < len(scope.shards) <= FEW_SHARDS and (candidates or not best):
        candidates[by_shard] = [("_shard", f"IN ({listed(scope.shards)})", [])]
    for name, used in candidates.items():
        where = " AND ".join(f"{expression} {condition}" for expression, condition, _ in used)
        parameters = [value for _, _, values in used for value in values]
        ((count,),) = connection.execute(
            f"SELECT count(*) FROM (SELECT 1 FROM t{table.oid} INDEXED BY {name} WHERE {where} LIMIT ?)",
            (*parameters, fewest),
        )
        if count < fewest:
            best, fewest = name, count
        if fewest <= FEW_ROWS + len(parameters):
            break
    return best
