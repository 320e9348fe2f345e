"""ListObjects, ListObjectsV2 and ListObjectVersions."""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping
from urllib.parse import quote

from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import StoredObject, Version
from storage.index.index_objects import NUMBER_MAX, Page
from storage.index.index_rules import KEY_BYTES_MAX, number_of, version_name
from storage.index.index_tables import KEYS_MAX, IndexTables
from storage.s3.errors import invalid_argument
from storage.s3.operation import Operation, S3Request, Target
from storage.s3.responses import Response, XmlResponse
from storage.s3.xml_text import Children, timestamp

OWNER = (("ID", "freecloud"), ("DisplayName", "freecloud"))
"""There are no accounts, so everything has this one owner."""

_AFTER_EVERY_SUFFIX = "\U0010ffff" * (KEY_BYTES_MAX // 4)
_COUNT = re.compile(r"[0-9]{1,19}")

_Element = tuple[str, "str | int | Children | None"]


def limit_of(query: Mapping[str, str], name: str, most: int) -> int:
    """Return the page size that a parameter asks for, reduced to `most`."""
    text = query.get(name) or str(most)
    if not _COUNT.fullmatch(text):
        raise invalid_argument(f"{name} must be a whole number that is not negative.")
    return min(int(text), most)


class _Listing:
    """The query parameters and XML response elements shared by ListObjects, ListObjectsV2 and ListObjectVersions."""

    def __init__(self, request: S3Request) -> None:
        self._bucket = request.bucket
        self.prefix = request.query.get("prefix", "")
        self.delimiter = request.query.get("delimiter", "")
        self.limit = limit_of(request.query, "max-keys", KEYS_MAX)
        self._encoding = request.query.get("encoding-type") or None
        if self._encoding not in (None, "url"):
            raise invalid_argument("encoding-type must be url.")

    def encode(self, key: str) -> str:
        return quote(key) if self._encoding else key

    def common_prefix(self, key: str) -> str:
        """Return the common prefix under which a key is listed, or "" if it is listed by itself."""
        if not self.delimiter or not key.startswith(self.prefix):
            return ""
        at = key.find(self.delimiter, len(self.prefix))
        return "" if at < 0 else key[: at + len(self.delimiter)]

    def start(self, is_truncated: bool) -> list[_Element]:
        return [
            ("Name", self._bucket),
            ("Prefix", self.encode(self.prefix)),
            ("Delimiter", self.encode(self.delimiter) or None),
            ("MaxKeys", self.limit),
            ("EncodingType", self._encoding),
            ("IsTruncated", is_truncated),
        ]

    def prefix_element(self, prefix: str) -> _Element:
        return "CommonPrefixes", [("Prefix", self.encode(prefix))]

    def contents(self, page: Page, owner: Children | None) -> list[_Element]:
        objects: list[_Element] = [
            ("Contents", [("Key", self.encode(each.key)), *_facts(each), ("Owner", owner)]) for each in page.objects
        ]
        return [*objects, *map(self.prefix_element, page.prefixes)]

    def version_element(self, version: Version) -> _Element:
        record = version.record
        named: list[_Element] = [
            ("Key", self.encode(record.key)),
            ("VersionId", version_name(version.number)),
            ("IsLatest", version.is_newest),
        ]
        if isinstance(record, StoredObject):
            return "Version", [*named, *_facts(record), ("Owner", OWNER)]
        return "DeleteMarker", [*named, ("LastModified", timestamp(record.modified_ms)), ("Owner", OWNER)]


def _facts(stored: StoredObject) -> list[_Element]:
    return [
        ("LastModified", timestamp(stored.modified_ms)),
        ("ETag", f'"{stored.etag}"'),
        ("Size", stored.content.size_bytes),
        ("StorageClass", "STANDARD"),
    ]


async def _page(request: S3Request, listing: _Listing, after: str) -> Page:
    files = request.context.files
    await request.refresh_for_read()
    if not listing.limit:
        files.bucket(request.bucket)
        return Page((), (), "")
    after = listing.common_prefix(after) or after  # a common prefix sorts before a marker inside it
    return files.page(
        request.bucket, prefix=listing.prefix, delimiter=listing.delimiter, after=after, limit=listing.limit
    )


async def list_objects(request: S3Request) -> Response:
    if "list-type" in request.query:
        return await _list_objects_v2(request)
    listing, marker = _Listing(request), request.query.get("marker", "")
    page = await _page(request, listing, marker)
    markers = [("Marker", listing.encode(marker)), ("NextMarker", listing.encode(page.after) or None)]
    return XmlResponse("ListBucketResult", [*listing.start(bool(page.after)), *markers, *listing.contents(page, OWNER)])


async def _list_objects_v2(request: S3Request) -> Response:
    if request.query["list-type"] != "2":
        raise invalid_argument("list-type must be 2.")
    listing = _Listing(request)
    token, start_after = request.query.get("continuation-token"), request.query.get("start-after", "")
    page = await _page(request, listing, _key_in(token) if token else start_after)
    elements = [
        *listing.start(bool(page.after)),
        ("KeyCount", len(page.objects) + len(page.prefixes)),
        ("ContinuationToken", token),
        ("NextContinuationToken", base64.urlsafe_b64encode(page.after.encode()).decode() or None),
        ("StartAfter", listing.encode(start_after) or None),
        *listing.contents(page, OWNER if request.query.get("fetch-owner", "").lower() == "true" else None),
    ]
    return XmlResponse("ListBucketResult", elements)


def _key_in(token: str) -> str:
    try:
        return base64.b64decode(token, altchars="-_", validate=True).decode()
    except ValueError:
        raise invalid_argument("The continuation token was not returned by a previous page.") from None


async def list_object_versions(request: S3Request) -> Response:
    listing, files = _Listing(request), request.context.files
    key_marker, version_marker = request.query.get("key-marker", ""), request.query.get("version-id-marker", "")
    if version_marker and not key_marker:
        raise invalid_argument("version-id-marker needs a key-marker.")
    await request.refresh_for_read()
    with files.index(request.bucket) as index:
        bucket = index.known_bucket(request.bucket)
        after = key_marker, _marked_number(index, bucket, key_marker, version_marker)
        found = _versions(index, bucket, listing, after) if listing.limit else []
    elements = listing.start(len(found) > listing.limit)
    elements += [("KeyMarker", listing.encode(key_marker)), ("VersionIdMarker", version_marker)]
    if len(found) > listing.limit:
        del found[listing.limit :]
        last = found[-1]
        elements.append(("NextKeyMarker", listing.encode(last if isinstance(last, str) else last.record.key)))
        elements.append(("NextVersionIdMarker", "" if isinstance(last, str) else version_name(last.number)))
    elements += [listing.version_element(each) for each in found if isinstance(each, Version)]
    elements += [listing.prefix_element(each) for each in found if isinstance(each, str)]
    return XmlResponse("ListVersionsResult", elements)


def _marked_number(index: IndexTables, bucket: BucketFacts, key: str, version_id: str) -> int:
    """Return the version number below which the listing of this key goes on."""
    if not version_id:
        return 0
    try:
        number = number_of(version_id)
    except ValueError:
        raise invalid_argument("version-id-marker is not a version id.") from None
    if number is not None:
        return number
    # If the null version was deleted since the last page, its place is unknown: repeat versions rather than miss any.
    found = index.find_version(bucket, key, None)
    return NUMBER_MAX if found is None else found[1]


def _versions(
    index: IndexTables, bucket: BucketFacts, listing: _Listing, after: tuple[str, int]
) -> list[Version | str]:
    """Return versions and common prefixes in order: one more than the limit, if there are so many."""
    found: list[Version | str] = []
    batch = 1 if listing.delimiter else listing.limit + 1
    while len(found) <= listing.limit:
        if prefix := listing.common_prefix(after[0]):
            after, batch = (prefix + _AFTER_EVERY_SUFFIX, 0), 1  # rows read beyond the next prefix would be wasted
        wanted = min(batch, listing.limit + 1 - len(found))
        versions = index.versions(bucket, prefix=listing.prefix, after=after, limit=wanted)
        if not versions:
            break
        for version in versions:
            after = version.record.key, version.number
            prefix = listing.common_prefix(version.record.key)
            found.append(prefix or version)
            if prefix:
                break
        batch *= 2
    return found


OPERATIONS = (
    Operation("GET", Target.BUCKET, "", list_objects),
    Operation("GET", Target.BUCKET, "versions", list_object_versions),
)
