"""Receives a folder that a project's deploy will import into a volume."""

from __future__ import annotations

from collections.abc import AsyncIterator

from daemon.api.operations import Call
from daemon.apps.volumes.repositories import BUCKET
from daemon.documents.projects import FolderUpload
from daemon.files.capacity import check_room
from mesh.errors import UsageError


async def take_upload(call: Call) -> FolderUpload:
    services, size_bytes = call.services, 0

    async def body() -> AsyncIterator[bytes]:
        nonlocal size_bytes
        async for piece in call.request.stream():
            size_bytes += len(piece)
            yield piece
        await call.auth.check_still(call.principal)
        if not size_bytes:
            raise UsageError("the archive is empty")

    announced_bytes = int(call.request.headers.get("content-length", "0"))
    await check_room(services, services.chunks, services.files, announced_bytes, BUCKET)
    upload = await services.volumes.put_upload(body(), for_containers=True)
    return {"upload": upload, "size_bytes": size_bytes}
