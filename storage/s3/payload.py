"""The body of an S3 request, verified against the length, hash, signatures and checksums that its client declared."""

from __future__ import annotations

import hashlib
import re
from collections.abc import AsyncIterable, AsyncIterator, Mapping

import trio

from storage.s3.checksums import ALGORITHMS, Digest, decode_digest, encode_digest, is_checksum_header, new_digest
from storage.s3.chunked import ChunkedDecoder
from storage.s3.errors import S3Error
from storage.s3.request import RequestHead
from storage.s3.signature import UNSIGNED_PAYLOAD, Seed

THREAD_BYTES = 256 * 1024
"""A larger block is hashed in a thread. A smaller one takes less time than the hand-over."""

_STREAMING = {  # whether the chunks are signed, and whether a trailer follows
    "STREAMING-AWS4-HMAC-SHA256-PAYLOAD": (True, False),
    "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER": (True, True),
    "STREAMING-UNSIGNED-PAYLOAD-TRAILER": (False, True),
}
_SHA256 = re.compile(r"[0-9a-fA-F]{64}")
_LENGTH = re.compile(r"[0-9]{1,18}")


class PayloadVerifier:
    """Decodes an S3 request body, and verifies its declared length, checksums and signatures. No I/O.

    Every method, and the constructor, can raise S3Error.
    """

    def __init__(self, head: RequestHead, seed: Seed | None) -> None:
        headers = head.headers
        self._declared_hash = headers.get("x-amz-content-sha256", UNSIGNED_PAYLOAD)
        trailer = headers.get("x-amz-trailer", "").strip().lower() or None
        self._decoder = _decoder(self._declared_hash, seed, trailer)
        self.size_bytes = _length(headers, "x-amz-decoded-content-length" if self._decoder else "content-length")
        self.received_bytes = 0
        self._sha256 = hashlib.sha256() if _SHA256.fullmatch(self._declared_hash) else None
        self._md5 = ALGORITHMS["md5"]() if "content-md5" in headers else None
        self._declared_md5 = self._md5 and decode_digest(headers["content-md5"], self._md5)
        if self._md5 and self._declared_md5 is None:
            raise S3Error(400, "InvalidDigest", "Content-MD5 must be an MD5 digest in Base64.")
        self._checksum_name = _checksum_name(head, trailer)
        self._checksum = new_digest(self._checksum_name) if self._checksum_name else None
        self._declared_checksum = None
        if self._checksum and not trailer:
            self._declared_checksum = self._decode_checksum(headers[self._checksum_name], self._checksum)
        self._digests: list[Digest] = [digest for digest in (self._sha256, self._md5, self._checksum) if digest]

    @property
    def has_work(self) -> bool:
        return bool(self._decoder or self._digests)

    def feed(self, data: bytes) -> bytes:
        """Return the content that these bytes of the body hold. It is not verified until `finish` returns."""
        if self._decoder:
            parts = self._decoder.feed(data)
            if len(parts) != 1 or len(parts[0]) != len(data):
                data = b"".join(parts)
        self.received_bytes += len(data)
        if self.size_bytes is not None and self.received_bytes > self.size_bytes:
            raise S3Error(400, "IncompleteBody", f"The body is longer than the {self.size_bytes} bytes declared.")
        for digest in self._digests:
            digest.update(data)
        return data

    def finish(self) -> tuple[str, str] | None:
        """Verify the whole body, and return the name and value of its x-amz-checksum-* header if it has one."""
        trailer = self._decoder.finish() if self._decoder else None
        if self.size_bytes is not None and self.received_bytes != self.size_bytes:
            message = f"The body has {self.received_bytes} of the {self.size_bytes} bytes declared."
            raise S3Error(400, "IncompleteBody", message)
        if self._sha256 and self._sha256.hexdigest() != self._declared_hash.lower():
            raise S3Error(400, "XAmzContentSHA256Mismatch", "The body does not match x-amz-content-sha256.")
        if self._md5 and self._md5.digest() != self._declared_md5:
            raise S3Error(400, "BadDigest", "The body does not match Content-MD5.")
        if self._checksum is None:
            return None
        declared = self._declared_checksum if trailer is None else self._decode_checksum(trailer, self._checksum)
        if self._checksum.digest() != declared:
            raise S3Error(400, "BadDigest", f"The body does not match {self._checksum_name}.")
        return self._checksum_name, encode_digest(self._checksum)

    def _decode_checksum(self, text: str, digest: Digest) -> bytes:
        value = decode_digest(text, digest)
        if value is None:
            raise S3Error(400, "BadDigest", f"The value of {self._checksum_name} is not such a checksum in Base64.")
        return value


class Payload:
    """The decoded body of an S3 request, as a stream that can be read once.

    If the length, a checksum or a signature is wrong, the stream raises S3Error instead of ending.

    If the size was declared, the last bytes are held back until the whole body is verified.
    """

    def __init__(self, head: RequestHead, seed: Seed | None, body: AsyncIterable[bytes]) -> None:
        self._verifier = PayloadVerifier(head, seed)
        self._body = aiter(body)
        self._has_ended = False
        self.size_bytes = self._verifier.size_bytes  # of the content; None if the client did not declare it
        self.checksum: tuple[str, str] | None = None  # header name and value, once the stream has ended

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self

    async def __anext__(self) -> bytes:
        if self._has_ended:
            raise StopAsyncIteration
        verifier, last = self._verifier, b""
        async for data in self._body:
            if len(data) > THREAD_BYTES and verifier.has_work:
                content = await trio.to_thread.run_sync(verifier.feed, data)
            else:
                content = verifier.feed(data)
            if content and verifier.received_bytes != self.size_bytes:
                return content
            last = content or last
        self.checksum = verifier.finish()
        self._has_ended = True
        if not last:
            raise StopAsyncIteration
        return last


def stored_encoding(content_encoding: str) -> str:
    """Remove aws-chunked, which describes only the request, from a Content-Encoding header."""
    codings = content_encoding.split(",")
    return ",".join(coding for coding in codings if coding.strip().lower() != "aws-chunked").strip()


def _decoder(declared_hash: str, seed: Seed | None, trailer: str | None) -> ChunkedDecoder | None:
    is_signed, has_trailer = _STREAMING.get(declared_hash, (False, False))
    if trailer and not (has_trailer and is_checksum_header(trailer)):
        message = "x-amz-trailer must name a checksum, and x-amz-content-sha256 must announce a trailer."
        raise S3Error(400, "InvalidRequest", message)
    if declared_hash not in _STREAMING:
        if declared_hash != UNSIGNED_PAYLOAD and not _SHA256.fullmatch(declared_hash):
            message = f"x-amz-content-sha256 must be a SHA-256 in hex, {', '.join([*_STREAMING, UNSIGNED_PAYLOAD])}."
            raise S3Error(400, "InvalidArgument", message)
        return None
    if is_signed and seed is None:
        raise S3Error(400, "InvalidRequest", "Signed chunks need a request with Signature V4.")
    return ChunkedDecoder(seed if is_signed else None, trailer)


def _length(headers: Mapping[str, str], name: str) -> int | None:
    if name not in headers:
        return None
    if not _LENGTH.fullmatch(headers[name]):
        raise S3Error(400, "InvalidArgument", f"{name} must be a number of bytes.")
    return int(headers[name])


def _checksum_name(head: RequestHead, trailer: str | None) -> str:
    """Return the header or trailer that holds the checksum of the body, or an empty string."""
    names = [trailer] if trailer else []
    # The checksum header of CompleteMultipartUpload describes the object, not the request's XML.
    if not (head.method == "POST" and "uploadId" in head.query):
        names += filter(is_checksum_header, head.headers)
    if len(names) > 1:
        raise S3Error(400, "InvalidRequest", "Send only one x-amz-checksum-* header or trailer.")
    return names[0] if names else ""
