"""Splits COPY input for sharded tables into batches of whole rows, to be committed separately.

Each commit must fit the bounded buffer that holds changes until the nodes that store the shards have them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

BATCH_BYTES = 4 * 1024 * 1024
"""A sixteenth of the buffer, which leaves room for generated columns, referenced rows and other writers."""

ROW_BYTES = 100
"""Added for each row, which takes more room in the buffer than in the file."""


def rows_in(blocks: Iterable[bytes], *, is_csv: bool) -> Iterator[bytes]:
    """Yield each row with its line end. In CSV a line end within quotes belongs to the row."""
    row, is_quoted = bytearray(), False
    for block in blocks:
        *lines, rest = block.split(b"\n")
        for line in lines:
            row += line + b"\n"
            is_quoted ^= is_csv and line.count(b'"') % 2 == 1
            if not is_quoted and (is_csv or not _ends_in_escape(line)):
                yield bytes(row)
                row.clear()
        row += rest
        is_quoted ^= is_csv and rest.count(b'"') % 2 == 1
    if row:
        yield bytes(row)


def _ends_in_escape(line: bytes) -> bool:
    return (len(line) - len(line.rstrip(b"\\"))) % 2 == 1


class Batches:
    """Splits COPY rows into separately committed batches, because a transaction on sharded tables has a size limit.

    The byte count carries over from one table to the next, until the next commit.
    """

    def __init__(self) -> None:
        self._used = 0

    def cut(self, rows: Iterable[bytes]) -> Iterator[tuple[list[bytes], bool]]:
        """Yield batches of rows, and whether to commit after each. The last one may be empty."""
        batch: list[bytes] = []
        for row in rows:
            if self._used >= BATCH_BYTES:
                yield batch, True
                batch, self._used = [], 0
            batch.append(row)
            self._used += len(row) + ROW_BYTES
        yield batch, False
