"""Reclaims capacity from apps that have never run: none of their releases became stable, and no replica serves."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace

from consensus.ledger.records import App, Assignment, MemberStatus, ReleaseState
from mesh.names import NodeId
from scheduler.planning.filters import PlacementRequest, refusal
from scheduler.planning.model import ClusterView, Condition, condition_of
from scheduler.planning.placement import ClusterAllocation, Placed, Unplaced, place

RETRY_S = 600.0
"""The time between attempts to start an app whose deploys have all failed."""


def has_only_failed(app: App) -> bool:
    """Return whether the app's current release has failed, and no earlier one was stable."""
    return app.state is ReleaseState.FAILED and not app.previous_stable


def eviction_reason(app: str) -> str:
    return f"its app has never run, and {app} needs the room"


class Evictor:
    """Evicts replicas of apps that have never run successfully, to free capacity during one planning pass."""

    def __init__(self, view: ClusterView, landscape: ClusterAllocation) -> None:
        self._view = view
        self._landscape = landscape
        self.never_ran = _never_ran(view)
        """The replicas of these apps, oldest first, by app."""
        self.evicted: dict[Assignment, str] = {}
        """The replicas to unassign, each with the reason."""

    def evict_leftovers(self) -> None:
        """Evict the replicas that a rollout would keep until a replacement is healthy, although they serve nobody."""
        for name, replicas in self.never_ran.items():
            app = self._view.apps[name]
            for position, replica in enumerate(replicas):
                if reason := self._leftover_reason(app, replica, newer=len(replicas) - position - 1):
                    self._evict(replica, reason)

    def place(self, wish: PlacementRequest, prefer: Container[NodeId] = ()) -> Placed | Unplaced:
        """Choose a node. If no node but a part-time one has free room, evict replicas of failed apps from one."""
        answer, victims = self._choose(wish, prefer)
        for victim in victims:
            self._evict(victim, eviction_reason(wish.app))
        return answer

    def place_on(self, node: NodeId, wish: PlacementRequest) -> Placed | Unplaced:
        """Place on the node of the app's volumes. The app's replicas there take turns, so they share their room."""
        view = self._view
        own = [each for each in view.assignments.values() if (each.app, each.node) == (wish.app, node)]
        self._count(own, -1)
        if own:
            wish = replace(wish, replaces=self._landscape.resources_of(wish.app, own[0].release))
        answer = self.place(replace(wish, troubled=frozenset(view.members) - {node}))
        room = self._landscape.room(node)
        reason = None if room is None else refusal(room, replace(wish, troubled=frozenset()))
        self._count(own, 1)
        if isinstance(answer, Placed):
            return Placed(node, "it has the app's volumes")
        return Unplaced(((view.name_of(node), f"has the app's volumes, but {reason or 'is not a member'}"),))

    def can_place(self, wish: PlacementRequest) -> bool:
        """Return whether `place` would find a node, without evicting anything."""
        return isinstance(self._choose(wish, ())[0], Placed)

    def is_failed(self, app: str) -> bool:
        return app in self.never_ran and has_only_failed(self._view.apps[app])

    def _leftover_reason(self, app: App, replica: Assignment, newer: int) -> str:
        if replica.release != app.current:
            return f"replaced by release {app.current}"
        if not has_only_failed(app):
            return ""
        if replica.index < self._view.runs_of(app.name).restart_index:
            return "the app was restarted"
        if self._view.members[replica.node].status is MemberStatus.DRAINING:
            return f"{self._view.name_of(replica.node)} is being drained"
        return "its release failed, and a newer replica retries it" if newer >= app.replicas > 0 else ""

    def _choose(self, wish: PlacementRequest, prefer: Container[NodeId]) -> tuple[Placed | Unplaced, list[Assignment]]:
        """Return a node and the replicas that must leave it. The landscape is the same afterwards."""
        answer = place(self._landscape, wish, prefer)
        is_final = isinstance(answer, Placed) and not self._view.members[answer.node].is_part_time
        if is_final or self.is_failed(wish.app):  # two failed apps would evict each other in turns
            return answer, []
        failed = [each for app, replicas in self.never_ran.items() if self.is_failed(app) for each in replicas]
        candidates = [each for each in failed if each not in self.evicted]
        if not candidates:
            return answer, []
        self._count(candidates, -1)
        answer = place(self._landscape, wish, prefer)
        room = self._landscape.room(answer.node) if isinstance(answer, Placed) else None
        victims = []
        for candidate in candidates:
            self._count([candidate], 1)
            if room is not None and refusal(room, wish) is not None:
                self._count([candidate], -1)
                victims.append(candidate)
        self._count(victims, 1)
        return answer, victims

    def _evict(self, replica: Assignment, reason: str) -> None:
        self._count([replica], -1)
        self.evicted[replica] = reason

    def _count(self, replicas: Sequence[Assignment], sign: int) -> None:
        for replica in replicas:
            self._landscape.add(replica.node, replica.app, replica.release, sign)


def _never_ran(view: ClusterView) -> Mapping[str, list[Assignment]]:
    unproven = (app for app in view.apps.values() if app.state is not ReleaseState.STABLE and not app.previous_stable)
    readable = sorted(app.name for app in unproven if view.manifest_of(app.name, app.current) is not None)
    found: dict[str, list[Assignment]] = {name: [] for name in readable}
    for replica in view.assignments.values():
        if replica.app in found and not view.is_gone(replica.node):
            found[replica.app].append(replica)
    return {
        name: sorted(replicas, key=lambda each: each.index)
        for name, replicas in found.items()
        if not any(_may_serve(view, each) for each in replicas)
    }


def _may_serve(view: ClusterView, replica: Assignment) -> bool:
    condition = condition_of(view, replica)
    if condition is Condition.STARTING:
        return replica in view.seen.presumed_serving
    return condition is Condition.HEALTHY or (condition is Condition.UNSEEN and not view.is_asleep(replica.node))
