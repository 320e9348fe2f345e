"""The autoscaler on the Raft leader: proposes a replica count for each app whose manifest sets `autoscale`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from consensus.ledger.features.autoscale import Autoscale, ScaleChange
from consensus.ledger.records import Assignment
from mesh.names import NodeId
from scheduler.autoscaling.facts import facts_of
from scheduler.autoscaling.rule import AppScaler, Status
from scheduler.autoscaling.signals import AppLoad
from scheduler.planning.model import ClusterView

NUMBER_MAX = 1e18


class Autoscaler:
    """Holds the autoscaling state of all apps for one Raft term. A new leader starts with a new instance."""

    def __init__(self) -> None:
        self._apps: dict[str, AppScaler] = {}

    def report(self, now: float, node: NodeId, loads: Iterable[AppLoad]) -> None:
        """Take a node's report. Impossible numbers, and apps that the last evaluation did not cover, are ignored."""
        for load in loads:
            numbers = (
                load.requests,
                *(number for each in load.usage for number in (each.cpu_cores, each.memory_bytes)),
            )
            if load.app in self._apps and all(0 <= number < NUMBER_MAX for number in numbers):
                self._apps[load.app].report(now, node, load)

    def evaluate(self, view: ClusterView, changes: Callable[[str], Sequence[ScaleChange]]) -> list[Autoscale]:
        """Return the changes to propose. `changes` returns an app's recorded ones, oldest first."""
        assignments: dict[str, list[Assignment]] = {}
        for assignment in view.assignments.values():
            assignments.setdefault(assignment.app, []).append(assignment)
        before, self._apps = self._apps, {}
        entries = []
        for name, app in sorted(view.apps.items()):
            manifest = view.manifest_of(name, app.current)
            if manifest is None or manifest.autoscale is None or view.is_stopped(name):
                continue
            scaler = self._apps[name] = before.get(name) or AppScaler()
            facts = facts_of(view, app, manifest, assignments.get(name, ()), next(reversed(changes(name)), None))
            if (entry := scaler.evaluate(view.now, facts)) is not None:
                entries.append(entry)
        return entries

    def status(self, app: str) -> Status:
        """Return an app's latest readings; there are none before its first evaluation."""
        return self._apps[app].status if app in self._apps else Status()
