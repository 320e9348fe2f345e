"""CopyObject, and the source of a copy, which UploadPartCopy shares."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from functools import partial
from urllib.parse import parse_qs, unquote_to_bytes

import trio

from consensus.proposals.refusal_texts import error_of
from mesh.dataclass import dataclass
from storage.index.index_entries import Fields, StoredObject
from storage.index.index_rules import unmet_condition
from storage.objects.copying import stream_object
from storage.objects.incoming import Upload
from storage.objects.metadata import visible_fields
from storage.objects.service import Put
from storage.s3.checksums import Digest, encode_digest, is_checksum_header, new_digest
from storage.s3.conditions import check_copy_conditions
from storage.s3.errors import S3Error, access_denied, invalid_argument
from storage.s3.objects import find_object, metadata_of, store, version_headers, write_conditions
from storage.s3.operation import Operation, S3Request, Target
from storage.s3.responses import Response, SlowXmlResponse, expected_error
from storage.s3.xml_text import Children, timestamp

_CHECKSUM = "x-amz-checksum-"


@dataclass(frozen=True, slots=True)
class Source:
    """The object that x-amz-copy-source names."""

    request: S3Request
    bucket: str
    stored: StoredObject
    version_id: str  # "" in a bucket that never kept versions
    names_version: bool

    @property
    def headers(self) -> dict[str, str]:
        """The response's header that says which version was copied."""
        return {"x-amz-copy-source-version-id": self.version_id} if self.version_id else {}

    async def stream[T](
        self, consume: Callable[[AsyncIterable[bytes]], Awaitable[T]], first: int = 0, end: int | None = None
    ) -> T:
        """Call `consume` with the bytes from `first` to before `end`. They end only if all could be read."""
        files, check = self.request.context.files, self.request.check_key
        try:
            return await stream_object(files, self.bucket, self.stored, consume, first=first, end=end, check=check)
        except ExceptionGroup as group:
            raise expected_error(group) from None


async def copy_source(request: S3Request) -> Source:
    """Find the source of a copy, and check that the key may read it and that it meets the copy's conditions."""
    path, _, query = request.headers["x-amz-copy-source"].partition("?")
    try:
        bucket, _, key = unquote_to_bytes(path.encode("latin-1")).decode().removeprefix("/").partition("/")
    except UnicodeDecodeError:
        bucket = key = ""
    parameters = parse_qs(query, keep_blank_values=True)
    if not bucket or not key or (query and parameters.keys() != {"versionId"}):
        raise invalid_argument("x-amz-copy-source must be a URL-encoded BUCKET/KEY, optionally with ?versionId=ID.")
    if not request.access_key.covers(bucket):
        raise access_denied("the access key is not valid for the source bucket")
    wanted = parameters["versionId"][0] if query else None
    files = request.context.files
    await files.refresh(bucket)
    try:
        stored, version_id = find_object(files, bucket, key, wanted)
    except S3Error as error:
        if error.code != "MethodNotAllowed":
            raise
        raise S3Error(400, "InvalidRequest", "The source of a copy cannot be a delete marker.") from None
    check_copy_conditions(request.headers, stored)
    return Source(request, bucket, stored, version_id, wanted is not None)


async def copy_object(request: S3Request) -> Response:
    directive = request.headers.get("x-amz-metadata-directive", "COPY")
    if directive not in ("COPY", "REPLACE"):
        raise invalid_argument("x-amz-metadata-directive must be COPY or REPLACE.")
    if "x-amz-copy-source-range" in request.headers or "partNumber" in request.query:
        raise invalid_argument("CopyObject copies a whole object. Use UploadPartCopy for a range.")
    (content_type, fields), conditions = metadata_of(request), write_conditions(request)
    source = await copy_source(request)
    old = source.stored
    if directive == "COPY":
        content_type, fields = old.content_type, tuple(visible_fields(old, public=False).items())
    checksums = tuple(field for field in old.fields if is_checksum_header(field[0]))
    new_checksum = _new_checksum(request, checksums)
    onto_itself = (source.bucket, old.key) == (request.bucket, request.key) and not source.names_version
    if onto_itself and directive == "COPY" and not new_checksum and "x-amz-storage-class" not in request.headers:
        message = "A copy of an object onto itself must change something. Set x-amz-metadata-directive to REPLACE."
        raise S3Error(400, "InvalidRequest", message)
    fields = tuple(sorted(fields if new_checksum else (*fields, *checksums)))

    async def work() -> Children:
        if onto_itself and not new_checksum:
            if unmet := unmet_condition(old, *conditions):
                raise error_of(unmet)
            stored, version_id = await request.context.files.set_metadata(
                request.bucket, old, content_type, fields, deadline=request.context.deadline()
            )
        else:
            upload = partial(Upload, content_type, fields, *conditions, size_bytes=old.content.size_bytes)
            stored, version_id = await source.stream(partial(_store_copy, request, upload, new_checksum))
        response.headers.update(version_headers(version_id))
        return [
            ("LastModified", timestamp(stored.modified_ms or int(request.context.now_s() * 1000))),
            ("ETag", f'"{stored.etag}"'),
            *((f"Checksum{n.removeprefix(_CHECKSUM).upper()}", v) for n, v in stored.fields if is_checksum_header(n)),
        ]

    response = SlowXmlResponse("CopyObjectResult", work, source.headers)
    return response


def _new_checksum(request: S3Request, present: Fields) -> str:
    """Return the header name of the checksum that the copy asks for, or "" if the source has it or none is asked."""
    algorithm = request.headers.get("x-amz-checksum-algorithm", "")
    name = _CHECKSUM + algorithm.lower()
    if not algorithm or name in dict(present):
        return ""
    if not is_checksum_header(name):
        raise S3Error(400, "InvalidRequest", f"{algorithm[:40]!r} is not a supported checksum algorithm.")
    return name


async def _store_copy(
    request: S3Request, upload: Callable[..., Upload], checksum_name: str, stream: AsyncIterable[bytes]
) -> Put:
    if not checksum_name:
        return await store(request, stream, upload())
    digest = new_digest(checksum_name)
    checksummed = upload(late_fields=lambda: ((checksum_name, encode_digest(digest)),))
    return await store(request, _digested(stream, digest), checksummed)


async def _digested(stream: AsyncIterable[bytes], digest: Digest) -> AsyncIterator[bytes]:
    async for data in stream:
        await trio.to_thread.run_sync(digest.update, data)
        yield data


OPERATIONS = (Operation("PUT", Target.OBJECT, "", copy_object, writes=True, copies=True),)
