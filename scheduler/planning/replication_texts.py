"""Says whether an app's volumes are replicated and can fail over, for `apps why` and for deploys. No I/O."""

from __future__ import annotations

from consensus.ledger.features.volume_records import AppVolumes, OperationKind, Replication
from mesh.names import NodeId
from scheduler.planning import conversion, sharing, standbys
from scheduler.planning.model import ClusterView
from scheduler.planning.placement import ClusterAllocation, Unplaced, landscape_of


def summary(view: ClusterView, record: AppVolumes) -> tuple[list[str], list[str]]:
    """Return the notices and the warnings with which a deploy ends."""
    notices, warnings = list[str](), list[str]()
    manifest = sharing.serving_manifest(view, record.app)
    is_required = manifest is not None and any(spec.replicate for spec in manifest.volumes)
    shortfalls = warnings if is_required else notices
    kind, stored = conversion.due_kind(view, record), _stored_names(record)
    if kind is not None:
        why = conversion.why_not_begun(view, record)
        if why and kind is OperationKind.CONVERT:
            lines = warnings if needs_owner(view, record) else shortfalls
            lines.append(f"the volumes of {record.app} are not replicated, because {why}")
        elif why:
            warnings.append(f"the change of `replicate` has not taken effect, because {why}")
        elif kind is OperationKind.CONVERT:
            notices.append(f"the volumes of {record.app} are replicated after a snapshot and one short restart")
        else:
            notices.append("the change of `replicate` takes effect after a snapshot and one short restart")
    elif (replication := record.replication) is not None:
        places = ", ".join(view.name_of(each.node) for each in replication.chain)
        if replication.replicas:
            notices.append(f"replicated on {places}: {stored}")
        elif replication.joiner is None and (why := _why_no_holder(view, landscape_of(view), record)):
            shortfalls.append(f"{stored} has no standby: {why}")
        else:
            notices.append(f"replicated once the first standby has its copy: {stored}")
        if why := standbys.failover_obstacle(view, record):
            shortfalls.append(f"{record.app} does not fail over by itself, because {why}")
    is_installed = manifest is not None and manifest.installation is not None  # an install ends with its own lines
    if not is_installed and (loss := _loss(view, record)):
        notices.append(loss)
    return notices, warnings


def needs_owner(view: ClusterView, record: AppVolumes) -> bool:
    """Check whether the mesh could replicate the volumes, but that has failed or awaits the owner's consent."""
    return not conversion.mesh_obstacle(view, record) and bool(conversion.why_not_begun(view, record))


def _loss(view: ClusterView, record: AppVolumes) -> str:
    """Say what the loss of the volumes' node would cost once the standbys exist; "" before a conversion."""
    if conversion.due_kind(view, record) is not None and not conversion.why_not_begun(view, record):
        return ""
    without, placement = f"without {view.name_of(record.node)}, {record.app}", standbys.placement_of(view, record)
    nodes = set[NodeId]()
    if record.replication is not None and record.is_fully_replicated:
        nodes = {each.node for each in record.replication.replicas} or set(placement.holders - {record.node})
    if not nodes:
        return f"{without} would stop, and may lose recent writes"
    if nodes.isdisjoint(placement.runners):
        return f"{without} would stop, because no node with a standby can run it"
    if placement.may_fail_over and record.node != view.main_node:
        return f"{without} would fail over, and keep every synced write"
    return f"{without} would wait for a recovery, and keep every synced write"


def explain(view: ClusterView, record: AppVolumes) -> list[str]:
    """Return a line for each member, and for what keeps the app from failing over."""
    if (replication := record.replication) is None:
        is_converting = record.operation is not None and record.operation.kind is OperationKind.CONVERT
        return [f"volumes: being converted for replication on {view.name_of(record.node)}"] if is_converting else []
    landscape, stored = landscape_of(view), _stored_names(record)
    lines = [f"volumes: {stored} replicated; {_primary_state(view, record, replication)}"]
    for member in replication.members[1:]:
        name, room = view.name_of(member.node), landscape.room(member.node)
        if member == replication.joiner:
            lines.append(f"standby on {name}: catching up")
        elif room is not None and (why := standbys.runner_refusal(view, room, record)):
            lines.append(f"standby on {name}: could not run the app now, because {name} {why}")
        elif why := standbys.build_status(view, record, member.node):
            lines.append(f"standby on {name}: {name} {why}")
        else:
            lines.append(f"standby on {name}: ready")
    if len(replication.members) == 1 and (why := _why_no_holder(view, landscape, record)):
        lines.append(f"no standby: {why}")
    if why := standbys.failover_obstacle(view, record):
        lines.append(f"no automatic failover, because {why}")
    return lines


def _primary_state(view: ClusterView, record: AppVolumes, replication: Replication) -> str:
    name = view.name_of(record.node)
    if replication.is_cut_off:
        return f"a standby is taking over from {name} ({replication.reason})"
    if successor := next((each for each in replication.replicas if each.id == replication.successor), None):
        return f"{name} is handing over to {view.name_of(successor.node)} ({replication.reason})"
    if replication.move is not None:
        return f"the primary is on {name}, and moves to {view.name_of(replication.move.target)}"
    if replication.is_alone:
        return f"the primary on {name} runs alone, so no standby can take over"
    if not replication.in_sync:
        return f"the primary on {name} has not confirmed its standbys yet"
    return f"the primary is on {name}"


def _why_no_holder(view: ClusterView, landscape: ClusterAllocation, record: AppVolumes) -> str:
    users = sharing.users_of(view, record.app)
    others = [room for room in landscape.rooms() if room.member.trusted and room.member.node_id != record.node]
    refusals = tuple((room.member.name, standbys.holder_refusal(room, record, users)) for room in others)
    if not refusals:
        return "the mesh has no other trusted node"
    return str(Unplaced(refusals)) if all(why for _, why in refusals) else ""


def _stored_names(record: AppVolumes) -> str:
    return ", ".join(f"{record.app}/{each.name}" for each in record.volumes if each.is_replicated)
