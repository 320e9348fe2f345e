"""Progress reporting for a node's background jobs."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass


@dataclass(slots=True, eq=False)
class Job:
    """A running background job and its progress."""

    name: str  # "files.repair"
    text: str
    total: int  # units of work, as estimated at the start
    done: int = 0
    id: str = ""  # of a job that a user can cancel

    @property
    def progress(self) -> str:
        return f"{self.done} of {max(self.total, self.done)}"


class Jobs:
    """The registry of the background jobs that are running on this node."""

    def __init__(self) -> None:
        self._running: list[Job] = []

    def add(self, job: Job) -> None:
        self._running.append(job)

    def remove(self, job: Job) -> None:
        self._running.remove(job)

    @contextmanager
    def running(self, name: str, text: str, total: int) -> Iterator[Job]:
        """Register a job for the duration of the block. The caller reports progress by increasing `Job.done`."""
        job = Job(name, text, total)
        self.add(job)
        try:
            yield job
        finally:
            self.remove(job)

    def list(self) -> tuple[Job, ...]:
        """Return the running jobs, oldest first."""
        return tuple(self._running)
