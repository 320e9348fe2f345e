"""The API routes for the catalog. The code behind them is imported at the first request."""

from __future__ import annotations

from functools import partial
from typing import Any

from daemon.api.operations import LazyHandler, Operation
from daemon.documents.catalog import (
    Catalog,
    CatalogEntry,
    CatalogEntryFiles,
    CatalogLine,
    CatalogUpdate,
    Installation,
    InstallationPassword,
)
from daemon.web.answers import LINES
from daemon.web.validation import schema

CHECK = schema((), entry="string", bundle="string")
INSTALL = schema(
    (),
    entry="string",
    bundle="string",
    name="string",
    answers="object",
    reuse_data="boolean",
    folders="object",
    detach_data="boolean",
)
UPDATE = schema((), entry="string", bundle="string", answers="object", detach_data="boolean")

PATH = "/v1/installations/{name}"

_handler = partial(LazyHandler, "daemon.api.catalog.handlers")

OPERATIONS: tuple[Operation[Any], ...] = (
    Operation(
        "GET", "/v1/catalog", "read", "List the entries and the installed programs", _handler("listing"), Catalog
    ),
    Operation(
        "GET", "/v1/catalog/{entry}", "read", "Show an entry with its files", _handler("show_entry"), CatalogEntryFiles
    ),
    Operation(
        "POST",
        "/v1/catalog/check",
        "deploy",
        "Check an entry, which may be an uploaded one, and list its questions",
        _handler("check_entry"),
        CatalogEntry,
        CHECK,
    ),
    Operation(
        "POST",
        "/v1/installations",
        "deploy",
        "Install a program from an entry, and stream the progress",
        _handler("install"),
        CatalogLine,
        INSTALL,
        LINES,
        adds_data=True,
    ),
    Operation("GET", PATH, "read", "Show an installed program", _handler("show_installation"), Installation),
    Operation(
        "GET",
        f"{PATH}/password",
        "admin",
        "Get the generated password of an installed program",
        _handler("show_password"),
        InstallationPassword,
    ),
    Operation(
        "POST",
        f"{PATH}/update/plan",
        "deploy",
        "Preview the update of an installed program",
        _handler("plan_update"),
        CatalogUpdate,
        UPDATE,
    ),
    Operation(
        "POST",
        f"{PATH}/update",
        "deploy",
        "Save an installed program's data, update it, and stream the progress",
        _handler("update"),
        CatalogLine,
        UPDATE,
        LINES,
        adds_data=True,
    ),
)
