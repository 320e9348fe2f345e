"""The handlers that list and take checkpoints, and preview and start restores and clones."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.checkpoints.routes import CLONE, CONFIRM, RENAME, RESTORE
from daemon.api.deploy_jobs import JobProgress, caller_of
from daemon.api.operations import Call
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.clones import CloneRequest, plan_clone
from daemon.deploys.checkpoints.confirmations import confirm_secrets
from daemon.deploys.checkpoints.history import group_of
from daemon.deploys.checkpoints.pending import RestoreRequest
from daemon.deploys.checkpoints.plans import plan_restore
from daemon.deploys.checkpoints.renames import plan_rename
from daemon.deploys.checkpoints.views import history_document
from daemon.documents.checkpoints import AppHistory, ClonePlan
from daemon.documents.projects import ProjectLine, ProjectRollback
from daemon.web.answers import Lines
from mesh.errors import UsageError


async def _group(call: Call) -> str:
    await call.services.ledger.read_barrier(deadline=change_deadline(call.services))
    return group_of(call.services, call.path("name"))


def checkpoint_in_query(call: Call) -> int | None:
    number = call.request.query_params.get("to")
    if number is not None and not (number.isascii() and number.isdigit() and len(number) < 16):
        raise UsageError("parameter 'to' must be a checkpoint's number")
    return None if number is None else int(number)


async def list_history(call: Call) -> AppHistory:
    if call.services.ledger.leader is not None:  # a list needs no quorum
        await call.services.ledger.read_barrier(deadline=change_deadline(call.services))
    return history_document(call.services, group_of(call.services, call.path("name")))


async def take_checkpoint(call: Call) -> Lines[ProjectLine]:
    return JobProgress(call, await call.services.deploys.take_checkpoint(caller_of(call), await _group(call)))


async def preview_restore(call: Call) -> ProjectRollback:
    keep_data, keep_secrets = call.is_set("keep_data"), call.is_set("keep_secrets")
    request = RestoreRequest(await _group(call), checkpoint_in_query(call), keep_data, keep_secrets)
    return (await plan_restore(call.services, request)).document


async def restore(call: Call) -> Lines[ProjectLine]:
    wanted = await json_of(call, RESTORE)
    keep_data, keep_secrets = bool(wanted.get("keep_data")), bool(wanted.get("keep_secrets"))
    request = RestoreRequest(await _group(call), wanted.get("to"), keep_data, keep_secrets)
    return JobProgress(call, await call.services.deploys.restore(caller_of(call), request))


async def _clone_request(call: Call) -> CloneRequest:
    wanted = await json_of(call, CLONE)
    from_backup = bool(wanted.get("from_backup"))
    if from_backup and wanted.get("to") is None:
        raise UsageError("field 'from_backup' needs the field 'to'")
    group = call.path("name") if from_backup else await _group(call)
    return CloneRequest(group, wanted["name"], wanted.get("to"), wanted.get("keep_secrets") or (), from_backup)


async def preview_clone(call: Call) -> ClonePlan:
    return await plan_clone(call.services, await _clone_request(call))


async def clone(call: Call) -> Lines[ProjectLine]:
    return JobProgress(call, await call.services.deploys.clone(caller_of(call), await _clone_request(call)))


async def _whole_group(call: Call) -> str:
    if (group := await _group(call)) != call.path("name"):
        why, hint = f"it belongs to {group}", f"rename {group}, which renames all its apps"
        raise UsageError(f"cannot rename {call.path('name')} alone", why=why, hint=hint)
    return group


async def preview_rename(call: Call) -> ClonePlan:
    wanted = await json_of(call, RENAME)
    return await plan_rename(call.services, await _whole_group(call), wanted["name"])


async def rename(call: Call) -> Lines[ProjectLine]:
    wanted = await json_of(call, RENAME)
    return JobProgress(
        call, await call.services.deploys.rename(caller_of(call), await _whole_group(call), wanted["name"])
    )


async def confirm(call: Call) -> AppHistory:
    wanted, group = await json_of(call, CONFIRM), await _group(call)
    await confirm_secrets(call.services, group, wanted["secrets"])
    return history_document(call.services, group)
