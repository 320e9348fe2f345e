"""Track the Raft log index at which each of this node's open transactions began.

Later changes to sharded tables must stay in the replicated buffer of recent changes, for conflict detection.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable


class OpenTransactions:
    """The Raft log indexes at which this node's open transactions began. Thread-safe.

    The oldest index is reported to the leader, so that later changes stay available for conflict detection. A lock
    ensures that no transaction starts at an index lower than one already reported.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._open: dict[object, tuple[int, float]] = {}

    def begin(self, owner: object, read_index: Callable[[], int]) -> int:
        """Register a transaction before it takes its first snapshot, and return its `since`."""
        with self._lock:
            if owner not in self._open:
                self._open[owner] = read_index(), time.monotonic()
            return self._open[owner][0]

    def end(self, owner: object) -> None:
        """Take no lock: the garbage collector can end a query in a thread that has it."""
        self._open.pop(owner, None)

    def oldest(self, read_index: Callable[[], int], ignore_after_s: float = 0.0) -> int:
        """Return the lowest `since`, or the store's index if no transaction counts."""
        with self._lock:
            now = time.monotonic()
            counted = [since for since, began in self._open.copy().values() if not 0 < ignore_after_s < now - began]
            return min(counted) if counted else read_index()
