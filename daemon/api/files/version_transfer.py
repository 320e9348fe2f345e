"""Exporting object versions for a backup, and importing them with their ids, times and ETags.

An import's body is one line of JSON. Unless that describes a delete marker, the content follows, and then the 16 bytes
of the content's MD5. The digest comes last because the sender streams the content.
"""

from __future__ import annotations

from base64 import b64encode
from dataclasses import replace

import trio

from daemon.api.files.buckets import limit_of
from daemon.api.operations import Call
from daemon.cluster.leader_wait import CHANGE_S, change_deadline
from daemon.documents.files import ExportedVersion, ExportPage, VersionImported
from daemon.files.capacity import check_room
from daemon.files.version_stream import VersionReader, invalid_version
from mesh.errors import FreecloudError
from storage.chunks.chunks import Plain
from storage.index.content import INLINE_OBJECT_BYTES_MAX
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import Content, ImportVersion, StoredObject, Version, Versioning
from storage.index.index_imports import IMPORTED
from storage.index.index_rules import is_null_version, version_name
from storage.objects.bucket_keys import BucketKey
from storage.objects.objects import Written, encrypt_inline
from storage.objects.service import Files

INLINE_BYTES_MAX = 64 * 1024
"""Objects up to this size are sent in the page, which saves a request for each."""

PAGE_BYTES = 1024 * 1024
PAGE_S = 5.0
"""A page ends early once it has this much content, or has taken this long."""


async def export_page(call: Call) -> ExportPage:
    """List versions from an up-to-date index, with the content of the small ones."""
    name, files, limit = call.path("bucket"), call.services.files, limit_of(call)
    await files.refresh(name)
    found, after = call.services.versions.page(
        name, prefix=call.query("prefix"), after=call.query("after"), limit=limit
    )
    is_unversioned = files.bucket(name).settings.versioning is Versioning.NEVER
    page: list[ExportedVersion] = []
    inline_bytes, until = 0, trio.current_time() + PAGE_S
    for version in found:
        content = await _small_content(files, name, version)
        # An imported number other than 0 would give the bucket versions.
        page.append(_document(replace(version, number=0) if is_unversioned else version, content))
        inline_bytes += len(content or b"")
        if inline_bytes >= PAGE_BYTES or trio.current_time() >= until:
            return {"versions": page, "after": f"{version.number}/{version.record.key}"}
    return {"versions": page, "after": after}


async def _small_content(files: Files, bucket: str, version: Version) -> bytes | None:
    stored, content = version.record, bytearray()
    if not isinstance(stored, StoredObject) or stored.content.size_bytes > INLINE_BYTES_MAX:
        return None

    async def collect(piece: Plain) -> None:
        content.extend(piece)

    await trio.lowlevel.checkpoint()
    try:
        await files.read(bucket, stored, collect)
    except FreecloudError:
        return None  # the client downloads it separately, and so learns whether it was replaced or is unreadable
    return bytes(content)


def _document(version: Version, content: bytes | None) -> ExportedVersion:
    stored = version.record if isinstance(version.record, StoredObject) else None
    return {
        "key": version.record.key,
        "version": version_name(version.number),
        "number": version.number,
        "is_newest": version.is_newest,
        "modified_ms": version.record.modified_ms,
        "size_bytes": stored.content.size_bytes if stored else None,
        "etag": stored.etag if stored else "",
        "content_type": stored.content_type if stored else "",
        "headers": dict(stored.fields) if stored else {},
        "content": None if content is None else b64encode(content).decode(),
    }


async def import_version(call: Call) -> VersionImported:
    """Add one version to a bucket, unless the bucket has it already."""
    name, files, body = call.path("bucket"), call.services.files, VersionReader(call.request.stream())
    wanted, metadata = await body.description()
    key, number, size_bytes = wanted["key"], wanted["number"], wanted.get("size_bytes")
    await files.refresh(name)
    bucket = files.bucket(name)
    with files.index(name) as index:
        exists = index.find_version(bucket, key, None if is_null_version(number) else number) is not None
    if exists:
        await body.skip_rest()
        return {"imported": False}

    def entry(content: Content | None) -> ImportVersion:
        return ImportVersion(name, bucket.bucket_id, key, number, wanted["modified_ms"], *metadata, content)

    async def write(seal: BucketKey) -> Written:
        written = await _write(files, bucket, seal, body, wanted["size_bytes"])
        await body.check_digest(wanted, written.etag)
        await _finish(call, body)
        return written

    if size_bytes is None:
        await _finish(call, body)
        done = await files.change(name, entry(None), change_deadline(call.services))
    else:
        await check_room(call.services, call.services.chunks, call.services.files, size_bytes, name)
        _, done = await files.store(bucket, write, lambda _, content: entry(content), change_s=CHANGE_S)
    return {"imported": done.detail == IMPORTED}


async def _write(files: Files, bucket: BucketFacts, seal: BucketKey, body: VersionReader, size_bytes: int) -> Written:
    if 0 < size_bytes <= INLINE_OBJECT_BYTES_MAX and await files.has_inline_room(bucket.name):
        return encrypt_inline(await body.read(size_bytes), seal.cipher())
    return await files.write_chunks(bucket, body.stream(size_bytes), seal.cipher(), size_bytes)


async def _finish(call: Call, body: VersionReader) -> None:
    if left := await body.skip_rest():
        raise invalid_version(f"the request's body has {left} bytes too many")
    await call.auth.check_still(call.principal)
