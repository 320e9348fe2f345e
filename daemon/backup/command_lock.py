"""Lets a node see that `backup create` or `backup restore` runs beside it, although those send many short requests.

The commands hold a shared lock on the folder of the node's sockets. The kernel releases it if they are killed.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path


@contextmanager
def _locked(folder: Path, operation: int) -> Iterator[None]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, operation)
        yield
    finally:
        os.close(descriptor)


@contextmanager
def announced(socket: Path) -> Iterator[None]:
    """Hold the lock during the block."""
    with ExitStack() as stack:
        with suppress(FileNotFoundError, NotADirectoryError, PermissionError):  # the first request explains these
            stack.enter_context(_locked(socket.parent, fcntl.LOCK_SH))
        yield


def is_command_running(socket: Path) -> bool:
    try:
        with _locked(socket.parent, fcntl.LOCK_EX | fcntl.LOCK_NB):
            return False
    except BlockingIOError:
        return True
