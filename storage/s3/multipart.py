"""The S3 operations on multipart uploads and their parts."""

from __future__ import annotations

import re
from collections.abc import AsyncIterable, AsyncIterator, Callable, Sequence
from dataclasses import replace
from urllib.parse import quote
from xml.etree.ElementTree import Element

import trio

from mesh.errors import ConflictError
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import Fields
from storage.index.index_tables import KEYS_MAX
from storage.index.index_uploads import PART_NUMBER_MAX, OpenUpload, Part
from storage.objects.incoming import Upload
from storage.objects.multipart import PAGE, Completion, Multipart, UploadName
from storage.s3.checksums import CHECKSUM_PREFIX, encode_digest, new_digest
from storage.s3.context import CHANGE_S
from storage.s3.copy import copy_source
from storage.s3.errors import S3Error, invalid_argument
from storage.s3.listing import OWNER, limit_of
from storage.s3.multipart_checksums import ELEMENTS, chosen_checksum, elements_of, verify_object
from storage.s3.objects import metadata_of, version_headers, write_conditions
from storage.s3.operation import Operation, S3Request, Target
from storage.s3.responses import Response, SlowXmlResponse, XmlResponse
from storage.s3.xml_text import Children, malformed, timestamp

_NUMBER = re.compile(r"[0-9]{1,9}")
_RANGE = re.compile(r"bytes=([0-9]{1,18})-([0-9]{1,18})")
_AFTER_EVERY_ID = "~"

_COPYING = trio.CapacityLimiter(3)
"""Clients copy ten parts at once, and each copy holds chunks for both reading and writing. The others get blanks."""


def _name_of(request: S3Request) -> UploadName:
    return UploadName(request.bucket, request.key, request.query["uploadId"])


async def create_multipart_upload(request: S3Request) -> Response:
    if any(write_conditions(request)):
        raise invalid_argument("Send If-Match and If-None-Match with CompleteMultipartUpload.")
    metadata, (algorithm, kind) = Upload(*metadata_of(request)), chosen_checksum(request.headers)
    upload_id = await Multipart(request.context.files).start(
        request.bucket, request.key, metadata, (algorithm, kind), deadline=request.context.deadline()
    )
    headers = {"x-amz-checksum-algorithm": algorithm.upper(), "x-amz-checksum-type": kind} if algorithm else {}
    named = [("Bucket", request.bucket), ("Key", request.key), ("UploadId", upload_id)]
    return XmlResponse("InitiateMultipartUploadResult", named, headers)


async def abort_multipart_upload(request: S3Request) -> Response:
    await Multipart(request.context.files).abort(_name_of(request), deadline=request.context.deadline())
    return Response(204)


# --- parts --------------------------------------------------------------------------------------------------------


def _part_number(request: S3Request) -> int:
    text = request.query.get("partNumber", "")
    if not (_NUMBER.fullmatch(text) and 1 <= int(text) <= PART_NUMBER_MAX):
        raise invalid_argument(f"partNumber must be a number from 1 to {PART_NUMBER_MAX}.")
    return int(text)


def _with_checksum(
    stream: AsyncIterable[bytes], name: str, others: Callable[[], Fields]
) -> tuple[AsyncIterable[bytes], Callable[[], Fields]]:
    """Compute one more checksum of a stream. Return the stream, and a call that gives all checksums after its end."""
    digest = new_digest(name)

    async def digested() -> AsyncIterator[bytes]:
        async for data in stream:
            await trio.to_thread.run_sync(digest.update, data)
            yield data

    return digested(), lambda: (*others(), (name, encode_digest(digest)))


async def _store_part(
    request: S3Request,
    found: tuple[BucketFacts, OpenUpload],
    stream: AsyncIterable[bytes],
    part: Upload,
    declared: Sequence[str] = (),
) -> tuple[str, Fields]:
    """Store a part and return its ETag and checksums. It gets the upload's checksum if that is not `declared`."""
    algorithm = found[1].start.checksum_algorithm
    if algorithm and CHECKSUM_PREFIX + algorithm not in declared:
        stream, checksums = _with_checksum(stream, CHECKSUM_PREFIX + algorithm, part.all_fields)
        part = replace(part, late_fields=checksums)
    await request.context.check_room(part.size_bytes, request.bucket)
    multipart = Multipart(request.context.files)
    etag = await multipart.put_part(*found, _part_number(request), stream, part, change_s=CHANGE_S)
    return f'"{etag}"', part.all_fields()


async def upload_part(request: S3Request) -> Response:
    _part_number(request)
    if "content-length" not in request.headers and "transfer-encoding" not in request.headers:
        raise S3Error(411, "MissingContentLength", "The request needs a Content-Length header.")
    part = Upload("", size_bytes=request.size_bytes or 0, late_fields=request.checksum_fields)
    found = await Multipart(request.context.files).find(_name_of(request))
    declared = [*request.headers, request.headers.get("x-amz-trailer", "").strip().lower()]
    etag, checksums = await _store_part(request, found, request.body(), part, declared)
    return Response(200, {"etag": etag, **dict(checksums)})


async def upload_part_copy(request: S3Request) -> Response:
    _part_number(request)
    found = await Multipart(request.context.files).find(_name_of(request))
    source = await copy_source(request)
    first, end = _copied_range(request.headers.get("x-amz-copy-source-range"), source.stored.content.size_bytes)
    part = Upload("", size_bytes=end - first)

    async def work() -> Children:
        async with _COPYING:
            etag, checksums = await source.stream(lambda stream: _store_part(request, found, stream, part), first, end)
        now = timestamp(int(request.context.now_s() * 1000))
        return [("LastModified", now), ("ETag", etag), *elements_of(checksums)]

    return SlowXmlResponse("CopyPartResult", work, source.headers)


def _copied_range(text: str | None, size_bytes: int) -> tuple[int, int]:
    if text is None:
        return 0, size_bytes
    found = _RANGE.fullmatch(text)
    if found is None or int(found[1]) > int(found[2]):
        raise invalid_argument("x-amz-copy-source-range must be bytes=FIRST-LAST, counted from 0.")
    if int(found[2]) >= size_bytes:
        raise S3Error(400, "InvalidRange", f"The range is outside the source object, which has {size_bytes} bytes.")
    return int(found[1]), int(found[2]) + 1


# --- completing ---------------------------------------------------------------------------------------------------


def _listed_parts(document: Element) -> tuple[list[tuple[int, str]], list[Fields]]:
    """Return the number and ETag of each part in the request, and the checksums that it gives for each."""
    parts, checksums = [], []
    for element in document.iterfind("Part"):
        texts = {child.tag: (child.text or "").strip() for child in element}
        if not _NUMBER.fullmatch(texts.get("PartNumber", "")) or "ETag" not in texts:
            raise malformed("every Part needs a PartNumber and an ETag")
        parts.append((int(texts["PartNumber"]), texts["ETag"].strip('"').lower()))
        given = {tag: text for tag, text in texts.items() if text and tag.startswith("Checksum")}
        checksums.append(tuple((ELEMENTS.get(tag, tag), text) for tag, text in given.items()))
    if not parts:
        raise malformed("it must list at least one Part")
    return parts, checksums


def _check_parts(request: S3Request, parts: Sequence[Part], checksums: Sequence[Fields]) -> None:
    for part, given in zip(parts, checksums, strict=True):
        if not set(given) <= set(part.stored.fields):
            raise S3Error(400, "InvalidPart", f"Part {part.number} was not uploaded with the checksum that is listed.")
    size = str(sum(part.stored.content.size_bytes for part in parts))
    if request.headers.get("x-amz-mp-object-size", size) != size:
        raise S3Error(400, "InvalidRequest", f"The parts have {size} bytes, which is not x-amz-mp-object-size.")


async def complete_multipart_upload(request: S3Request) -> Response:
    files, conditions = request.context.files, write_conditions(request)
    listed, checksums = _listed_parts(await request.xml("CompleteMultipartUpload"))
    object_checksum: list[tuple[str, str]] = []

    def check(upload: OpenUpload, parts: Sequence[Part]) -> None:
        _check_parts(request, parts, checksums)
        object_checksum[:] = verify_object(request.headers, upload, parts)

    async def work() -> Children:
        completion = Completion(listed, *conditions, check)
        try:
            completed = await Multipart(files).complete(_name_of(request), completion, change_s=CHANGE_S)
        except ConflictError as error:
            if completion.if_match and error.stable_code == "precondition":
                files.find(request.bucket, request.key)  # S3 answers NoSuchKey if there is nothing to match
            raise
        response.headers.update(version_headers(completed.version_id))
        return [
            ("Location", request.object_url),
            ("Bucket", request.bucket),
            ("Key", request.key),
            ("ETag", f'"{completed.etag}"'),
            *object_checksum,
        ]

    response = SlowXmlResponse("CompleteMultipartUploadResult", work)
    return response


# --- listing ------------------------------------------------------------------------------------------------------


def _described(upload: OpenUpload) -> Children:
    return [
        ("UploadId", upload.upload_id),
        ("Initiator", OWNER),
        ("Owner", OWNER),
        ("StorageClass", "STANDARD"),
        ("ChecksumAlgorithm", upload.start.checksum_algorithm.upper() or None),
        ("ChecksumType", upload.start.checksum_type or None),
    ]


def _part_element(part: Part) -> Children:
    return [
        ("PartNumber", part.number),
        ("LastModified", timestamp(part.stored.modified_ms)),
        ("ETag", f'"{part.stored.etag}"'),
        ("Size", part.stored.content.size_bytes),
        *elements_of(part.stored.fields),
    ]


async def list_parts(request: S3Request) -> Response:
    limit, multipart = limit_of(request.query, "max-parts", KEYS_MAX), Multipart(request.context.files)
    has_marker = request.query.get("part-number-marker")
    marker = limit_of(request.query, "part-number-marker", PART_NUMBER_MAX) if has_marker else 0
    bucket, upload = await multipart.find(_name_of(request))
    parts = multipart.parts(bucket, upload, after=marker, limit=limit + 1) if limit else []
    is_truncated, parts = len(parts) > limit, parts[:limit]
    elements: Children = [
        ("Bucket", request.bucket),
        ("Key", request.key),
        *_described(upload),
        ("PartNumberMarker", marker),
        ("NextPartNumberMarker", parts[-1].number if parts else 0),
        ("MaxParts", limit),
        ("IsTruncated", is_truncated),
        *(("Part", _part_element(part)) for part in parts),
    ]
    return XmlResponse("ListPartsResult", elements)


async def _uploads_after(
    request: S3Request, after: tuple[str, str], prefix: str, delimiter: str, limit: int
) -> list[OpenUpload | str]:
    """Return up to `limit` uploads and common prefixes, in order. A bucket has few enough uploads to read them all."""
    files = request.context.files
    await request.refresh_for_read()
    bucket, marker, after = files.bucket(request.bucket), after[0], max(after, (prefix, ""))
    found: list[OpenUpload | str] = []
    while page := Multipart(files).uploads(bucket, after=after, limit=PAGE):
        for upload in page:
            key = upload.start.key
            if len(found) == limit or not key.startswith(prefix):
                return found
            at = key.find(delimiter, len(prefix)) if delimiter else -1
            if at < 0:
                found.append(upload)
            elif (common := key[: at + len(delimiter)]) > marker and found[-1:] != [common]:
                found.append(common)
        after = page[-1].start.key, page[-1].upload_id
        await trio.lowlevel.checkpoint()
    return found


async def list_multipart_uploads(request: S3Request) -> Response:
    query = request.query
    prefix, delimiter, encoding = query.get("prefix", ""), query.get("delimiter", ""), query.get("encoding-type")
    key_marker, id_marker = query.get("key-marker", ""), query.get("upload-id-marker", "")
    limit = limit_of(query, "max-uploads", KEYS_MAX)
    if encoding and encoding != "url":
        raise invalid_argument("encoding-type must be url.")

    def encode(key: str) -> str:
        return quote(key) if encoding else key

    def upload_element(upload: OpenUpload) -> Children:
        return [("Key", encode(upload.start.key)), *_described(upload), ("Initiated", timestamp(upload.created_ms))]

    after = key_marker, id_marker or _AFTER_EVERY_ID
    found = await _uploads_after(request, after, prefix, delimiter, limit + 1 if limit else 0)
    is_truncated, found = len(found) > limit, found[:limit]
    last = found[-1] if found else ""
    elements: Children = [
        ("Bucket", request.bucket),
        ("KeyMarker", encode(key_marker)),
        ("UploadIdMarker", id_marker),
        ("NextKeyMarker", encode(last if isinstance(last, str) else last.start.key)),
        ("NextUploadIdMarker", "" if isinstance(last, str) else last.upload_id),
        ("Prefix", encode(prefix)),
        ("Delimiter", encode(delimiter) or None),
        ("MaxUploads", limit),
        ("EncodingType", encoding or None),
        ("IsTruncated", is_truncated),
        *(("Upload", upload_element(each)) for each in found if isinstance(each, OpenUpload)),
        *(("CommonPrefixes", [("Prefix", encode(each))]) for each in found if isinstance(each, str)),
    ]
    return XmlResponse("ListMultipartUploadsResult", elements)


OPERATIONS = (
    Operation("POST", Target.OBJECT, "uploads", create_multipart_upload, writes=True),
    Operation("PUT", Target.OBJECT, "uploadId", upload_part, writes=True),
    Operation("PUT", Target.OBJECT, "uploadId", upload_part_copy, writes=True, copies=True),
    Operation("POST", Target.OBJECT, "uploadId", complete_multipart_upload, writes=True),
    Operation("DELETE", Target.OBJECT, "uploadId", abort_multipart_upload, writes=True),
    Operation("GET", Target.OBJECT, "uploadId", list_parts),
    Operation("GET", Target.BUCKET, "uploads", list_multipart_uploads),
)
