"""Keeps a run's copy of resolv.conf current.

Network managers replace the machine's file by renaming another over it. A mount of that file would keep showing the old
one, so a sandbox mounts a copy, which is rewritten in place. Imported by the shim: small modules only.
"""

from __future__ import annotations

import os
import time

from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.shim_log import RotatedLog

COPY_NAME = "resolv.conf"
CHECK_EVERY_S = 1.0


class ResolverCopy:
    """The copy in a run's folder, if its sandbox has made one.

    Args:
        source: The machine's file.
    """

    def __init__(self, source: str, folder: str, log: RotatedLog) -> None:
        self._source, self._path, self._log = source, f"{folder}/{COPY_NAME}", log
        self._is_used = os.access(self._path, os.F_OK)
        self._due = 0.0
        self._has_failed = False

    def check(self) -> None:
        """Update the copy. It stays as it is while the machine's file is missing or empty."""
        if not self._is_used or (now := time.monotonic()) < self._due:
            return
        self._due, content = now + CHECK_EVERY_S, read_file(self._source)
        if not content or content == read_file(self._path):
            return
        try:
            with open(self._path, "r+b") as file:  # noqa: PTH123 - `pathlib` would double what a shim weighs
                file.write(content)
                file.truncate()
        except OSError as error:
            if not self._has_failed:
                self._log.note(f"cannot update the app's resolv.conf: {error.strerror}")
            self._has_failed = True
