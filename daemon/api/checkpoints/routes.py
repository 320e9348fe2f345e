"""Declares the routes. Each takes the name of an app or a project, which may have been removed."""

from __future__ import annotations

from functools import partial

from daemon.api.operations import LazyHandler, Operation
from daemon.documents.checkpoints import AppHistory, ClonePlan
from daemon.documents.projects import ProjectLine, ProjectRollback
from daemon.web.answers import LINES
from daemon.web.validation import schema

PATH = "/v1/apps/{name}"

RESTORE = schema(to="integer", keep_data="boolean", keep_secrets="boolean")
CLONE = schema(("name",), name="string", to="integer", keep_secrets="string[]")
CONFIRM = schema(("secrets",), secrets="string[]")

_handler = partial(LazyHandler, "daemon.api.checkpoints.handlers")

OPERATIONS = (
    Operation("GET", f"{PATH}/checkpoints", "read", "List an app's checkpoints", _handler("list_history"), AppHistory),
    Operation(
        "POST",
        f"{PATH}/checkpoints",
        "deploy",
        "Take a checkpoint of an app, and stream the progress",
        _handler("take_checkpoint"),
        ProjectLine,
        None,
        LINES,
        adds_data=True,
    ),
    Operation(
        "GET",
        f"{PATH}/restore",
        "deploy",
        "Preview the restore of an app",
        _handler("preview_restore"),
        ProjectRollback,
        query=RESTORE,
    ),
    Operation(
        "POST",
        f"{PATH}/restore",
        "admin",
        "Return an app's release, secrets and data to a checkpoint, and stream the progress",
        _handler("restore"),
        ProjectLine,
        RESTORE,
        LINES,
    ),
    Operation(
        "POST",
        f"{PATH}/clone/plan",
        "deploy",
        "Preview the clone of an app",
        _handler("preview_clone"),
        ClonePlan,
        CLONE,
    ),
    Operation(
        "POST",
        f"{PATH}/clone",
        "admin",
        "Copy an app with its data, and stream the progress",
        _handler("clone"),
        ProjectLine,
        CLONE,
        LINES,
        adds_data=True,
    ),
    Operation(
        "POST",
        f"{PATH}/confirmed-secrets",
        "admin",
        "Let a clone keep the original's values of secrets",
        _handler("confirm"),
        AppHistory,
        CONFIRM,
    ),
)
