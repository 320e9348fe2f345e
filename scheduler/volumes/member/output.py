"""The process's log, which is its standard error."""

from __future__ import annotations

import os
import time
from contextlib import suppress

LOG_BYTES_MAX = 256 * 1024
LINE_CHARACTERS_MAX = 8 * 1024
STDERR = 2


def redirect(path: str) -> None:
    """Append standard output and standard error to a file."""
    descriptor = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o600)
    os.dup2(descriptor, 1)
    os.dup2(descriptor, STDERR)
    os.close(descriptor)


def log(text: str) -> None:
    """Append a line. A log that has reached its limit keeps its second half."""
    line = f"{time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())} {text[-LINE_CHARACTERS_MAX:]}\n"
    with suppress(OSError):  # a full disk must not end the process here; the status reports it
        size = os.fstat(STDERR).st_size
        if size >= LOG_BYTES_MAX:
            kept = os.pread(STDERR, LOG_BYTES_MAX // 2, size - LOG_BYTES_MAX // 2)
            os.ftruncate(STDERR, 0)
            os.write(STDERR, kept.partition(b"\n")[2])
        os.write(STDERR, line.encode(errors="replace"))
