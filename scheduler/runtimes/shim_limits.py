# ruff: noqa: PTH208
# `pathlib` would double what a shim weighs.
"""Detects the resource limits that an app hits and names them in its log, because the app sees only EAGAIN or EMFILE.

Imported by the shim: small modules only.
"""

from __future__ import annotations

import os
import time

from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.shim_log import RotatedLog
from scheduler.runtimes.shim_memory import LOOK_SHARE_MAX, descendants


class LimitWatch:
    """Counts how often an app hits each resource limit, keyed by the name of the limit's setting.

    Args:
        log: The app's log.
        cgroups: The directories of the app's cgroups.
        pids, descriptors: The app's limits on processes and open files.
    """

    def __init__(self, log: RotatedLog, cgroups: list[str], *, pids: int, descriptors: int) -> None:
        self._log = log
        self._cgroups = cgroups
        self._allowed = {"app_pids": pids, "app_descriptors": descriptors}
        self._forks_refused = 0
        self._due = 0.0
        self._found = dict.fromkeys(self._allowed, 0)

    def reached(self) -> dict[str, int]:
        """As of the last look."""
        return {**self._found, "app_log_mib": self._log.rotations, "app_log_line_kib": self._log.lines_cut}

    def look(self) -> None:
        """A control group counts the forks that it refused. Of all else the kernel keeps no count: so it is counted
        how often the app is found at the limit."""
        events = b"".join(read_file(f"{path}/pids.events") for path in self._cgroups)
        before, self._forks_refused = self._forks_refused, max(self._forks_refused, _number(events, b"max"))
        self._add("app_pids", self._forks_refused - before)
        if (began := time.monotonic()) < self._due:
            return  # what follows is dear, and rationed
        threads, is_full = 0, False
        for pid in descendants(os.getpid()):
            status = read_file(f"/proc/{pid}/status")
            threads += _number(status, b"Threads:")
            is_full = is_full or self._has_no_descriptor(pid, room=_number(status, b"FDSize:"))
        self._add("app_pids", self._forks_refused == before and threads >= self._allowed["app_pids"])
        self._add("app_descriptors", is_full)
        self._due = began + (time.monotonic() - began) / LOOK_SHARE_MAX

    def _has_no_descriptor(self, pid: int, *, room: int) -> bool:
        allowed = self._allowed["app_descriptors"]
        try:
            return room >= allowed and len(os.listdir(f"/proc/{pid}/fd")) >= allowed
        except OSError:
            return False  # it ended meanwhile, or may not be looked into

    def _add(self, name: str, times: int) -> None:
        if times <= 0:
            return
        if not self._found[name]:
            self._log.note(f"the app reached a node limit: limits.{name} is {self._allowed[name]}")
        self._found[name] += times


def _number(text: bytes, name: bytes) -> int:
    """What follows the name in the line that begins with it; 0 for none. An app's own name may hold a CR."""
    return next((int(line.split()[1]) for line in text.split(b"\n") if line.startswith(name)), 0)
