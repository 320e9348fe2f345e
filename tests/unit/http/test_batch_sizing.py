"""The size of the reactor's batches, on a simulated clock."""

from __future__ import annotations

import pytest

from mesh.http.batch_sizing import BATCH_S, LENGTH_MAX, LENGTH_MIN, BatchSizer


def length_after_a_load(rows: BatchSizer, *, request_s: float, others_s: float = 0.0) -> int:
    now = 0.0
    for _ in range(2 * LENGTH_MAX):
        rows.note_full(now)
        now += rows.length * request_s
        while rows.iterations_to_yield:
            now += others_s
            rows.note_yield(now)
    return rows.length


def test_a_row_is_as_long_as_fits_into_its_time() -> None:
    rows = BatchSizer()
    assert length_after_a_load(rows, request_s=BATCH_S / 8) == pytest.approx(8, abs=1)
    assert length_after_a_load(rows, request_s=BATCH_S) == LENGTH_MIN
    assert length_after_a_load(rows, request_s=BATCH_S / 100) == LENGTH_MAX


def test_rows_are_not_shortened_for_the_time_that_others_take() -> None:
    assert length_after_a_load(BatchSizer(), request_s=BATCH_S / 8, others_s=10 * BATCH_S) == LENGTH_MAX
