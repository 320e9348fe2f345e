"""A node gives back what a busy time has left behind, once it is quiet."""

from __future__ import annotations

import subprocess
import sys

from mesh.loop.allocator import TRIM_GROWTH_BYTES, HeapTrimmer

MIB = 1 << 20
LOOK_S = 10.0


class Process:
    """One that uses and spends what a test says."""

    def __init__(self) -> None:
        self.used, self.freed, self.spent_s, self.given = 40 * MIB, MIB, 3.0, 0
        self.trimmer = HeapTrimmer(lambda: self.used, lambda: self.spent_s, self.trim_heap)

    def trim_heap(self) -> None:
        self.given += 1
        self.used -= self.freed
        self.freed = 0

    def look(self, *, busy: bool = False) -> int:
        """How often it has given something back by then."""
        self.spent_s += LOOK_S * (0.5 if busy else 0.01)
        self.trimmer.maybe_trim(LOOK_S)
        return self.given


def test_it_is_given_back_when_the_node_is_quiet_and_only_once() -> None:
    process = Process()
    assert [process.look(busy=True), process.look(), process.look()] == [0, 1, 1]


def test_who_is_never_quiet_gives_it_back_once_a_minute() -> None:
    process = Process()
    looks = [process.look(busy=True) for _ in range(6)]
    process.used, process.freed = process.used + MIB, MIB
    looks += [process.look(busy=True) for _ in range(6)]
    assert looks == [0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 1, 2]


def test_what_is_in_use_for_good_is_not_looked_for_again() -> None:
    process = Process()
    process.look()
    process.used += 5 * MIB  # and nothing of it is free
    assert [process.look(), process.look(), process.look()] == [2, 2, 2]
    process.used += TRIM_GROWTH_BYTES // 2
    assert process.look() == 2


def test_the_system_gets_it() -> None:
    """In a process of its own, whose heap nobody else has shaped."""
    script = """
import gc
from mesh.loop.allocator import trim_heap, memory_in_use, use_one_arena
use_one_arena()
pieces = [[bytes(3000)] for _ in range(10_000)]
for piece in pieces:
    piece.append(piece)  # nobody else holds on to it
last = bytes(3000)
gc.collect()
gc.disable()
del pieces, piece
before = memory_in_use()
trim_heap()
print(before - memory_in_use())
"""
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert int(done.stdout) > 20 * MIB
