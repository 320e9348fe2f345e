"""Build the SQL statements that store and read shards on an external PostgreSQL server.

The table with oid 17 is `t17`. It has `_id`, `_shard`, `_stamp` (the row's version), `_bytes`, and the user's columns,
whose SQLite types map as follows:

    INTEGER      bigint
    TEXT, BLOB   bytea, which takes any character in any server encoding and sorts as SQLite does
    ANY          bytea with the value's msgpack

`k3` has the compared form of `c3` if that differs. Indexes and filters use only the first bytes of a value, because a
B-tree entry is limited; the reader checks the rows again. Columns that might not fit a page share the list `_rest`.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from typing import Any

import apsw
import msgpack

from query.attached.client import Parameter, Statement
from query.pgwire.client_protocol import TextRow
from query.shards.holding.backend import (
    PURGE_ROWS,
    Change,
    Delete,
    Put,
    Row,
    index_name,
    listed,
)
from query.shards.holding.file_sql import RANGES, values_of
from query.shards.holding.state import HeldTable
from query.shards.messages import PAGE_BYTES, Comparison, Scan
from query.store import equal_values
from query.types import BYTEA, INT8

COLUMNS_MAX = 140
"""A row must fit into 8 KiB, and PostgreSQL keeps up to 24 bytes of each value in it."""

PREFIX_BYTES = 256
COMPARISONS_MAX = 100

_PYTHON_TYPES: dict[str, type] = {"INTEGER": int, "TEXT": str, "BLOB": bytes}
_ENCODE: dict[str, Callable[[Any], Any]] = {"INTEGER": int, "TEXT": str.encode, "BLOB": bytes, "ANY": msgpack.packb}
_DECODE: dict[str, Callable[[str], Any]] = {
    "INTEGER": int,
    "TEXT": lambda text: bytes.fromhex(text).decode(),
    "BLOB": bytes.fromhex,
    "ANY": lambda text: msgpack.unpackb(bytes.fromhex(text)),
}
_LENGTH, _BIGINT, _ARRAY = struct.Struct("!i"), struct.Struct("!iq"), struct.Struct("!5i")
_NULL = _LENGTH.pack(-1)


def alterations(schema: str, old: HeldTable | None, new: HeldTable | None) -> Iterator[str]:
    """Yield the statements that create, alter or drop a table."""
    if new is None:
        assert old is not None
        yield f"DROP TABLE IF EXISTS {schema}.t{old.oid}"
        return
    name, columns, indexes = f"{schema}.t{new.oid}", _columns(new), _indexes(new)
    known = _indexes(old) if old else {}
    if old is None:
        own = "_id bigint PRIMARY KEY, _shard bigint NOT NULL, _stamp bigint NOT NULL, _bytes bigint NOT NULL"
        yield f"CREATE TABLE {name} ({own}{''.join(f', {column} {kind}' for column, kind in columns.items())})"
        yield f"CREATE INDEX t{new.oid}_shard ON {name} (_shard, _id)"
    else:
        had = _columns(old)
        yield from (f"DROP INDEX IF EXISTS {schema}.{index}" for index in known if index not in indexes)
        yield from (f"ALTER TABLE {name} DROP {column}" for column in had if had[column] != columns.get(column))
        yield from (f"ALTER TABLE {name} ADD {one} {kind}" for one, kind in columns.items() if kind != had.get(one))
    yield from (f"CREATE INDEX {index} ON {name} ({parts})" for index, parts in indexes.items() if index not in known)


def statement_of(schema: str, change: Change) -> Statement:
    name = f"{schema}.t{change.table.oid}"
    if isinstance(change, Put):
        return _put(name, change)
    if isinstance(change, Delete):
        gone = "unnest($1::bigint[], $2::bigint[]) AS gone (id, shard)"
        arrays = [_array("bigint", column) for column in zip(*change.rows, strict=True)]
        return f"DELETE FROM {name} USING {gone} WHERE _id = gone.id AND _shard = gone.shard", arrays
    which = f"_shard IN ({listed(change.shards)})" if change.shards else f"_id < {change.below}"
    return f"DELETE FROM {name} WHERE _id = ANY (ARRAY(SELECT _id FROM {name} WHERE {which} LIMIT {PURGE_ROWS}))", ()


def scan_statement(schema: str, table: HeldTable, request: Scan, limit: int) -> Statement:
    """Return the query for a page. Its first column says whether another row follows."""
    scope, (after_id, after_shard) = request.scope, request.after
    parameters: list[Parameter] = [_array("bigint", scope.shards), max(scope.first_id, after_id), after_id, after_shard]
    conditions = ["_shard = ANY ($1::bigint[]) AND _id >= $2::bigint AND (_id > $3::bigint OR _shard > $4::bigint)"]
    for comparison in request.comparisons[:COMPARISONS_MAX]:
        if (found := _filter(table, comparison)) is not None:
            parameters.append(found[1])
            conditions.append(found[0].replace("?", f"${len(parameters)}"))
    kinds, fetched = _columns(table), _fetched(table, request.columns)
    size = "9" + "".join(" + 9" if kinds[one] == "bigint" else f" + coalesce(length({one}), 0)" for one in fetched)
    own = ["_id", "_shard", "_stamp"]
    shown = [one if kinds[one] == "bigint" else f"encode({one}, 'hex')" for one in fetched]
    return (
        f"SELECT more, {', '.join(own + shown)} FROM ("
        "SELECT *, sum(size) OVER page - size AS before, lead(_id) OVER page IS NOT NULL AS more FROM ("
        f"SELECT {', '.join(own + fetched)}, {size} AS size FROM {schema}.t{table.oid} "
        f"WHERE {' AND '.join(conditions)} ORDER BY _id LIMIT {limit + 1}) AS matching "
        f"WINDOW page AS (ORDER BY _id ROWS UNBOUNDED PRECEDING)) AS sized WHERE before <= {PAGE_BYTES} ORDER BY _id"
    ), parameters


def decoded_rows(table: HeldTable, columns: Sequence[int], rows: Sequence[TextRow]) -> Iterator[Row]:
    """Turn the result of `scan_statement` into the rows of a page."""
    if not rows:
        return iter(())
    by_name = dict(
        zip(("more", "_id", "_shard", "_stamp", *_fetched(table, columns)), zip(*rows, strict=True), strict=True)
    )

    def decoded(name: str, kind: str) -> list[Any]:
        decode = _DECODE[kind]
        return [None if text is None else decode(text) for text in by_name[name]]

    values = [decoded(name, "INTEGER") for name in ("_id", "_shard", "_stamp")]
    rests = decoded("_rest", "ANY") if "_rest" in by_name else [None] * len(rows)
    for number in columns:
        if f"c{number}" in by_name:
            values.append(decoded(f"c{number}", table.columns[number - 1].type))
        elif number == 0:
            values.append(values[0])
        else:
            at = number - COLUMNS_MAX - 1
            values.append([rest[at] if rest and 0 <= at < len(rest) else None for rest in rests])
    return zip(*values, strict=True)


def _columns(table: HeldTable) -> dict[str, str]:
    """Return the names and types of the columns for a table's values."""
    found = {}
    for number, column in enumerate(table.columns[:COLUMNS_MAX], 1):
        found[f"c{number}"] = "bigint" if column.type == "INTEGER" else "bytea"
        if column.compared != f"c{number}":
            found[f"k{number}"] = "bytea"
    return found | {"_rest": "bytea"} if len(table.columns) > COLUMNS_MAX else found


def _fetched(table: HeldTable, numbers: Sequence[int]) -> list[str]:
    return list({f"c{n}" if n <= COLUMNS_MAX else "_rest": 0 for n in numbers if 0 < n <= len(table.columns)})


def _indexed(table: HeldTable, number: int, *, is_compared: bool = True) -> str:
    """Return the expression by which a column is indexed and filtered."""
    column = table.columns[number - 1]
    if is_compared and column.compared != f"c{number}":
        return f"k{number}"
    return f"c{number}" if column.type == "INTEGER" else f"substr(c{number}, 1, {PREFIX_BYTES})"


def _indexes(table: HeldTable) -> dict[str, str]:
    return {
        index_name(table, index): ", ".join(_indexed(table, number) for number in index if number <= COLUMNS_MAX)
        for index in table.indexes
        if index[0] <= COLUMNS_MAX
    }


def _filter(table: HeldTable, comparison: Comparison) -> tuple[str, Parameter] | None:
    """Return a condition that every matching row meets, with "?" for its parameter. None: there is none."""
    number, operator = comparison.column, comparison.operator
    values = [value for value in values_of(comparison) if value is not None]
    if not 0 <= number <= min(len(table.columns), COLUMNS_MAX):
        return None
    kind = table.columns[number - 1].type if number else "INTEGER"
    expression = _indexed(table, number, is_compared=operator == "key") if number else "_id"
    if not all(type(value) is _PYTHON_TYPES.get(kind, type(value)) for value in values):
        return None  # SQLite converts such values by rules of its own
    if kind == "ANY":
        values = [equal for value in values for equal in _equal_values(value)]
    pg_type = "bigint" if kind == "INTEGER" else "bytea"
    encoded = values if kind == "INTEGER" else [_ENCODE[kind](value)[:PREFIX_BYTES] for value in values]
    if operator not in RANGES:
        return f"{expression} = ANY (?::{pg_type}[])", _array(pg_type, encoded)
    if kind == "ANY" or not encoded:
        return None
    if kind != "INTEGER" and len(encoded[0]) == PREFIX_BYTES:
        operator = operator[0] + "="
    return f"{expression} {operator} ?::{pg_type}", encoded[0]


def _equal_values(value: Any) -> list[Any]:
    """Return all values that SQLite takes as equal to this one."""
    if not isinstance(value, int | float):
        return [value]
    if value == 0:
        return [0, 0.0, -0.0]
    return [float(value), int(value)] if abs(value) <= 2**63 and value == int(value) else [value]


def _put(name: str, change: Put) -> Statement:
    table, kinds = change.table, _columns(change.table)
    ordered = sorted(zip(change.rows, change.sizes, strict=True), key=lambda pair: (pair[0][0], pair[0][2]))
    newest = {row[0]: (*row[:3], size, *row[3:]) for row, size in ordered}  # a statement may write a row only once
    values = list(zip(*newest.values(), strict=True))
    arrays = {own: _array("bigint", values[at]) for at, own in enumerate(("_id", "_shard", "_stamp", "_bytes"))}
    for number, column in enumerate(table.columns[:COLUMNS_MAX], 1):
        encode, own = _ENCODE[column.type], values[number + 3]
        arrays[f"c{number}"] = _array(kinds[f"c{number}"], [None if one is None else encode(one) for one in own])
        if f"k{number}" in kinds:
            keys = _compared(number, column.compared, own)
            arrays[f"k{number}"] = _array(
                "bytea", [None if one is None else encode(one)[:PREFIX_BYTES] for one in keys]
            )
    if "_rest" in kinds:
        arrays["_rest"] = _array("bytea", [msgpack.packb(row[COLUMNS_MAX + 4 :]) for row in newest.values()])
    source = ", ".join(f"${at}::{kinds.get(one, 'bigint')}[]" for at, one in enumerate(arrays, 1))
    updates = ", ".join(f"{one} = excluded.{one}" for one in arrays if one != "_id")
    return (
        f"INSERT INTO {name} AS held ({', '.join(arrays)}) SELECT * FROM unnest({source}) "
        f"ON CONFLICT (_id) DO UPDATE SET {updates}{' WHERE excluded._stamp >= held._stamp' * change.keeps_newer}"
    ), list(arrays.values())


def _compared(number: int, expression: str, values: Sequence[Any]) -> list[Any]:
    """Compute a column's compared form with SQLite, so that it equals the reader's."""
    with closing(apsw.Connection(":memory:")) as connection:
        equal_values.provide(connection)
        query = f"SELECT {expression} FROM (SELECT ? AS c{number})"
        return [key for (key,) in connection.executemany(query, [(value,) for value in values])]


def _array(pg_type: str, values: Sequence[Any]) -> bytes:
    """Encode an array of bigint or bytea in PostgreSQL's binary format."""
    if pg_type == "bigint":
        elements = [_NULL if value is None else _BIGINT.pack(8, value) for value in values]
    else:
        elements = [_NULL if value is None else _LENGTH.pack(len(value)) + value for value in values]
    return _ARRAY.pack(1, 1, INT8 if pg_type == "bigint" else BYTEA, len(values), 1) + b"".join(elements)
