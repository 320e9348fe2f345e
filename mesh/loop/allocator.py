"""Tunes glibc's malloc and returns freed memory to the system, to keep the daemon small.

glibc creates an arena for every few threads and rarely releases memory freed in the middle of one. That suits busy
programs, but a node is mostly idle. With a C library that lacks these functions, the calls are skipped.
"""

from __future__ import annotations

import ctypes  # trio brings it
import gc
import os
import time
from collections.abc import Callable
from typing import Any

ARENA_MAX, MMAP_THRESHOLD, TRIM_THRESHOLD = -8, -3, -1
"""The `mallopt` parameters M_ARENA_MAX, M_MMAP_THRESHOLD and M_TRIM_THRESHOLD from malloc.h."""

LARGE_BYTES = 4 * 1024 * 1024
"""The mmap threshold. File chunks stay below it, because mapping a new MiB for each costs a millisecond."""

FREE_BYTES_MAX = 16 * 1024 * 1024
"""Free memory that malloc may keep at the top of the heap. glibc's default would shrink and regrow the heap often."""

TRIM_GROWTH_BYTES = 512 * 1024
"""The minimum growth in resident memory that justifies trimming the heap."""

IDLE_CPU_FRACTION = 0.03
"""The share of one core below which the process counts as idle. A busy process would need trimmed memory again soon."""

BUSY_S = 60.0
"""How often the heap is trimmed if the process is never idle. It takes 2 ms; an hour's fragmentation is megabytes."""


def use_one_arena() -> None:
    """Set malloc's thresholds and limit it to one arena, which suffices under the GIL. Call before starting threads."""
    if (adjust := _libc_function("mallopt")) is not None:
        adjust(ARENA_MAX, 1)
        adjust(MMAP_THRESHOLD, LARGE_BYTES)
        adjust(TRIM_THRESHOLD, FREE_BYTES_MAX)


def memory_in_use() -> int:
    """Return the resident set size of this process in bytes."""
    with open("/proc/self/statm", "rb") as file:  # noqa: PTH123 (on the way of requests)
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def trim_heap() -> None:
    """Collect reference cycles, then return free heap memory to the system.

    A closed link to another node is such a cycle, and holds its TLS buffers. Python runs a full collection only after
    the object count grows by a quarter, so an idle node would otherwise keep megabytes of them.
    """
    gc.collect()
    if (trim := _libc_function("malloc_trim")) is not None:
        trim(0)


def _libc_function(name: str) -> Any:
    return getattr(ctypes.CDLL(None), name, None)


class HeapTrimmer:
    """Trims the heap after a busy period, and periodically during a long one.

    Args:
        memory: Returns the bytes that this process uses.
        cpu_s: Returns the CPU time of this process.
        trim_heap: Trims the heap.
    """

    def __init__(
        self,
        memory: Callable[[], int],
        cpu_s: Callable[[], float] = time.process_time,
        trim_heap: Callable[[], None] = trim_heap,
    ) -> None:
        self._memory, self._cpu_s, self._trim_heap = memory, cpu_s, trim_heap
        self._bytes_after_trim = 0  # bytes in use after the last trim
        self._last_cpu_s = cpu_s()
        self._busy_s = 0.0  # time since the last idle check or trim

    def maybe_trim(self, elapsed_s: float) -> None:
        """Trim the heap if memory has grown and the process is idle or has been busy for long. Call periodically.

        Args:
            elapsed_s: The time since the previous call.
        """
        before_s, self._last_cpu_s = self._last_cpu_s, self._cpu_s()
        is_idle = self._last_cpu_s - before_s < IDLE_CPU_FRACTION * elapsed_s
        self._busy_s = 0.0 if is_idle else self._busy_s + elapsed_s
        if (is_idle or self._busy_s >= BUSY_S) and self._memory() > self._bytes_after_trim + TRIM_GROWTH_BYTES:
            self._trim_heap()
            self._bytes_after_trim, self._busy_s = self._memory(), 0.0
