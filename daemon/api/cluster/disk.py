"""The API routes of the nodes' disks. The code behind them is imported at the first request."""

from __future__ import annotations

from functools import partial
from typing import Any

from daemon.api.operations import LazyHandler, Operation
from daemon.api.services import Services
from daemon.config.data_record import Phase, read_record
from daemon.documents.disk import DiskMoveCancelled, DiskMoveLine, DiskPruned, DiskUsage
from daemon.web.answers import LINES
from daemon.web.validation import schema

PRUNE = schema((), node="string", all="boolean")
MOVE = schema(("directory",), directory="string")

_handler = partial(LazyHandler, "daemon.api.cluster.disk_handlers")
_moving = partial(LazyHandler, "daemon.api.cluster.disk_moves")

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
    Operation(
        "POST",
        "/v1/disk/move",
        "admin",
        "Move this node's data to a directory, and stream the progress (unix socket only)",
        _moving("start"),
        DiskMoveLine,
        MOVE,
        LINES,
        is_job=True,
    ),
    Operation(
        "DELETE",
        "/v1/disk/move",
        "admin",
        "Delete the partial copy of an interrupted move (unix socket only)",
        _moving("cancel"),
        DiskMoveCancelled,
    ),
)


def move_warnings(services: Services) -> list[str]:
    if read_record(services.home).phase is Phase.NONE:
        return []
    from daemon.disk.move import warnings

    return warnings(services.home)
