"""Linux system calls that portable Python builds, such as conda's and uv's, omit from `os`.

The shim that supervises each app imports this module, so it imports only `os` until a fallback is needed.
"""

from __future__ import annotations

import os

_PIDFD_OPEN = 434  # on every architecture


def memory_file(name: str) -> int:
    """Create an anonymous in-memory file (memfd) and return its close-on-exec descriptor.

    Raises:
        OSError: The kernel could not create the file.
    """
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    import ctypes

    libc = ctypes.CDLL(None, use_errno=True)
    return _checked(libc.memfd_create(name.encode(), 1), ctypes.get_errno())  # MFD_CLOEXEC


def process_descriptor(pid: int) -> int:
    """Return a pidfd, which keeps referring to this process even if its pid is reused.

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
