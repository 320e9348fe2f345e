"""Objects of any size at an S3 service: multipart uploads and ranged downloads, in bounded memory.

Unlike a `Backend`, this client repeats failed requests itself, because its caller cannot repeat a stream.

Source: Amazon S3 API Reference, CreateMultipartUpload to ListMultipartUploads, and "Multipart upload limits".
"""

from __future__ import annotations

import base64
import hashlib
import re
import ssl
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterator, Mapping
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from urllib.parse import quote, unquote_plus
from xml.etree.ElementTree import Element
from xml.sax.saxutils import escape

from mesh.dataclass import dataclass
from mesh.errors import ConflictError, ExhaustedError, UsageError
from mesh.security.https_trust import client_context
from storage.backends.base import PAGE_ENTRIES, TIMEOUT_S, BackendError, Entry, Page, RemoteUnreachable, Throttled
from storage.backends.s3 import S3Backend, error_fields
from storage.backends.settings import check_credential, check_settings
from storage.backends.transport import Reply, encode_query
from storage.s3.errors import S3Error
from storage.s3.xml_text import read_xml

MIB = 1024 * 1024
PART_SIZES = ((7000, 16 * MIB), (8000, 64 * MIB), (10_000, 256 * MIB))
"""The last part number of each size, for 721 GB in all. The first 117 GB have equal parts, which some services need."""

RANGE_BYTES = 4 * MIB
CONCURRENT_PARTS, CONCURRENT_RANGES = 2, 4
PART_TIMEOUT_S = 900.0
KEY_BYTES_MAX = 1024

PAUSES_S = (0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 30.0, 30.0)
"""The waits between the attempts of one request."""
FIRST_CONTACT_PAUSES = 2
"""A service that has never responded gets only so many of them, because the endpoint is probably wrong."""
THROTTLE_S_MAX = 60.0


@dataclass(frozen=True, slots=True)
class Version:
    """The size and ETag that identify one version of an S3 object's content."""

    size: int
    etag: str


class S3Streams:
    """A client that streams objects of any size to and from one bucket at an outside S3 service.

    `storage.backends.settings` describes the arguments; `ca_pem` replaces the system's certificates.
    """

    def __init__(self, settings: Mapping[str, str], credential: Mapping[str, str], ca_pem: str = "") -> None:
        settings, credential = check_settings("s3", settings), check_credential("s3", credential)
        tls = trusting(ca_pem)
        self._bucket = settings["bucket"]
        self._client = S3Backend(settings, credential, TIMEOUT_S, tls)
        self._slow_client = S3Backend(settings, credential, PART_TIMEOUT_S, tls)
        self._has_responded = False
        self._closed = threading.Event()

    def close(self) -> None:
        self._closed.set()
        self._client.close()
        self._slow_client.close()

    def url(self, key: str) -> str:
        return f"s3://{self._bucket}/{key}"

    def stat(self, key: str) -> Version | None:
        """Return None for a missing object. This reads one byte, because the error of a HEAD names no cause."""
        what = f"cannot read {self.url(key)}"
        reply = self.request(what, "GET", key, headers={"range": "bytes=0-0"}, accept=("NoSuchKey", "InvalidRange"))
        if reply.status >= 300:
            return None if error_fields(reply).get("Code") == "NoSuchKey" else Version(0, "")
        with self._client.http.parsing(what):
            size = int(reply.headers["content-range"].rpartition("/")[2]) if reply.status == 206 else len(reply.body)
            return Version(size, reply.headers["etag"])

    def read(self, key: str, version: Version) -> Generator[bytes]:
        """Yield the content of one version, a few ranges ahead. A failed range is requested again.

        Raises:
            ConflictError: The object was replaced meanwhile.
        """
        ahead: deque[Future[bytes]] = deque()
        for start in range(0, version.size, RANGE_BYTES):
            ahead.append(_in_thread(partial(self.read_range, key, version, start, RANGE_BYTES)))
            if len(ahead) == CONCURRENT_RANGES:
                yield ahead.popleft().result()
        while ahead:
            yield ahead.popleft().result()

    def read_range(self, key: str, version: Version, start: int, length: int) -> bytes:
        what, end = f"cannot read {self.url(key)}", min(start + length, version.size)
        headers = {"range": f"bytes={start}-{end - 1}", "if-match": version.etag}
        reply = self.request(what, "GET", key, headers=headers, accept=(412,))
        if reply.status == 412 or reply.headers.get("etag", version.etag) != version.etag:
            raise ConflictError(what, why="it was replaced while it was being read")
        if len(reply.body) != end - start:
            raise self._client.http.malformed(what)
        return reply.body

    def delete(self, key: str) -> None:
        self._repeated(lambda: self._client.erase(f"cannot delete {self.url(key)}", check_object_key(key)))

    def hidden(self, prefix: str) -> Iterator[str]:
        """Yield the keys behind a delete marker, if an earlier `delete` has shown that the bucket has versioning."""
        return self._client.hidden(prefix)

    @property
    def deletion_warning(self) -> str:
        return self._client.deletion_warning

    def list(self, prefix: str) -> Iterator[Entry]:
        """Yield the objects whose keys begin with `prefix`."""
        what = f"cannot list {self.url(prefix)}"

        def page(cursor: str) -> Page:
            return self._repeated(lambda: self._client.page(what, prefix, cursor))

        return self._client.http.pages(what, prefix, page)

    def upload(self, key: str) -> Upload:
        """Start an upload. The key shows nothing of it until `Upload.complete`."""
        what = f"cannot write {self.url(key)}"
        reply = self.request(what, "POST", key, "uploads=", {"content-type": "application/octet-stream"}, b"")
        if not (upload_id := self.parsed(what, reply, "InitiateMultipartUploadResult").findtext("UploadId")):
            raise self._client.http.malformed(what)
        return Upload(self, key, upload_id)

    def unfinished(self, prefix: str) -> Iterator[tuple[str, str]]:
        """Yield the key and id of the uploads in progress, at most one page of them."""
        what = f"cannot list the unfinished uploads in {self.url(prefix)}"
        query = encode_query({"encoding-type": "url", "max-uploads": str(PAGE_ENTRIES), "prefix": prefix})
        page = self.parsed(what, self.request(what, "GET", None, query + "&uploads="), "ListMultipartUploadsResult")
        decode = unquote_plus if page.findtext("EncodingType") == "url" else str
        for each in page.iterfind("Upload"):
            if (key := decode(each.findtext("Key", ""))).startswith(prefix):
                yield key, each.findtext("UploadId", "")

    def abort(self, key: str, upload_id: str) -> None:
        what, query = f"cannot abort the upload of {self.url(key)}", encode_query({"uploadId": upload_id})
        self.request(what, "DELETE", key, query, accept=("NoSuchUpload",), pauses_max=FIRST_CONTACT_PAUSES)

    def request(
        self,
        what: str,
        method: str,
        key: str | None,
        query: str = "",
        headers: dict[str, str] | None = None,
        body: bytes | None = None,
        *,
        accept: tuple[str | int, ...] = (),
        pauses_max: int | None = None,
    ) -> Reply:
        """Send a request until it succeeds, fails permanently, or gets a status or error code in `accept`."""
        path = "" if key is None else f"/{quote(check_object_key(key))}"
        client = self._slow_client if body else self._client

        def attempt() -> Reply:
            reply = client.send(what, method, path, query, headers or {}, body)
            self._has_responded = True
            if method == "POST" and reply.status == 200 and re.search(rb"<Error[ >]", reply.body):
                reply = Reply(500, reply.headers, reply.body)  # the status was sent before the work failed
            code = error_fields(reply).get("Code")
            if reply.status < 300 or reply.status in accept or code in accept:
                return reply
            error = client.error(what, reply)
            if code in ("BadDigest", "InvalidDigest"):  # damaged on the way
                raise RemoteUnreachable(what, why=error.why)
            raise error

        return self._repeated(attempt, pauses_max)

    def parsed(self, what: str, reply: Reply, root: str) -> Element:
        try:
            return read_xml(reply.body, root)
        except S3Error:
            raise self._client.http.malformed(what) from None

    def _repeated[T](self, attempt: Callable[[], T], pauses_max: int | None = None) -> T:
        for pause_s in PAUSES_S[: pauses_max if self._has_responded else FIRST_CONTACT_PAUSES]:
            try:
                return attempt()
            except (RemoteUnreachable, Throttled) as error:
                asked_s = min(error.retry_after_s, THROTTLE_S_MAX) if isinstance(error, Throttled) else 0.0
                if self._closed.wait(max(pause_s, asked_s)):
                    raise
        return attempt()


class Upload:
    """Writes a byte stream to an outside S3 service as a multipart upload.

    It buffers one part that is being filled, and up to `CONCURRENT_PARTS` that are being sent.
    """

    def __init__(self, bucket: S3Streams, key: str, upload_id: str) -> None:
        self._bucket, self._key, self._id = bucket, key, upload_id
        self._what = f"cannot write {bucket.url(key)}"
        self._filling = bytearray()
        self._sending: deque[Future[str]] = deque()
        self._etags: list[str] = []
        self._parts = self._size = 0

    def write(self, data: bytes | bytearray | memoryview) -> None:
        rest = memoryview(data).cast("B")
        while rest:
            room = self._part_bytes() - len(self._filling)
            self._filling += rest[:room]
            if len(rest) >= room:
                self._send_part()
            rest = rest[room:]

    def complete(self) -> None:
        """Send the rest, and make the object appear."""
        if self._filling or not self._parts:
            self._send_part()
        while self._sending:
            self._etags.append(self._sending.popleft().result())
        parts = "".join(
            f"<Part><PartNumber>{number}</PartNumber><ETag>{escape(etag)}</ETag></Part>"
            for number, etag in enumerate(self._etags, 1)
        )
        body = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
        query, headers = encode_query({"uploadId": self._id}), {"content-type": "application/xml"}
        # A repeated request finds no upload if only the response to the first was lost, so the object decides.
        self._bucket.request(self._what, "POST", self._key, query, headers, body, accept=("NoSuchUpload",))
        stored = self._bucket.stat(self._key)
        if stored is None or stored.size != self._size:
            why = "the upload was aborted at the service" if stored is None else "the stored object has another size"
            raise BackendError(self._what, why=why)

    def abort(self) -> None:
        """Discard the parts. A part that is still being sent could outlive the upload, so wait briefly for those."""
        until = time.monotonic() + 5.0
        for part in self._sending:
            with suppress(TimeoutError):
                part.exception(max(0.0, until - time.monotonic()))
        self._bucket.abort(self._key, self._id)

    def _part_bytes(self) -> int:
        for last, size in PART_SIZES:
            if self._parts < last:
                return size
        raise ExhaustedError(self._what, why=f"it is larger than the limit of {self._size} bytes")

    def _send_part(self) -> None:
        if len(self._sending) == CONCURRENT_PARTS:
            self._etags.append(self._sending.popleft().result())
        content, self._filling = bytes(self._filling), bytearray()
        self._parts += 1
        self._size += len(content)
        self._sending.append(_in_thread(partial(self._put_part, self._parts, content)))

    def _put_part(self, number: int, content: bytes) -> str:
        query = encode_query({"partNumber": str(number), "uploadId": self._id})
        digest = base64.b64encode(hashlib.md5(content, usedforsecurity=False).digest()).decode()
        reply = self._bucket.request(self._what, "PUT", self._key, query, {"content-md5": digest}, content)
        if "etag" not in reply.headers:
            raise BackendError(self._what, why="the service returned no ETag for a part")
        return reply.headers["etag"]


def trusting(ca_pem: str) -> ssl.SSLContext | None:
    """Make a TLS context for these certificates, or return None for the system's."""
    try:
        return client_context(ca_pem) if ca_pem else None
    except ssl.SSLError, ValueError, TypeError:
        raise UsageError("invalid CA bundle", why="it must hold certificates in PEM format") from None


def check_object_key(key: str) -> str:
    """Refuse a key that HTTP clients or proxies would rewrite."""
    if not key.isprintable() or len(key.encode()) > KEY_BYTES_MAX or {"", ".", ".."} & set(key.split("/")):
        why = f"it must be printable, have at most {KEY_BYTES_MAX} bytes, and have no empty, `.` or `..` segment"
        raise UsageError("invalid S3 key", why=why)
    return key


def _in_thread[T](work: Callable[[], T]) -> Future[T]:
    """Run a request in a thread that, unlike a pool's, does not delay the exit after an interrupt."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # `result` raises it
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future
