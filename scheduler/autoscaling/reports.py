"""Builds a node's reports to the leader from the demand at its ingress and the usage of its replicas."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from scheduler.autoscaling.signals import AppLoad, ReplicaUsage
from scheduler.ingress.demand import Demand


class ReportBuilder:
    """Builds this node's load reports for the autoscaler, covering the apps with traffic or a replica here."""

    def __init__(self) -> None:
        self._unconfirmed: set[str] = set()  # had a request that the leader may not know of
        self._were_active: set[str] = set()  # the leader counts their last report until it gets a newer one

    def build(
        self, demands: Mapping[str, Demand], usage: Mapping[str, Sequence[ReplicaUsage]], elapsed_s: float
    ) -> tuple[AppLoad, ...]:
        """Return the report for one interval. `usage` has an entry for each app with a replica on this node."""
        self._unconfirmed |= {app for app, demand in demands.items() if any(demand)}
        self._unconfirmed &= demands.keys()
        self._were_active &= demands.keys()
        loads = []
        for app in sorted(self._unconfirmed | self._were_active | usage.keys()):
            demand = demands.get(app, Demand())
            requests = (demand.waiting_s + demand.refused) / elapsed_s  # a refused request counts as one second
            loads.append(AppLoad(app, requests, app in self._unconfirmed, tuple(usage.get(app, ()))))
        return tuple(loads)

    def confirm(self, loads: Iterable[AppLoad]) -> None:
        """Record that the leader took this report."""
        self._were_active = {load.app for load in loads if load.is_active}
        self._unconfirmed.clear()
