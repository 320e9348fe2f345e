"""Access to the files of app logs while another process appends to them, rotates them and deletes them."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from mesh.dataclass import dataclass
from scheduler.runtimes.logs import LOG_FILES, log_path

LINE_BYTES_MAX = 64 * 1024
"""A longer line is cut. Only a note or a damaged file has one, because an app's long lines are split when written."""

KEY_BYTES = 256
BLOCK_BYTES = 256 * 1024

_FILE_NAME = re.compile(r"(.+)\.log(\.\d+)?")


@dataclass(frozen=True, slots=True)
class OpenFile:
    """An open app log file, identified by a hash of its start because rotation changes names and reuses inodes."""

    key: str
    size: int
    content: BinaryIO


def find_logs(folder: Path) -> set[str]:
    """Return the name of every log, as "app/replica"."""
    return {
        f"{app}/{found[1]}"
        for app in _entries(folder)
        for name in _entries(folder / app)
        if (found := _FILE_NAME.fullmatch(name))
    }


def stamp_of(folder: Path, name: str) -> tuple[int, ...]:
    """Return a value that changes when a log does, or () if its newest file is missing."""
    try:
        status = log_path(folder, *name.split("/", 1)).lstat()
    except FileNotFoundError:
        return ()
    return status.st_ino, status.st_size, status.st_mtime_ns


@contextmanager
def open_files(folder: Path, name: str) -> Iterator[list[OpenFile]]:
    """Open those of a log's files that hold a line, and list them oldest first.

    They are opened in the direction in which rotation moves them, so a concurrent rotation cannot hide one.
    """
    path = log_path(folder, *name.split("/", 1))
    found: dict[str, OpenFile] = {}
    with ExitStack() as stack:
        for number in range(LOG_FILES):
            with suppress(FileNotFoundError):
                fd = os.open(f"{path}.{number}" if number else path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
                stack.callback(os.close, fd)
                content = stack.enter_context(os.fdopen(fd, "rb", closefd=False))
                start = content.readline(KEY_BYTES)
                if start.endswith(b"\n") or len(start) == KEY_BYTES:
                    key = hashlib.blake2b(start, digest_size=8).hexdigest()
                    found[key] = OpenFile(key, os.fstat(fd).st_size, content)
        yield list(reversed(found.values()))


def count_lines(file: OpenFile, start: int, end: int) -> int:
    fd = file.content.fileno()
    return sum(os.pread(fd, min(BLOCK_BYTES, end - at), at).count(b"\n") for at in range(start, end, BLOCK_BYTES))


def read_lines(file: OpenFile, offset: int, count: int) -> Iterator[tuple[bytes, int]]:
    """Yield up to `count` complete lines, each without its line feed and with the offset of the next one."""
    file.content.seek(offset)
    for _ in range(count):
        line = rest = file.content.readline(LINE_BYTES_MAX)
        while not rest.endswith(b"\n"):
            if not rest:
                return
            rest = file.content.readline(LINE_BYTES_MAX)
        yield line.removesuffix(b"\n"), file.content.tell()


def skip_before(file: OpenFile, since_ms: int) -> int:
    """Return the offset of the first line that was written at or after a time, or the end of the last line."""
    offset = 0
    for start in range(BLOCK_BYTES, file.size, BLOCK_BYTES):  # look at one line of each block
        sample = list(read_lines(file, start, 2))[1:]  # the first is only the end of a line
        if not sample or not 0 < _written_ms(sample[0][0]) < since_ms:
            break
        offset = sample[0][1]
    for line, end in read_lines(file, offset, file.size):
        if _written_ms(line) >= since_ms:
            break
        offset = end
    return offset


def _written_ms(line: bytes) -> int:
    """Return a line's timestamp, or 0 if the line is damaged."""
    found = re.match(rb"(\d{1,13}) ", line)
    return int(found[1]) if found else 0


def _entries(folder: Path) -> list[str]:
    try:
        return [entry.name for entry in folder.iterdir()]
    except FileNotFoundError, NotADirectoryError:
        return []
