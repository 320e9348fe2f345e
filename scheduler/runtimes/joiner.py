# ruff: noqa: PTH100, PTH115, PTH116, PTH120
# `pathlib` would double what this program weighs.
"""Enters the namespaces of a process that holds a mount, and then execs a command.

Run as `python -I -S joiner.py PID START_TIME PATH COUNT COVER… COMMAND…`. The command starts only if that very process
still runs and has a file system mounted at PATH. It gets a copy of the mount namespace, so a later unmount cannot show
it the empty folder below. COVER is COUNT arguments for `cover`.
"""

from __future__ import annotations

import os
import sys

if __name__ == "__main__":
    sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__)))))

from scheduler.runtimes.procfs import is_running

NOT_MOUNTED = 125
"""The exit status. The other programs that start a command fail with 126."""


def join(pid: int, start_time: int, path: str) -> None:
    """Enter the process's namespaces. The caller has only one thread.

    Raises:
        OSError: The process has ended, or has nothing mounted at the path.
    """
    user, mount = (os.open(f"/proc/{pid}/ns/{kind}", os.O_RDONLY) for kind in ("user", "mnt"))
    if not is_running(pid, start_time):  # checked after the opening, so both descriptors are that process's
        raise ProcessLookupError("its file server has ended")
    if not os.path.samestat(os.fstat(user), os.stat("/proc/self/ns/user")):
        os.setns(user, os.CLONE_NEWUSER)
    os.setns(mount, os.CLONE_NEWNS)
    os.unshare(os.CLONE_NEWNS)
    os.close(user)
    os.close(mount)
    if os.stat(path).st_dev == os.stat(os.path.dirname(path)).st_dev:
        raise FileNotFoundError("it is not mounted")


def cover(stored: str, work: str, *outside: str) -> None:
    """Show a folder of the mount at the path of another one, apart from these paths in that."""
    from scheduler.containers.launcher_calls import MS_BIND, MS_REC, LaunchError, mount

    try:
        for path in outside:
            source, target = _open_without_links(work, path), _open_without_links(stored, path)
            if source is not None and target is not None:  # otherwise a running app has moved it
                mount(f"/proc/self/fd/{source}", f"/proc/self/fd/{target}", flags=MS_BIND | MS_REC)
        mount(stored, work, flags=MS_BIND | MS_REC)
    except LaunchError as error:
        raise OSError(str(error)) from error


def _open_without_links(root: str, path: str) -> int | None:
    """Open a path in which an app may put a link at any time. The descriptor is closed by the exec."""
    try:
        descriptor = os.open(f"{root}/{path}", os.O_PATH)
    except FileNotFoundError, NotADirectoryError:
        return None
    return descriptor if os.readlink(f"/proc/self/fd/{descriptor}") == f"{os.path.realpath(root)}/{path}" else None


def main(pid: str, start_time: str, path: str, count: str, *rest: str) -> None:
    covered, command = rest[: int(count)], rest[int(count) :]
    try:
        join(int(pid), int(start_time), path)
        if covered:
            cover(*covered)
    except OSError as error:
        os.write(2, f"freecloud: cannot use the replicated volumes: {error.strerror or error}\n".encode())
        os._exit(NOT_MOUNTED)
    os.execv(command[0], command)


if __name__ == "__main__":
    main(*sys.argv[1:])
