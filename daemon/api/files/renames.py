"""The route that renames an object. Clients rename a folder by renaming each object in it."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.cluster.leader_wait import CHANGE_S
from daemon.documents.files import RenameProgress
from daemon.files.capacity import check_room
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema
from storage.objects.conditions import refuse_conditions
from storage.objects.copying import Rename

RENAME = schema(("key", "to"), key="string", to="string", etag="string")


async def rename_object(call: Call) -> Lines[RenameProgress]:
    """Stream the progress, because copying a large object takes longer than clients wait for a response."""
    refuse_conditions(call.headers, "renaming an object")
    services, bucket, wanted = call.services, call.path("bucket"), await json_of(call, RENAME)
    key, to = wanted["key"], wanted["to"]
    await services.files.refresh(bucket)
    rename = Rename(services.files, bucket, key, to, wanted.get("etag"))
    size = rename.source.content.size_bytes
    await check_room(services, services.chunks, services.files, size, call.path("bucket"))

    def line(copied: int, *, done: bool = False) -> RenameProgress:
        return {"bucket": bucket, "key": key, "to": to, "size_bytes": size, "copied_bytes": copied, "done": done}

    async def produce(emit: Emit[RenameProgress]) -> None:
        await rename.run(lambda copied: emit(line(copied)), change_s=CHANGE_S)
        await emit(line(size, done=True))

    return Lines(lambda emit: produce(emit))


OPERATIONS = (
    Operation(
        "POST",
        "/v1/renames/{bucket}",
        "data",
        "Rename an object without replacing another",
        rename_object,
        RenameProgress,
        RENAME,
        media_type=LINES,
        adds=True,
    ),
)
