"""Reads object versions as a backup sends them: a line of JSON, the content, and the 16 bytes of its MD5."""

from __future__ import annotations

import re
from collections.abc import AsyncIterable, AsyncIterator
from typing import Any

from daemon.web.validation import parse, schema
from mesh.errors import UsageError
from storage.index.index_entries import Fields
from storage.objects.metadata import STANDARD_FIELDS, USER_PREFIX, metadata_in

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


class VersionReader:
    """A buffered reader for one version or several."""

    def __init__(self, pieces: AsyncIterable[bytes]) -> None:
        self._pieces = aiter(pieces)
        self._buffer = b""

    async def is_at_end(self) -> bool:
        while not self._buffer:
            if (piece := await anext(self._pieces, None)) is None:
                return True
            self._buffer = piece
        return False

    async def description(self) -> tuple[dict[str, Any], tuple[str, str, Fields]]:
        """Read and check a version's line. Return its fields, and its ETag, content type and stored headers."""
        wanted = parse(await self._line(), DESCRIPTION)
        size_bytes = wanted.get("size_bytes")
        if not 0 < wanted["modified_ms"] <= MODIFIED_MS_MAX or (size_bytes or 0) < 0:
            raise invalid_version("its time or size is out of range")
        return wanted, ("", "", ()) if size_bytes is None else _metadata(wanted)

    async def check_digest(self, wanted: dict[str, Any], computed: str) -> None:
        """Read the MD5 that follows the content, and compare it with the computed one and with the ETag."""
        digest = (await self.read(DIGEST_BYTES)).hex()
        if computed != digest or ("-" not in wanted["etag"] and wanted["etag"] != digest):
            why = f"its MD5 is {computed}, but the request has the MD5 {digest} and the ETag {wanted['etag']}"
            raise UsageError("checksum mismatch: the version was not imported", why=why, code="digest")

    async def _line(self) -> bytes:
        while b"\n" not in self._buffer[:LINE_BYTES_MAX]:
            if len(self._buffer) >= LINE_BYTES_MAX:
                raise invalid_version(f"its first line has more than {LINE_BYTES_MAX} bytes")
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
        raise invalid_version("the request's body ended early")


def _metadata(wanted: dict[str, Any]) -> tuple[str, str, Fields]:
    """Return the ETag, content type and stored headers, after the checks that an upload's headers pass."""
    etag, headers = wanted.get("etag") or "", wanted.get("headers") or {}
    if not _ETAG.fullmatch(etag):
        raise invalid_version(f"{etag[:100]!r} is not an ETag")
    for name in headers:
        is_known = name in STANDARD_FIELDS or name.startswith((USER_PREFIX, CHECKSUM_PREFIX))
        if not is_known or not _NAME.fullmatch(name):
            raise invalid_version(f"the header {name[:100]!r} cannot be stored with an object")
    everything = {**headers, "content-type": wanted.get("content_type") or ""}
    for name, value in everything.items():
        if not isinstance(value, str) or not _VALUE.fullmatch(value):
            raise invalid_version(f"the header {name[:100]} has an invalid value")
    content_type, _ = metadata_in(everything)
    checksums = [name + value for name, value in headers.items() if name.startswith(CHECKSUM_PREFIX)]
    if sum(map(len, checksums)) > CHECKSUMS_BYTES_MAX:
        raise invalid_version(f"its checksum headers have more than {CHECKSUMS_BYTES_MAX} bytes")
    return etag, content_type, tuple(sorted(headers.items()))


def invalid_version(why: str) -> UsageError:
    return UsageError("cannot import this version", why=why)
