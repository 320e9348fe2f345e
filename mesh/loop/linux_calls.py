"""Calls of Linux that some builds of Python have no name for: those made to run on old systems too, conda's and uv's.

Imported by the shim: nothing but `os` until one of them is missing.
"""

from __future__ import annotations

import os

_PIDFD_OPEN = 434  # on every architecture


def memory_file(name: str) -> int:
    """A descriptor of a new file that lies in memory alone; programs that are started do not inherit it.

    Raises:
        OSError: The kernel gives none.
    """
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    import ctypes

    libc = ctypes.CDLL(None, use_errno=True)
    return _checked(libc.memfd_create(name.encode(), 1), ctypes.get_errno())  # MFD_CLOEXEC


def process_descriptor(pid: int) -> int:
    """A descriptor that stands for this very process, whoever has its number later.

    Raises:
        OSError: There is no such process.
    """
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    import ctypes

    libc = ctypes.CDLL(None, use_errno=True)
    return _checked(libc.syscall(_PIDFD_OPEN, pid, 0), ctypes.get_errno())


def _checked(descriptor: int, errno: int) -> int:
    if descriptor < 0:
        raise OSError(errno, os.strerror(errno))
    return descriptor
