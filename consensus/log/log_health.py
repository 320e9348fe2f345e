"""Disables a log store permanently after a failed write or sync, even if later calls would succeed."""

from __future__ import annotations

from types import TracebackType

from mesh.errors import DiskError


class Health:
    """A context manager for log writes. After one `DiskError`, every later use raises `DiskError` too."""

    def __init__(self) -> None:
        self._failure: str | None = None

    def __enter__(self) -> None:
        if self._failure is not None:
            raise DiskError(
                "the Raft log is unavailable after a disk error", why=self._failure, hint="restart the node"
            )

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if isinstance(error, DiskError):
            self._failure = str(error)
