# ruff: noqa: PTH123
# `pathlib` would double what a shim weighs.
"""Lowers the scheduling priority of an app that exceeds its CPU share, to protect the latency of other apps.

CPU shares divide time fairly, but a process that wakes to serve a request can wait until the next kernel tick for a CPU
that a busy app holds. That costs milliseconds, several times per request. Each app therefore has a small budget of CPU
time, refilled at the rate of its share. An app that overdraws it gets `cpu.idle` set on its cgroup until the budget
recovers: it can still use spare CPU, but any waking process preempts it.

Imported by the shim: small modules only. Source: the kernel's admin-guide, `cgroup-v2.rst` on `cpu.idle` (Linux 5.15).
"""

from __future__ import annotations

import time

from scheduler.runtimes.procfs import read_file

LOOK_EVERY_S = 1.0

ACCOUNT_S = 2.0
"""Processor time saved at most, and owed at most: a start, or a burst of requests, is no flood."""


class FairShare:
    """Tracks one app's CPU budget, and gives its cgroup idle priority when the budget is overdrawn.

    Args:
        groups: The directories of the app's cgroups.
        cores: The app's CPU share, in cores.
    """

    def __init__(self, groups: list[str], cores: float) -> None:
        self._cores = cores
        self._group = next((group for group in groups if read_file(f"{group}/cpu.idle")), "")
        self._groups = groups
        self._level = ACCOUNT_S
        self._idle = False
        self._weights: dict[str, bytes] = {}
        self._at = time.monotonic()
        self._used_s = self._usage() or 0.0
        self.possible = bool(self._group) and self._usage() is not None

    def wait_s(self) -> float:
        """Seconds until the next look."""
        return max(0.0, self._at + LOOK_EVERY_S - time.monotonic())

    def check(self) -> None:
        """Look, if it is time to."""
        now = time.monotonic()
        used_s = self._usage()
        if now < self._at + LOOK_EVERY_S or used_s is None:
            return
        earned = self._cores * (now - self._at)
        self._level = max(-ACCOUNT_S, min(ACCOUNT_S, self._level + earned - (used_s - self._used_s)))
        self._at, self._used_s = now, used_s
        if self._idle != (self._level < (ACCOUNT_S / 2 if self._idle else 0.0)):
            self._set_idle(not self._idle)

    def _set_idle(self, idle: bool) -> None:
        """An idle group forgets its weight: back from there it is told anew."""
        try:
            if idle:
                self._weights = {name: read_file(f"{self._group}/{name}") for name in ("cpu.shares", "cpu.weight")}
            _write(f"{self._group}/cpu.idle", b"1" if idle else b"0")
            for name, weight in self._weights.items():
                if weight and not idle:
                    _write(f"{self._group}/{name}", weight)
        except OSError:
            return  # the group is being removed
        self._idle = idle

    def _usage(self) -> float | None:
        """Seconds of processor time that the app has had."""
        for group in self._groups:
            nanoseconds = read_file(f"{group}/cpuacct.usage")
            if nanoseconds:
                return int(nanoseconds) / 1e9
            words = read_file(f"{group}/cpu.stat").split()
            if b"usage_usec" in words[:-1]:
                return int(words[words.index(b"usage_usec") + 1]) / 1e6
        return None


def _write(path: str, content: bytes) -> None:
    with open(path, "wb", buffering=0) as file:
        file.write(content)
