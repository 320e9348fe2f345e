"""PutObject, GetObject, HeadObject, DeleteObject, GetObjectTagging and PutObjectAcl."""

from __future__ import annotations

import re
from collections.abc import AsyncIterable, Awaitable, Mapping

from mesh.errors import ConflictError, MissingError
from storage.index.index_entries import Fields, StoredObject, Versioning, VersionRecord
from storage.index.index_rules import KEY_BYTES_MAX, number_of, version_name
from storage.objects.conditions import RangeNotSatisfiable, plan_read, tags_in
from storage.objects.incoming import Upload
from storage.objects.metadata import STANDARD_FIELDS, metadata_in, visible_fields
from storage.objects.objects import Emit
from storage.objects.service import Files, Put
from storage.s3.checksums import is_checksum_header
from storage.s3.conditions import with_quoted_tags
from storage.s3.context import CHANGE_S, S3Context
from storage.s3.errors import S3Error, invalid_argument, not_implemented
from storage.s3.operation import Operation, S3Request, Target
from storage.s3.payload import stored_encoding
from storage.s3.request import RequestHead
from storage.s3.responses import ContentResponse, Response, XmlResponse

RECHECK_KEY_BYTES = 1 << 20
"""A larger download stops when its access key is revoked."""

_OVERRIDES = {f"response-{name}": name for name in (*STANDARD_FIELDS, "content-type")}
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_PART_NUMBER = re.compile(r"[1-9][0-9]{0,3}|10000")


def metadata_of(request: S3Request) -> tuple[str, Fields]:
    """Return the content type and the fields that a request wants stored. Also refuses a key that is too long."""
    if len(request.key.encode()) > KEY_BYTES_MAX:
        raise S3Error(400, "KeyTooLongError", f"An object key may have at most {KEY_BYTES_MAX} bytes.")
    headers = request.headers
    if "content-encoding" in headers:
        headers = dict(headers)
        if encoding := stored_encoding(headers.pop("content-encoding")):
            headers["content-encoding"] = encoding
    return metadata_in(headers)


def write_conditions(request: S3Request) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the ETags of If-Match and of If-None-Match, which the index compares when it applies the write."""
    if "if-unmodified-since" in request.headers:
        raise not_implemented("If-Unmodified-Since on a write")
    return tags_in(with_quoted_tags(request.headers))


def version_headers(version_id: str) -> dict[str, str]:
    return {"x-amz-version-id": version_id} if version_id else {}


def checksum_headers(stored: StoredObject) -> dict[str, str]:
    """Return the checksum of the whole object, if it was uploaded with one."""
    found = {name: value for name, value in stored.fields if is_checksum_header(name)}
    return found and {**found, "x-amz-checksum-type": "FULL_OBJECT"}


async def store(request: S3Request, stream: AsyncIterable[bytes], upload: Upload) -> Put:
    """Store a stream as the request's object. Conditions, quota and room are checked before a large one is read."""
    files = request.context.files
    await request.context.check_room(upload.size_bytes, request.bucket)
    try:
        return await files.put_version(request.bucket, request.key, stream, upload, change_s=CHANGE_S)
    except ConflictError as error:
        if upload.if_match and error.stable_code == "precondition":
            files.find(request.bucket, request.key)  # S3 answers NoSuchKey if there is nothing to match
        raise


async def put_object(request: S3Request) -> Response:
    if "content-range" in request.headers or "partNumber" in request.query or "versionId" in request.query:
        raise invalid_argument("PutObject replaces a whole object: it takes no Content-Range, partNumber or versionId.")
    if "content-length" not in request.headers and "transfer-encoding" not in request.headers:
        raise S3Error(411, "MissingContentLength", "The request needs a Content-Length header.")
    upload = Upload(
        *metadata_of(request),
        *write_conditions(request),
        size_bytes=request.size_bytes or 0,
        late_fields=request.checksum_fields,
    )
    stored, version_id = await store(request, request.body(), upload)
    return Response(200, {"etag": f'"{stored.etag}"', **version_headers(version_id), **checksum_headers(stored)})


def _number_of(version_id: str) -> int | None:
    try:
        return number_of(version_id)
    except ValueError:
        raise invalid_argument(f"{version_id[:100]!r} is not a version id.") from None


def _find_version(files: Files, bucket_name: str, key: str, version_id: str | None) -> tuple[VersionRecord, str] | None:
    """Return a version, or the newest one, with its id; that is "" in a bucket that never kept versions."""
    with files.index(bucket_name) as index:
        bucket = index.known_bucket(bucket_name)
        if version_id is not None:
            found = index.find_version(bucket, key, _number_of(version_id))
            return None if found is None else (found[0], version_id)
        if bucket.settings.versioning is Versioning.NEVER:
            stored = index.find(bucket, key)
            return None if stored is None else (stored, "")
        for newest in index.versions(bucket, prefix=key, limit=1):
            if newest.record.key == key:
                return newest.record, version_name(newest.number)
    return None


def find_object(files: Files, bucket: str, key: str, version_id: str | None) -> tuple[StoredObject, str]:
    """Return an object, or a version of it, and its version id from this node's index. Raises S3Error if it is not."""
    record, found_id = _find_version(files, bucket, key, version_id) or (None, "")
    if isinstance(record, StoredObject):
        return record, found_id
    marker = {} if record is None else {"x-amz-delete-marker": "true", **version_headers(found_id)}
    if version_id is None:
        raise S3Error(404, "NoSuchKey", "The specified key does not exist.", {"Key": key}, marker)
    details = {"Key": key, "VersionId": version_id}
    if record is None:
        raise S3Error(404, "NoSuchVersion", "The specified version does not exist.", details)
    raise S3Error(405, "MethodNotAllowed", "This version is a delete marker.", details, {**marker, "allow": "DELETE"})


def object_response(context: S3Context, head: RequestHead, stored: StoredObject, *, public: bool = False) -> Response:
    """Answer a GET or HEAD with an object of `head.bucket`, applying the conditions and the range.

    Args:
        public: The reader has no key. It gets no user metadata or checksums, and the query is ignored.
    """
    headers = with_quoted_tags(head.headers)
    if not public and "partNumber" in head.query:
        headers = _with_range_of_part(headers, head.query["partNumber"], stored)
    try:
        status, answer, first, end = plan_read(headers, stored)
    except RangeNotSatisfiable as error:
        size = str(error.size_bytes)
        details, unsatisfied = {"ActualObjectSize": size}, {"content-range": f"bytes */{size}"}
        raise S3Error(416, "InvalidRange", "The requested range is outside the object.", details, unsatisfied) from None
    answer["content-type"] = stored.content_type
    answer.update(visible_fields(stored, public=public))
    if not public:
        if head.query:
            answer.update(_overrides(head.query))
        if status == 200 and headers.get("x-amz-checksum-mode", "").upper() == "ENABLED":
            answer.update(checksum_headers(stored))
    if status == 304:
        return Response(304, answer)
    return ContentResponse(
        status, answer, lambda emit: context.files.read(head.bucket, stored, emit, first=first, end=end)
    )


def _with_range_of_part(headers: Mapping[str, str], number: str, stored: StoredObject) -> Mapping[str, str]:
    """Treat every object as one part, because the index does not keep the boundaries of a completed upload."""
    if not _PART_NUMBER.fullmatch(number):
        raise invalid_argument("partNumber must be a number from 1 to 10000.")
    if "range" in headers:
        raise S3Error(400, "InvalidRequest", "A request cannot have both a Range header and partNumber.")
    if number != "1":
        raise S3Error(416, "InvalidPartNumber", "Objects are stored as one part. Use a Range header to read a piece.")
    return {**headers, "range": "bytes=0-"} if stored.content.size_bytes else headers


def _overrides(query: Mapping[str, str]) -> dict[str, str]:
    """Return the headers that the response-* parameters set, with their UTF-8 bytes as Latin-1 text."""
    found = {_OVERRIDES[name]: value for name, value in query.items() if name in _OVERRIDES}
    if any(map(_CONTROL.search, found.values())):
        raise invalid_argument("A response-* parameter contains a control character.")
    return {name: value.encode().decode("latin-1") for name, value in found.items()}


async def _find_requested(request: S3Request) -> tuple[StoredObject, str]:
    files = request.context.files
    await request.refresh_for_read()
    return find_object(files, request.bucket, request.key, request.query.get("versionId"))


async def get_object(request: S3Request) -> Response:
    stored, version_id = await _find_requested(request)
    response = object_response(request.context, request.head, stored)
    response.headers.update(version_headers(version_id))
    if stored.content.size_bytes > RECHECK_KEY_BYTES and isinstance(response, ContentResponse):
        read = response.read

        async def read_while_allowed(emit: Emit) -> None:
            def check_and_emit(data: bytes | memoryview) -> Awaitable[None]:
                request.check_key()
                return emit(data)

            await read(check_and_emit)

        response.read = read_while_allowed
    return response


async def head_object(request: S3Request) -> Response:
    return await get_object(request)


async def get_object_tagging(request: S3Request) -> Response:
    """Report that the object has no tags. `aws s3 cp` asks before it copies a large object."""
    _, version_id = await _find_requested(request)
    return XmlResponse("Tagging", [("TagSet", ())], version_headers(version_id))


async def put_object_acl(request: S3Request) -> Response:
    """Confirm a canned ACL that the object already has. Other values of the header were refused with the request."""
    if not request.headers.get("x-amz-acl") or (await request.small_body()).strip():
        raise not_implemented("PutObjectAcl without a canned ACL in x-amz-acl")
    _, version_id = await _find_requested(request)
    return Response(200, version_headers(version_id))


async def remove(
    context: S3Context, bucket: str, key: str, version_id: str | None = None, if_match: tuple[str, ...] = ()
) -> dict[str, str]:
    """Delete an object, or permanently one version. It is not an error if there is none.

    Returns:
        The headers x-amz-version-id and x-amz-delete-marker, where they apply.
    """
    files, headers = context.files, version_headers(version_id or "")
    try:
        if version_id is None:
            marker_id = await files.delete(bucket, key, if_match, deadline=context.deadline())
            return {"x-amz-delete-marker": "true", **version_headers(marker_id)} if marker_id else {}
        await files.refresh(bucket)
        if (found := _find_version(files, bucket, key, version_id)) is None:
            return headers
        if not isinstance(found[0], StoredObject):
            headers["x-amz-delete-marker"] = "true"
        elif if_match not in ((), ("*",)) and found[0].etag not in if_match:
            raise S3Error(412, "PreconditionFailed", "The version does not match the expected ETag.")
        await context.versions.remove(bucket, key, version_id, deadline=context.deadline())
    except MissingError as error:
        if error.stable_code == "bucket.missing":
            raise
    return headers


async def delete_object(request: S3Request) -> Response:
    if_match, if_none_match = write_conditions(request)
    if if_none_match:
        raise not_implemented("If-None-Match on DeleteObject")
    version_id = request.query.get("versionId")
    return Response(204, await remove(request.context, request.bucket, request.key, version_id, if_match))


OPERATIONS = (
    Operation("PUT", Target.OBJECT, "", put_object, writes=True),
    Operation("GET", Target.OBJECT, "", get_object),
    Operation("HEAD", Target.OBJECT, "", head_object),
    Operation("DELETE", Target.OBJECT, "", delete_object, writes=True),
    Operation("GET", Target.OBJECT, "tagging", get_object_tagging),
    Operation("PUT", Target.OBJECT, "acl", put_object_acl, writes=True),
)
