"""The handlers that preview and start the rollback of a project."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.checkpoints.handlers import checkpoint_in_query
from daemon.api.deploy_jobs import JobProgress, caller_of
from daemon.api.operations import Call
from daemon.api.projects.routes import ROLLBACK
from daemon.deploys.checkpoints.pending import RestoreRequest
from daemon.deploys.checkpoints.plans import plan_restore
from daemon.documents.projects import ProjectLine, ProjectRollback
from daemon.web.answers import Lines


async def preview_rollback(call: Call) -> ProjectRollback:
    request = _request(call, checkpoint_in_query(call), call.is_set("keep_data"))
    return (await plan_restore(call.services, request)).document


async def roll_back_project(call: Call) -> Lines[ProjectLine]:
    wanted = await json_of(call, ROLLBACK)
    request = _request(call, wanted.get("to"), bool(wanted.get("keep_data")))
    return JobProgress(call, await call.services.deploys.restore(caller_of(call), request))


def _request(call: Call, to: int | None, keep_data: bool) -> RestoreRequest:
    return RestoreRequest(call.path("name"), to, keep_data, keep_secrets=True, is_rollback=True)
