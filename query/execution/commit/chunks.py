"""Encode a transaction's rows for Raft: in its commit entry or, if too many, in chunks that are proposed before it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Protocol

import msgpack

from mesh.dataclass import dataclass
from mesh.versioned import SMALL_BYTES
from query.errors import SqlError
from query.limits import Limit
from query.store.entries import ROW_BYTES_MAX, TableChanges
from query.types import Value

PIECE_BYTES = 512 * 1024
"""The size of a staged chunk: half the limit of a Raft entry. A larger row is a chunk by itself."""

PART_BYTES = 64
"""The overhead counted for each table part in a chunk. It keeps the number of parts within the codec's list limit."""

FEW_ROWS = 100
"""Up to this many rows usually fit in one entry, so they are encoded without sampling their size."""

SAMPLE_ROWS = 500

Row = Sequence[Value]


class StreamedRows(Protocol):
    """A transaction's inserted rows, read in batches while they are proposed to Raft: they may not fit in memory."""

    def __len__(self) -> int: ...

    def packed_lists(self) -> Iterator[bytes]:
        """Yield the rows as msgpack lists, each sized for one Raft entry. Every call starts at the first row."""


@dataclass(frozen=True, slots=True)
class ChangedRows:
    """One table's inserts, updates and deletes, before they are encoded as `query.store.entries.TableChanges`."""

    table: int
    definition: int
    columns: tuple[int, ...]
    inserted: Sequence[Row] | StreamedRows = ()
    updated: Sequence[Row] = ()
    deleted: Sequence[Row] = ()
    emptied: bool = False


def in_pieces(changes: Iterable[ChangedRows]) -> Iterator[tuple[TableChanges, ...]]:
    """Yield the changes in chunks that each fit in a Raft entry or hold one row. Raises 54000 for an oversized row."""
    changes = tuple(changes)
    if (whole := in_one(changes, PIECE_BYTES)) is not None:
        yield whole
        return
    piece: list[TableChanges] = []
    size = 0
    for each in changes:
        for part, rows_size in _parts(each):
            part_size = rows_size + PART_BYTES + 3 * len(part.columns)
            if size + part_size > PIECE_BYTES and piece:
                yield tuple(piece)
                piece, size = [], 0
            piece.append(part)
            size += part_size
    yield tuple(piece)


def check_row(size: int) -> None:
    """Raise 54000 if `size` exceeds the row size limit."""
    if size > ROW_BYTES_MAX:
        raise SqlError("54000", f"row is too big: size {size}, maximum size {ROW_BYTES_MAX}", hint=Limit.ROW.hint)


def in_one(changes: Sequence[ChangedRows], bytes_max: int) -> tuple[TableChanges, ...] | None:
    """Encode a transaction's changes for one Raft entry; None if over `bytes_max`, or too many to encode quickly."""
    found, left, size = [], FEW_ROWS, 0
    pack = msgpack.Packer(buf_size=SMALL_BYTES).pack
    for each in changes:
        left -= len(each.inserted) + len(each.updated) + len(each.deleted) or 1
        if left < 0 or not isinstance(each.inserted, (list, tuple)):
            return None
        inserted = pack(each.inserted) if each.inserted else b""
        updated = pack(each.updated) if each.updated else b""
        deleted = pack(each.deleted) if each.deleted else b""
        size += len(inserted) + len(updated) + len(deleted)
        found.append(
            TableChanges(each.table, each.definition, each.columns, inserted, updated, deleted, emptied=each.emptied)
        )
    return tuple(found) if size <= bytes_max else None


def _parts(changes: ChangedRows) -> Iterator[tuple[TableChanges, int]]:
    """Yield one table's row changes as encoded batches for Raft entries, each with its size in bytes.

    Deletes come first, because their keys may be reused.
    """
    emptied = changes.emptied
    empty = TableChanges(changes.table, changes.definition, changes.columns)
    kinds = ("deleted", changes.deleted), ("updated", changes.updated), ("inserted", changes.inserted)
    if sum(len(rows) for _, rows in kinds) == 0 and emptied:
        yield replace(empty, emptied=True), 0
    together: dict[str, bytes] = {}
    size = 0
    for kind, rows in kinds:
        for packed in packed_lists(rows) if isinstance(rows, Sequence) else rows.packed_lists():
            if together and (size + len(packed) > PIECE_BYTES or kind in together):
                yield _with(empty, together, emptied=emptied), size
                together, size, emptied = {}, 0, False
            together[kind] = packed
            size += len(packed)
    if together:
        yield _with(empty, together, emptied=emptied), size


def _with(empty: TableChanges, rows: Mapping[str, bytes], *, emptied: bool) -> TableChanges:
    deleted, updated, inserted = (rows.get(kind, b"") for kind in ("deleted", "updated", "inserted"))
    return replace(empty, inserted=inserted, updated=updated, deleted=deleted, emptied=emptied)


def packed_lists(rows: Sequence[Row]) -> Iterator[bytes]:
    """Yield rows as msgpack lists, each sized for one Raft entry, estimating the row count from the previous list."""
    sample = rows[:SAMPLE_ROWS]
    place, count = 0, _fitting(sample, msgpack.packb(sample))
    while place < len(rows):
        part = rows[place : place + count]
        packed: bytes = msgpack.packb(part)
        if len(packed) <= PIECE_BYTES or len(part) == 1:
            check_row(len(packed))
            yield packed
            place += len(part)
        count = _fitting(part, packed)


def _fitting(part: Sequence[Row], packed: bytes) -> int:
    """Estimate how many rows fill one Raft entry of a large commit, from a sample of rows and its encoding."""
    return max(1, len(part) * PIECE_BYTES // (len(packed) + 1) - 1)
