"""The parts of the volume routes that concern the stores of replicated volumes. It is loaded only with one."""

from __future__ import annotations

from functools import partial

from consensus.ledger.features.replica_sets import Member
from daemon.api.services import Services
from daemon.apps.volumes.stores.choice import Choice
from daemon.apps.volumes.stores.health import Health
from daemon.apps.volumes.warnings import loss_of
from daemon.base.clock import wall_ms
from daemon.deploys.steps.store_recovery import force_primary, plan_forced_recovery
from daemon.deploys.steps.volume_progress import Progress
from daemon.documents.volumes import CopyState, VolumeCopy, VolumeProgress, VolumeReplication
from daemon.web.answers import Lines
from mesh.errors import RefusedError
from mesh.names import NodeId
from scheduler.replication.model import State
from scheduler.volumes.store.log_file import RING_BYTES


def replication_document(health: Health) -> VolumeReplication:
    used_bytes = sum(each.used_bytes for each in health.record.volumes if each.is_replicated)
    return {
        "summary": health.guarantee(),
        "can_fail_over": not health.why_no_failover(),
        "copies": [_copy_document(health, each) for each in health.group.members],
        "disk_bytes": len(health.group.members) * (used_bytes + RING_BYTES),
    }


def _copy_document(health: Health, member: Member) -> VolumeCopy:
    document: VolumeCopy = {
        "node": health.name(member),
        "role": "joiner" if member == health.group.joiner else "standby",
        "state": _copy_state(health, member),
        "problem": health.report(member).problem or ("it is damaged" if health.is_damaged(member) else ""),
        "lag_frames": health.lag_frames(member),
        "round_trip_ms": health.round_trip_ms(member),
    }
    if member == health.group.primary:
        document["role"], document["round_trip_ms"] = "primary", None
    return document


def _copy_state(health: Health, member: Member) -> CopyState:
    report, is_primary = health.report(member), member == health.group.primary
    if not health.answers(member):
        return "unreachable"
    if report.state is State.BROKEN or health.is_damaged(member) or (report.problem and not health.is_up(member)):
        return "failed"
    if is_primary and health.group.is_held:
        return "handing-over"
    if report.is_incomplete or report.state is State.COPYING:
        return "copying"
    if not health.is_up(member):
        return "starting"
    if is_primary:
        return "serving" if health.commits else "waiting"
    return "streaming" if health.streams(member) else "waiting"


async def plan_recovery(services: Services, app: str, node: NodeId | None, *, force: bool) -> tuple[Health, Choice]:
    """Choose the store for `volumes recover`.

    Raises:
        RefusedError: The volumes need no recovery, or the named node has no store although another has.
    """
    health, choice = await plan_forced_recovery(services, app, node)
    what, primary = f"cannot recover the volumes of {app}", health.group.primary
    has_failed = health.report(primary).state is State.BROKEN or health.report(primary).has_failed
    if not force and primary.node not in health.absences and not has_failed:
        state = "is up" if health.answers(primary) else "may only be restarting"
        hint = f"`freecloud volumes move {app}` loses nothing; to recover anyway, add --force"
        raise RefusedError(what, why=f"their node {health.name(primary)} {state}", hint=hint, code="volume.node-up")
    if not force and not health.why_no_failover():
        why, hint = "a standby is about to take over without loss", "wait for it; to recover anyway, add --force"
        raise RefusedError(what, why=why, hint=hint, code="volume.busy")
    if choice.member is None and node is not None:
        _, elsewhere = await plan_forced_recovery(services, app)
        if elsewhere.member is not None:
            why = f"{health.hosts[node].name} has no usable store, and {elsewhere.text} is usable"
            hint = "leave out --to, and move the volumes afterwards; to use the last snapshot, add --from-snapshot"
            raise RefusedError(what, why=why, hint=hint, code="volume.no-node")
    return health, choice


async def recover(services: Services, health: Health, choice: Choice, *, is_dry_run: bool) -> Lines[VolumeProgress]:
    assert choice.member is not None, "the caller uses the snapshots otherwise"
    record = health.record
    progress = Progress(services, record.app, "recover", (each.name for each in record.volumes), choice.member.node)
    if choice.member.node != record.node:
        progress.line["warnings"] += [loss_of(record, volume, wall_ms()) for volume in record.plain]
    if is_dry_run:
        progress.line["warnings"].append(choice.loss(record.app))
        text = f"would recover the volumes of {record.app} from {choice.text}"
        return Lines(lambda emit: emit({**progress.line, "phase": "done", "text": text}))
    await force_primary(services, record, choice.member)
    if not choice.is_lossless:
        progress.line["warnings"].append(choice.loss(record.app))
    return progress.stream(partial(progress.follow_forced_recovery, choice.member.node))
