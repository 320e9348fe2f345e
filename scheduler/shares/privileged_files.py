"""Finds a program that runs with more rights than its caller, in a folder that apps are to write to. It blocks.

Linux takes those rights from a file that is written to, but not from one that is changed through a memory mapping. So
an app could put its own code into such a program.
"""

from __future__ import annotations

import os
import stat
import time
from contextlib import suppress

SYSTEM_GROUPS = range(100)
"""Such as root, disk and shadow. `chmod -R 2775` leaves the setgid bit on a family's files too, for their own group."""


def find_privileged(path: str, limit_s: float) -> str | None:
    """Return the path of such a program, "" if there is none, or None if the time did not suffice."""
    waiting, deadline = [path], time.monotonic() + limit_s
    if _is_privileged(path):
        return path
    while waiting:
        # It is a file, has vanished, or is closed to the node's user and so to its apps.
        with suppress(OSError), os.scandir(waiting.pop()) as entries:
            for entry in entries:
                if time.monotonic() >= deadline:
                    return None
                if entry.is_dir(follow_symlinks=False):
                    waiting.append(entry.path)
                elif _is_privileged(entry.path):
                    return entry.path
    return ""


def _is_privileged(path: str) -> bool:
    try:
        status = os.lstat(path)
        if not stat.S_ISREG(mode := status.st_mode) or not mode & 0o111:
            return False
        has_bit = mode & stat.S_ISUID or (mode & stat.S_ISGID and status.st_gid in SYSTEM_GROUPS)
        has_rights = bool(has_bit) or "security.capability" in os.listxattr(path)
        return has_rights and not os.statvfs(path).f_flag & os.ST_NOSUID
    except OSError:  # it has vanished, or its file system has no extended attributes
        return False
