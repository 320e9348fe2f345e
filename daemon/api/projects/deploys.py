"""The handlers that plan and start the deploy of a compose project."""

from __future__ import annotations

from enum import Enum
from typing import Any

from daemon.api.body import json_of
from daemon.api.deploy_jobs import JobProgress, caller_of
from daemon.api.operations import Call
from daemon.api.projects.routes import DEPLOY
from daemon.apps.compose.plan import FolderUse
from daemon.apps.compose.sources import PathKind
from daemon.apps.projects.origin import Identity, read_identity, read_ids
from daemon.deploys.projects.plans import plan_deploy
from daemon.deploys.projects.requests import ProjectDeployment
from daemon.documents.projects import ProjectLine, ProjectPlan
from daemon.web.answers import Lines
from daemon.web.validation import decode_base64, strings_of
from mesh.errors import UsageError


async def deploy_project(call: Call) -> Lines[ProjectLine]:
    wanted = await json_of(call, DEPLOY)
    return JobProgress(call, await call.services.deploys.deploy_project(caller_of(call, wanted), _read(wanted)))


async def plan_project(call: Call) -> ProjectPlan:
    return await plan_deploy(call.services, call.principal, _read(await json_of(call, DEPLOY)))


def _read(wanted: dict[str, Any]) -> ProjectDeployment:
    contents = {path: text.encode() for path, text in strings_of(wanted, "texts").items()}
    contents |= {path: decode_base64(text, "binaries") for path, text in strings_of(wanted, "binaries").items()}
    identity, ids = read_identity(wanted), read_ids(wanted.get("folder_ids") or [], "folder_ids")
    if identity is None and ids:
        identity = Identity(ids=ids)
    return ProjectDeployment(
        folder=wanted.get("folder") or "",
        name=wanted.get("name") or "",
        bundle=wanted.get("bundle"),
        paths=_choices(wanted, "paths", PathKind),
        contents=contents,
        files=wanted.get("files") or (),
        env_files=wanted.get("env_files") or (),
        profiles=wanted.get("profiles") or (),
        variables=strings_of(wanted, "variables"),
        folders=_choices(wanted, "folders", FolderUse),
        host_paths=strings_of(wanted, "host_paths"),
        uploads=strings_of(wanted, "uploads"),
        images={service: digests.split(",") for service, digests in strings_of(wanted, "images").items()},
        prune=bool(wanted.get("prune")),
        pull=bool(wanted.get("pull")),
        may_detach=bool(wanted.get("detach_data")),
        identity=identity,
        without=wanted.get("without") or (),
        checks_pages=not wanted.get("no_page_check"),
    )


def _choices[E: Enum](wanted: dict[str, Any], name: str, kind: type[E]) -> dict[str, E]:
    try:
        return {path: kind(word) for path, word in strings_of(wanted, name).items()}
    except ValueError as error:
        words = ", ".join(each.value for each in kind)
        raise UsageError(f"field {name!r} has an invalid value", why=f"valid values: {words}") from error
