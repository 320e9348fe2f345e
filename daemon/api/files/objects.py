"""The routes that upload, download and remove one object."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from urllib.parse import unquote_to_bytes

from daemon.api.files.digests import checked, digests_of
from daemon.api.files.disposition import attachment, is_named_as_encoded
from daemon.api.operations import ARCHIVE, Call, Operation
from daemon.base.clock import when
from daemon.cluster.leader_wait import CHANGE_S, change_deadline
from daemon.documents.files import (
    ObjectRemoved,
)
from daemon.documents.files import StoredObject as ObjectDocument
from daemon.files.capacity import check_room
from daemon.web.answers import CONTENT, Content
from daemon.web.validation import schema
from mesh.errors import UsageError
from storage.index.index_entries import SetMetadata, StoredObject
from storage.objects.conditions import (
    pinned,
    plan_read,
    refuse_conditions,
    tags_in,
)
from storage.objects.incoming import Upload
from storage.objects.metadata import USER_PREFIX, metadata_in, visible_fields

PLACE = b"/v1/buckets/"
OBJECT = "/v1/buckets/{bucket}/{key:path}"
"""A key may hold slashes."""

VERSION = schema((), version="string")
READ = schema((), version="string", download="boolean", stale="boolean")


def place_of(call: Call) -> tuple[str, str]:
    """The bucket and the key that the path names, read from it as it was sent.

    The router sees it decoded: there an escaped slash in a bucket's name ends it, and an object is meant that nobody
    named; and all bytes that are no UTF-8 are one character, so that two keys would be the same.

    Raises:
        UsageError: It names none.
    """
    path: bytes = call.request.scope["raw_path"]
    bucket, slash, key = path.removeprefix(PLACE).partition(b"/")
    if not slash:
        raise UsageError(f"invalid bucket name {call.path('bucket')}/{call.path('key')}", why="it contains a slash")
    try:
        return unquote_to_bytes(bucket).decode(), unquote_to_bytes(key).decode()
    except UnicodeDecodeError as error:
        raise UsageError("invalid object key", why="it is not valid UTF-8") from error


def document(stored: StoredObject) -> ObjectDocument:
    return {
        "key": stored.key,
        "size_bytes": stored.content.size_bytes,
        "etag": stored.etag,
        "content_type": stored.content_type,
        "modified_at": when(stored.modified_ms),
    }


def with_metadata(stored: StoredObject) -> ObjectDocument:
    told = document(stored)
    told["metadata"] = {n.removeprefix(USER_PREFIX): v for n, v in stored.fields if n.startswith(USER_PREFIX)}
    return told


async def put_object(call: Call) -> ObjectDocument:
    bucket, key = place_of(call)
    headers = call.headers
    if "content-range" in headers:  # to take a part for the whole would lose the rest (RFC 9110 §14.5)
        raise UsageError(
            "partial uploads are not supported", why=f"the request has Content-Range {headers['content-range'][:100]}"
        )
    content_type, fields = metadata_in(headers)
    conditions = tags_in(headers)
    if "if-unmodified-since" in headers:
        files = call.services.files
        await files.refresh(bucket)
        conditions = pinned(headers, files.known(files.bucket(bucket), key))
    upload = Upload(content_type, fields, *conditions, size_bytes=int(headers.get("content-length", "0")))
    await check_room(call.services, call.services.chunks, call.services.files, upload.size_bytes, call.path("bucket"))
    body = checked_body(call, headers)
    told = document(await call.services.files.put(bucket, key, body, upload, change_s=CHANGE_S))
    if not told["modified_at"]:  # it is another one already, or this copy is behind: it was a moment ago
        told["modified_at"] = when(await call.services.leaders_clock.now_ms())
    return told


async def change_object(call: Call) -> ObjectDocument:
    """Set the x-amz-meta-* headers of the request on an object, and keep its version, its time and everything else."""
    (bucket, key), headers, files = place_of(call), call.headers, call.services.files
    changed = {name: value for name, value in headers.items() if name.startswith(USER_PREFIX)}
    if not changed or headers.get("content-length", "0") != "0" or "transfer-encoding" in headers:
        raise UsageError(f"a request to change an object needs {USER_PREFIX}* headers and cannot have a body")
    await files.refresh(bucket)
    old = files.find(bucket, key)
    pinned(headers, old)
    fields = dict(old.fields) | changed
    metadata_in(fields)  # checks the total size
    new = replace(old, fields=tuple(sorted(fields.items())))
    change = SetMetadata(bucket, key, old.etag, old.content_type, new.fields, in_place=True)
    await files.change(bucket, change, change_deadline(call.services))
    return with_metadata(new)


def checked_body(call: Call, headers: dict[str, str]) -> AsyncIterator[bytes]:
    """Stream an upload, and fail at its end unless it has the digests in its headers."""
    digests = digests_of(headers)
    return checked(_body_of(call), digests) if digests else _body_of(call)


async def _body_of(call: Call) -> AsyncIterator[bytes]:
    """All of it, if its sender may still write when it has come: it may take hours, and his token be revoked."""
    async for piece in call.request.stream():
        yield piece
    await call.auth.check_still(call.principal)


async def get_object(call: Call) -> Content:
    return await contents(call, *place_of(call), _version_of(call))


def _version_of(call: Call) -> str | None:
    """None: the object as it is. "" is no such word, but a name that nothing has: a script may have lost it."""
    if not call.request.scope["query_string"]:
        return None
    version: str | None = call.request.query_params.get("version")
    return version


async def contents(call: Call, bucket: str, key: str, version: str | None = None, *, public: bool = False) -> Content:
    """An object's bytes, or a part of them, or those of an old version; a HEAD is answered by the same, without."""
    headers = call.headers
    files = call.services.files
    await call.refresh_bucket(bucket)
    stored = files.find(bucket, key) if version is None else call.services.versions.find(bucket, key, version)
    status, told, first, end = plan_read(headers, stored)
    if stored.fields:
        told.update(visible_fields(stored, public=public))
    is_download = call.request.scope["query_string"] and call.is_set("download")
    if is_download or (public and is_named_as_encoded(key, told.get("content-encoding", ""))):
        told["content-disposition"] = attachment(key)
        told.pop("content-encoding", None)  # a browser would save the inflated bytes
    if status == 304:
        return Content(304, told, stored.content_type)
    return Content(
        status, told, stored.content_type, lambda emit: files.read(bucket, stored, emit, first=first, end=end)
    )


async def remove_object(call: Call) -> ObjectRemoved:
    (bucket, key), services = place_of(call), call.services
    headers, version = call.headers, _version_of(call)
    if version is not None:
        refuse_conditions(headers, "removing a version")
        await services.files.refresh(bucket)
        await services.versions.remove(bucket, key, version, deadline=change_deadline(services))
    else:
        expected, unwanted = tags_in(headers)
        if unwanted or "if-unmodified-since" in headers:
            await services.files.refresh(bucket)
            expected, _ = pinned(headers, services.files.find(bucket, key))
        await services.files.delete(bucket, key, expected, deadline=change_deadline(services))
    return {"bucket": bucket, "key": key}


OPERATIONS = (
    Operation("PUT", OBJECT, "data", "Upload an object", put_object, ObjectDocument, ARCHIVE, adds_data=True),
    Operation("PATCH", OBJECT, "data", "Change an object's user metadata", change_object, ObjectDocument, adds=True),
    Operation(
        "GET",
        OBJECT,
        "data",
        "Download an object or a byte range",
        get_object,
        ObjectDocument,
        media_type=CONTENT,
        query=READ,
    ),
    Operation(
        "DELETE",
        OBJECT,
        "data",
        "Remove an object, or permanently delete a version",
        remove_object,
        ObjectRemoved,
        query=VERSION,
    ),
)
