"""The parts of `status` about replication, and about what the loss of each node would cost the apps with volumes."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from consensus.ledger.features.replica_sets import Keep
from consensus.ledger.features.volume_records import AppVolumes, RetiredStore
from daemon.api.services import Services
from daemon.apps.volumes.warnings import (
    SET_ASIDE_NAMED,
    Loss,
    absence,
    current_view,
    requires_replication,
    why_not_replicated,
)
from daemon.base.advice import symptom
from daemon.documents.status import VolumeLoss
from mesh.names import NodeId
from scheduler.planning.model import ClusterView
from scheduler.planning.sharing import users_of

HINTS_MAX = 3


def volume_losses(services: Services, live: Collection[NodeId]) -> tuple[list[VolumeLoss], set[NodeId]]:
    """Return the effects by node, and the nodes that an app with volumes cannot do without."""
    view = current_view(services)
    if sum(member.trusted for member in services.ledger.state.active_members().values()) < 2:
        return [], set()
    healths = services.volumes.healths(view)
    losses: dict[NodeId, VolumeLoss] = {}
    needed: set[NodeId] = set()
    for app, record in sorted(view.volumes.items()):
        if not record.volumes or not users_of(view, app):
            continue
        health = healths.get(app)
        needed |= {record.node} if health is None else health.needed
        if record.node not in live:
            continue
        empty: VolumeLoss = {"node": view.name_of(record.node), "fail_over": [], "need_recovery": [], "lose_writes": []}
        loss = losses.setdefault(record.node, empty)
        lists = {
            Loss.FAILOVER: loss["fail_over"],
            Loss.RECOVERY: loss["need_recovery"],
            Loss.WRITES: loss["lose_writes"],
        }
        lists[Loss.WRITES if health is None else health.loss].append(app)
    return sorted(losses.values(), key=lambda each: each["node"]), needed.intersection(live)


def replication_warnings(services: Services) -> list[str]:
    view, warnings = current_view(services), list[str]()
    for health in services.volumes.healths(view).values():
        warnings += [each.for_status() for each in health.problems()]
        warnings += filter(None, [health.slow_link()])
    if sum(member.is_always_on for member in services.ledger.state.active_members().values()) > 1:
        for app, name, why in _unreplicated(view):
            if _is_fault(view, view.volumes[app]):
                warnings.append(f"the volume {app}/{name} is not replicated: {why}")
    kept = [each for each in services.ledger.state.volumes.retired if each.copy.keep is Keep.ALWAYS]
    warnings += [_kept_store(view, each) for each in kept[:SET_ASIDE_NAMED]]
    if len(kept) > SET_ASIDE_NAMED:
        warnings.append(f"more kept stores: {len(kept) - SET_ASIDE_NAMED}; see `freecloud volumes list`")
    return warnings


def replication_hints(services: Services) -> list[str]:
    """Say why apps lack the replication or the failover that they would have by default on other machines."""
    view, apps_by_cause = current_view(services), dict[tuple[str, str], list[str]]()
    for app, _, why in _unreplicated(view):
        if not _is_fault(view, view.volumes[app]):
            apps_by_cause.setdefault(("are not replicated", why), []).append(app)
    for app, health in services.volumes.healths(view).items():
        if not health.is_required and (why := health.why_no_successor()):
            apps_by_cause.setdefault(("cannot fail over", why), []).append(app)
    hints = [f"the volumes of {', '.join(apps)} {effect}: {why}" for (effect, why), apps in apps_by_cause.items()]
    return hints[:HINTS_MAX]


def _unreplicated(view: ClusterView) -> Iterator[tuple[str, str, str]]:
    """Yield one volume of each app that wants replication in vain, with the cause. An absent node has a warning."""
    for app, record in sorted(view.volumes.items()):
        if absence(view, record.node):
            continue
        for volume in record.volumes:
            if why := why_not_replicated(view, record, volume.name):
                yield app, volume.name, why
                break


def _is_fault(view: ClusterView, record: AppVolumes) -> bool:
    from scheduler.planning.replication_texts import needs_owner

    return requires_replication(view, record) or needs_owner(view, record)


def _kept_store(view: ClusterView, store: RetiredStore) -> str:
    node, target = view.name_of(store.copy.node), f"{store.app} --set-aside {store.copy.id}"
    summary = f"{node} keeps a former store of {store.app}, which may have writes that its volumes lack"
    if absence(view, store.copy.node):
        hint = f"it can be saved once {node} is back; if that will not return, run `freecloud nodes replace {node}`"
        return symptom(f"{summary}; {hint}", summary, [node])
    return (
        f"{summary}; save it with `freecloud volumes export {target}`, and delete it with "
        f"`freecloud volumes rm {target}`"
    )
