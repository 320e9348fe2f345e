"""Reads the log files of running and stopped apps. `scheduler.runtimes.shim_log` writes them and defines the format.

Each replica has one log, to which restarts append. The log is outside the folder that the app can write to, and is kept
for a day after the replica is removed.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from mesh.dataclass import dataclass

LOG_FILES = 3
LOG_FILE_BYTES_MAX = 10 * 1024 * 1024
LOG_LINE_BYTES_MAX = 16 * 1024
LOG_BYTES_PER_S = 1024 * 1024
LOG_BURST_BYTES = 8 * 1024 * 1024
"""Beyond these an app waits at its own pipe: a flood costs the flooder, not its neighbours."""

KEPT_AFTER_END_S = 24 * 3600
ENDED_LOGS_MAX = 20
"""Logs of ended replicas kept for one app: the newest of a day."""

_BLOCK_BYTES = 64 * 1024

STREAMS = {"o": "stdout", "e": "stderr", "s": "freecloud"}

RUN_STARTED, RUN_ENDED = "started, pid ", "ended: "
"""Prefixes of the shim's log lines before and after each run."""

BUILD_DONE, BUILD_STOPPED = "starting the app", "cannot start the app: "
"""Prefix of the log line that follows the output of `install` and `build`, after their success or failure."""


@dataclass(frozen=True, slots=True)
class LogRecord:
    """One line of an app's log, or a fragment of a very long line."""

    at_ms: int
    stream: str  # "stdout" | "stderr" | "freecloud": the shim's own word
    text: str  # as written, undecodable bytes replaced; control characters still in it
    continued: bool  # the next record of this stream is the rest of this line


@dataclass(frozen=True, slots=True)
class LogPosition:
    """A read position in a log. The file is identified by its inode, because rotation changes its name."""

    inode: int
    offset: int


def log_path(folder: Path, app: str, replica_id: str) -> Path:
    """Where this replica's log is."""
    return folder / app / f"{replica_id}.log"


def first_note(release: int, assignment_index: int) -> str:
    """Return the note that begins a replica's log. Earlier lines are from a removed app of the same name.

    Nodes of every version search each other's logs for this exact text. `shown_text` hides the index from people.
    """
    return f"preparing release {release} (assignment {assignment_index})"


def shown_text(stream: str, text: str) -> str:
    """Return a line as people read it: with control characters escaped, and a first note without its index."""
    if stream == "freecloud" and (note := re.fullmatch(r"(preparing release \d+) \(assignment \d+\)", text)):
        return note[1]
    return text if text.isprintable() else escape_controls(text)


def append_note(path: Path, text: str) -> None:
    """Add a line from the node to a log. Like the shim, drop it if the disk refuses: logs never stop an app."""
    line = b"%d s %s\n" % (wall_s() * 1000, text.replace("\n", " ").encode(errors="replace"))
    with suppress(OSError):
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        with os.fdopen(fd, "wb") as file:
            file.write(line)


def parse_record(line: bytes) -> LogRecord | None:
    """The record in this line (without its newline); None when a crash or a full disk left half of one."""
    stamp, _, rest = line.partition(b" ")
    stream = rest[:1].decode(errors="replace")
    if not stamp.isdigit() or stream.lower() not in STREAMS or rest[1:2] != b" ":
        return None
    text = rest[2:].decode(errors="replace")
    return LogRecord(int(stamp), STREAMS[stream.lower()], text, continued=stream.isupper())


def escape_controls(text: str) -> str:
    """The text as a terminal may show it: no escape sequence, carriage return or bidirectional trick."""
    return "".join(
        character if character.isprintable() or character == "\t" else _escape(character) for character in text
    )


def _escape(character: str) -> str:
    number = ord(character)
    return f"\\x{number:02x}" if number < 256 else f"\\u{number:04x}" if number < 65536 else f"\\U{number:08x}"


def tail_start(path: Path, lines_max: int, bytes_max: int) -> LogPosition:
    """Where the last lines begin, over all of the log's files; `read_on` goes on from there.

    Args:
        path: The newest file; the older ones stand beside it as `.1`, `.2`.
        lines_max: How many lines.
        bytes_max: How much is read at most, from the end.
    """
    start: LogPosition | None = None
    for inode, name in _files_by_inode(path):
        try:
            fd = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
        except OSError:
            break
        with os.fdopen(fd, "rb"):
            at = os.fstat(fd).st_size
            start = start or LogPosition(inode, at)
            while at > 0 and bytes_max > 0:
                size = min(_BLOCK_BYTES, at, bytes_max)
                at, bytes_max = at - size, bytes_max - size
                block, end = os.pread(fd, size, at), size
                while (end := block.rfind(b"\n", 0, end)) >= 0:
                    start = LogPosition(inode, at + end + 1)
                    if lines_max == 0:
                        return start
                    lines_max -= 1
        if at > 0:
            return start
        start = LogPosition(inode, 0)
    return start or LogPosition(0, 0)


def read_tail(path: Path, lines_max: int, bytes_max: int) -> tuple[list[LogRecord], LogPosition]:
    """The last records, oldest first, and where to go on; for few of them. Arguments as for `tail_start`."""
    records: list[LogRecord] = []
    before, position = None, tail_start(path, lines_max, bytes_max)
    while position != before and len(records) < lines_max:
        before = position
        more, position = read_on(path, position, _BLOCK_BYTES)
        records += more
    return records, position


def read_on(path: Path, position: LogPosition, bytes_max: int) -> tuple[list[LogRecord], LogPosition]:
    """The records after this position, across a rotation; at most about `bytes_max` of them."""
    found = _files_by_inode(path)
    at = next((at for at, (inode, _) in enumerate(found) if inode == position.inode), None)
    if at is None:
        # Rotated away altogether while nobody read, or nothing was read yet: go on with the oldest there is.
        at, position = (len(found) - 1, LogPosition(found[-1][0], 0)) if found else (None, position)
    if at is None:
        return [], position
    inode, name = found[at]
    try:
        fd = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except OSError:
        return [], position
    with os.fdopen(fd, "rb"):
        chunk = os.pread(fd, max(bytes_max, LOG_LINE_BYTES_MAX + 64), position.offset)
    end = chunk.rfind(b"\n") + 1
    records = [record for record in map(parse_record, chunk[:end].split(b"\n")[:-1]) if record is not None]
    if end == 0 and at > 0:
        return [], LogPosition(found[at - 1][0], 0)  # this file is finished: the next one
    return records, LogPosition(inode, position.offset + end)


def logged_replicas(folder: Path, app: str) -> Iterator[tuple[str, float]]:
    """Each replica of this app that has a log here, and when it was last written to (seconds of wall time)."""
    try:
        entries = sorted((folder / app).iterdir())
    except OSError:
        return
    for entry in entries:
        if entry.suffix != ".log":
            continue
        try:
            written_at = entry.lstat().st_mtime
        except FileNotFoundError:
            continue  # pruned since, or in the middle of its rotation
        yield entry.name.removesuffix(".log"), written_at


def prune_logs(folder: Path, living: frozenset[str], now_s: float) -> int:
    """Remove logs of replicas that are gone for a day, and all but the newest of each app; returns how many."""
    removed = 0
    try:
        apps = sorted(entry.name for entry in folder.iterdir())
    except OSError:
        return 0
    for app in apps:
        ended = [(at, name) for name, at in logged_replicas(folder, app) if name not in living]
        ended.sort(reverse=True)
        for rank, (at, name) in enumerate(ended):
            if rank >= ENDED_LOGS_MAX or now_s - at > KEPT_AFTER_END_S:
                for number in range(LOG_FILES):
                    suffix = f".{number}" if number else ""
                    (folder / app / f"{name}.log{suffix}").unlink(missing_ok=True)
                removed += 1
    return removed


def wall_s() -> float:
    """The wall clock, for the times and the age of logs."""
    return time.time()


def _files_by_inode(path: Path) -> list[tuple[int, Path]]:
    found = []
    for number in range(LOG_FILES):
        name = path if number == 0 else path.with_name(f"{path.name}.{number}")
        try:
            found.append((os.lstat(name).st_ino, name))
        except OSError:
            break
    return found
