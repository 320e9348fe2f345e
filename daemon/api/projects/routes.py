"""The API routes for compose projects. The code behind them is imported at the first request."""

from __future__ import annotations

from typing import Any

from daemon.api.operations import ARCHIVE, LazyHandler, Operation
from daemon.documents.projects import (
    FolderUpload,
    Project,
    ProjectLine,
    ProjectLogLine,
    ProjectPlan,
    ProjectRemoved,
    ProjectRollback,
    Projects,
)
from daemon.web.answers import LINES
from daemon.web.validation import schema

DEPLOY = schema(
    (),
    bundle="string",
    folder="string",
    folder_ids="string[]",
    identity="object",
    name="string",
    files="string[]",
    env_files="string[]",
    profiles="string[]",
    variables="object",
    paths="object",
    texts="object",
    binaries="object",
    folders="object",
    host_paths="object",
    uploads="object",
    images="object",
    without="string[]",
    prune="boolean",
    pull="boolean",
    no_page_check="boolean",
    detach_data="boolean",
)
"""The body of a plan and of a deploy. docs/guides/compose.md describes the fields."""

ROLLBACK = schema((), to="integer", keep_data="boolean")

PATH = "/v1/projects/{name}"


def _handler(module: str, name: str) -> LazyHandler:
    return LazyHandler(f"daemon.api.projects.{module}", name)


OPERATIONS: tuple[Operation[Any], ...] = (
    Operation(
        "GET", "/v1/projects", "read", "List compose projects", _handler("management", "list_projects"), Projects
    ),
    Operation(
        "POST",
        "/v1/projects",
        "deploy",
        "Deploy a compose project and stream the progress",
        _handler("deploys", "deploy_project"),
        ProjectLine,
        DEPLOY,
        LINES,
        adds_data=True,
    ),
    Operation(
        "POST",
        "/v1/projects/plan",
        "deploy",
        "Preview the deploy of a compose project",
        _handler("deploys", "plan_project"),
        ProjectPlan,
        DEPLOY,
    ),
    Operation(
        "POST",
        "/v1/projects/uploads",
        "deploy",
        "Upload a folder, as a tar archive, for a project's deploy to import",
        _handler("uploads", "take_upload"),
        FolderUpload,
        ARCHIVE,
        adds_data=True,
    ),
    Operation("GET", PATH, "read", "Show a compose project", _handler("management", "show_project"), Project),
    Operation(
        "GET",
        f"{PATH}/logs",
        "read",
        "Get the logs of all services of a project",
        _handler("management", "project_logs"),
        ProjectLogLine,
        None,
        LINES,
        query=schema((), lines="integer", follow="boolean"),
    ),
    *(
        Operation(
            "POST",
            f"{PATH}/{action}",
            "deploy",
            f"{action.capitalize()} all services of a project, and stream the progress",
            _handler("management", f"{action}_project"),
            ProjectLine,
            None,
            LINES,
        )
        for action in ("stop", "start", "restart")
    ),
    Operation(
        "GET",
        f"{PATH}/rollback",
        "deploy",
        "Preview the rollback of a project, and list its checkpoints",
        _handler("rollbacks", "preview_rollback"),
        ProjectRollback,
        query=ROLLBACK,
    ),
    Operation(
        "POST",
        f"{PATH}/rollback",
        "admin",
        "Return a project's releases and data to a checkpoint, and stream the progress",
        _handler("rollbacks", "roll_back_project"),
        ProjectLine,
        ROLLBACK,
        LINES,
    ),
    Operation(
        "GET",
        f"{PATH}/removal",
        "deploy",
        "Preview the removal of a project",
        _handler("management", "preview_removal"),
        ProjectRemoved,
    ),
    Operation(
        "DELETE",
        PATH,
        "deploy",
        "Remove all apps of a project, and keep their volumes",
        _handler("management", "remove_project"),
        ProjectRemoved,
    ),
)
