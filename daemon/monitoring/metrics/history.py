"""A node's metrics on disk: one file of JSON lines for each hour. Blocking: use a worker thread.

    {"format":1,"columns":[["seconds","","",""],["requests","web","web-1","2xx"]]}    starts a table
    [1767225605.0,10.0,42]                                                           a time, then the columns
    {"add":[["requests","web","web-1","5xx"]]}                                       appends columns to the table

A row holds the increase of each counter over an interval, so a restart needs no special treatment. Its time is the
middle of the interval. The writer starts a new table on a new line after a restart or a failed write, and the reader
skips what it cannot parse, so a torn row costs only itself. Rows are not synced.

A past hour also gets a summary in the same format with a row for every two minutes, which makes long queries cheap.
"""

from __future__ import annotations

import errno
import json
import os
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from math import isfinite
from pathlib import Path
from typing import BinaryIO

from daemon.monitoring.metrics.fields import APP_FIELDS, COUNTERS, EVENT_FIELDS, Key, Values

FORMAT = 1
ROW_S = 10
HOUR_S = 3600
KEPT_S = 48 * HOUR_S

FILES_MAX = KEPT_S // HOUR_S + 1
"""Files are removed by number and not by age, so a clock that jumps ahead does not erase the history."""

FILE_BYTES_MAX = 4 << 20
FILE_NAME = re.compile(r"([0-9]{1,12})\.jsonl")
"""The Unix time at which the hour begins."""

SUMMARY = ".summary"
SUMMARY_ROW_S = 120

Row = tuple[float, Sequence[Key], Sequence[float | None]]
"""A time, the columns, and a value for each. Rows of one table share the same object for their columns."""

_NUMBERS = {float, type(None)}


class _Table:
    """Encodes metric samples as JSON rows of a history file, with a header line whenever new columns appear."""

    def __init__(self) -> None:
        self._columns: dict[Key, None] = {}

    def encode(self, at_s: float, values: Values) -> bytes:
        new = [key for key in values if key not in self._columns and (values[key] or key[0] not in EVENT_FIELDS)]
        lines: list[object] = [{"format": FORMAT, "columns": new}] if not self._columns else [{"add": new}] * bool(new)
        self._columns.update(dict.fromkeys(new))
        lines.append([round(at_s, 1), *(round(values[key], 4) if key in values else None for key in self._columns)])
        return "".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines).encode()


class HistoryWriter:
    """Appends metric samples to hourly history files, summarizes past hours, and removes old files."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._hour: int | None = None  # of the current table
        self._table = _Table()

    def append(self, at_s: float, values: Values) -> None:
        """Append one row.

        Raises:
            OSError: The row or a summary is lost, because the disk or this hour's file is full, for example.
        """
        hour = int(at_s // HOUR_S) * HOUR_S
        path = self._folder / f"{hour}.jsonl"
        continues, self._hour = hour == self._hour, None  # unless this write succeeds, the next starts a table
        self._folder.mkdir(mode=0o700, exist_ok=True)
        if not continues:
            self._remove_old(hour)
            path.with_suffix(SUMMARY).unlink(missing_ok=True)  # there is one if the clock was set back
        with _open(path, os.O_APPEND) as file:
            size = os.fstat(file.fileno()).st_size
            if not (continues and size):
                self._table = _Table()
            text = self._table.encode(at_s, values)
            if size + len(text) >= FILE_BYTES_MAX:
                raise OSError(errno.EFBIG, f"this hour's file has reached its limit of {FILE_BYTES_MAX >> 20} MiB")
            file.write(b"\n" + text if size and not continues else text)
        self._hour = hour
        for _, other in () if continues else _files(self._folder):
            if other != path and not other.with_suffix(SUMMARY).exists():
                _write_summary(other)

    def _remove_old(self, hour: int) -> None:
        """Make room for the file of this hour by removing those that are furthest from it."""
        others = sorted((abs(other - hour), path) for other, path in _files(self._folder) if other != hour)
        for _, path in others[FILES_MAX - 1 :]:
            path.with_suffix(SUMMARY).unlink(missing_ok=True)
            path.unlink(missing_ok=True)


def read_rows(folder: Path, start_s: float, end_s: float, step_s: int = ROW_S) -> Iterator[Row]:
    """Yield the rows between two times, holding one line in memory. What cannot be read is a gap.

    Summaries are read in place of their hours if they are fine enough for the step.
    """
    for hour, path in sorted(_files(folder)):
        if start_s < hour + HOUR_S and hour < end_s:
            summary = path.with_suffix(SUMMARY)
            try:
                rows = _read_file(summary if step_s % SUMMARY_ROW_S == 0 and summary.exists() else path)
                yield from (row for row in rows if start_s <= row[0] < end_s)
            except OSError:
                continue  # removed meanwhile, or unreadable


def _write_summary(path: Path) -> None:
    table, temporary = _Table(), path.with_name("summary.new")
    with _open(temporary, os.O_TRUNC) as file:
        for number, rows in groupby(_read_file(path), key=lambda row: row[0] // SUMMARY_ROW_S):
            file.write(table.encode((number + 0.5) * SUMMARY_ROW_S, _merged(rows)))
        file.flush()
        os.fsync(file.fileno())  # an empty summary would hide its hour
    temporary.replace(path.with_suffix(SUMMARY))


def _merged(rows: Iterable[Row]) -> Values:
    """Add up the counters and average the gauges. A replica counts as zero while it did not exist."""
    sums: defaultdict[Key, float] = defaultdict(float)
    counts: Counter[Key] = Counter()
    total = 0
    for _, columns, values in rows:
        total += 1
        for key, value in zip(columns, values, strict=True):
            if value is not None:
                sums[key] += value
                counts[key] += 1
    for key in sums:
        if key[0] not in COUNTERS:
            sums[key] /= total if key[0] in APP_FIELDS else counts[key]
    return sums


def _open(path: Path, flag: int) -> BinaryIO:
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC | flag, 0o600), "wb")


def _files(folder: Path) -> list[tuple[int, Path]]:
    try:
        return [(int(found[1]), path) for path in folder.iterdir() if (found := FILE_NAME.fullmatch(path.name))]
    except FileNotFoundError, NotADirectoryError:
        return []


def _read_file(path: Path) -> Iterator[Row]:
    columns: Sequence[Key] | None = None  # None in a table that is damaged or has an unknown format
    with path.open("rb") as file:
        while line := file.readline(FILE_BYTES_MAX):
            try:
                parsed = json.loads(line, parse_int=float)
            except ValueError, RecursionError:
                parsed = None
            if not line.startswith(b"["):
                columns = _columns_after(parsed, columns)
            elif columns is not None and parsed and len(parsed) == len(columns) + 1 and _is_row(parsed):
                yield parsed[0], columns, parsed[1:]


def _is_row(parsed: list[float | None]) -> bool:
    return parsed[0] is not None and set(map(type, parsed)) <= _NUMBERS and isfinite(sum(filter(None, parsed)))


def _columns_after(parsed: object, columns: Sequence[Key] | None) -> Sequence[Key] | None:
    """Return the columns of the rows that follow a line that is not a row."""
    if not isinstance(parsed, dict):
        return None
    if "format" in parsed:
        columns = () if parsed["format"] == FORMAT else None
    new = parsed.get("columns", parsed.get("add"))
    if columns is None or not isinstance(new, list):
        return None
    if not all(isinstance(key, list) and list(map(type, key)) == [str] * 4 for key in new):
        return None
    return (*columns, *map(tuple, new))
