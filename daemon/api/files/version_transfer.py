"""Exporting object versions for a backup, and importing them with their ids, times and ETags.

An import's body is one line of JSON. Unless that describes a delete marker, the content follows, and then the 16 bytes
of the content's MD5. The digest comes last because the sender streams the content.
"""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import AsyncIterable, AsyncIterator
from dataclasses import replace
from typing import Any

import trio

from daemon.api.files.buckets import limit_of
from daemon.api.operations import Call
from daemon.cluster.leader_wait import CHANGE_S, change_deadline
from daemon.documents.files import ExportedVersion, ExportPage, VersionImported
from daemon.files.capacity import check_room
from daemon.web.validation import parse, schema
from mesh.errors import FreecloudError, UsageError
from storage.chunks.chunks import Plain
from storage.index.content import INLINE_OBJECT_BYTES_MAX
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import Content, Fields, ImportVersion, StoredObject, Version, Versioning
from storage.index.index_imports import IMPORTED
from storage.index.index_rules import is_null_version, version_name
from storage.objects.bucket_keys import BucketKey
from storage.objects.metadata import STANDARD_FIELDS, USER_PREFIX, metadata_in
from storage.objects.objects import Written, encrypt_inline
from storage.objects.service import Files

INLINE_BYTES_MAX = 64 * 1024
"""Objects up to this size are sent in the page, which saves a request for each."""

PAGE_BYTES = 1024 * 1024
PAGE_S = 5.0
"""A page ends early once it has this much content, or has taken this long."""

LINE_BYTES_MAX = 128 * 1024
DIGEST_BYTES = 16
MODIFIED_MS_MAX = 253_402_300_799_999  # the end of the year 9999
CHECKSUM_PREFIX = "x-amz-checksum-"
CHECKSUMS_BYTES_MAX = 1024

DESCRIPTION = schema(
    ("key", "number", "modified_ms"),
    key="string",
    number="integer",
    modified_ms="integer",
    size_bytes="integer",
    etag="string",
    content_type="string",
    headers="object",
)

_ETAG = re.compile(r"[0-9a-f]{32}(-[0-9]{1,5})?")
_NAME = re.compile(r"[-!#$%&'*+.^_`|~0-9a-z]+")
_VALUE = re.compile(r"[\x01-\x09\x0b\x0c\x0e-\xff]*")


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


class _Body:
    """A buffered reader for the request that imports an object version: a JSON line, the content, then its MD5."""

    def __init__(self, pieces: AsyncIterable[bytes]) -> None:
        self._pieces = aiter(pieces)
        self._buffer = b""

    async def line(self) -> bytes:
        while b"\n" not in self._buffer[:LINE_BYTES_MAX]:
            if len(self._buffer) >= LINE_BYTES_MAX:
                raise _invalid(f"its first line has more than {LINE_BYTES_MAX} bytes")
            self._buffer += await self._next()
        line, _, self._buffer = self._buffer.partition(b"\n")
        return line

    async def stream(self, size_bytes: int) -> AsyncIterator[bytes]:
        while size_bytes:
            piece = self._buffer or await self._next()
            piece, self._buffer = piece[:size_bytes], piece[size_bytes:]
            size_bytes -= len(piece)
            yield piece

    async def read(self, size_bytes: int) -> bytes:
        return b"".join([piece async for piece in self.stream(size_bytes)])

    async def skip_rest(self) -> int:
        """Read to the end, and return the number of bytes that were left."""
        left = len(self._buffer)
        async for piece in self._pieces:
            left += len(piece)
        return left

    async def _next(self) -> bytes:
        async for piece in self._pieces:
            if piece:
                return piece
        raise _invalid("the request's body ended early")


async def import_version(call: Call) -> VersionImported:
    """Add one version to a bucket, unless the bucket has it already."""
    name, files, body = call.path("bucket"), call.services.files, _Body(call.request.stream())
    wanted = parse(await body.line(), DESCRIPTION)
    key, number, size_bytes = wanted["key"], wanted["number"], wanted.get("size_bytes")
    if not 0 < wanted["modified_ms"] <= MODIFIED_MS_MAX or (size_bytes or 0) < 0:
        raise _invalid("its time or size is out of range")
    metadata = ("", "", ()) if size_bytes is None else _metadata(wanted)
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
        digest = (await body.read(DIGEST_BYTES)).hex()
        if written.etag != digest or ("-" not in wanted["etag"] and wanted["etag"] != digest):
            why = f"its MD5 is {written.etag}, but the request has the MD5 {digest} and the ETag {wanted['etag']}"
            raise UsageError("checksum mismatch: the version was not imported", why=why, code="digest")
        await _finish(call, body)
        return written

    if size_bytes is None:
        await _finish(call, body)
        done = await files.change(name, entry(None), change_deadline(call.services))
    else:
        await check_room(call.services, call.services.chunks, call.services.files, size_bytes, name)
        _, done = await files.store(bucket, write, lambda _, content: entry(content), change_s=CHANGE_S)
    return {"imported": done.detail == IMPORTED}


async def _write(files: Files, bucket: BucketFacts, seal: BucketKey, body: _Body, size_bytes: int) -> Written:
    if 0 < size_bytes <= INLINE_OBJECT_BYTES_MAX and await files.has_inline_room(bucket.name):
        return encrypt_inline(await body.read(size_bytes), seal.cipher())
    return await files.write_chunks(bucket, body.stream(size_bytes), seal.cipher(), size_bytes)


async def _finish(call: Call, body: _Body) -> None:
    if left := await body.skip_rest():
        raise _invalid(f"the request's body has {left} bytes too many")
    await call.auth.check_still(call.principal)


def _metadata(wanted: dict[str, Any]) -> tuple[str, str, Fields]:
    """Return the ETag, content type and stored headers, after the checks that an upload's headers pass."""
    etag, headers = wanted.get("etag") or "", wanted.get("headers") or {}
    if not _ETAG.fullmatch(etag):
        raise _invalid(f"{etag[:100]!r} is not an ETag")
    for name in headers:
        is_known = name in STANDARD_FIELDS or name.startswith((USER_PREFIX, CHECKSUM_PREFIX))
        if not is_known or not _NAME.fullmatch(name):
            raise _invalid(f"the header {name[:100]!r} cannot be stored with an object")
    everything = {**headers, "content-type": wanted.get("content_type") or ""}
    for name, value in everything.items():
        if not isinstance(value, str) or not _VALUE.fullmatch(value):
            raise _invalid(f"the header {name[:100]} has an invalid value")
    content_type, _ = metadata_in(everything)
    checksums = [name + value for name, value in headers.items() if name.startswith(CHECKSUM_PREFIX)]
    if sum(map(len, checksums)) > CHECKSUMS_BYTES_MAX:
        raise _invalid(f"its checksum headers have more than {CHECKSUMS_BYTES_MAX} bytes")
    return etag, content_type, tuple(sorted(headers.items()))


def _invalid(why: str) -> UsageError:
    return UsageError("cannot import this version", why=why)
