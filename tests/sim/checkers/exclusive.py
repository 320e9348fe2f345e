"""An exclusive app never runs twice at the same true time, whatever happens to clocks, links and machines."""

from __future__ import annotations

from typing import Protocol

from scheduler.runtimes.messages import ReplicaPlan
from tests.sim.checkers.violation import Violation
from tests.sim.host import Host


class ExclusiveRun(Protocol):
    """A run as this checker sees it."""

    plan: ReplicaPlan
    host: Host

    @property
    def is_alive(self) -> bool: ...

    @property
    def is_awake(self) -> bool:
        """Not one of a host that has just woken: until its shim looks, which takes a second at most, the index of its
        assignment tells everybody that it is a thing of the past."""


class Exclusive:
    """Told whenever a run of an exclusive app is seen to go on."""

    def __init__(self) -> None:
        self._runs: dict[str, list[ExclusiveRun]] = {}

    def runs(self, run: ExclusiveRun) -> None:
        """This one runs now."""
        others = [other for other in self._runs.get(run.plan.app, []) if other is not run and other.is_alive]
        for other in others:
            if other.is_awake:
                raise Violation(
                    "exclusive",
                    f"{run.plan.replica_id} (assigned at {run.plan.assignment_index}) runs on {run.host.name}, while "
                    f"{other.plan.replica_id} (at {other.plan.assignment_index}) still runs on {other.host.name}",
                )
        self._runs[run.plan.app] = [*others, run]
