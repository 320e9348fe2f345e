"""The parts of `status` about replication, and about what the loss of each node would cost the apps with volumes."""

from __future__ import annotations

from collections.abc import Collection

from consensus.ledger.features.replica_sets import Keep
from consensus.ledger.features.volume_records import RetiredStore
from daemon.api.services import Services
from daemon.apps.volumes.warnings import (
    SET_ASIDE_NAMED,
    Loss,
    absence,
    current_view,
    wants_replication,
    why_not_replicated,
)
from daemon.base.advice import symptom
from daemon.documents.status import VolumeLoss
from mesh.names import NodeId
from scheduler.planning.model import ClusterView


def volume_losses(services: Services, live: Collection[NodeId]) -> tuple[list[VolumeLoss], set[NodeId]]:
    """Return the effects by node, and the nodes that an app with `replicate: true` cannot do without."""
    view = current_view(services)
    if sum(member.trusted for member in services.ledger.state.active_members().values()) < 2:
        return [], set()
    healths = services.volumes.healths(view)
    losses: dict[NodeId, VolumeLoss] = {}
    needed: set[NodeId] = set()
    for app, record in sorted(view.volumes.items()):
        health = healths.get(app)
        if health is not None:
            needed |= health.needed
        elif wants_replication(view, record):
            needed.add(record.node)
        if not record.volumes or record.node not in live:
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
        warnings += _unreplicated(view)
    kept = [each for each in services.ledger.state.volumes.retired if each.copy.keep is Keep.ALWAYS]
    warnings += [_kept_store(view, each) for each in kept[:SET_ASIDE_NAMED]]
    if len(kept) > SET_ASIDE_NAMED:
        warnings.append(f"more kept stores: {len(kept) - SET_ASIDE_NAMED}; see `freecloud volumes list`")
    return warnings


def _unreplicated(view: ClusterView) -> list[str]:
    """Name one volume of each app that wants replication in vain. An absent node has a warning of its own."""
    warnings = []
    for app, record in sorted(view.volumes.items()):
        reasons = ((each.name, why_not_replicated(view, record, each.name)) for each in record.volumes)
        found = [f"the volume {app}/{name} is not replicated: {why}" for name, why in reasons if why]
        if not absence(view, record.node):
            warnings += found[:1]
    return warnings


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
