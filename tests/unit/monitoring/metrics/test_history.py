"""The history files: what is written is read back, whatever happens to the disk and the clock."""

from __future__ import annotations

import tracemalloc
from math import inf
from pathlib import Path

import pytest

from daemon.monitoring.metrics import history
from daemon.monitoring.metrics.downsample import downsample
from daemon.monitoring.metrics.fields import SECONDS, Key, node_key
from daemon.monitoring.metrics.history import FILES_MAX, HOUR_S, HistoryWriter, read_rows
from daemon.monitoring.metrics.messages import Selection
from daemon.monitoring.metrics.query import time_axis
from tests.tiers import sized

START = 1_767_225_600
CLOCK = node_key(SECONDS)
OK, ERRORS = ("requests", "web", "web-1", "2xx"), ("requests", "web", "web-1", "5xx")

FORMAT_1 = """\
{"format":1,"columns":[["seconds","","",""],["requests","web","web-1","2xx"]]}
[1767225605.0,10.0,42]
{"add":[["requests","web","web-1","5xx"]]}
[1767225615.0,10.0,null,1]
"""


def read(folder: Path) -> dict[float, dict[Key, float]]:
    return {
        at_s - START: {key: value for key, value in zip(columns, values, strict=True) if value is not None}
        for at_s, columns, values in read_rows(folder, -inf, inf)
    }


def test_format_1_is_written_and_read(tmp_path: Path) -> None:
    writer = HistoryWriter(tmp_path)
    writer.append(START + 5.0, {CLOCK: 10.0, OK: 42, ERRORS: 0})
    writer.append(START + 15.0, {CLOCK: 10.0, ERRORS: 1})
    assert (tmp_path / f"{START}.jsonl").read_text() == FORMAT_1
    assert read(tmp_path) == {5: {CLOCK: 10, OK: 42}, 15: {CLOCK: 10, ERRORS: 1}}


def test_a_file_torn_at_any_byte_keeps_its_whole_rows_and_takes_new_ones(tmp_path: Path) -> None:
    for length in range(len(FORMAT_1)):
        torn = FORMAT_1[:length]
        (tmp_path / f"{START}.jsonl").write_text(torn)
        HistoryWriter(tmp_path).append(START + 25, {CLOCK: 10, ERRORS: 7})
        whole = [5] * (",42]" in torn) + [15] * ("null,1]" in torn)
        rows = read(tmp_path)
        assert list(rows) == [*whole, 25], torn
        assert rows[25] == {CLOCK: 10, ERRORS: 7}


DAMAGE = [b"\0" * 99, b"[1,2", b'[1767225606,"a",[]]', b"[null,1,1]", b"[1767225606,1e999,1]", b"[" * 9999, b"{}", b"7"]
DAMAGE += [b"[1767225606,1" + b"0" * 400 + b",1]", b'{"add":[[1]]}', b"[\xff]", b"[]", b"[1767225606,1]", b""]


@pytest.mark.parametrize("damage", DAMAGE, ids=range(len(DAMAGE)))
def test_a_damaged_line_never_yields_a_wrong_row(tmp_path: Path, damage: bytes) -> None:
    head, first, rest = FORMAT_1.encode().split(b"\n", 2)
    (tmp_path / f"{START}.jsonl").write_bytes(b"\n".join([head, first, damage, rest]))
    rows = read(tmp_path)
    assert rows.pop(5) == {CLOCK: 10, OK: 42}
    assert rows in ({}, {15: {CLOCK: 10, ERRORS: 1}})


def test_a_table_in_a_later_format_is_skipped(tmp_path: Path) -> None:
    (tmp_path / f"{START}.jsonl").write_text(FORMAT_1.replace('"format":1', '"format":2'))
    HistoryWriter(tmp_path).append(START + 25, {CLOCK: 10})
    assert list(read(tmp_path)) == [25]


def test_writing_continues_after_the_disk_was_full(tmp_path: Path) -> None:
    writer, path = HistoryWriter(tmp_path), tmp_path / f"{START}.jsonl"
    writer.append(START + 5, {CLOCK: 10})
    path.rename(tmp_path / "aside")
    path.symlink_to("/dev/full")
    with pytest.raises(OSError, match="No space left"):
        writer.append(START + 15, {CLOCK: 10, OK: 1})
    (tmp_path / "aside").replace(path)
    writer.append(START + 25, {CLOCK: 10, OK: 2})
    assert read(tmp_path) == {5: {CLOCK: 10}, 25: {CLOCK: 10, OK: 2}}


def test_writing_continues_after_the_files_were_deleted(tmp_path: Path) -> None:
    folder = tmp_path / "metrics"
    writer = HistoryWriter(folder)
    writer.append(START + 5, {CLOCK: 10})
    (folder / f"{START}.jsonl").unlink()
    writer.append(START + 15, {CLOCK: 10})
    assert list(read(folder)) == [15]
    (folder / f"{START}.jsonl").unlink()
    folder.rmdir()
    assert read(folder) == {}
    writer.append(START + 25, {CLOCK: 10})
    assert list(read(folder)) == [25]


def test_a_file_stops_growing_at_its_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "FILE_BYTES_MAX", 70)
    writer = HistoryWriter(tmp_path)
    writer.append(START + 5, {CLOCK: 10})
    with pytest.raises(OSError, match="has reached its limit"):
        writer.append(START + 15, {CLOCK: 10})
    writer.append(START + HOUR_S, {CLOCK: 10})
    assert list(read(tmp_path)) == [5, HOUR_S]


def test_48_hours_are_kept_even_if_the_clock_jumps_ahead_and_back(tmp_path: Path) -> None:
    writer, year = HistoryWriter(tmp_path), 365 * 24
    for hour in range(60):
        writer.append(START + hour * HOUR_S, {CLOCK: 10})
    assert list(read(tmp_path)) == [hour * HOUR_S for hour in range(11, 60)]
    for hour in (year, 60):
        writer.append(START + hour * HOUR_S, {CLOCK: 10})
    assert list(read(tmp_path)) == [hour * HOUR_S for hour in range(12, 61)]
    assert len(list(tmp_path.iterdir())) == 2 * FILES_MAX - 1  # each past hour has a summary


def test_a_time_that_the_clock_repeats_is_averaged_and_not_added(tmp_path: Path) -> None:
    writer = HistoryWriter(tmp_path)
    for at_s, requests in ((5, 10), (15, 10), (5, 30)):
        writer.append(START + at_s, {CLOCK: 10, OK: requests})
    selection = Selection(("requests",), "", (), START, START, 10, 2)
    assert list(downsample(selection, read_rows(tmp_path, START, inf))[node_key("requests")]) == [2, 1]


def test_a_summary_gives_the_same_values_as_its_rows(tmp_path: Path) -> None:
    writer = HistoryWriter(tmp_path)
    for at_s in (*range(5, 1000, 10), *range(2005, HOUR_S + 10, 10)):
        memory = ("app_memory", "web", f"web-{at_s // 500}", "")
        writer.append(START + at_s, {CLOCK: 10, OK: at_s % 7, memory: 12 * at_s, node_key("has_quorum"): 1})
    selection = Selection(("requests", "app_memory", "has_quorum"), "", (), START, START, 120, 31)

    def query(step_s: int) -> dict[Key, list[float]]:
        columns = downsample(selection, read_rows(tmp_path, START, inf, step_s))
        return {key: list(values) for key, values in columns.items()}

    assert len(list(read_rows(tmp_path, START, START + HOUR_S, 120))) == 23
    assert query(120) == {key: pytest.approx(values, nan_ok=True) for key, values in query(10).items()}
    writer.append(START + 1505, {CLOCK: 10, OK: 50})  # the clock was set back
    assert query(120)[node_key("requests")][12] == 5


def test_a_long_range_is_read_in_little_memory(tmp_path: Path) -> None:
    hours = sized(2, full=48)
    values = {CLOCK: 10.0} | {("app_memory", "web", f"web-{number}", ""): 1000 + number for number in range(100)}
    writer = HistoryWriter(tmp_path)
    for at_s in range(5, hours * HOUR_S, 10):
        writer.append(START + at_s, values)
    now_s = START + hours * HOUR_S
    selection = Selection(("app_memory",), "", (), now_s, *time_axis(48 * HOUR_S, now_s))
    tracemalloc.start()
    try:
        columns = downsample(selection, read_rows(tmp_path, START, now_s))
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert columns[node_key("app_memory")][-2] == 104_950
    assert peak_bytes < 1 << 20
