"""Clients that only read objects: through a bucket's public URL, or with a credential that may not write."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Protocol

from mesh.errors import UsageError
from storage.backends.base import READING, Backend, check_key, open_backend
from storage.backends.settings import check_settings, check_url
from storage.backends.transport import Transport

PUBLIC = "url"


class Reader(Protocol):
    def get(self, key: str) -> bytes | None:
        """Read an object, or return None if it is missing. Raises `BackendError`."""

    def close(self) -> None: ...


class PublicBucket:
    """Reads the objects of a public bucket at `URL/KEY`. It is thread-safe."""

    def __init__(self, url: str, timeout_s: float) -> None:
        self._http = Transport(url, timeout_s)

    def get(self, key: str) -> bytes | None:
        check_key(key)
        reply = self._http.send(READING, "GET", f"/{key}", {"cache-control": "no-cache"})
        if reply.status == 200:
            return reply.body
        if reply.status == 404 or (reply.status == 400 and '"not_found"' in reply.text()):  # Supabase sends the latter
            return None
        raise self._http.error(READING, reply, reply.text(), hint="check that the bucket is public at this URL")

    def close(self) -> None:
        self._http.close()


def open_reader(kind: str, settings: Mapping[str, str], credential: Mapping[str, str], timeout_s: float) -> Reader:
    """Make a client, without contacting the service. The kind `PUBLIC` has the setting `url`, and no credential.

    Raises:
        UsageError: The settings or the credential are invalid.
    """
    if kind == PUBLIC:
        return PublicBucket(check_url("public URL", settings.get("url", ""), allow_http=True), timeout_s)
    return open_limited(kind, settings, credential, timeout_s)


def open_limited(kind: str, settings: Mapping[str, str], credential: Mapping[str, str], timeout_s: float) -> Backend:
    """Like `open_backend`, but accept a Supabase project's public key, which a policy can allow to read."""
    if kind != "supabase":
        return open_backend(kind, settings, credential, timeout_s=timeout_s)
    from storage.backends.supabase import SupabaseBackend

    if not re.fullmatch(r"[!-~]+", credential.get("key", "")):
        raise UsageError("invalid key", why="it has spaces or characters that no key has", hint="copy it again")
    return SupabaseBackend(check_settings(kind, settings), credential, timeout_s)
