"""A bucket of Supabase Storage, through its REST API and a secret key."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator, Mapping
from urllib.parse import quote

from storage.backends.base import (
    DELETING,
    LISTING,
    PAGE_ENTRIES,
    READING,
    WRITING,
    Backend,
    BackendError,
    BucketMissing,
    CredentialRefused,
    Entry,
    Page,
    RemoteFull,
    RemotePaused,
    Throttled,
    check_content,
    check_key,
    check_prefix,
)
from storage.backends.transport import Reply, Transport, error_class

RESTRICTED = 402
PAUSED = 540

_CODES: dict[str, type[BackendError]] = {
    "NoSuchBucket": BucketMissing,
    "Bucket not found": BucketMissing,
    "InvalidJWT": CredentialRefused,
    "InvalidSignature": CredentialRefused,
    "ExpiredToken": CredentialRefused,
    "SlowDown": Throttled,
    "ResourceLocked": Throttled,
}


class SupabaseBackend(Backend):
    def __init__(self, settings: Mapping[str, str], credential: Mapping[str, str], timeout_s: float) -> None:
        self._bucket = quote(settings["bucket"])
        self._headers = {"authorization": f"Bearer {credential['key']}", "apikey": credential["key"]}
        self._http = Transport(settings["endpoint"] + "/storage/v1/object", timeout_s)
        self._http.hide(credential["key"])

    def put(self, key: str, content: bytes) -> None:
        check_key(key)
        check_content(content)
        headers = {"content-type": "application/octet-stream", "cache-control": "no-cache", "x-upsert": "true"}
        reply = self._http.send(WRITING, "POST", f"/{self._bucket}/{key}", self._headers | headers, content)
        if reply.status != 200:
            raise self._error(WRITING, reply)
        # The API takes no digest and returns none. The ETag is the MD5 on the hosted service, but not everywhere.
        head = self._http.send(WRITING, "HEAD", f"/authenticated/{self._bucket}/{key}", self._headers)
        digest = hashlib.md5(content, usedforsecurity=False).hexdigest()
        if not (head.status == 200 and digest in head.headers.get("etag", "")) and self._read(WRITING, key) != content:
            raise BackendError(WRITING, why=f"{self._http.host} did not store the bytes that were sent")

    def get(self, key: str) -> bytes | None:
        check_key(key)
        return self._read(READING, key)

    def delete(self, key: str) -> None:
        check_key(key)
        reply = self._http.send(DELETING, "DELETE", f"/{self._bucket}/{key}", self._headers)
        if reply.status != 200 and not _is_missing(reply):
            raise self._error(DELETING, reply)

    def list(self, prefix: str) -> Iterator[Entry]:
        check_prefix(prefix)
        return self._http.pages(LISTING, prefix, lambda cursor: self._page(prefix, cursor))

    def close(self) -> None:
        self._http.close()

    def _read(self, what: str, key: str) -> bytes | None:
        reply = self._http.send(what, "GET", f"/authenticated/{self._bucket}/{key}", self._headers)
        if reply.status == 200:
            return reply.body
        if _is_missing(reply):
            return None
        raise self._error(what, reply)

    def _page(self, prefix: str, cursor: str) -> Page:
        body = json.dumps({"prefix": prefix, "limit": PAGE_ENTRIES} | ({"cursor": cursor} if cursor else {})).encode()
        headers = self._headers | {"content-type": "application/json"}
        reply = self._http.send(LISTING, "POST", f"/list-v2/{self._bucket}", headers, body)
        if reply.status != 200:
            raise self._error(LISTING, reply)
        with self._http.parsing(LISTING):
            page = reply.json()
            entries = [Entry(each["name"], int((each["metadata"] or {}).get("size", 0))) for each in page["objects"]]
            if page["hasNext"] and not page["nextCursor"]:
                raise ValueError("no cursor")
            return entries, page["nextCursor"] if page["hasNext"] else ""

    def _error(self, what: str, reply: Reply) -> BackendError:
        fields = _fields(reply)
        explanation = fields.get("message") or fields.get("error") or reply.text()
        if reply.status == RESTRICTED and "storage_size" in reply.text():
            return self._http.error(what, reply, explanation, RemoteFull)
        if reply.status in (RESTRICTED, PAUSED):
            return self._http.error(
                what, reply, explanation, RemotePaused, hint="see the project in the Supabase dashboard"
            )
        kind = _CODES.get(fields.get("code", "")) or _CODES.get(fields.get("error", ""))
        inner = fields.get("statusCode", "")  # most errors have the HTTP status 400, and their own status here
        status = int(inner) if len(inner) == 3 and inner.isdecimal() else reply.status
        hint = "raise the bucket's file size limit" if status == 413 else ""
        return self._http.error(what, reply, explanation, kind or error_class(status), hint=hint)


def _fields(reply: Reply) -> dict[str, str]:
    found = reply.json()
    pairs = found.items() if isinstance(found, dict) else ()
    return {name: str(value) for name, value in pairs if isinstance(value, str | int)}


def _is_missing(reply: Reply) -> bool:
    fields = _fields(reply)
    return reply.status in (400, 404) and (fields.get("code") == "NoSuchKey" or fields.get("error") == "not_found")
