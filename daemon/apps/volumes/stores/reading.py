"""Answers other nodes' requests to inspect or export this node's stores."""

from __future__ import annotations

import re
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import trio

from consensus.ledger.features.volume_records import ID, NAME
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.messages import Piece
from daemon.apps.volumes.stores.messages import InspectStore, ReadStore, StoreFacts
from daemon.base.children import spawn
from mesh.errors import ConflictError, DamagedError, DiskError, MissingError, ProtocolError, UpgradeNeeded
from scheduler.volumes.filesystem.probe import why_no_mount

PROGRAM = (sys.executable, "-P", "-m", "daemon.apps.volumes.stores.child")
SUBJECT = "the process that reads a store"
PROBLEM_CHARACTERS_MAX = 250


def _path(context: VolumeContext, app: str, member: str) -> Path:
    if not (re.fullmatch(NAME, app) and re.fullmatch(ID, member)):
        raise ProtocolError("invalid name of an app or id of a store")
    return (context.attachments.folders(app).stores / member).absolute()


async def inspect_store(context: VolumeContext, request: InspectStore) -> StoreFacts:
    store = _path(context, request.app, request.member)
    try:
        async with spawn(PROGRAM, SUBJECT) as child:
            await child.send({"task": "inspect", "store": str(store), "group": request.replication})
            found = (await child.receive())["result"]
    except (ConflictError, DamagedError, DiskError, MissingError, UpgradeNeeded) as error:
        return StoreFacts(problem=(error.why or error.what)[:PROBLEM_CHARACTERS_MAX])
    epoch, position = found["end"]
    cannot_mount = await trio.to_thread.run_sync(why_no_mount)
    return StoreFacts(found["is_complete"], (epoch, position), found["changed_ms"], (*found["folders"],), cannot_mount)


async def read_store(context: VolumeContext, request: ReadStore) -> AsyncIterator[Piece]:
    """Yield a tar archive of one volume in a kept store."""
    store, record = _path(context, request.app, request.member), await context.latest_record(request.app)
    retired = (each for each in context.core.ledger.state.volumes.retired if each.copy.is_kept)
    if (request.app, request.member, context.me) not in {(e.app, e.copy.id, e.copy.node) for e in retired}:
        raise MissingError(f"this node keeps no store {request.member} of {request.app}")
    volume = None if record is None else record.volume(request.name)
    job = {"task": "export", "store": str(store), "name": request.name, "current": volume.folder if volume else ""}
    async with spawn(PROGRAM, SUBJECT) as child:
        await child.send(job)
        while "bytes" in (message := await child.receive()):
            yield Piece(await child.receive_bytes(message["bytes"]))
