"""Counts of SQL statements by role, in the memory that the SQL process shares with the daemon.

The daemon reads them without a message, so they are current while the process is busy and complete after it is killed.
They are stored after the read lease in the same shared file: each slot holds an 8-byte count and a NUL-padded role
name.
"""

from __future__ import annotations

import mmap
from collections import Counter

FIRST_SLOT_AT = 64
COUNT_BYTES, NAME_BYTES = 8, 64
SLOT_BYTES = COUNT_BYTES + NAME_BYTES
ROLES_MAX = 512
"""The first slot has no name and counts for all roles that find no free slot."""

FILE_BYTES = FIRST_SLOT_AT + (1 + ROLES_MAX) * SLOT_BYTES


class StatementCounts:
    """Per-role counts of SQL statements in shared memory, which the SQL process increments and the daemon reads.

    The caller may close the memory's file descriptor after construction.
    """

    def __init__(self, descriptor: int) -> None:
        self._memory = memoryview(mmap.mmap(descriptor, 0))
        self._slots = range(FIRST_SLOT_AT, len(self._memory) - SLOT_BYTES + 1, SLOT_BYTES)
        self._assigned = {b"": FIRST_SLOT_AT}
        self._taken: dict[int, int] = {}

    def counter(self, role: str) -> memoryview:
        """Return the role's count as an array of one integer, for the database process to increment."""
        name = role.encode()
        if name not in self._assigned and len(self._assigned) < len(self._slots) and len(name) <= NAME_BYTES:
            at = self._assigned[name] = self._slots[len(self._assigned)]
            self._memory[at + COUNT_BYTES : at + COUNT_BYTES + len(name)] = name
        return self._count_at(self._assigned.get(name, FIRST_SLOT_AT))

    def take(self) -> Counter[str]:
        """Return the statements of each role since the previous call, for the daemon."""
        new: Counter[str] = Counter()
        for at in self._slots:
            count = self._count_at(at)[0]  # before the name: a slot with a count has its whole name
            name = bytes(self._memory[at + COUNT_BYTES : at + SLOT_BYTES]).rstrip(b"\0")
            if not name and at != FIRST_SLOT_AT:
                break
            if count > self._taken.get(at, 0):
                new[name.decode(errors="replace")] += count - self._taken.get(at, 0)
                self._taken[at] = count
        return new

    def _count_at(self, at: int) -> memoryview:
        return self._memory[at : at + COUNT_BYTES].cast("Q")


def private_counter(role: str = "") -> memoryview:
    """Return a count that is not shared, for a server that runs without a daemon."""
    return memoryview(bytearray(COUNT_BYTES)).cast("Q")
