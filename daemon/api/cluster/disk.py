"""The API routes of the nodes' disks. The code behind them is imported at the first request."""

from __future__ import annotations

from functools import partial
from typing import Any

from daemon.api.operations import LazyHandler, Operation
from daemon.documents.disk import DiskPruned, DiskUsage
from daemon.web.validation import schema

PRUNE = schema((), node="string", all="boolean")

_handler = partial(LazyHandler, "daemon.api.cluster.disk_handlers")

OPERATIONS: tuple[Operation[Any], ...] = (
    Operation(
        "GET",
        "/v1/disk",
        "read",
        "Measure the use of the nodes' disks",
        _handler("measure"),
        DiskUsage,
        query=schema((), node="string"),
    ),
    Operation(
        "POST",
        "/v1/disk/prune",
        "admin",
        "Delete caches and unused images",
        _handler("prune"),
        DiskPruned,
        PRUNE,
    ),
)
