"""A release command or cron slot starts at most once, a job never overlaps itself, and replicas wait for the former.

A release is identified by its bundle, which must differ between deploys: numbers are reused after an app is removed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.sim.checkers.violation import Violation

if TYPE_CHECKING:
    from tests.sim.one_offs import Command


class Commands:
    """Told of every command that a node starts."""

    def __init__(self) -> None:
        self.all: dict[tuple[str, str, object], Command] = {}
        self.may_overlap = False
        """Set where a copy of a node's home, or a node without its disk, may report a living command as lost."""

    def started(self, command: Command, bundle: str) -> None:
        run = command.record
        key = (run.app, run.job, run.slot_ms if run.job else bundle)
        if key in self.all:
            raise Violation("command-once", f"{run.run_id} repeats {self.all[key].record.run_id}")
        for (app, job, _), other in self.all.items():
            if (app, job) == (run.app, run.job) and other.is_alive and not self.may_overlap:
                raise Violation("command-overlap", f"{run.run_id} starts beside {other.record.run_id}")
        self.all[key] = command

    def check_released(self, app: str, bundle: str) -> None:
        """Check that a replica of a release with a release command may start."""
        command = self.all.get((app, "", bundle))
        if command is None or not command.has_succeeded:
            raise Violation("command-first", f"a replica of {app} starts, but its release command has not succeeded")
