"""Receives a transaction's uncommitted rows back from the worker process for long statements, in bounded memory."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from query.execution.transfer import MovedRow
from query.execution.uncommitted.overlay import Overlay
from query.spill.files import Spill, SpillFile
from query.spill.rows import SHARE
from query.worker.messages import unpacked_changes


class ArrivingRows:
    """Buffers a transaction's uncommitted rows as they come back from the worker process for long statements.

    Both this buffer and the transaction that then loads the rows spill to disk if there are many.
    """

    def __init__(self, overlay: Overlay, spill: Spill) -> None:
        self._overlay, self._spill = overlay, spill
        self._file = SpillFile(spill, spill.limits.sort_bytes // SHARE)
        self._offsets = [0]

    def add(self, packed: bytes) -> None:
        """Keep one batch of `packed_changes`. Raises as `SpillFile`."""
        self._file.write(packed, self._offsets[-1])
        self._offsets.append(self._file.size_bytes)

    def __iter__(self) -> Iterator[MovedRow]:
        for begin, end in pairwise(self._offsets):
            if begin:
                self._overlay.spill(self._spill)
            yield from unpacked_changes(self._file.read(end - begin, begin))

    def close(self) -> None:
        self._file.clear()
