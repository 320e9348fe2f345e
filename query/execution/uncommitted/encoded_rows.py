"""Keep the rows of a COPY as its commit will send them, because usually no statement reads them before that."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence

import msgpack

from mesh.dataclass import dataclass
from query.catalog.definitions import Table
from query.execution.commit.chunks import packed_lists
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.uncommitted.overlay_spill import MEMORY_SHARE
from query.prepared import Row
from query.spill.files import MIB, Spill, SpillFile

FILE_BYTES = 64 * MIB
"""The rows fill several files, so that each can be deleted once its rows have moved to SQLite."""


@dataclass(frozen=True, slots=True)
class Batch:
    """Rows that were inserted by one write."""

    version: int
    numbers: range  # their provisional ids
    file: SpillFile
    lists: tuple[tuple[int, int], ...]  # the size and offset of each msgpack list

    def packed_lists(self) -> Iterator[bytes]:
        return (self.file.read(size, offset) for size, offset in self.lists)

    def rows(self) -> list[Row]:
        return [row for packed in self.packed_lists() for row in msgpack.unpackb(packed, use_list=False)]


class EncodedRows:
    """The rows that a transaction has copied into a table; implements `StreamedRows`."""

    def __init__(self, table: Table, spill: Spill) -> None:
        self.table, self.spill = table, spill
        self.batches: deque[Batch] = deque()
        self._files = deque([SpillFile(spill, spill.limits.sort_bytes // MEMORY_SHARE)])

    def __len__(self) -> int:
        return sum(len(batch.numbers) for batch in self.batches)

    def add(self, version: int, numbers: range, rows: Sequence[Row]) -> None:
        """Encode the rows of one write. Raises 54000 for an oversized row, or as `SpillFile`."""
        if self._files[-1].size_bytes >= FILE_BYTES:
            self._files.append(SpillFile(self.spill, 0))
        file, lists = self._files[-1], []
        for packed in packed_lists(rows):
            lists.append((len(packed), file.size_bytes))
            file.write(packed, file.size_bytes)
        self.batches.append(Batch(version, numbers, file, tuple(lists)))

    def undo(self, version: int) -> None:
        """Discard the rows that follow the transaction's write number `version`."""
        while self.batches and self.batches[-1].version > version:
            self.batches.pop()

    def drop_first(self) -> None:
        """Discard the oldest batch, and the files before its own."""
        file = self.batches.popleft().file
        while self._files[0] is not file:
            self._files.popleft().clear()

    def packed_lists(self) -> Iterator[bytes]:
        for batch in self.batches:
            yield from batch.packed_lists()

    def changed_rows(self) -> Iterator[ChangedRow]:
        for batch in self.batches:
            for number, values in zip(batch.numbers, batch.rows(), strict=True):
                yield ChangedRow(number, 0, values)

    def close(self) -> None:
        for file in self._files:
            file.clear()
