"""Uploads a large file in parts, so that a repeated command sends only those that the node lacks.

The whole file is read on every attempt. A stored part is kept only if it has the MD5 of the bytes that are read now,
and the node joins the parts only if they are still those. An object therefore never mixes two versions of a file.
"""

from __future__ import annotations

import hashlib
import io
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, BinaryIO

from cli.storage.parallel import Reached
from daemon.client import Client, segment
from daemon.sending import FileChanged, body_of
from mesh.errors import ExhaustedError, FreecloudError, MissingError, ProtocolError

if TYPE_CHECKING:
    from daemon.documents.files import StoredObject
    from daemon.documents.uploads import ResumableUpload, UploadedPart, UploadProgress

LARGE_BYTES = 64 * 1024 * 1024
"""A larger file is sent in parts."""

BUFFER_BYTES_MAX = 64 * 1024 * 1024
"""A larger part, which only a file of over 600 GiB has, is held in a temporary file."""

PROGRESS_S = 600.0

SEND_WHOLE = ("limit.quota", "limit.uploads", "upload.changed", "upload.invalid-part")
"""Errors after which a single request may succeed: the bucket has no room for parts beside the object that they
replace, or another client is uploading to the same key."""

BUSY = ("limit.auth-failures", "limit.connections", "limit.proposals", "limit.streams")
"""Limits that pass by themselves. After any other, the parts are deleted to free their space."""


class PartUpload:
    """One attempt to upload one file."""

    def __init__(self, client: Client, bucket: str, key: str, reached: Reached) -> None:
        self._client, self._key, self._reached = client, key, reached
        self._path = f"/v1/uploads/{segment(bucket)}"
        self._query = ""  # names the upload, once it has started

    def send(self, file: BinaryIO, size_bytes: int, kind: str, headers: Mapping[str, str]) -> StoredObject | None:
        """Return the stored object, or None if the file has to be sent in a single request."""
        wanted = {"key": self._key, "size_bytes": size_bytes, "content_type": kind}
        try:
            upload: ResumableUpload = self._client.call("POST", self._path, body=wanted, headers=headers)
            self._query = f"key={segment(self._key)}&id={upload['id']}"
            return self._complete(list(self._send_parts(file, upload)))
        except FreecloudError as error:
            is_retried = isinstance(error, MissingError) or error.stable_code in SEND_WHOLE
            is_limit = isinstance(error, ExhaustedError) and error.stable_code not in BUSY
            is_full = is_limit or error.stable_code == "limit.room"
            if self._query and (is_retried or is_full or isinstance(error, FileChanged)):
                with suppress(FreecloudError):  # the first error matters, and the parts expire anyway
                    self._client.delete(f"{self._path}?{self._query}")
            if is_retried:
                return None
            raise

    def _send_parts(self, file: BinaryIO, upload: ResumableUpload) -> Iterator[str]:
        """Yield the MD5 of each part once the node has it."""
        stored = {part["number"]: part["etag"] for part in upload["parts"]}
        for number, part in enumerate(_parts_of(file, upload["part_bytes"]), 1):
            if number in stored and stored[number] == _md5_of(part):
                self._reached(number * upload["part_bytes"])
                yield stored[number]
            else:
                yield self._send_part(number, part, (number - 1) * upload["part_bytes"])

    def _send_part(self, number: int, part: BinaryIO, offset: int) -> str:
        part.seek(0)
        path = f"{self._path}?{self._query}&part={number}"
        sent: UploadedPart = self._client.send_file("PUT", path, part, on_sent=lambda at: self._reached(offset + at))
        return sent["etag"]

    def _complete(self, etags: list[str]) -> StoredObject:
        digest = hashlib.md5(bytes.fromhex("".join(etags)), usedforsecurity=False).hexdigest()
        path, body = f"{self._path}/complete?{self._query}", {"parts_etag": f"{digest}-{len(etags)}"}
        lines: Iterator[UploadProgress] = self._client.lines("POST", path, body=body, timeout=PROGRESS_S)
        for line in lines:
            if line["object"] is not None:
                return line["object"]
        raise ProtocolError("the daemon did not confirm the upload", hint="run the command again")


def _parts_of(file: BinaryIO, part_bytes: int) -> Iterator[BinaryIO]:
    """Yield a copy of each part. If the file changes, FileChanged is raised before the last one."""
    _, pieces = body_of(file, lambda sent: None)
    rest = next(pieces, b"")
    while rest:
        with io.BytesIO() if part_bytes <= BUFFER_BYTES_MAX else tempfile.TemporaryFile() as part:
            while rest and (room := part_bytes - part.tell()):
                part.write(rest[:room])
                rest = rest[room:] or next(pieces, b"")
            yield part


def _md5_of(part: BinaryIO) -> str:
    part.seek(0)
    digest = hashlib.md5(usedforsecurity=False)
    while piece := part.read(1024 * 1024):
        digest.update(piece)
    return digest.hexdigest()
