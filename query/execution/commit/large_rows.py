"""Split a transaction's updates and deletes of large rows into batches that are each quick to apply.

A Raft entry's size does not bound its cost: ten bytes can delete a row of ten megabytes. The state machine applies a
multi-entry transaction one batch at a time, so large rows are spread over many batches.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import msgpack
import trio

from query.catalog.catalog import Catalog
from query.catalog.definitions import Table
from query.execution.commit.chunks import ChangedRows, Row, check_row
from query.execution.fast_path.short_reads import ShortReads
from query.store.columns import stored_type
from query.store.row_sizes import STEP_BYTES, weight_of
from query.types import Value

LIGHT_BYTES = 2048
"""A row up to this size fits in one page, and its size is ignored when a commit is split."""

ROWS_AT_ONCE = 500

Weights = Mapping[Value, tuple[int, int]]
"""For each large row, by row id: the bytes that an update keeps, and the bytes that it replaces."""


def are_light(reads: ShortReads, stored: Catalog, changes: Sequence[ChangedRows]) -> bool:
    """Return whether a commit's updated and deleted rows are small enough for the state machine to apply at once.

    A table's only changed row cannot be split, so it is not measured.
    """
    for each in changes:
        if len(each.updated) + len(each.deleted) > 1:
            weights = _weigh(reads, stored, each, (*each.updated, *each.deleted))
            if sum(map(sum, weights.values())) > STEP_BYTES:
                return False
    return True


async def in_steps(reads: ShortReads, stored: Catalog, changes: Sequence[ChangedRows]) -> list[ChangedRows]:
    """Return a commit's row changes in order, splitting any too large for the state machine to apply at once.

    Raises:
        SqlError: 54000 if a row would grow too large.
    """
    found = []
    for each in changes:
        weights: dict[Value, tuple[int, int]] = {}
        for rows in (each.deleted, each.updated):
            for start in range(0, len(rows), ROWS_AT_ONCE):
                if start:
                    await trio.lowlevel.checkpoint()
                weights.update(_weigh(reads, stored, each, rows[start : start + ROWS_AT_ONCE]))
        if sum(map(sum, weights.values())) <= STEP_BYTES:
            found.append(each)
            continue
        _check_growth(each.updated, weights)
        none = ChangedRows(each.table, each.definition, each.columns)
        found += [replace(none, deleted=some) for some in _cut(each.deleted, weights)]
        found += [replace(none, updated=some) for some in _cut(each.updated, weights)]
        found += [replace(none, inserted=each.inserted)] if each.inserted else []
    return found


def _weigh(reads: ShortReads, stored: Catalog, changes: ChangedRows, rows: Sequence[Row]) -> Weights:
    table = stored.find(changes.table)
    if not isinstance(table, Table) or changes.emptied:
        return {}
    long = {column.number for column in table.columns if stored_type(column) != "INTEGER"}
    if not long:
        return {}
    written = {*changes.columns, *(column.number for column in table.columns if column.dropped)}
    kept, replaced = (weight_of([f"c{number}" for number in sorted(some)]) for some in (long - written, long & written))
    text = (
        f"SELECT _id, {kept} AS kept, {replaced} AS replaced FROM json_each(?) CROSS JOIN t{table.oid} ON _id = value"
        f" WHERE kept + replaced > {LIGHT_BYTES}"
    )
    return {row[0]: (row[1], row[2]) for row in reads.numbers(text, (str([row[0] for row in rows]),))}


def _check_growth(updated: Sequence[Row], weights: Weights) -> None:
    for row in updated:
        kept, replaced = weights.get(row[0], (0, 0))
        if kept and (written := len(msgpack.packb(row))) > replaced + LIGHT_BYTES:
            check_row(kept + written)


def _cut(rows: Sequence[Row], weights: Weights) -> Iterator[Sequence[Row]]:
    start = total = 0
    for end, row in enumerate(rows, 1):
        total += sum(weights.get(row[0], ()))
        if total >= STEP_BYTES or end == len(rows):
            yield rows[start:end]
            start, total = end, 0
