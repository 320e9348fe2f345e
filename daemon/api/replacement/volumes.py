"""The part of a replacement that continues a lost node's volumes from their stores or their last snapshots."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from functools import partial

from consensus.ledger.features.replica_sets import Keep
from consensus.ledger.features.volume_records import (
    AbortOperation,
    AppVolumes,
    BeginOperation,
    OperationKind,
    Phase,
    Volume,
    VolumeChange,
    for_volumes,
)
from daemon.api.replacement.plan import Plan, Step, listed
from daemon.api.services import Services
from daemon.apps.volumes.requests import plan_recovery
from daemon.apps.volumes.warnings import absence, current_view, is_up, show_age
from daemon.base.clock import when
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.steps.volume_progress import Progress
from mesh.errors import ConflictError, FailedError, RefusedError
from mesh.names import NodeId
from scheduler.planning.model import ClusterView


async def add_volumes(services: Services, plan: Plan) -> None:
    view, node = current_view(services), plan.member.node_id
    for app, record in sorted(view.volumes.items()):
        if record.node == node:
            if record.replication is None or not await _add_stores(services, plan, app):
                _add_app(services, plan, view, record)
        elif record.operation is not None and record.operation.target == node:
            what = f"cancel the {record.operation.kind.noun} of the volumes of {app} to {plan.member.name}"
            why = f"{plan.member.name} is being replaced"
            plan.before_removal.append(Step(what, partial(cancel_operation, services, app, why)))
    kept = [each for each in services.ledger.state.volumes.leftovers if each.awaits_user and each.node == node]
    # A recovery sets aside the folders that it leaves. Those are covered by the loss that was accepted with it.
    for app in sorted({each.app for each in kept}):
        names = listed(sorted({f"{app}/{each.name}" for each in kept if each.app == app}))
        plan.lose(f"volumes:{app}", f"the set-aside folders of {names}, which may have writes that no snapshot has")
    stores = (each for each in services.ledger.state.volumes.retired if each.copy.node == node)
    for app in sorted({each.app for each in stores if each.copy.keep is Keep.ALWAYS}):
        plan.lose(f"volumes:{app}", f"the kept store of {app}, which may have writes that its volumes lack")
    for app, record in sorted(view.volumes.items()):
        has_store = record.replication is not None and record.replication.member_on(node) is not None
        if has_store and record.node != node and absence(view, record.node):
            plan.lose(f"volumes:{app}", f"the store of {app}, while {view.name_of(record.node)} is absent too")


async def _add_stores(services: Services, plan: Plan, app: str) -> bool:
    """Add a forced recovery from another node's store. Return False if the snapshots must serve instead."""
    from daemon.deploys.steps.store_recovery import plan_forced_recovery

    health, choice = await plan_forced_recovery(services, app)
    if choice.member is None:
        plan.afterwards.append(f"the volumes of {app} continue from their snapshots, because {choice.text}")
        return False
    if not choice.is_lossless:
        plan.lose(f"volumes:{app}:{choice.member.id}", choice.loss(app))
    _lose_unsaved(plan, health.record, health.record.plain, current_view(services).wall_ms)
    effect = ", which loses no synced write" if choice.is_lossless and not choice.has_plain else ""
    what = f"continue the volumes of {app} from {choice.text}{effect}"
    plan.before_removal.append(Step(what, partial(_recover_from_store, services, plan, app)))
    return True


async def _recover_from_store(services: Services, plan: Plan, app: str) -> str:
    from daemon.deploys.steps.store_recovery import force_primary, plan_forced_recovery

    record = services.ledger.state.volumes.apps.get(app)
    if record is None or record.node != plan.member.node_id:
        return ""  # it has failed over meanwhile
    health, choice = await plan_forced_recovery(services, app)
    if health.record.node != plan.member.node_id:
        return ""
    if choice.member is None or not (choice.is_lossless or f"volumes:{app}:{choice.member.id}" in plan.accept):
        what, why = f"cannot replace {plan.member.name}", f"the stores of {app} have changed"
        raise ConflictError(what, why=why, hint="repeat the command to see the new plan", code="member.plan-changed")
    await force_primary(services, health.record, choice.member)
    return f"recovered the volumes of {app} from {choice.text}"


def _lose_unsaved(plan: Plan, record: AppVolumes, volumes: Iterable[Volume], now_ms: int) -> None:
    app = record.app
    for volume in volumes:
        loss = f"all of the volume {app}/{volume.name}: it has no snapshot, and starts empty"
        if saved_ms := record.saved_ms(volume):
            age = show_age(now_ms - saved_ms)
            loss = f"writes to the volume {app}/{volume.name} after its last snapshot, of {when(saved_ms)} ({age} ago)"
        plan.lose(f"volumes:{app}", loss)


def _add_app(services: Services, plan: Plan, view: ClusterView, record: AppVolumes) -> None:
    app = record.app
    _lose_unsaved(plan, record, record.volumes, view.wall_ms)
    try:
        begin = plan_operation(view, record)
    except RefusedError as error:
        plan.afterwards.append(_left_for_successor(app, error))
        return
    what = f"recover the volumes of {app} on {view.name_of(begin.operation.target)}"
    plan.before_removal.append(Step(what, partial(_recover, services, plan, app)))


def _under_way(view: ClusterView, record: AppVolumes) -> BeginOperation | None:
    """Return the operation in progress, if it can finish without the volumes' node."""
    operation = record.operation
    if operation is None or not is_up(view, operation.target):
        return None
    is_independent = operation.kind is OperationKind.RECOVER or operation.phase is Phase.FINISHING
    return BeginOperation(record.app, record.epoch, operation) if is_independent else None


def plan_operation(view: ClusterView, record: AppVolumes) -> BeginOperation:
    """Return the operation that takes volumes off their lost node. Raises RefusedError if no node can take them."""
    if (begun := _under_way(view, record)) is not None:
        return begun
    idle = replace(view, volumes={**view.volumes, record.app: replace(record, operation=None)})
    return plan_recovery(idle, record.app, None, force=True)


def _left_for_successor(app: str, error: RefusedError) -> str:
    then = "they are recovered as soon as the new machine can"
    return f"{app} stays down for now, because no other node can take its volumes ({error.why}); {then}"


async def propose_change(services: Services, change: VolumeChange) -> None:
    deadline = change_deadline(services)
    committed = await services.ledger.propose(for_volumes(change), deadline=deadline)
    await services.ledger.wait_index(committed.index, deadline=deadline)


async def cancel_operation(services: Services, app: str, why: str) -> str:
    record = services.ledger.state.volumes.apps.get(app)
    if record is None or record.operation is None:
        return ""
    await propose_change(services, AbortOperation(app, record.operation.id, why))
    return f"cancelled the {record.operation.kind.noun} of the volumes of {app}"


async def recover_volumes(services: Services, app: str, lost: NodeId) -> str:
    """Recover an app's volumes, or follow the recovery that a failover or an interrupted command has begun.

    The app is not waited for, because it may need PostgreSQL, which may need a later step.

    Raises:
        RefusedError: No node can take them.
        FailedError: The recovery has failed.
    """
    view = current_view(services)
    if (record := view.volumes.get(app)) is None or record.node != lost:
        return ""
    begin = plan_operation(view, record)
    if begin.operation != record.operation:
        await cancel_operation(services, app, f"{view.name_of(lost)} is lost")
        await propose_change(services, begin)
    operation = begin.operation
    await Progress(services, app, operation.kind.value, operation.names, operation.target).until_done(begin)
    return f"recovered the volumes of {app} on {view.name_of(operation.target)}"


async def _recover(services: Services, plan: Plan, app: str) -> str:
    member = plan.member
    try:
        return await recover_volumes(services, app, member.node_id)
    except RefusedError as error:
        if error.stable_code != "volume.no-node":
            raise
        plan.afterwards.append(_left_for_successor(app, error))  # the volumes before these have taken the room
    except FailedError as error:
        if not plan.is_removed:
            error.hint = (
                f"{member.name} was not removed; solve that and repeat the command, or to go on without these volumes, "
                f"first run `freecloud nodes remove {member.name} --force {member.node_id}`"
            )
            raise
        plan.afterwards.append(f"{error.what}: {error.why}; see `freecloud volumes list {app}`")
    return ""
