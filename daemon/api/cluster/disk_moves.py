"""Moves this node's data to another directory while it runs. `daemon.disk.boot` does the part for which it stops."""

from __future__ import annotations

import os
from pathlib import Path

import trio

from daemon.api.body import json_of
from daemon.api.cluster.disk import MOVE
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.disk import move
from daemon.disk.restarts import DataMoveDue
from daemon.documents.disk import DiskMoveCancelled, DiskMoveLine
from daemon.web.answers import Emit, Lines
from daemon.web.auth import OWNER
from mesh.errors import RefusedError, UsageError


async def start(call: Call) -> Lines[DiskMoveLine]:
    _require_owner(call)
    directory = (await json_of(call, MOVE))["directory"]
    if not directory.startswith("/") or not directory.isprintable():
        raise UsageError(f"invalid directory {directory[:80]!r}", why="it must be an absolute path")
    return Lines(lambda emit: _move(call.services, directory, emit))


async def _move(services: Services, directory: str, emit: Emit[DiskMoveLine]) -> None:
    home = services.home
    with move.one_at_a_time(home):
        path = Path(await trio.to_thread.run_sync(os.path.realpath, directory))
        await move.delete_old(home)
        if not await trio.to_thread.run_sync(move.begin, home, path):
            await emit({"text": f"the data is in {path} already", "restarts": False})
            return
        services.events.add("disk.moving", f"this node is moving its data to {path}")
        await move.copy(home, lambda text: emit({"text": text, "restarts": False}))
        services.stop_with(DataMoveDue(f"the node restarts to move its data to {path}"))
    await emit({"text": "stopping the apps", "restarts": True})


async def cancel(call: Call) -> DiskMoveCancelled:
    _require_owner(call)
    with move.one_at_a_time(call.services.home):
        warning = await move.cancel(call.services.home)
    return {"warnings": [warning] if warning else []}


def _require_owner(call: Call) -> None:
    if call.principal != OWNER:
        why = "only the owner of a machine decides which of its disks the node uses, and no token can"
        hint = "run the command on that machine, as the user of its node"
        raise RefusedError("cannot move the data of this node", why=why, hint=hint, code="disk.owner")
