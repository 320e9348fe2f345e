"""Declares the routes. Each takes the name of an app or a project, which may have been removed."""

from __future__ import annotations

from functools import partial

from daemon.api.operations import ARCHIVE, LazyHandler, Operation
from daemon.documents.checkpoints import AppHistory, AppImport, ClonePlan
from daemon.documents.projects import ProjectLine, ProjectRollback
from daemon.web.answers import LINES
from daemon.web.validation import schema

PATH = "/v1/apps/{name}"
IMPORTS = "/v1/backup/apps/{name}"

RESTORE = schema(to="integer", keep_data="boolean", keep_secrets="boolean")
CLONE = schema(("name",), name="string", to="integer", keep_secrets="string[]", from_backup="boolean")
RENAME = schema(("name",), name="string")
CONFIRM = schema(("secrets",), secrets="string[]")

_handler = partial(LazyHandler, "daemon.api.checkpoints.handlers")
_imports = partial(LazyHandler, "daemon.api.checkpoints.imports")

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
        f"{PATH}/rename/plan",
        "deploy",
        "Preview the rename of an app",
        _handler("preview_rename"),
        ClonePlan,
        RENAME,
    ),
    Operation(
        "POST",
        f"{PATH}/rename",
        "admin",
        "Rename an app, and stream the progress",
        _handler("rename"),
        ProjectLine,
        RENAME,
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
    Operation(
        "POST",
        IMPORTS,
        "admin",
        "Describe an app of a backup over the local socket",
        _imports("begin"),
        AppImport,
        ARCHIVE,
        adds=True,
    ),
    Operation(
        "PUT",
        f"{IMPORTS}/{{upload}}",
        "admin",
        "Upload a part of an app of a backup over the local socket",
        _imports("take_part"),
        AppImport,
        ARCHIVE,
        query=schema(part="string", size_bytes="integer"),
        adds_data=True,
    ),
    Operation(
        "DELETE",
        f"{IMPORTS}/{{upload}}",
        "admin",
        "Delete an upload from a backup over the local socket",
        _imports("discard"),
        AppImport,
    ),
)
