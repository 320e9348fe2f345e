"""What `freecloud storage` talks to in unit tests."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import unquote

import pytest

from cli.storage import buckets, sync, transfers
from cli.storage import commands as storage
from mesh.errors import ConflictError, UnreachableError

PLACE = "/v1/buckets/files/"


class Bucket:
    """A client whose only bucket is in memory."""

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.kinds: dict[str, str] = {}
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
        return {"key": key, "size_bytes": len(content), "etag": etag, "content_type": self.kinds.get(key, "")}

    def get(self, path: str, **query: Any) -> Any:
        if path == "/v1/buckets":
            return {"buckets": [{"name": "files", "expiry": self.expiry}]}
        if path == "/v1/versions/files":
            return {"versions": [{"key": "a", "version": version} for version in ("removal", "2", "1")], "after": ""}
        keys = [key for key in sorted(self.objects) if key.startswith(query["prefix"])][: query.get("limit")]
        self.listed += len(keys)
        return {"objects": [self.document(key) for key in keys], "prefixes": [], "after": ""}

    def call(self, method: str, path: str, *, body: dict[str, Any]) -> Any:
        self.expiry = body.get("expiry", self.expiry)
        return {"name": "files"}

    def send_file(self, method: str, path: str, content: BinaryIO, *, kind: str, on_sent: Callable[[int], None]) -> Any:
        key = unquote(path.removeprefix(PLACE))
        self.objects[key], self.kinds[key] = content.read(), kind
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


def put_in_place(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Bucket:
    made = Bucket()
    for module in (buckets, storage, sync, transfers):
        monkeypatch.setattr(module, "client_of", lambda options: made)
    monkeypatch.setenv("FREECLOUD_HOME", str(tmp_path / "home"))
    return made
