"""Updates an app whose new replica fits on no node beside the old ones, by giving it the room of one of them. No I/O.

The new replica is assigned with `replaces`, builds while the old one serves, and then reports that it awaits room.
Only then is the old one unassigned, so a failed build interrupts nothing. The node starts the new replica when the old
one has ended. A rollback takes the same steps in the other direction.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from consensus.ledger.records import App, Assignment
from scheduler.planning.filters import PlacementRequest, refusal
from scheduler.planning.model import ClusterView, Condition, Replica
from scheduler.planning.placement import ClusterAllocation
from scheduler.planning.rollout import is_good


def choose(
    view: ClusterView, landscape: ClusterAllocation, wish: PlacementRequest, replicas: Sequence[Replica]
) -> Assignment | None:
    """Return the outdated replica to replace next, or None. Only one is replaced at a time."""
    live = [each for each in replicas if each.condition is not Condition.GONE]
    if any(is_good(each) and each.condition is not Condition.HEALTHY for each in live):
        return None
    if (
        (autoscale := wish.manifest.autoscale) is not None
        and len(live) > max(autoscale.min, 1)
        and _is_update(wish, live)
    ):
        return None  # the autoscaler makes room by asking for fewer replicas
    outdated = sorted((each for each in live if not is_good(each)), key=lambda each: each.condition.value)
    allowed = (each.assignment for each in outdated if _is_allowed(view, wish, each.assignment))
    return first_with_room(landscape, wish, allowed)


def first_with_room(
    landscape: ClusterAllocation, wish: PlacementRequest, candidates: Iterable[Assignment]
) -> Assignment | None:
    """Return the first replica whose node could take the request in its place."""
    for old in candidates:
        if (room := landscape.room(old.node)) is None:
            continue
        landscape.add(old.node, old.app, old.release, sign=-1)
        reason = refusal(room, replace(wish, replaces=landscape.resources_of(old.app, old.release)))
        landscape.add(old.node, old.app, old.release)
        if reason is None:
            return old
    return None


def _is_update(wish: PlacementRequest, live: Sequence[Replica]) -> bool:
    return any(each.assignment.release < wish.release for each in live)


def _is_allowed(view: ClusterView, wish: PlacementRequest, old: Assignment) -> bool:
    """A newer release that may have taken this one's room gives it back, whatever this one's manifest says."""
    newer = view.manifest_of(old.app, old.release) if old.release > wish.release else None
    return any(each is not None and each.rollout.in_place for each in (wish.manifest, newer))


def due_to_stop(view: ClusterView, replicas: Sequence[Replica]) -> list[Replica]:
    """Return the replicas whose successors are built and wait for their room."""
    reports = ((each.assignment, view.report(each.assignment)) for each in replicas if is_good(each))
    awaited = {new.replaces for new, report in reports if report is not None and report.awaits_room}
    return [each for each in replicas if each.assignment.replica_id in awaited]


def writers_to_stop(view: ClusterView, replicas: Sequence[Replica]) -> list[Replica]:
    """Return the outdated replicas beside one that is built, and waits to be the only writer of its folders."""
    reports = ((each.assignment, view.report(each.assignment)) for each in replicas if is_good(each))
    waiting = [new for new, report in reports if report is not None and report.awaits_room]
    earlier = ((each, each.assignment) for each in replicas)
    return [each for each, old in earlier if any(old.node == new.node and old.index < new.index for new in waiting)]


def notice(app: App, replaced: Sequence[str]) -> str:
    """Tell the user that these replicas were stopped before their successors started."""
    effect = "was briefly down" if app.replicas <= 1 else "briefly had one replica less"
    return (
        f"{', '.join(replaced)} {'was' if len(replaced) == 1 else 'were'} replaced in place, because no node had room "
        f"for another replica; {app.name} {effect}. Set rollout.max_unavailable=0 to refuse such updates"
    )
