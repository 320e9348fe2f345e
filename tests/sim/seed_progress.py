"""The saved progress of a run of seeds, because 20,000 of them take more than an hour."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from types import TracebackType
from typing import Self

from tests.saved_progress import KeptLines, code_digest
from tests.sim.simulation import Report

BEGINNINGS = ("tests/sim/simulation.py", "tests/sim/faults/*.py", "tests/sim/workloads/*.py")
"""From where imports lead to all that a seed runs; faults and workloads are imported by name."""


class KeptReports:
    """One file of reports; begun anew when a seed tells another story.

    Args:
        path: Where.
    """

    def __init__(self, path: Path) -> None:
        self._kept = KeptLines(path, code_digest(BEGINNINGS))
        self.reports = tuple(Report(**line) for line in self._kept.lines)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._kept.__exit__(kind, error, at)

    def add(self, report: Report) -> None:
        """Keep one more."""
        fields = asdict(report)
        del fields["story"], fields["trace"]
        self._kept.add(fields)
