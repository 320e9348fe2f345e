"""The reasons for which the data disk restarts a node."""

from __future__ import annotations

from mesh.errors import FailedError


class DataMoveDue(FailedError):
    """Raised when the node has stopped with its apps, so that the rest of its data can be moved before it restarts."""


class DataDiskGone(FailedError):
    """Raised so that a new process waits for the disk. This one may have files open that it could not close."""
