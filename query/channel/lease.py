"""The read lease, in a memory page that the daemon shares with the SQL process.

Until the lease expires, local reads need no read barrier. Shared memory makes a revocation immediate. A message could
stay unread while the SQL process is busy, and the process would then serve stale reads. See docs/design/consensus.md.
"""

from __future__ import annotations

import mmap
import os
from collections.abc import Callable

from mesh.loop.clock import boottime
from mesh.loop.linux_calls import memory_file
from query.channel.statement_counts import FILE_BYTES


def new_page() -> int:
    """A descriptor of such a page, to be inherited; whoever has it closes it."""
    descriptor = memory_file("lease")
    os.ftruncate(descriptor, max(mmap.PAGESIZE, FILE_BYTES))  # the statement counts follow the lease
    return descriptor


class Lease:
    """One process's handle on the Raft read lease in shared memory. The lease is invalid until the daemon grants it.

    Args:
        descriptor: The file descriptor of the shared page. The caller may close it afterwards.
    """

    def __init__(self, descriptor: int) -> None:
        # One aligned number of 8 bytes, which a processor writes and reads in one piece.
        self._until = memoryview(mmap.mmap(descriptor, mmap.PAGESIZE)).cast("d")

    def give(self, until: float, clock: Callable[[], float]) -> None:
        """It holds until then, by this clock; -inf: not any more."""
        now = boottime()  # first: should this process stand still behind it, the lease ends sooner, and not later
        self._until[0] = now + (until - clock())

    def left_s(self) -> float:
        """For so long this node's copy certainly has all that was acknowledged anywhere; 0 or less: ask."""
        return self._until[0] - boottime()
