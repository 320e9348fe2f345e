"""What the C library's allocator keeps for itself, and how a small daemon gets it back.

glibc opens an arena for every few threads, and returns little of what was freed in the middle of one. Both is right for
programs that are busy all the time; a node is quiet for most of it. Another C library has neither habit, nor these
functions.
"""

from __future__ import annotations

import ctypes  # trio brings it
import gc
import os
import time
from collections.abc import Callable
from typing import Any

ARENA_MAX, MMAP_THRESHOLD, TRIM_THRESHOLD = -8, -3, -1
"""M_ARENA_MAX of malloc.h, and so on."""

LARGE_BYTES = 4 * 1024 * 1024
"""What is smaller comes out of the heap: to be given a new MiB for each piece of a file costs a millisecond."""

FREE_BYTES_MAX = 16 * 1024 * 1024
"""At the heap's end, until `give_back`. By itself glibc keeps two pieces there, and asks for more again and again."""

GROWN_BYTES = 512 * 1024
"""Less than this is not worth the look through the heap."""

QUIET_SHARE = 0.03
"""Of a core: who takes more is busy, and would want the memory again at once."""

BUSY_S = 60.0
"""Who is never quiet gives back all the same, this often: it takes two milliseconds, and what a busy hour leaves free
between what is used would add up to megabytes."""


_new_bytearray = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.c_char_p, ctypes.c_ssize_t)(
    ("PyByteArray_FromStringAndSize", ctypes.pythonapi)
)


def unfilled(size_bytes: int) -> bytearray:
    """So much memory with anything in it, secrets included: for who fills all of it, or shows it to nobody.

    To clear a MiB that no cache holds takes a third as long as to decrypt it, and nobody else has Python's lock then.
    """
    made: bytearray = _new_bytearray(None, size_bytes)
    return made


def use_one_arena() -> None:
    """Threads that hold Python's lock one after the other need no heap for each; to be called before there are any."""
    if (adjust := _function("mallopt")) is not None:
        adjust(ARENA_MAX, 1)
        adjust(MMAP_THRESHOLD, LARGE_BYTES)
        adjust(TRIM_THRESHOLD, FREE_BYTES_MAX)


def memory_in_use() -> int:
    """Bytes of this process that are in memory."""
    with open("/proc/self/statm", "rb") as file:  # noqa: PTH123 (on the way of requests)
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def give_back() -> None:
    """What was freed goes back to the system, and first what only holds on to itself.

    A link that is over is such a thing, with all that its encryption took. Python looks for those when there are a
    quarter more objects than the last time: in a quiet mesh that comes and goes, megabytes would wait for it.
    """
    gc.collect()
    if (trim := _function("malloc_trim")) is not None:
        trim(0)


def _function(name: str) -> Any:
    return getattr(ctypes.CDLL(None), name, None)


class Tidier:
    """Gives back what a busy time has left behind: when it is over, and now and then while it lasts.

    Args:
        memory: Bytes in use by this process.
        cpu_s: Processor time of this process.
        give_back: Does it.
    """

    def __init__(
        self,
        memory: Callable[[], int],
        cpu_s: Callable[[], float] = time.process_time,
        give_back: Callable[[], None] = give_back,
    ) -> None:
        self._memory, self._cpu_s, self._give_back = memory, cpu_s, give_back
        self._kept = 0  # what was in use when everything else had been given back
        self._spent_s = cpu_s()
        self._busy_s = 0.0  # since the last look in a quiet time, or since memory was given back

    def look(self, elapsed_s: float) -> None:
        """To be called now and then.

        Args:
            elapsed_s: Since the last look.
        """
        before_s, self._spent_s = self._spent_s, self._cpu_s()
        is_quiet = self._spent_s - before_s < QUIET_SHARE * elapsed_s
        self._busy_s = 0.0 if is_quiet else self._busy_s + elapsed_s
        if (is_quiet or self._busy_s >= BUSY_S) and self._memory() > self._kept + GROWN_BYTES:
            self._give_back()
            self._kept, self._busy_s = self._memory(), 0.0
