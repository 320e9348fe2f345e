"""Peeks at stdin without consuming it.

When a shell script calls `apps exec`, the script thus keeps its input unless the remote command actually reads it.
"""

from __future__ import annotations

import os
import select
import socket
import stat
import sys

STDIN = 0
PEEK_BYTES = 4096


def may_have_input() -> bool:
    """Check whether stdin is a pipe, a file or a socket, as opposed to a terminal or /dev/null."""
    mode = os.fstat(STDIN).st_mode
    return stat.S_ISFIFO(mode) or stat.S_ISREG(mode) or stat.S_ISSOCK(mode)


def wait_input(timeout_s: float | None) -> bool:
    """Wait until stdin has data or has ended; return False after the timeout."""
    return sys.platform == "win32" or bool(select.select([STDIN], [], [], timeout_s)[0])


def peek() -> bytes | None:
    """Return the first bytes of a readable stdin and leave them there; b"" at its end, None if that is impossible."""
    mode = os.fstat(STDIN).st_mode
    if stat.S_ISREG(mode):
        position = os.lseek(STDIN, 0, os.SEEK_CUR)
        first = os.read(STDIN, PEEK_BYTES)
        os.lseek(STDIN, position, os.SEEK_SET)
        return first
    if stat.S_ISSOCK(mode):
        with socket.socket(fileno=os.dup(STDIN)) as duplicate:
            return duplicate.recv(PEEK_BYTES, socket.MSG_PEEK)
    return _peek_pipe() if sys.platform == "linux" else None


def _peek_pipe() -> bytes | None:
    """Copy from the pipe with tee(2), which Python's os module lacks."""
    import ctypes

    tee = ctypes.CDLL(None).tee
    tee.argtypes, tee.restype = (ctypes.c_int, ctypes.c_int, ctypes.c_size_t, ctypes.c_uint), ctypes.c_ssize_t
    reader, writer = os.pipe()
    try:
        size = tee(STDIN, writer, PEEK_BYTES, 0)
        return None if size < 0 else os.read(reader, size)
    finally:
        os.close(reader)
        os.close(writer)


def read(bytes_max: int) -> bytes:
    """Read from stdin, waiting even if another program has made it non-blocking."""
    while True:
        try:
            return os.read(STDIN, bytes_max)
        except BlockingIOError:
            wait_input(None)


def discard(size: int) -> None:
    """Consume bytes that `peek` returned."""
    while size and (piece := read(size)):
        size -= len(piece)
