"""Decodes an aws-chunked body without I/O, and verifies the signatures of its chunks and its trailer.

Data is passed on as it arrives, before the signature of its chunk can be checked, so memory does not depend on the
chunk size. The caller must discard all of it if a later call raises.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable

from storage.s3.errors import S3Error
from storage.s3.signature import Seed, is_same_signature

LINE_MAX_BYTES = 256
TRAILER_LINES_MAX = 8
SMALL_CHUNK_BYTES = 1024
SMALL_CHUNKS_MAX = 1000
"""Each chunk costs time and memory, however small. Amazon S3 allows only the last one to be under 8 KiB."""

_SIZE_LINE = re.compile(rb"([0-9a-fA-F]{1,16})(?:;chunk-signature=([0-9a-zA-Z]*))?\r")
_TRAILER_SIGNATURE = "x-amz-trailer-signature"


class ChunkedDecoder:
    """Incrementally decodes one S3 request body in the aws-chunked encoding, and verifies its signatures.

    Args:
        seed: The signature of the request, or None if the chunks are not signed.
        trailer: The name of the one trailer that the request announced.
    """

    def __init__(self, seed: Seed | None, trailer: str | None) -> None:
        self._seed = seed
        self._trailer = trailer
        self._on_line: Callable[[bytes], None] = self._on_size
        self._line = b""
        self._left = 0  # bytes of the current chunk
        self._small_chunks = 0
        self._sha256 = hashlib.sha256()
        self._previous = seed.signature if seed else ""
        self._claimed = ""
        self._trailer_lines = 0  # the last, empty chunk counts as the first
        self._trailers: dict[str, str] = {}

    def feed(self, data: bytes) -> list[memoryview]:
        """Return the content that `data` holds, as views of it."""
        view, at, content = memoryview(data), 0, []
        while at < len(data):
            if self._left:
                part = view[at : at + self._left]
                at += len(part)
                self._left -= len(part)
                if self._seed:
                    self._sha256.update(part)
                content.append(part)
                continue
            end = data.find(b"\n", at, at + LINE_MAX_BYTES + 1)
            self._line += data[at : at + LINE_MAX_BYTES + 1 if end < 0 else end]
            if len(self._line) > LINE_MAX_BYTES:
                raise _malformed(f"a line is longer than {LINE_MAX_BYTES} bytes")
            if end < 0:
                break
            line, self._line, at = self._line, b"", end + 1
            self._on_line(line)
        return content

    def finish(self) -> str | None:
        """Check that the body is complete, and return the value of its trailer."""
        if not self._trailer_lines or self._line:
            raise S3Error(400, "IncompleteBody", "The aws-chunked body ended early.")
        if self._trailer is None:
            return None
        value = self._trailers.get(self._trailer)
        if value is None:
            raise _bad_trailer("The body lacks the trailer that x-amz-trailer announced.")
        if self._seed:
            sha256 = hashlib.sha256(f"{self._trailer}:{value}\n".encode("latin-1")).hexdigest()
            expected = self._seed.sign_trailer(self._previous, sha256)
            if not is_same_signature(expected, self._trailers.get(_TRAILER_SIGNATURE, "")):
                raise S3Error(403, "SignatureDoesNotMatch", "The signature of the trailer does not match.")
        return value

    def _on_size(self, line: bytes) -> None:
        found = _SIZE_LINE.fullmatch(line)
        if found is None:
            raise _malformed("a chunk does not begin with its size")
        self._left = int(found[1], 16)
        self._small_chunks += 0 < self._left < SMALL_CHUNK_BYTES
        if self._small_chunks > SMALL_CHUNKS_MAX:
            message = f"At most {SMALL_CHUNKS_MAX} chunks of a body may be smaller than {SMALL_CHUNK_BYTES} bytes."
            raise S3Error(400, "InvalidChunkSizeError", message)
        self._claimed = (found[2] or b"").decode()
        if self._left:
            self._on_line = self._on_chunk_end
        else:
            self._verify_chunk()
            self._trailer_lines = 1
            self._on_line = self._on_trailer

    def _on_chunk_end(self, line: bytes) -> None:
        if line != b"\r":
            raise _malformed("a chunk is longer than its size")
        self._verify_chunk()
        self._on_line = self._on_size

    def _verify_chunk(self) -> None:
        if self._seed:
            self._previous = self._seed.sign_chunk(self._previous, self._sha256.hexdigest())
            if not is_same_signature(self._previous, self._claimed):
                raise S3Error(403, "SignatureDoesNotMatch", "The signature of a chunk does not match.")
            self._sha256 = hashlib.sha256()

    def _on_trailer(self, line: bytes) -> None:
        self._trailer_lines += 1
        if self._trailer_lines > TRAILER_LINES_MAX:
            raise _bad_trailer("The body goes on after its trailer.")
        if not line.strip():  # minio-go puts an empty line before the signature
            return
        name, _, value = line.decode("latin-1").partition(":")
        name = name.strip().lower()
        if self._trailer is None or name not in (self._trailer, _TRAILER_SIGNATURE) or name in self._trailers:
            raise _bad_trailer("The body has a trailer that x-amz-trailer did not announce.")
        self._trailers[name] = value.strip()


def _malformed(cause: str) -> S3Error:
    return S3Error(400, "IncompleteBody", f"The aws-chunked body is malformed: {cause}.")


def _bad_trailer(message: str) -> S3Error:
    return S3Error(400, "MalformedTrailerError", message)
