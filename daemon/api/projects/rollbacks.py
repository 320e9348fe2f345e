"""The handlers that preview and start the rollback of a project."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.deploy_jobs import JobProgress, caller_of
from daemon.api.operations import Call
from daemon.api.projects.routes import ROLLBACK
from daemon.deploys.projects.rollback_plans import plan_rollback
from daemon.documents.projects import ProjectLine, ProjectRollback
from daemon.web.answers import Lines
from mesh.errors import UsageError


async def preview_rollback(call: Call) -> ProjectRollback:
    number = call.request.query_params.get("to")
    if number is not None and not (number.isascii() and number.isdigit() and len(number) < 16):
        raise UsageError("parameter 'to' must be a checkpoint's number")
    to, keep_data = None if number is None else int(number), call.is_set("keep_data")
    return (await plan_rollback(call.services, call.path("name"), to, keep_data=keep_data))[1]


async def roll_back_project(call: Call) -> Lines[ProjectLine]:
    wanted, deploys = await json_of(call, ROLLBACK), call.services.deploys
    to, keep_data = wanted.get("to"), bool(wanted.get("keep_data"))
    return JobProgress(
        call, await deploys.roll_back_project(caller_of(call), call.path("name"), to, keep_data=keep_data)
    )
