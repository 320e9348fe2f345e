"""The handlers that take one app of a backup from a command on this machine."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator

from daemon.api.backup.backup import require_local
from daemon.api.operations import Call
from daemon.apps.projects.checkpoints import Checkpoint
from daemon.apps.volumes.repositories import BUCKET as VOLUMES_BUCKET
from daemon.base.padding import unpadded
from daemon.deploys.checkpoints.backup_copies import DESCRIPTION, END
from daemon.deploys.checkpoints.backup_uploads import begin_upload, discard_upload, store_part
from daemon.deploys.checkpoints.history import BUCKET
from daemon.documents.checkpoints import AppImport
from daemon.files.capacity import check_room
from daemon.web.validation import parse
from mesh.errors import ExhaustedError, UsageError

LINE_BYTES_MAX = 16 * 1024 * 1024
"""For the description, which has the releases and secrets of a whole project, and for one package lock."""


async def _lines(pieces: AsyncIterable[bytes]) -> AsyncIterator[bytes]:
    line = bytearray()
    async for piece in pieces:
        *ends, rest = piece.split(b"\n")
        for end in ends:
            yield bytes(line + end)
            line.clear()
        line += rest
        if len(line) > LINE_BYTES_MAX:
            why = f"the limit for a line is {LINE_BYTES_MAX >> 20} MiB"
            raise ExhaustedError("the request body is too large", why=why, code="limit.body")
    if line:
        yield bytes(line)


def _document(upload: str, copy: Checkpoint | None) -> AppImport:
    if copy is None:
        return {"upload": upload, "checkpoint": 0, "awaited": []}
    return {"upload": upload, "checkpoint": copy.number, "awaited": list(copy.awaited)}


async def begin(call: Call) -> AppImport:
    require_local(call)
    line = b""
    async for each in _lines(call.request.stream()):
        if line:
            raise UsageError("the request body must be one line of JSON")
        line = each
    copy = await begin_upload(call.services, call.path("name"), parse(line, DESCRIPTION))
    return _document(copy.state, copy)


async def take_part(call: Call) -> AppImport:
    require_local(call)
    part, size = call.query("part"), call.query("size_bytes", "0")
    if not (size.isascii() and size.isdigit() and len(size) < 19):
        raise UsageError("parameter 'size_bytes' must be a number of bytes")
    services, bucket = call.services, VOLUMES_BUCKET if part.startswith("volume/") else BUCKET
    await check_room(services, services.chunks, services.files, int(size), bucket)
    pieces = unpadded(call.request.stream())
    if part == END:
        pieces = _lines(pieces)
    copy = await store_part(services, call.path("name"), call.path("upload"), part, int(size), pieces)
    return _document(copy.state, copy)


async def discard(call: Call) -> AppImport:
    require_local(call)
    return _document(call.path("upload"), await discard_upload(call.services, call.path("name"), call.path("upload")))
