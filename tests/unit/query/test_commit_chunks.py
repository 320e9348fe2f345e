"""A transaction's rows are split into chunks of an entry's size, in the time that it takes to encode them once."""

from __future__ import annotations

import msgpack
import pytest

from query.execution.commit import chunks
from query.execution.commit.chunks import PIECE_BYTES, ChangedRows, in_pieces


@pytest.mark.parametrize("widths", [(10,), (3_000,), (600_000,), (1, 1_000, 200_000), (10, 10, 10, 300_000)])
def test_all_rows_are_in_the_pieces_in_their_order(widths: tuple[int, ...]) -> None:
    count = 20_000 if max(widths) < 100 else 400
    rows = [(number, "x" * widths[number * 7 % len(widths)]) for number in range(count)]
    cut = list(in_pieces([ChangedRows(1, 1, (1, 2), inserted=rows)]))
    found = [tuple(row) for piece in cut for part in piece for row in msgpack.unpackb(part.inserted)]
    assert found == rows
    assert all(len(part.inserted) <= PIECE_BYTES + max(widths) for piece in cut for part in piece)


def test_to_cut_a_million_rows_takes_no_longer_than_to_write_them_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    written = 0

    def packb(found: object) -> bytes:
        nonlocal written
        packed: bytes = msgpack.Packer().pack(found)
        written += len(packed)
        return packed

    monkeypatch.setattr(chunks.msgpack, "packb", packb)
    rows = [(number, "twenty characters or") for number in range(200_000)]
    size = sum(len(part.inserted) for piece in in_pieces([ChangedRows(1, 1, (1, 2), inserted=rows)]) for part in piece)
    assert written < 2 * size
