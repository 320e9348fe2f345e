"""Restoring buckets and objects. Quotas are set last, so that they cannot interfere, and expiry rules are paused."""

from __future__ import annotations

import io
import time
from collections import Counter, deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, BinaryIO

from daemon.backup.archiving.archive import Entry, Json
from daemon.backup.archiving.files_api import (
    BUCKET,
    DIGEST_BYTES,
    MARKER,
    OBJECT,
    list_buckets,
    naming,
    version_line,
    versions_path,
    with_retries,
)
from daemon.backup.archiving.records import archive_level
from daemon.backup.archiving.sections import Context, unknown_entry
from daemon.base.sizes import format_size
from daemon.client import segment
from mesh.errors import ConflictError, FreecloudError

CONNECTIONS = 8
SMALL_BYTES_MAX = 1024 * 1024
"""Objects up to this size are held in memory, sent in parallel and retried. Larger ones are streamed one at a time."""

PENDING_MAX = 2 * CONNECTIONS
NAMES_SHOWN = 5
PAUSED_EXPIRY_LEVEL = 31
"""A mesh below this level would apply restored rules at once, so it does not get them."""


class _Incomplete(FreecloudError):
    """Raised for an object that is truncated in the archive, because it was replaced or deleted during the backup."""


def check_target(context: Context, *, resuming: bool) -> None:
    """Refuse a mesh that has objects. Empty buckets are reused."""
    used = [each["name"] for each in list_buckets(context.client) if each["objects"] or each["old_versions"]]
    if used and not resuming:
        names = ", ".join(used[:NAMES_SHOWN]) + (", ..." if len(used) > NAMES_SHOWN else "")
        raise ConflictError(
            "cannot restore into this mesh",
            why=f"these buckets are not empty: {names}",
            hint="start a new mesh with `freecloud up` in an empty state directory",
            code="backup.not-fresh",
        )


def restore(entries: Iterator[Entry], context: Context) -> None:
    restorer = _Restorer(context)
    try:
        for entry in entries:
            if entry.kind == BUCKET:
                restorer.add_bucket(entry.header)
            elif entry.kind in (OBJECT, MARKER):
                restorer.add_version(entry)
            else:
                raise unknown_entry(entry)
        restorer.finish()
    finally:
        restorer.close()


class _Restorer:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._client = context.client
        self._pool = ThreadPoolExecutor(CONNECTIONS)
        self._pending: deque[Future[None]] = deque()
        self._buckets: dict[str, Json] = {}
        self._overdue: Counter[str] = Counter()
        self._last_key = ("", "")
        self._versions = self._sent_bytes = 0

    def add_bucket(self, settings: Json) -> None:
        name = settings["name"]
        self._buckets[name] = settings

        def prepare() -> None:
            found = list_buckets(self._client, name)
            if not found:
                self._client.call("PUT", f"/v1/buckets/{segment(name)}")
            changes: Json = {"expiry": []}
            min_copies = settings.get("min_copies", 2)  # it precedes the objects, which may not fit otherwise
            if min_copies != 2 or (found and found[0].get("min_copies", 2) != 2):
                changes["min_copies"] = min_copies
            keeps = settings.get("keeps_old_copies", True)
            if not keeps or (found and "old_copies" in found[0] and not found[0]["old_copies"]["enabled"]):
                changes["keeps_old_copies"] = keeps
            if settings["versioning"] != "never" or (found and found[0]["versioning"] == "on"):
                changes["versioning"] = "on" if settings["versioning"] == "on" else "off"
            self._client.call("PATCH", f"/v1/buckets/{segment(name)}", body=changes)

        try:
            with_retries(prepare)
        except FreecloudError as error:
            raise naming(error, f"cannot restore the bucket {name}") from error

    def add_version(self, entry: Entry) -> None:
        header = entry.header
        line = version_line(header)
        body_bytes = header["size_bytes"] + DIGEST_BYTES if entry.kind == OBJECT else 0
        if body_bytes > SMALL_BYTES_MAX + DIGEST_BYTES:
            try:
                self._send_large(header, _Request(line, entry.body, body_bytes, self))
            except _Incomplete:
                return
        elif len(body := entry.body.read(body_bytes)) == body_bytes:
            self._wait(PENDING_MAX - 1)
            self._pending.append(self._pool.submit(self._send_small, header, line + body))
            self.note_sent(body_bytes)
        else:
            return
        self._versions += 1
        self._count_if_overdue(entry)

    def note_sent(self, size_bytes: int) -> None:
        self._sent_bytes += size_bytes
        self._context.progress(f"restoring files: {self._versions} objects, {format_size(self._sent_bytes)}")

    def finish(self) -> None:
        self._wait(0)
        has_expiry = not self._context.no_expiry and archive_level(self._client) >= PAUSED_EXPIRY_LEVEL
        for name, settings in self._buckets.items():
            expiry = [rule | {"paused": True} for rule in settings["expiry"]] if has_expiry else []
            self._set_limits(name, {"quota_bytes": settings["quota_bytes"] or 0, "expiry": expiry})
            if expiry:
                self._context.warn(
                    f"the expiry rules of the bucket {name} are paused, and {self._overdue[name]} of its objects are "
                    f"due; once you have what you need, run `freecloud storage expire {name} --resume`"
                )
            elif settings["expiry"]:
                self._context.warn(f"the expiry rules of the bucket {name} were not restored")

    def close(self) -> None:
        self._pool.shutdown(wait=False, cancel_futures=True)

    def _set_limits(self, name: str, limits: Json) -> None:
        try:
            with_retries(lambda: self._client.call("PATCH", f"/v1/buckets/{segment(name)}", body=limits))
        except FreecloudError as error:
            raise naming(error, f"cannot restore the settings of the bucket {name}") from error

    def _wait(self, pending_max: int) -> None:
        while len(self._pending) > pending_max:
            self._pending.popleft().result()

    def _send_small(self, header: Json, body: bytes) -> None:
        try:
            with_retries(lambda: self._client.send_file("POST", versions_path(header["bucket"]), io.BytesIO(body)))
        except FreecloudError as error:
            raise _failure(error, header) from error

    def _send_large(self, header: Json, request: _Request) -> None:
        try:
            self._client.send_file("POST", versions_path(header["bucket"]), io.BufferedReader(request))
        except _Incomplete:
            raise
        except FreecloudError as error:
            raise _failure(error, header) from error

    def _count_if_overdue(self, entry: Entry) -> None:
        """Count the current objects that are due. A key's first entry is its current version."""
        bucket, key = entry.header["bucket"], entry.header["key"]
        if entry.kind == OBJECT and (bucket, key) != self._last_key:
            age_s = time.time() - entry.header["modified_ms"] / 1000
            self._overdue[bucket] += any(
                key.startswith(rule["prefix"]) and rule["after_s"] is not None and rule["after_s"] <= age_s
                for rule in self._buckets[bucket]["expiry"]
            )
        self._last_key = bucket, key


class _Request(io.RawIOBase):
    """The HTTP request body that restores one object version: a line of JSON, then its bytes from the archive.

    Reading raises `_Incomplete` if the archive has fewer bytes than expected.
    """

    def __init__(self, line: bytes, body: BinaryIO, body_bytes: int, restorer: _Restorer) -> None:
        self._line = io.BytesIO(line)
        self._body = body
        self._left = body_bytes
        self._restorer = restorer

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if count := self._line.readinto(buffer):
            return count
        piece = self._body.read(len(buffer))
        if not piece and self._left > 0:
            raise _Incomplete("the entry is incomplete")
        self._left -= len(piece)
        self._restorer.note_sent(len(piece))
        buffer[: len(piece)] = piece
        return len(piece)


def _failure(error: FreecloudError, header: Json) -> FreecloudError:
    return naming(error, f"cannot restore {header['key']!r} in {header['bucket']}")
