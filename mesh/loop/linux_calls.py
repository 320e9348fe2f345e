"""Linux system calls that portable Python builds, such as conda's and uv's, omit from `os` and `signal`.

Ruff's `banned-api` rule keeps other modules from using the omitted names. The shim that supervises each app imports
this module, so it uses `_ctypes`, which takes a tenth of the memory of `ctypes`.
"""

from __future__ import annotations

import _ctypes
import errno
import os

_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434  # on every architecture


class _Long(_ctypes._SimpleCData):  # type: ignore[type-arg]  # generic only in the stubs
    _type_ = "l"


class _Function(_ctypes.CFuncPtr):
    _flags_ = _ctypes.FUNCFLAG_CDECL | _ctypes.FUNCFLAG_USE_ERRNO


def memory_file(name: str) -> int:
    """Create an anonymous in-memory file (memfd) and return its close-on-exec descriptor.

    Raises:
        OSError: The kernel could not create the file.
    """
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    return _call("memfd_create", name.encode(), 1)  # MFD_CLOEXEC


def process_descriptor(pid: int) -> int:
    """Return a pidfd, which keeps referring to this process even if its pid is reused.

    Raises:
        OSError: There is no such process.
    """
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _call("syscall", _PIDFD_OPEN, pid, 0)


def signal_process(descriptor: int, number: int) -> None:
    """Send a signal to the process of a pidfd.

    Raises:
        ProcessLookupError: The process has ended.
    """
    import signal

    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(descriptor, number)
    else:
        _call("syscall", _PIDFD_SEND_SIGNAL, descriptor, number, 0, 0)


def copy_range(source: int, target: int, count: int) -> int:
    """Copy up to `count` bytes between two files in the kernel, from their offsets. Return how many were copied.

    Raises:
        OSError: As copy_file_range(2). ENOSYS also means that the C library lacks the call.
    """
    if hasattr(os, "copy_file_range"):
        return os.copy_file_range(source, target, count)
    return _call("copy_file_range", source, 0, target, 0, count, 0)


def sync_file_system(folder: os.PathLike[str]) -> None:
    """Make everything durable that was written to the file system that holds this folder.

    Call it before a new tree is renamed into place or marked as complete. Otherwise a power cut can leave a tree that
    looks complete and has empty files.
    """
    descriptor = os.open(folder, os.O_RDONLY | os.O_CLOEXEC)
    try:
        _call("syncfs", descriptor)
        os.fsync(descriptor)  # in a replicated volume, only this waits for a standby
    finally:
        os.close(descriptor)


def punch_hole(descriptor: int, offset: int, length: int) -> None:
    """Make a range of a file read as zeros, and free its blocks.

    Raises:
        OSError: As fallocate(2). EOPNOTSUPP means that the file system has no holes.
    """
    _call("fallocate", descriptor, 3, offset, length)  # FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE


def filter_argument(steps: bytearray) -> bytes:
    """Return the sock_fprog of a BPF filter, which must stay alive until the kernel has read it."""
    place = _ctypes.addressof(_Long.from_buffer(steps))
    return (len(steps) // 8).to_bytes(8, "little") + place.to_bytes(8, "little")


def _call(name: str, *arguments: int | bytes) -> int:
    """Call a function of the C library whose result fits an int. Numbers are passed as longs, so 0 is also NULL."""
    try:
        function = _Function(_ctypes.dlsym(_ctypes.dlopen(None), name))  # type: ignore[arg-type]  # the stubs omit None
    except OSError as error:
        raise OSError(errno.ENOSYS, f"the C library has no {name}") from error
    words = [_Long(each) if isinstance(each, int) else each for each in arguments]
    while (result := int(function(*words))) < 0:
        if (code := _ctypes.get_errno()) != errno.EINTR:
            raise OSError(code, os.strerror(code))
    return result
