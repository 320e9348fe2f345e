"""The file descriptors of this process: outsiders' connections never take the last ones.

The mesh and the ledger go on opening files and links while the edge is flooded. A new descriptor is the lowest that is
free (POSIX), so the number of a connection that was just taken tells whether the kept ones have been reached.
"""

from __future__ import annotations

import resource

KEPT = 64
"""For links, the log, and whatever a node does for itself (limits page)."""

WANTED = 32 * 1024
"""Two for each of ten thousand connections, and room to spare."""


def raise_limit() -> None:
    """Take what the system allows anyway; many shells and service managers hand over 1,024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = WANTED if hard == resource.RLIM_INFINITY else min(WANTED, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def is_for_outsiders(descriptor: int, kept: int = KEPT) -> bool:
    """Whether a connection with this descriptor leaves the last so many alone."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return soft == resource.RLIM_INFINITY or descriptor < soft - kept
