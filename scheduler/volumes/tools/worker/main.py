"""The worker's entry point: performs one request."""

from __future__ import annotations

import errno
import gc
import sys
from typing import Any

from scheduler.volumes.tools.worker.protocol import DISK, FAILED, WorkerError, quoted, receive, send
from scheduler.volumes.tools.worker.restic import Restic

FORGOTTEN_AT_ONCE = 1000


def main() -> None:
    try:
        send(result=_perform(receive()))
    except WorkerError as error:
        send(error={"why": error.why, "hint": error.hint, "kind": error.kind})
    except OSError as error:
        is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        why = "this node's disk is full" if is_full else error.strerror or str(error)
        why = f"{quoted(error.filename)}: {why}" if isinstance(error.filename, str) else why
        send(error={"why": why, "hint": "", "kind": DISK if is_full else FAILED})


def _perform(request: dict[str, Any]) -> Any:
    task, restic, keeps_owners = request["task"], Restic(request["restic"]), request["keeps_owners"]
    if task == "save":
        from scheduler.volumes.tools.worker.saving import Saver

        gc.disable()  # a scan creates many objects and no cycles, and a collection would lengthen the pause
        saver = Saver(restic, request["boot_id"], exists=request["exists"], keeps_owners=keeps_owners)
        return saver.save(request["volumes"])
    if task == "restore":
        from scheduler.volumes.tools.worker.restoring import restore

        restore(restic, request["snapshot"], request["into"], request["base"], request["ownership"])
    elif task == "prune":
        _prune(restic, set(request["keep"]))
    elif task == "repair":
        restic.lines("repair", "index")
    elif task == "check":
        restic.lines("check", "--read-data")
    elif task == "choose":
        from scheduler.volumes.tools.worker import versions

        return versions.choose(request)
    elif task == "carry":
        from scheduler.volumes.tools.worker import owners

        owners.carry(request)
    elif task in ("prepare", "flatten"):
        from scheduler.volumes.tools.worker import owners

        if task == "prepare":
            return owners.prepare(request)
        owners.flatten(request["folder"])
    else:
        from scheduler.volumes.tools.worker import archives

        if task == "unpack":
            return archives.unpack(sys.stdin.buffer, request["into"], request["bytes_max"], request["ownership"])
        archives.pack(request["folder"], sys.stdout.buffer, keeps_owners=keeps_owners, is_foreign=request["is_foreign"])
    return None


def _prune(restic: Restic, keep: set[str]) -> None:
    others = [snapshot for snapshot in restic.lines("list", "snapshots") if snapshot not in keep]
    while len(others) > FORGOTTEN_AT_ONCE:
        restic.lines("forget", *others[:FORGOTTEN_AT_ONCE])
        del others[:FORGOTTEN_AT_ONCE]
    restic.lines(*(("forget", "--prune", *others) if others else ("prune",)))
