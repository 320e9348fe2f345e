"""A transaction's rows as the ledger takes them: in its entry, or in pieces before it if they are too many."""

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
"""Half of what an entry may have. A larger row is a piece by itself."""

PART_BYTES = 64
"""What one table's part of a piece counts for without its rows and columns: so they are no more than a list holds."""

FEW_ROWS = 100
"""Are mostly small enough without a look."""

SAMPLE_ROWS = 500

Row = Sequence[Value]


class StreamedRows(Protocol):
    """Rows that may be too many for memory, and are read while they are sent."""

    def __len__(self) -> int: ...

    def packed_lists(self) -> Iterator[bytes]:
        """Yield the same as the function `packed_lists`, from the first row each time."""


@dataclass(frozen=True, slots=True)
class ChangedRows:
    """What becomes of a table, as `store.entries.TableChanges` has it, with its rows still apart."""

    table: int
    definition: int
    columns: tuple[int, ...]
    inserted: Sequence[Row] | StreamedRows = ()
    updated: Sequence[Row] = ()
    deleted: Sequence[Row] = ()
    emptied: bool = False


def in_pieces(changes: Iterable[ChangedRows]) -> Iterator[tuple[TableChanges, ...]]:
    """All of it, each piece small enough for an entry, or of one row. Raises as `check_row`."""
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
    """Raises SqlError (54000) if no row may have so many bytes."""
    if size > ROW_BYTES_MAX:
        raise SqlError("54000", f"row is too big: size {size}, maximum size {ROW_BYTES_MAX}", hint=Limit.ROW.hint)


def in_one(changes: Sequence[ChangedRows], bytes_max: int) -> tuple[TableChanges, ...] | None:
    """All of it in one piece; None: it is too large, or there are more rows than are written in a moment."""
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
    """One table's rows, cut; those that go come first, for others may want their keys."""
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
    """Lists of rows, none much larger than a piece. How many rows that is, those before tell."""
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
    """How many rows like these make a piece."""
    return max(1, len(part) * PIECE_BYTES // (len(packed) + 1) - 1)
