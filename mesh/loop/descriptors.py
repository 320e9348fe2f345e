"""Reserves the process's last file descriptors, so that client connections cannot exhaust them.

The node must still open files and links to other nodes during a connection flood. POSIX allocates the lowest free
descriptor, so a new connection's descriptor number shows whether the reserve has been reached.
"""

from __future__ import annotations

import resource

RESERVED_DESCRIPTORS = 64
"""File descriptors reserved for links between nodes, the log and the node's other internal work."""

OPEN_FILES_TARGET = 32 * 1024
"""The desired limit of open files: two for each of ten thousand connections, plus headroom."""


def raise_limit() -> None:
    """Raise the soft limit of open files, often only 1,024, to `OPEN_FILES_TARGET` or the hard limit if lower."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    target = OPEN_FILES_TARGET if hard == resource.RLIM_INFINITY else min(OPEN_FILES_TARGET, hard)
    if soft != resource.RLIM_INFINITY and soft < target:
        resource.setrlimit(resource.RLIMIT_NOFILE, (target, hard))


def is_unreserved(descriptor: int, reserved: int = RESERVED_DESCRIPTORS) -> bool:
    """Return whether a client connection may use this file descriptor.

    The last `reserved` descriptors under the process's limit are reserved for the node's own files and connections.
    """
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return soft == resource.RLIM_INFINITY or descriptor < soft - reserved
