"""The handlers that restore files from old copies and old versions, and purge old copies."""

from __future__ import annotations

import trio

from daemon.api.body import json_of
from daemon.api.files.versions import PURGE, RESTORE_FILES
from daemon.api.operations import Call
from daemon.documents.files import OldCopiesProgress
from daemon.web.answers import Emit, Lines
from mesh.errors import UsageError
from mesh.rpc.failures import sole_error
from storage.objects.conditions import refuse_conditions
from storage.objects.history import REPORT_EVERY_S, BucketHistory, Progress
from storage.objects.old_copies import OldCopyRemoval, find_bucket


def _path_of(path: str) -> str:
    """Return a request's path, or "" for the whole bucket."""
    if not path:  # an unset variable in a script
        raise UsageError("the path is empty", hint="name a file or a folder, or / for the whole bucket")
    return "" if path == "/" else path


def _line(bucket: str, files: int, size_bytes: int, *, done: bool = False) -> OldCopiesProgress:
    return {"bucket": bucket, "files": files, "size_bytes": size_bytes, "done": done}


async def restore(call: Call) -> Lines[OldCopiesProgress]:
    refuse_conditions(call.headers, "restoring files")
    services, name, wanted = call.services, call.path("bucket"), await json_of(call, RESTORE_FILES)
    path, since_s, dry_run = _path_of(wanted["path"]), wanted.get("since_s"), bool(wanted.get("dry_run"))
    if since_s is not None and since_s <= 0:
        raise UsageError(f"since_s must be greater than 0, not {since_s}")
    since_ms = None if since_s is None else await services.leaders_clock.now_ms() - 1000 * since_s

    async def produce(emit: Emit[OldCopiesProgress]) -> None:
        async def show(progress: Progress) -> None:
            await emit(_line(name, progress.files, progress.size_bytes))

        total = await BucketHistory(services.files).restore(name, path, show, since_ms=since_ms, dry_run=dry_run)
        await emit(_line(name, total.files, total.size_bytes, done=True))

    return Lines(lambda emit: produce(emit))


async def purge(call: Call) -> Lines[OldCopiesProgress]:
    refuse_conditions(call.headers, "purging old copies")
    files, name, wanted = call.services.files, call.path("bucket"), await json_of(call, PURGE)
    path = _path_of(wanted["path"])
    await files.refresh(name)
    removal = OldCopyRemoval(files, find_bucket(files, name))

    async def produce(emit: Emit[OldCopiesProgress]) -> None:
        async def show() -> None:
            while True:
                await trio.sleep(REPORT_EVERY_S)
                await emit(_line(name, removal.count, removal.size_bytes))

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(show)
                await removal.purge(path, dry_run=bool(wanted.get("dry_run")))
                nursery.cancel_scope.cancel()
        except BaseExceptionGroup as group:
            raise sole_error(group) from None
        await emit(_line(name, removal.count, removal.size_bytes, done=True))

    return Lines(lambda emit: produce(emit))
