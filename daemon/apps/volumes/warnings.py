"""Finds what is wrong with volumes, for `status`, alerts, drains and deploys."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from enum import Enum

import trio

from consensus.ledger.features.volume_records import AppVolumes, Leftover, OperationKind, Volume
from consensus.ledger.records import MemberStatus
from consensus.ledger.voters import is_stopping
from daemon.apps.volumes.mounts import borrowers_of, running_users
from daemon.base.advice import symptom
from daemon.base.clock import wall_ms, when
from daemon.base.sizes import format_size
from daemon.cluster.core import NodeCore
from gossip.members import MemberState
from mesh.dataclass import dataclass
from mesh.names import NodeId
from mesh.sizes import manifest_size
from scheduler.manifest.manifest import Manifest, VolumeSpec
from scheduler.planning.cluster_view import look
from scheduler.planning.filters import PlacementRequest, constraints, containers, empty_room
from scheduler.planning.model import ClusterView, asks_for_replication, serving_release
from scheduler.planning.placement import Unplaced, landscape_of
from scheduler.planning.volumes import RETRY_MS, choose_target, leaves_by_promotion, used_bytes

NODE_DOWN, PROBLEM, FULL, DRAIN_STUCK = "volume-down", "volume-problem", "volume-full", "volume-stuck"
NO_STANDBY, WRITES_WAIT, STORE = "volume-standby", "volume-writes", "volume-store"
"""Alert codes."""

SET_ASIDE_NAMED = 3


class Loss(Enum):
    """The effect on an app of losing the node of its volumes."""

    FAILOVER = "failover"  # it continues by itself, with every synced write
    RECOVERY = "recovery"  # it waits for the owner, and then has every synced write
    WRITES = "writes"  # it may lose synced writes


@dataclass(frozen=True, slots=True)
class VolumeWarning:
    code: str
    subject: str
    summary: str
    hint: str
    is_critical: bool = False
    absent_node: str = ""  # the name of the node whose absence is the cause

    def __str__(self) -> str:
        return f"{self.summary}; {self.hint}"

    def for_status(self) -> str:
        return symptom(str(self), self.summary, [self.absent_node], (self.code, self.subject))


def current_view(core: NodeCore) -> ClusterView:
    """Return the cluster as this node sees it now."""
    view, pair = look(trio.current_time(), core.ledger.state, core.views.view()), core.ledger.pair
    return replace(view, wall_ms=wall_ms(), main_node=pair.main if pair else None)


def is_up(view: ClusterView, node: NodeId) -> bool:
    is_removed = view.members[node].status is MemberStatus.REMOVED
    return not is_removed and view.facts(node).state in (MemberState.ALIVE, MemberState.SUSPECT)


def absence(view: ClusterView, node: NodeId) -> str:
    """Describe a node that is known to be gone. Return "" if it is up, is restarting or was not heard of yet."""
    member, state = view.members[node], view.facts(node).state
    if member.status is MemberStatus.REMOVED:
        return "was removed"
    if is_up(view, node):
        return ""
    if is_stopping(member) or state is MemberState.LEFT:
        return "is stopped"
    return "is down" if state is MemberState.DOWN or node in view.outs else ""


def specs_of(view: ClusterView, app: str) -> dict[str, VolumeSpec]:
    """Return the volumes that an app's current release names, and those of a release that still serves."""
    known = view.apps.get(app)
    manifests = () if known is None else (view.manifest_of(app, n) for n in (serving_release(known), known.current))
    return {spec.name: spec for manifest in manifests if manifest is not None for spec in manifest.volumes}


def requires_replication(view: ClusterView, record: AppVolumes) -> bool:
    """Check whether a volume states `replicate: true`. Only then is a mesh that cannot provide it a fault."""
    return any(spec.replicate for spec in specs_of(view, record.app).values())


def why_not_replicated(view: ClusterView, record: AppVolumes, name: str) -> str:
    """Say why a volume that wants replication is a plain folder; "" for any other volume."""
    spec, volume = specs_of(view, record.app).get(name), record.volume(name)
    if spec is None or volume is None or volume.is_replicated:
        return ""
    if not asks_for_replication([spec], view.members.values()):
        return ""
    from scheduler.planning.conversion import why_plain

    return why_plain(view, record, name) or "its conversion has not finished"


def loss_of(record: AppVolumes, volume: Volume, now_ms: int) -> str:
    """Say what a recovery of one volume would lose."""
    if not (saved_ms := record.saved_ms(volume)):
        return f"{record.app}/{volume.name} has no snapshot, so a recovery starts it empty"
    return (
        f"the last snapshot of {record.app}/{volume.name} is {show_age(now_ms - saved_ms)} old, so a recovery loses "
        f"the writes after {when(saved_ms)}"
    )


def worst_loss(record: AppVolumes, now_ms: int) -> str:
    return loss_of(record, min(record.volumes, key=record.saved_ms), now_ms)


def show_age(age_ms: int) -> str:
    seconds = max(age_ms, 0) // 1000
    size, unit = next((each for each in ((86_400, "d"), (3600, "h"), (60, "m")) if seconds >= 2 * each[0]), (1, "s"))
    return f"{seconds // size}{unit}"


def volume_warnings(view: ClusterView) -> Iterator[VolumeWarning]:
    """Yield the problems that deserve an alert. The view must have the wall clock."""
    for app, record in sorted(view.volumes.items()):
        if not record.volumes:
            continue
        node, specs = view.name_of(record.node), specs_of(view, app)
        if gone := absence(view, record.node):
            if record.replication is None:  # `stores.health` knows more about the others
                yield _node_down(view, record, gone, is_needed=bool(running_users(view, app)))
            continue
        if record.problem:
            summary = f"the volumes of {app} on {node} have a problem: {record.problem}"
            yield VolumeWarning(PROBLEM, app, summary, f"see `freecloud volumes list {app}`")
        for volume in record.volumes:
            if (spec := specs.get(volume.name)) and volume.used_bytes > spec.size_bytes:
                name, used = f"{app}/{volume.name}", format_size(volume.used_bytes)
                summary = f"the volume {name} holds {used}, more than its size of {manifest_size(spec.size_bytes)}"
                yield VolumeWarning(FULL, name, summary, "delete some of its files, or raise `size` in app.yaml")
        if why := drain_obstacle(view, record):
            summary = f"the volumes of {app} cannot leave {node}, which is draining: {why}"
            hint = f"add a node that can take them, or run `freecloud nodes drain {node} --off`"
            yield VolumeWarning(DRAIN_STUCK, app, summary, hint)


def _node_down(view: ClusterView, record: AppVolumes, gone: str, *, is_needed: bool) -> VolumeWarning:
    app, node = record.app, view.name_of(record.node)
    summary = f"the volumes of {app} are on {node}, which {gone}; {worst_loss(record, view.wall_ms)}"
    recover = f"run `freecloud volumes recover {app}`"
    if record.operation is not None and record.operation.kind is OperationKind.RECOVER:
        hint = f"they are being recovered on {view.name_of(record.operation.target)}"
        return VolumeWarning(NODE_DOWN, app, summary, hint, is_needed)
    if view.members[record.node].status is MemberStatus.REMOVED:
        return VolumeWarning(NODE_DOWN, app, summary, f"{recover} to continue on another node", is_needed)
    replace_it = f"if it will not return, run `freecloud nodes replace {node}`"
    hint = f"start {node}, or {replace_it}; to continue only this app on another node, {recover}"
    return VolumeWarning(NODE_DOWN, app, summary, hint, is_needed, node)


def drain_obstacle(view: ClusterView, record: AppVolumes) -> str:
    """Say why an app's volumes are not leaving their draining node; "" if they are, or if it is not draining."""
    member, operation = view.members[record.node], record.operation
    if member.status is not MemberStatus.DRAINING or is_stopping(member):
        return ""
    if gone := absence(view, record.node):
        return f"{member.name} {gone}; start it, or run `freecloud volumes recover {record.app}`"
    if operation is None and not leaves_by_promotion(view, record):
        answer = choose_target(view, landscape_of(view), record.app, used_bytes(record))
        if isinstance(answer, Unplaced):
            return str(answer)
    elif operation is None:
        from scheduler.planning.standbys import hand_over_obstacle

        if why := hand_over_obstacle(view, record):
            return why
    last = next((each for each in reversed(view.volume_outcomes) if each.app == record.app), None)
    retried_ms = view.wall_ms if operation is None else operation.started_ms
    if last is not None and last.error and retried_ms - last.ended_ms < 2 * RETRY_MS:
        return f"the last {last.operation.kind.noun} failed: {last.error}"
    return ""


def status_warnings(core: NodeCore) -> list[str]:
    view, kept = current_view(core), [each for each in core.ledger.state.volumes.leftovers if each.awaits_user]
    warnings = [each.for_status() for each in volume_warnings(view)]
    warnings += [_set_aside(view, each) for each in kept[:SET_ASIDE_NAMED]]
    if len(kept) > SET_ASIDE_NAMED:
        warnings.append(f"more set-aside folders: {len(kept) - SET_ASIDE_NAMED}; see `freecloud volumes list`")
    return warnings


def _set_aside(view: ClusterView, leftover: Leftover) -> str:
    target = f"{leftover.app}/{leftover.name} --set-aside {leftover.folder}"
    node, volume = view.name_of(leftover.node), f"{leftover.app}/{leftover.name}"
    summary = f"{node} keeps a former folder of the volume {volume}, which may have writes that no snapshot has"
    if absence(view, leftover.node):
        hint = f"it can be saved once {node} is back; if that will not return, run `freecloud nodes replace {node}`"
        return symptom(f"{summary}; {hint}", summary, [node])
    return (
        f"{summary}; save it with `freecloud volumes export {target}`, and delete it with "
        f"`freecloud volumes rm {target}`"
    )


def release_notices(view: ClusterView, manifest: Manifest) -> list[str]:
    """Say what a new release of an app does to its existing volumes."""
    return [*_unused_notices(view, manifest), *_constraint_notices(view, manifest)]


def _unused_notices(view: ClusterView, manifest: Manifest) -> list[str]:
    app, record = manifest.name, view.volumes.get(manifest.name)
    if record is None:
        return []
    named, before, notices = [spec.name for spec in manifest.volumes], specs_of(view, app), []
    new, used = (
        [name for name in named if record.volume(name) is None],
        {*named}.union(*borrowers_of(view, app).values()),
    )
    successors = {source.name: spec.name for spec in manifest.volumes if spec.name in new for source in spec.sources}
    for old in (volume.name for volume in record.volumes if volume.name not in used):
        if old in successors:
            notices.append(f"the new volume {successors[old]} starts with the files of the volume {old}")
        elif new and (old in before or app not in view.apps):
            notices.append(
                f"the volume {old} is no longer used, and the new volume {new[0]} does not get its data; to rename it, "
                f"run `freecloud volumes export {app}/{old} -o - | freecloud volumes import {app}/{new[0]} -`"
            )
        elif old in before:
            notices.append(
                f"the volume {old} is no longer used, but its data is kept; name it in `volumes` again, or delete it "
                f"with `freecloud volumes rm {app}/{old}`"
            )
    return notices


def _constraint_notices(view: ClusterView, manifest: Manifest) -> list[str]:
    if (record := view.volumes.get(manifest.volume_app)) is None:
        return []
    member = view.members[record.node]
    room, wish = empty_room(view, member), PlacementRequest(manifest.name, 0, "", manifest)
    why, cure = constraints(room, wish), "label that node with `freecloud nodes label`, or "
    if not why and room.facts.record is not None:
        why, cure = containers(room, wish), ""
    start = f"this release cannot start, because the volumes are on {member.name}, which {why}"
    return [f"{start}; {cure}run `freecloud volumes move {record.app} NODE`"] if why else []
