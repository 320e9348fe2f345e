"""A double of the API client for unit tests of `freecloud storage`."""

from __future__ import annotations

import hashlib
import io
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import unquote

import pytest

from cli.storage import buckets, sync, transfers
from cli.storage import commands as storage
from mesh.errors import ConflictError, UnreachableError

PLACE = "/v1/buckets/files/"
UPLOADED_AT = "2020-01-01T00:00:00Z"


class Bucket:
    """A client whose only bucket is in memory."""

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.kinds: dict[str, str] = {}
        self.metadata: dict[str, dict[str, str]] = {}
        self.part_sizes: dict[str, list[int]] = {}  # of multipart objects
        self.patched: list[str] = []
        self.breaks_off_at: int | None = None
        self.expiry: list[dict[str, Any]] = []
        self.was_stale = False
        self.garbles = False
        self.on_asked: Callable[[], object] = lambda: None
        self.on_byte: Callable[[int], object] = lambda number: None
        self.listed = 0  # objects
        self.sent: list[str] = []
        self.fetched: list[tuple[str, int]] = []  # keys, and from which byte
        self.removed: list[tuple[str, str]] = []  # keys, and versions

    def document(self, key: str) -> dict[str, Any]:
        content = self.objects[key]
        etag = hashlib.md5(content, usedforsecurity=False).hexdigest()
        if sizes := self.part_sizes.get(key):
            parts = io.BytesIO(content)
            digests = b"".join(hashlib.md5(parts.read(size), usedforsecurity=False).digest() for size in sizes)
            etag = f"{hashlib.md5(digests, usedforsecurity=False).hexdigest()}-{len(sizes)}"
        kind = self.kinds.get(key, "")
        return {"key": key, "size_bytes": len(content), "etag": etag, "content_type": kind, "modified_at": UPLOADED_AT}

    def get(self, path: str, **query: Any) -> Any:
        if path == "/v1/buckets":
            settings = {"expiry": self.expiry, "versioning": "never", "old_copies": {"enabled": True}}
            return {"buckets": [{"name": "files", **settings}]}
        if path == "/v1/versions/files":
            return {"versions": [{"key": "a", "version": version} for version in ("removal", "2", "1")], "after": ""}
        keys = [key for key in sorted(self.objects) if key.startswith(query["prefix"])][: query.get("limit")]
        self.listed += len(keys)
        objects = [self.document(key) for key in keys]
        if "metadata" in query:
            objects = [each | {"metadata": dict(self.metadata.get(each["key"], {}))} for each in objects]
        return {"objects": objects, "prefixes": [], "after": ""}

    def call(self, method: str, path: str, *, body: Any = None, headers: Any = None) -> Any:
        if path.startswith(PLACE):
            key = unquote(path.removeprefix(PLACE))
            assert (method, headers["If-Match"]) == ("PATCH", f'"{self.document(key)["etag"]}"')
            self.metadata[key] = self.metadata.get(key, {}) | _metadata_in(headers)
            self.patched.append(key)
            return self.document(key) | {"metadata": self.metadata[key]}
        if rule := body.get("expiry_rule"):
            self.expiry = [] if rule["after_s"] is None and rule["old_after_s"] is None else [rule]
        return {"name": "files"}

    def send_file(
        self, method: str, path: str, content: BinaryIO, *, kind: str, headers: Any, on_sent: Any = None
    ) -> Any:
        key = unquote(path.removeprefix(PLACE))
        self.objects[key], self.kinds[key] = content.read(), kind
        self.metadata[key] = _metadata_in(headers)
        self.part_sizes.pop(key, None)
        self.sent.append(key)
        return self.document(key)

    def delete(self, path: str, *, version: str | None = None) -> Any:
        key = unquote(path.removeprefix(PLACE))
        if version is None:
            del self.objects[key]
        else:
            self.removed.append((key, version))
        return {"bucket": "files", "key": key}

    def rest(self, path: str, etag: str, first: int) -> Iterator[bytes]:
        key = unquote(path.removeprefix(PLACE))
        self.on_asked()
        if self.document(key)["etag"] != etag:
            raise ConflictError("the object is another one by now", code="precondition")
        self.fetched.append((key, first))
        for number, byte in enumerate(self.objects[key][first:], first):
            self.on_byte(number)
            if number == self.breaks_off_at:
                self.breaks_off_at = None
                raise UnreachableError("the daemon went away in the middle of its answer")
            yield bytes([byte ^ self.garbles])


def _metadata_in(headers: dict[str, str]) -> dict[str, str]:
    return {
        name.removeprefix("x-amz-meta-"): value for name, value in headers.items() if name.startswith("x-amz-meta-")
    }


def put_in_place(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Bucket:
    made = Bucket()
    for module in (buckets, storage, sync, transfers):
        monkeypatch.setattr(module, "client_of", lambda options: made)
    monkeypatch.setenv("FREECLOUD_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path.with_name(f"{tmp_path.name}-state")))
    return made
