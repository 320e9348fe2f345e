"""A failed write or sync is the end of a log store, whatever later calls would say."""

from __future__ import annotations

from types import TracebackType

from mesh.errors import DiskError


class Health:
    """`with health: …` around whatever writes."""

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
