"""The system calls that mount a shared folder. The launcher of containers and `mounter.py` use them.

A folder is opened without following any link, and its descriptor is mounted, so a path that changes meanwhile cannot
lead elsewhere. Like the launcher, this module imports only small ones.

Source: openat2(2), open_tree(2), move_mount(2), mount_setattr(2).
"""

from __future__ import annotations

import ctypes
import errno
import os
import struct

from scheduler.containers import launcher_calls as calls
from scheduler.containers.launcher_calls import LaunchError
from scheduler.runtimes.procfs import read_file

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from typing import Any

OPEN_TREE, MOVE_MOUNT, MOUNT_SETATTR = 428, 429, 442
AT_FDCWD, AT_EMPTY_PATH, AT_RECURSIVE = -100, 0x1000, 0x8000
OPEN_TREE_CLONE, MOVE_FROM_FD, MOVE_TO_FD = 1, 0x04, 0x40
RESOLVE_NO_SYMLINKS = 0x04
ATTR_RDONLY, ATTR_NOSUID, ATTR_NODEV, ATTR_IDMAP = 1, 2, 4, 0x100000

_libc = ctypes.CDLL(None, use_errno=True)


def _call(number: int, *arguments: object) -> int:
    if (result := int(_libc.syscall(number, *arguments))) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def open_without_links(path: str, folder: int = AT_FDCWD) -> int:
    """Return an O_PATH descriptor. Raises OSError, with ELOOP if any part of the path is a link."""
    how = struct.pack("QQQ", os.O_PATH | os.O_CLOEXEC, 0, RESOLVE_NO_SYMLINKS)
    return _call(calls.OPENAT2, folder, os.fsencode(path), how, ctypes.c_size_t(len(how)))


def detached_mount(folder: dict[str, Any]) -> int:
    """Return a new mount of a planned folder and of the disks below it, which is not attached anywhere yet."""
    source = folder["source"]
    try:
        fd = open_without_links(source)
        status = os.fstat(fd)
        if [status.st_dev, status.st_ino] != folder["identity"]:
            raise LaunchError(f"cannot mount {source}: it was replaced during the start")
        tree = _call(OPEN_TREE, fd, b"", OPEN_TREE_CLONE | os.O_CLOEXEC | AT_EMPTY_PATH | AT_RECURSIVE)
        os.close(fd)
        _set(tree, ATTR_NOSUID | ATTR_NODEV | (0 if folder["writable"] else ATTR_RDONLY), AT_RECURSIVE)
    except OSError as error:
        why = "shared folders need Linux 5.12 or later" if error.errno == errno.ENOSYS else error.strerror
        raise LaunchError(f"cannot mount {source}: {why}") from error
    if folder["ids"] and (why := _map_owners(tree, folder["ids"])):
        effect = "so the app has only the rights of other users there"
        os.write(2, f"freecloud: cannot map the owners of {source} ({why}), {effect}\n".encode(errors="replace"))
    return tree


def attach(tree: int, target: int) -> None:
    """Attach a detached mount at an open file or folder, and close both."""
    _call(MOVE_MOUNT, tree, b"", target, b"", MOVE_FROM_FD | MOVE_TO_FD)
    os.close(tree)
    os.close(target)


def _set(tree: int, attributes: int, flags: int, namespace: int = 0) -> None:
    fields = struct.pack("QQQQ", attributes, 0, calls.MS_PRIVATE, namespace)
    _call(MOUNT_SETATTR, tree, b"", AT_EMPTY_PATH | flags, fields, ctypes.c_size_t(len(fields)))


def _map_owners(tree: int, ids: dict[str, list[list[int]]]) -> str:
    """Make a mount id-mapped. Return why that is impossible, as it is on NFS, or ""."""
    try:
        namespace = _user_namespace(ids)
    except OSError as error:
        return f"no user namespace: {error.strerror}"
    try:
        for flags in (AT_RECURSIVE, 0):  # only a disk below the folder may lack the support
            try:
                _set(tree, ATTR_IDMAP, flags, namespace)
                return "" if flags else "a file system below it does not support that"
            except OSError as error:
                if error.errno not in (errno.EINVAL, errno.EPERM):
                    raise
        return "its file system does not support that"
    finally:
        os.close(namespace)


def _user_namespace(ids: dict[str, list[list[int]]]) -> int:
    """Return a user namespace with these maps, which no process is in."""
    (ready, say_ready), (done, say_done) = os.pipe(), os.pipe()

    def hold() -> None:
        os.close(say_done)
        os.write(say_ready, bytes([ctypes.get_errno() if _libc.unshare(calls.NEW_USER) else 0]))
        os.read(done, 1)

    child = calls.fork(hold)
    os.close(say_ready)
    try:
        if code := (os.read(ready, 1) or bytes([errno.ESRCH]))[0]:
            raise OSError(code, os.strerror(code))
        for kind, rows in ids.items():
            lines = (" ".join(map(str, row)) for row in _within(rows, read_file(f"/proc/self/{kind}_map")))
            calls.write_file(f"/proc/{child}/{kind}_map", "\n".join(lines))
        return os.open(f"/proc/{child}/ns/user", os.O_RDONLY | os.O_CLOEXEC)
    finally:
        for fd in (ready, done, say_done):
            os.close(fd)
        os.waitpid(child, 0)


def _within(rows: list[list[int]], own_map: bytes) -> list[tuple[int, int, int]]:
    """Cut rows to the ids that this machine has, which are few if it is a container, such as a guest of Proxmox."""
    parts = []
    for line in own_map.splitlines():
        first, _, size = map(int, line.split())
        for disk, here, count in rows:
            start, end = max(here, first), min(here + count, first + size)
            if start < end:
                parts.append((disk + start - here, start, end - start))
    return parts
