"""Counts the kernel's references to inodes, in 12 bytes for each inode that the kernel has cached.

The server declines OPEN, so only a count of zero shows that an unlinked file is closed. A dictionary would take about
80 MB for a million files.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left

BUCKETS = 1024
COUNT_MAX = 0xFFFFFFFF
"""A count that reaches this stays there, and its inode is not dropped before the next mount."""


class LookupCounts:
    """A map from inode numbers to counts, as sorted arrays."""

    def __init__(self) -> None:
        self._numbers = [array("Q") for _ in range(BUCKETS)]
        self._counts = [array("I") for _ in range(BUCKETS)]

    def __contains__(self, number: int) -> bool:
        numbers = self._numbers[number % BUCKETS]
        index = bisect_left(numbers, number)
        return index < len(numbers) and numbers[index] == number

    def add(self, number: int) -> None:
        """Count one reply that names the inode."""
        numbers, counts = self._numbers[number % BUCKETS], self._counts[number % BUCKETS]
        index = bisect_left(numbers, number)
        if index == len(numbers) or numbers[index] != number:
            numbers.insert(index, number)
            counts.insert(index, 1)
        elif counts[index] < COUNT_MAX:
            counts[index] += 1

    def forget(self, number: int, lookups: int) -> bool:
        """Subtract the lookups of a FORGET, and return whether they were the inode's last."""
        numbers, counts = self._numbers[number % BUCKETS], self._counts[number % BUCKETS]
        index = bisect_left(numbers, number)
        if index == len(numbers) or numbers[index] != number or counts[index] == COUNT_MAX:
            return False
        if counts[index] > lookups:
            counts[index] -= lookups
            return False
        del numbers[index], counts[index]
        return True
