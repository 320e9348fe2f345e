# ruff: noqa: PTH208
# `pathlib` would double what a shim weighs.
"""Enforces an app's memory limit by polling several times a second, if no cgroup enforces it.

A per-process limit would not bound a program that forks, and an address-space limit breaks Go, Java and JavaScript
programs. The shim is the subreaper of the app's process tree, so it adds up that whole tree. The app can exceed the
limit for the quarter of a second between polls; if the machine then runs out of memory, `oom_score_adj` makes the
kernel kill the app first. Only cgroups can account for unmapped memory, such as an unmapped memfd.

Where a cgroup enforces the limit, the kernel does the killing and `OomKills` reads its counter.

Imported by the shim: small modules only.
"""

from __future__ import annotations

import os
import time

from scheduler.runtimes.procfs import numbers_in, read_file

LOOK_EVERY_S = 0.25
LOOK_SHARE_MAX = 0.02
"""Of one core: a tree of a thousand threads is looked at more rarely."""

ROUGH = (b"RssAnon:", b"RssShmem:", b"VmSwap:")
EXACT = (b"Pss_Anon:", b"Pss_Shmem:", b"SwapPss:")

COUNT_EVERY_S = 0.25
REPORT_AFTER_S = 0.5
"""A kill is reported as a child's only if the main process is still alive this much later."""

FATAL_WITHIN_S = 3.0
"""A run that fails this soon after a kill has failed because of it: shells, npm and make exit when a child dies."""


class OomKills:
    """Counts the processes of a running app that were killed for lack of memory.

    The kernel's counter is read only when the app's supervisor process is awake anyway, so an idle app causes no
    wake-ups.

    Args:
        cgroups: The run's control groups, version 1 or 2. They may be reused, with a counter above zero.
    """

    def __init__(self, cgroups: list[str]) -> None:
        paths = [f"{group}/{name}" for group in cgroups for name in ("memory.events", "memory.oom_control")]
        self._path = next((path for path in paths if b"oom_kill " in read_file(path)), "")
        self._counter = self._read()
        self._limit_hits = self._read_limit_hits()
        self._read_at = 0.0
        self._killed_at: float | None = None
        self._report_at = 0.0
        self._unreported = 0
        self.count = 0

    def wait_s(self) -> float | None:
        """Return the seconds until `check` has something to report, or None."""
        return max(0.0, self._report_at - time.monotonic()) if self._unreported else None

    def check(self) -> int:
        """Return how many kills, not reported before, the main process has survived."""
        now = time.monotonic()
        if now >= self._read_at + COUNT_EVERY_S:
            self._update(now)
        return self._take() if now >= self._report_at else 0

    def finish(self) -> int:
        """Return the kills that were not reported before the main process ended."""
        self._update(time.monotonic())
        return self._take()

    def is_machine_short(self) -> bool:
        """Check whether the kernel has killed for a wider shortage, because the app never reached its own limit."""
        return self._killed_at is not None and self._read_limit_hits() == self._limit_hits

    def _read_limit_hits(self) -> bytes:
        if self._path.endswith("memory.events"):
            return next((line for line in read_file(self._path).split(b"\n") if line.startswith(b"oom ")), b"")
        return read_file(self._path.replace("oom_control", "failcnt")) if self._path else b""

    def is_recent(self) -> bool:
        """Check whether the last kill can explain a failure of the main process now."""
        return self._killed_at is not None and time.monotonic() - self._killed_at <= FATAL_WITHIN_S

    def _update(self, now: float) -> None:
        new, self._read_at = self._read() - self._counter, now
        if new > 0:
            if not self._unreported:
                self._report_at = now + REPORT_AFTER_S
            self._counter += new
            self._unreported += new
            self._killed_at = now

    def _take(self) -> int:
        taken, self._unreported = self._unreported, 0
        self.count += taken
        return taken

    def _read(self) -> int:
        words = read_file(self._path).split() if self._path else []
        return int(words[words.index(b"oom_kill") + 1]) if b"oom_kill" in words[:-1] else 0


class MemoryWatch:
    """Detects when the descendants of this process exceed their memory limit.

    Args:
        limit_bytes: The limit on their combined memory use.
    """

    def __init__(self, limit_bytes: int) -> None:
        self._limit_kib = limit_bytes // 1024
        self._due = 0.0

    def wait_s(self) -> float:
        """Seconds until the next look."""
        return max(0.0, self._due - time.monotonic())

    def is_over(self) -> bool:
        """Look, if it is time to; whether it is too much."""
        began = time.monotonic()
        if began < self._due:
            return False
        pids = descendants(os.getpid())
        # Pages that forks share count twice here, and cost little to read; only then it is worth to be exact.
        over = sum(_kib(f"/proc/{pid}/status", ROUGH) or 0 for pid in pids) > self._limit_kib
        if over:
            over = sum(map(_exact_kib, pids)) > self._limit_kib
        now = time.monotonic()
        self._due = now + max(LOOK_EVERY_S, (now - began) / LOOK_SHARE_MAX)
        return over


def descendants(pid: int) -> list[int]:
    """All processes below this one, as far as they stand still for it."""
    found: list[int] = []
    waiting = [pid]
    while waiting:
        parent = waiting.pop()
        try:
            threads = os.listdir(f"/proc/{parent}/task")
        except OSError:
            continue  # it ended meanwhile
        for thread in threads:
            children = numbers_in(f"/proc/{parent}/task/{thread}/children")
            found += children
            waiting += children
    return found


def _exact_kib(pid: int) -> int:
    """Each shared page divided among those who share it; the rough figure where this process may not be looked into."""
    exact = _kib(f"/proc/{pid}/smaps_rollup", EXACT)
    return exact if exact is not None else _kib(f"/proc/{pid}/status", ROUGH) or 0


def _kib(path: str, names: tuple[bytes, ...]) -> int | None:
    """The sum of these lines; None when none is there. An app's own name may hold a CR."""
    values = [int(line.split()[1]) for line in read_file(path).split(b"\n") if line.startswith(names)]
    return sum(values) if values else None
