"""The size of the reactor's batches, on a simulated clock."""

from __future__ import annotations

import pytest

from mesh.http.batch_sizing import LENGTH_MAX, LENGTH_MIN, ROW_S, BatchSizer


def length_after_a_load(rows: BatchSizer, *, request_s: float, others_s: float = 0.0) -> int:
    now = 0.0
    for _ in range(2 * LENGTH_MAX):
        rows.note_full(now)
        now += rows.length * request_s
        while rows.others_turns:
            now += others_s
            rows.pass_turn(now)
    return rows.length


def test_a_row_is_as_long_as_fits_into_its_time() -> None:
    rows = BatchSizer()
    assert length_after_a_load(rows, request_s=ROW_S / 8) == pytest.approx(8, abs=1)
    assert length_after_a_load(rows, request_s=ROW_S) == LENGTH_MIN
    assert length_after_a_load(rows, request_s=ROW_S / 100) == LENGTH_MAX


def test_rows_are_not_shortened_for_the_time_that_others_take() -> None:
    assert length_after_a_load(BatchSizer(), request_s=ROW_S / 8, others_s=10 * ROW_S) == LENGTH_MAX
