"""The handlers of the routes in `daemon.api.files.uploads`."""

from __future__ import annotations

import re
from functools import partial

from daemon.api.body import json_of
from daemon.api.files.buckets import limit_of
from daemon.api.files.objects import checked_body
from daemon.api.files.uploads import COMPLETE, OPEN
from daemon.api.operations import Call
from daemon.base.clock import when
from daemon.cluster.leader_wait import CHANGE_S, change_deadline
from daemon.config.serving_limits import OBJECT_BYTES_MAX
from daemon.documents.files import StoredObject
from daemon.documents.uploads import ResumableUpload, UploadAborted, UploadedPart, UploadPage, UploadProgress
from daemon.files.capacity import check_room
from daemon.web.answers import Emit, Lines
from mesh.errors import ExhaustedError, UsageError
from storage.objects.conditions import refuse_conditions
from storage.objects.incoming import Upload
from storage.objects.metadata import DEFAULT_TYPE, metadata_in
from storage.objects.multipart import EXPIRES_AFTER_MS, Multipart, UploadName
from storage.objects.resumable import Resumable, part_bytes_for


async def list_uploads(call: Call) -> UploadPage:
    files, name, limit = call.services.files, call.path("bucket"), limit_of(call)
    upload_id, _, key = call.query("after").partition("/")
    await call.refresh_bucket(name)
    found = Multipart(files).uploads(files.bucket(name), after=(key, upload_id), limit=limit)
    return {
        "uploads": [
            {
                "key": upload.start.key,
                "id": upload.upload_id,
                "parts": upload.parts,
                "size_bytes": upload.size_bytes,
                "started_at": when(upload.created_ms),
                "expires_at": when(upload.created_ms + EXPIRES_AFTER_MS),
            }
            for upload in found
        ],
        "after": f"{found[-1].upload_id}/{found[-1].start.key}" if len(found) == limit else "",
    }


async def abort_upload(call: Call) -> UploadAborted:
    name = UploadName(call.path("bucket"), call.query("key"), call.query("id"))
    await Multipart(call.services.files).abort(name, deadline=change_deadline(call.services))
    return {"bucket": name.bucket, "key": name.key, "id": name.upload_id}


async def open_upload(call: Call) -> ResumableUpload:
    """Start or find an upload. The object's metadata is in the request's headers, as when it is sent whole."""
    refuse_conditions(call.headers, "uploading in parts")
    services, wanted = call.services, await json_of(call, OPEN)
    size, kind = wanted["size_bytes"], wanted.get("content_type") or DEFAULT_TYPE
    if size < 1:
        raise UsageError("field 'size_bytes' must be at least 1")
    if size > OBJECT_BYTES_MAX:
        why = f"it has {size} bytes, and the limit is {OBJECT_BYTES_MAX}"
        raise ExhaustedError("the object is too large", why=why, code="limit.body")
    if not (kind.isascii() and kind.isprintable()):
        raise UsageError("field 'content_type' must be printable ASCII")
    upload = Upload(*metadata_in(call.headers | {"content-type": kind.strip()}), size_bytes=size)
    room = partial(check_room, services, services.chunks, services.files, bucket=call.path("bucket"))
    upload_id, parts = await Resumable(services.files).open(
        call.path("bucket"), wanted["key"], upload, room, deadline=change_deadline(services)
    )
    listed: list[UploadedPart] = [{"number": part.number, "etag": part.stored.etag} for part in parts]
    return {"id": upload_id, "part_bytes": part_bytes_for(size), "parts": listed}


async def put_part(call: Call) -> UploadedPart:
    if not re.fullmatch(r"[0-9]{1,5}", call.query("part")):
        raise UsageError("parameter 'part' must be a number from 1 to 10000")
    multipart, number, headers = Multipart(call.services.files), int(call.query("part")), call.headers
    found = await multipart.find(UploadName(call.path("bucket"), call.query("key"), call.query("id")))
    part = Upload("", size_bytes=int(headers.get("content-length", "0")))
    etag = await multipart.put_part(*found, number, checked_body(call, headers), part, change_s=CHANGE_S)
    return {"number": number, "etag": etag}


async def complete_upload(call: Call) -> Lines[UploadProgress]:
    """Stream the progress, because reading a large object takes longer than clients wait for a response."""
    refuse_conditions(call.headers, "uploading in parts")
    files, wanted = call.services.files, await json_of(call, COMPLETE)
    name = UploadName(call.path("bucket"), call.query("key"), call.query("id"))

    async def produce(emit: Emit[UploadProgress]) -> None:
        upload, etag = await Resumable(files).complete(
            name, wanted["parts_etag"], lambda count: emit({"read_bytes": count, "object": None}), change_s=CHANGE_S
        )
        await files.refresh(name.bucket, allow_stale=True)
        known = files.known(files.bucket(name.bucket), name.key)  # another client may have replaced it already
        at_ms = known.modified_ms if known and known.etag == etag else await call.services.leaders_clock.now_ms()
        stored: StoredObject = {
            "key": name.key,
            "size_bytes": upload.size_bytes,
            "etag": etag,
            "content_type": upload.start.content_type,
            "modified_at": when(at_ms),
        }
        await emit({"read_bytes": upload.size_bytes, "object": stored})

    return Lines(lambda emit: produce(emit))
