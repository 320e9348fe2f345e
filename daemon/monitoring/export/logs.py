"""Reads the logs of a node's apps for one destination, from a position that is saved only after delivery.

Lines wait in the log files while the destination is down. The tailer counts each file's lines as it grows, so it knows
how many were lost when rotation or the removal of a replica deletes the file first.
"""

from __future__ import annotations

import hashlib
import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import astuple, field
from math import inf
from pathlib import Path

from daemon.monitoring.export.items import LogLine
from daemon.monitoring.export.logs_files import (
    OpenFile,
    count_lines,
    find_logs,
    open_files,
    read_lines,
    skip_before,
    stamp_of,
)
from mesh.dataclass import dataclass
from scheduler.runtimes.logs import LOG_FILES, parse_record

READ_BYTES_MAX = 1024 * 1024
SAVE_COUNTS_EVERY_S = 5.0


@dataclass(frozen=True, slots=True)
class _Position:
    offset: int = 0
    lines: int = 0  # before `offset`
    at_ms: int = 0  # of the previous line
    repeats: int = 0  # the earlier lines of that millisecond


@dataclass(slots=True)
class _File:
    size: int = 0
    lines: int = 0  # complete lines within `size`
    read: _Position = _Position()
    committed: _Position = _Position()

    @property
    def unread(self) -> int:
        return self.lines - self.read.lines


@dataclass(slots=True)
class _Log:
    files: dict[str, _File] = field(default_factory=dict)  # by key, oldest first
    stamp: tuple[int, ...] = ()


class LogTailer:
    """Follows the logs of replicas, builds, release commands and cron runs. Use it from one thread.

    Args:
        state_file: Holds the position. Without it, reading starts at `since_ns`.
    """

    def __init__(self, logs_folder: Path, state_file: Path, since_ns: int, node: str) -> None:
        self._folder = logs_folder
        self._state_file = state_file
        self._node = node
        self._lost = 0
        self._errors: dict[str, str] = {}
        self._is_changed = False
        self._saved_at = -inf
        self._since_ms = since_ns // 1_000_000
        self._is_started = False  # once all logs were seen, a new file is read whole, whatever the clock says
        self._logs: dict[str, _Log] = {}  # by "app/replica"; the one that was read longest ago comes first
        self._load()

    @property
    def error(self) -> str:
        """Why a log cannot be read or the position cannot be saved, or "". The other logs are still read."""
        return next(iter(self._errors.values()), "")

    def read(self, items_max: int) -> list[LogLine]:
        """Return the next lines, in order within each log. The logs take turns, so a busy app delays no other."""
        self._scan()
        self._forget_errors("read")
        lines: list[LogLine] = []
        budget = READ_BYTES_MAX
        for name in [name for name, log in self._logs.items() if any(file.unread for file in log.files.values())]:
            self._logs[name] = self._logs.pop(name)
            with self._noting_errors(f"read the log of {name}"):
                for line in self._read_log(name):
                    lines.append(line)
                    budget -= len(line.text)
                    if len(lines) >= items_max or budget <= 0:
                        return lines
        return lines

    def commit(self) -> None:
        """Save the position, because every line read so far was delivered or counted as dropped."""
        for log in self._logs.values():
            for file in log.files.values():
                self._is_changed |= file.committed != file.read
                file.committed = file.read
        self._save()

    def take_lost(self) -> int:
        """Return the number of lines that were deleted or damaged before they were read, since the previous call.

        The number is exact if this or `read` is called every few seconds, including while the destination is down.
        Lines that were both written and deleted between two calls count as one.
        """
        self._scan()
        if time.monotonic() - self._saved_at >= SAVE_COUNTS_EVERY_S:
            self._save()
        lost, self._lost = self._lost, 0
        return lost

    def _scan(self) -> None:
        self._forget_errors("open")
        with self._noting_errors("open the folder of app logs"):
            for name in sorted(find_logs(self._folder) | self._logs.keys()):
                with self._noting_errors(f"open the log of {name}"):
                    self._scan_log(name)
        if not self._is_started and not any(action.startswith("open") for action in self._errors):
            self._is_started = self._is_changed = True

    def _scan_log(self, name: str) -> None:
        """Count the new lines of a log, and the unread lines of its deleted files."""
        log, stamp = self._logs.get(name) or _Log(), stamp_of(self._folder, name)
        if stamp and stamp == log.stamp:
            return
        with open_files(self._folder, name) as opened:
            files = {each.key: self._counted(each, log.files.get(each.key)) for each in opened}
        lost = sum(file.unread for key, file in log.files.items() if key not in files)
        has_gap = len(files) == LOG_FILES and log.files and log.files.keys().isdisjoint(files)
        self._lost += lost + bool(has_gap)
        self._is_changed |= files != log.files
        if files:
            self._logs[name] = _Log(files, stamp)
        else:
            self._logs.pop(name, None)

    def _counted(self, opened: OpenFile, known: _File | None) -> _File:
        if known is None or opened.size < known.size:  # a power failure can shorten a file
            offset = 0 if self._is_started and known is None else skip_before(opened, self._since_ms)
            known = _File(offset, 0, _Position(offset), _Position(offset))
        size = max(opened.size, known.size)
        return _File(size, known.lines + count_lines(opened, known.size, size), known.read, known.committed)

    def _read_log(self, name: str) -> Iterator[LogLine]:
        files = self._logs[name].files
        with open_files(self._folder, name) as opened:
            for each in opened:
                if (file := files.get(each.key)) is None:
                    return  # the log was rotated since the scan
                for raw, end in read_lines(each, file.read.offset, file.unread):
                    if line := self._advance(name, each.key, file, raw, end):
                        yield line

    def _advance(self, name: str, key: str, file: _File, raw: bytes, end: int) -> LogLine | None:
        """Move a file's position past one line, and convert it. Lines of one millisecond get rising nanoseconds."""
        before = file.read
        record = parse_record(raw) if 0 < raw.find(b" ") <= 13 else None  # a torn write can join two timestamps
        if record is None:
            file.read = _Position(end, before.lines + 1, before.at_ms, before.repeats)
            self._lost += 1
            return None
        repeats = min(before.repeats + 1, 999_999) if record.at_ms == before.at_ms else 0
        file.read = _Position(end, before.lines + 1, record.at_ms, repeats)
        app, _, replica = name.partition("/")
        labels = {"app": app, "node": self._node, "replica": replica, "source": "app", "stream": record.stream}
        if record.continued:
            labels["partial"] = "true"
        line_id = hashlib.blake2b(f"{self._node}/{name}/{key}/{end}/".encode() + raw, digest_size=16).hexdigest()
        return LogLine(line_id, record.at_ms * 1_000_000 + repeats, record.text, tuple(sorted(labels.items())))

    def _load(self) -> None:
        """Read the saved position. If it is damaged, lines are repeated from `since_ns` on, with the same ids."""
        try:
            saved, logs = json.loads(self._state_file.read_bytes()), {}
            for name, files in saved["logs"].items():
                log = logs[name] = _Log()
                for key, (size, lines, *numbers) in files.items():
                    position = _Position(*map(int, numbers))
                    log.files[key] = _File(int(size), int(lines), position, position)
            self._logs, self._is_started = logs, bool(saved["is_started"])
        except OSError, ValueError, TypeError, KeyError, AttributeError:
            return

    def _save(self) -> None:
        if not self._is_changed:
            return
        logs = {
            name: {key: [file.size, file.lines, *astuple(file.committed)] for key, file in log.files.items()}
            for name, log in self._logs.items()
        }
        self._saved_at = time.monotonic()
        with self._noting_errors("save the position in the app logs"):
            self._state_file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            new = self._state_file.with_name(f"{self._state_file.name}.new")
            new.write_text(json.dumps({"is_started": self._is_started, "logs": logs}))
            new.replace(self._state_file)
            self._is_changed = False

    def _forget_errors(self, verb: str) -> None:
        self._errors = {action: text for action, text in self._errors.items() if not action.startswith(verb)}

    @contextmanager
    def _noting_errors(self, action: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            self._errors[action] = f"cannot {action}: {error.strerror}"
        else:
            self._errors.pop(action, None)
