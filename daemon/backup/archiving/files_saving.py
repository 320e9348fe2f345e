"""Writes buckets and objects to a backup archive, while clients may still be changing them.

Each version is saved as it was at some moment during the backup. A download is pinned to the ETag that was listed and
resumes after a broken connection, so its bytes cannot come from two uploads.
"""

from __future__ import annotations

import hashlib
import time
from base64 import b64decode
from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Any

from daemon.backup.archiving import files_api
from daemon.backup.archiving.archive import SectionWriter
from daemon.backup.archiving.files_api import (
    BUCKET,
    MARKER,
    OBJECT,
    is_transient,
    list_buckets,
    naming,
    versions_path,
    with_retries,
)
from daemon.backup.archiving.sections import Context, Counts
from daemon.base.sizes import format_size
from daemon.files.object_paths import path_of
from mesh.errors import ConflictError, DamagedError, FreecloudError

if TYPE_CHECKING:
    from daemon.documents.files import Bucket, ExportedVersion, ExportPage

PAGE = 250
READ_TIMEOUT_S = 120.0
ATTEMPTS_MAX = 50
"""For an object that is replaced again and again between its listing and the start of its download."""

GONE = ("precondition", "object.missing", "version.missing", "bucket.missing")
"""The error codes of a download whose version was replaced or deleted."""


class _Superseded(Exception):
    """Raised when an object version is replaced or deleted while the backup is reading it."""


def save(archive: SectionWriter, context: Context) -> Counts:
    saver = _Saver(archive, context)
    for bucket in list_buckets(context.client):
        saver.save_bucket(bucket)
    return saver.counts


class _Saver:
    def __init__(self, archive: SectionWriter, context: Context) -> None:
        self.counts = {"buckets": 0, "objects": 0, "old_versions": 0}
        self._archive = archive
        self._context = context
        self._client = context.client
        self._saved_bytes = 0

    def save_bucket(self, bucket: Bucket) -> None:
        name = bucket["name"]
        if uploads := bucket["incomplete_uploads"]:
            self._context.warn(f"incomplete multipart uploads are not saved; the bucket {name} has {uploads}")
        self._archive.add(BUCKET, _settings(bucket))
        self.counts["buckets"] += 1
        after: str | None = None
        while after != "":
            page = self._page(name, after=after, limit=PAGE)
            for version in page["versions"]:
                self._save_or_replacement(name, version)
            after = page["after"]
        for now in list_buckets(self._client, name):
            if _settings(now) != _settings(bucket):
                self._archive.add(BUCKET, _settings(now))

    def _page(self, bucket: str, **query: object) -> ExportPage:
        path = versions_path(bucket)
        try:
            page: ExportPage = with_retries(lambda: self._client.call("GET", path, query=query, timeout=READ_TIMEOUT_S))
        except FreecloudError as error:
            if error.stable_code != "bucket.missing":  # only an empty bucket can have been removed
                raise naming(error, f"cannot back up the bucket {bucket}") from error
            return {"versions": [], "after": ""}
        return page

    def _save_or_replacement(self, bucket: str, version: ExportedVersion) -> None:
        """Save a version. If it was the current one and is gone, save the version that replaced it."""
        key = version["key"]
        for _ in range(ATTEMPTS_MAX):
            try:
                self._save(bucket, version)
            except _Superseded:
                newest = self._page(bucket, prefix=key, limit=1)["versions"] if version["is_newest"] else []
                if not newest or newest[0]["key"] != key or newest[0]["number"] < version["number"]:
                    return  # it was deleted, and the listing has the older versions
                version = newest[0]
            else:
                is_object = version["is_newest"] and version["size_bytes"] is not None
                self.counts["objects" if is_object else "old_versions"] += 1
                return
        why = f"it was replaced {ATTEMPTS_MAX} times before it could be read"
        raise ConflictError(f"cannot back up {key!r} in {bucket}", why=why, hint="try again")

    def _save(self, bucket: str, version: ExportedVersion) -> None:
        header: dict[str, Any] = {
            "bucket": bucket,
            "key": version["key"],
            "number": version["number"],
            "modified_ms": version["modified_ms"],
        }
        if version["size_bytes"] is None:
            self._archive.add(MARKER, header)
            return
        header |= {
            "size_bytes": version["size_bytes"],
            "etag": version["etag"],
            "content_type": version["content_type"],
            "headers": version["headers"],
        }
        inline = version["content"]
        pieces = self._download(bucket, version) if inline is None else [b64decode(inline)]
        self._archive.add(OBJECT, header, self._with_digest(bucket, version, pieces))

    def _with_digest(self, bucket: str, version: ExportedVersion, pieces: Iterable[bytes]) -> Iterator[bytes]:
        digest, count = hashlib.md5(usedforsecurity=False), 0
        for piece in pieces:
            digest.update(piece)
            count += len(piece)
            self._saved_bytes += len(piece)
            self._context.progress(f"saving files: {self.counts['objects']} objects, {format_size(self._saved_bytes)}")
            yield piece
        is_multipart = "-" in version["etag"]
        if count != version["size_bytes"] or not (is_multipart or digest.hexdigest() == version["etag"]):
            raise DamagedError(_cannot_save(bucket, version), why="its content does not match its size or ETag")
        yield digest.digest()

    def _download(self, bucket: str, version: ExportedVersion) -> Iterator[bytes]:
        """Stream one version. The daemon also ends a download if the archive's destination stalls for long."""
        path = f"{path_of(bucket, version['key'])}?version={version['version']}"
        offset, pauses = 0, iter(files_api.PAUSES_S)
        while offset < (version["size_bytes"] or 0):
            try:
                with closing(self._client.rest(path, version["etag"], offset, timeout=READ_TIMEOUT_S)) as pieces:
                    for piece in pieces:
                        offset, pauses = offset + len(piece), iter(files_api.PAUSES_S)
                        yield piece
                return
            except FreecloudError as error:
                if error.stable_code in GONE or self._became_marker(bucket, version, error):
                    raise _Superseded from error
                if not is_transient(error) or (pause_s := next(pauses, None)) is None:
                    failure = naming(error, _cannot_save(bucket, version))
                    failure.hint = "see `freecloud storage check`; remove the object if it is lost"
                    raise failure from error
            time.sleep(pause_s)

    def _became_marker(self, bucket: str, version: ExportedVersion, error: FreecloudError) -> bool:
        """Check for a deletion in a bucket whose versioning is off, where a marker takes over the version id `null`."""
        if error.stable_code != "usage" or version["version"] != "null":
            return False
        after = f"{version['number'] + 1}/{version['key']}"
        found = self._page(bucket, after=after, limit=1)["versions"]
        return [(each["key"], each["number"]) for each in found] != [(version["key"], version["number"])]


def _settings(bucket: Bucket) -> dict[str, Any]:
    return {
        "name": bucket["name"],
        "quota_bytes": bucket["quota_bytes"],
        "versioning": bucket["versioning"],
        "expiry": bucket["expiry"],
        "min_copies": bucket.get("min_copies", 2),  # a node of 0.3.0 does not send it
        "keeps_old_copies": bucket["old_copies"]["enabled"] if "old_copies" in bucket else True,
    }


def _cannot_save(bucket: str, version: ExportedVersion) -> str:
    which = "" if version["is_newest"] else f"version {version['version']} of "
    return f"cannot back up {which}{version['key']!r} in {bucket}"
