"""Reads an app's CPU time and memory from its cgroups, or else from /proc. Blocking: use a worker thread."""

from __future__ import annotations

import os
from collections.abc import Sequence

from scheduler.runtimes.procfs import is_running, read_file
from scheduler.runtimes.runtime import RunFacts
from scheduler.runtimes.shim_memory import descendants


def read_usage(run: RunFacts) -> tuple[float, int] | None:
    """Return the CPU seconds and the bytes of anonymous and shared memory of a run, or None if it has ended."""
    cpu_s, memory_bytes = _group_cpu_s(run.cgroups), _group_memory_bytes(run.cgroups)
    if cpu_s is None or memory_bytes is None:
        pids = descendants(run.shim_pid)
        cpu_s = _tree_cpu_s(run.shim_pid, pids) if cpu_s is None else cpu_s
        memory_bytes = sum(map(_process_memory_bytes, pids)) if memory_bytes is None else memory_bytes
    return (cpu_s, memory_bytes) if is_running(run.shim_pid, run.shim_start) else None


def read_numbers(path: str) -> dict[bytes, int]:
    """Parse a file with a name and a number on each line, such as /proc/meminfo. Other lines are skipped."""
    lines = (line.split() for line in read_file(path).split(b"\n"))
    return {words[0]: int(words[1]) for words in lines if len(words) > 1 and words[1].isdigit()}


def _group_cpu_s(groups: Sequence[str]) -> float | None:
    for group in groups:
        if nanoseconds := read_file(f"{group}/cpuacct.usage"):  # version 1
            return int(nanoseconds) / 1e9
        if (microseconds := read_numbers(f"{group}/cpu.stat").get(b"usage_usec")) is not None:
            return microseconds / 1e6
    return None


def _group_memory_bytes(groups: Sequence[str]) -> int | None:
    for group in groups:
        numbers = read_numbers(f"{group}/memory.stat")
        if (anonymous := numbers.get(b"anon", numbers.get(b"rss"))) is not None:  # version 2, version 1
            return anonymous + numbers.get(b"shmem", 0)
    return None


def _tree_cpu_s(shim_pid: int, pids: Sequence[int]) -> float:
    """Add up the running processes and all that were reaped. The shim's own time does not count."""
    ticks = sum(_cpu_ticks(shim_pid)[2:]) + sum(sum(_cpu_ticks(pid)) for pid in pids)
    return ticks / os.sysconf("SC_CLK_TCK")


def _cpu_ticks(pid: int) -> list[int]:
    """Return utime, stime, cutime and cstime; see proc_pid_stat(5)."""
    return [int(field) for field in read_file(f"/proc/{pid}/stat").rpartition(b")")[2].split()[11:15]]


def _process_memory_bytes(pid: int) -> int:
    numbers = read_numbers(f"/proc/{pid}/status")
    return 1024 * (numbers.get(b"RssAnon:", 0) + numbers.get(b"RssShmem:", 0))
