# ruff: noqa: PTH100, PTH116, PTH120
# `pathlib` would double what this program weighs.
"""Enters the namespaces of a process that holds a mount, and then execs a command.

Run as `python -I -S joiner.py PID START_TIME PATH COMMAND…`. The command starts only if that very process still runs
and has a file system mounted at PATH. It gets a copy of the mount namespace, so a later unmount cannot show it the
empty folder below.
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


def main(pid: str, start_time: str, path: str, *command: str) -> None:
    try:
        join(int(pid), int(start_time), path)
    except OSError as error:
        os.write(2, f"freecloud: cannot use the replicated volumes: {error.strerror or error}\n".encode())
        os._exit(NOT_MOUNTED)
    os.execv(command[0], command)


if __name__ == "__main__":
    main(*sys.argv[1:])
