"""The S3 application behind the real HTTP server, in process: a real index and real chunks, kept in memory."""

from __future__ import annotations

import http.client
import io
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from xml.etree import ElementTree

import trio

from mesh.errors import ExhaustedError, FreecloudError, UnavailableError
from mesh.http.asgi import asgi_handler
from mesh.http.limits import HttpLimits
from storage.objects.objects import Objects
from storage.objects.versions import Versions
from storage.s3.app import S3App
from storage.s3.context import S3Context
from storage.s3.request import AccessKey
from tests.unit.http.served import Wire, wire_to
from tests.unit.storage.fake_files import fake_files
from tests.unit.storage.s3_signing import Signer

KEY = AccessKey("ALL", "secret", None, False)
ROOM_BYTES = 1 << 30


class MemoryCopies:
    """A double for the nodes that hold chunks."""

    def __init__(self) -> None:
        self.chunks: dict[bytes, bytes] = {}
        self.fetch_s = 0.0

    async def replicate(self, name: bytes, encrypted: bytes, *, deadline: float, min_copies: int = 2) -> None:
        self.chunks[name] = bytes(encrypted)

    def decrypt_local_nowait(self, name: bytes, opened: Any) -> None:
        """Report that this node has no copy."""

    async def decrypt_local(self, wanted: Mapping[bytes, Any]) -> dict[bytes, bytes]:
        return {}

    async def fetch(self, name: bytes, *, deadline: float) -> bytes:
        await trio.sleep(self.fetch_s)
        if name not in self.chunks:
            raise UnavailableError("no node has the chunk")
        return self.chunks[name]


@dataclass
class Answer:
    status: int
    headers: dict[str, str]
    body: bytes

    def text(self, name: str) -> str | None:
        return ElementTree.fromstring(self.body).findtext(f".//{{*}}{name}")  # noqa: S314  # our own response

    @property
    def error(self) -> tuple[int, str | None]:
        return self.status, self.text("Code")


class Server:
    def __init__(self, folder: Path) -> None:
        self.copies: Any = MemoryCopies()
        self.files, self.ledger, _ = fake_files(folder, Objects(self.copies), inline=True)
        self.versions = Versions(self.files)
        self.keys = {KEY.access_key_id: KEY}
        self.keys_elsewhere: dict[str, AccessKey] = {}
        self.room_bytes = ROOM_BYTES
        self.host = "localhost"
        self.reported: list[FreecloudError] = []
        self.app = S3App(
            S3Context(
                files=self.files,
                versions=self.versions,
                find_key=self.keys.get,
                refresh_keys=self._refresh_keys,
                now_s=time.time,
                deadline=lambda: trio.current_time() + 10,
                check_room=self._check_room,
                report=self.reported.append,
            )
        )

    async def _refresh_keys(self) -> None:
        self.keys.update(self.keys_elsewhere)

    async def _check_room(self, size_bytes: int, bucket: str) -> None:
        if size_bytes >= self.room_bytes:
            raise ExhaustedError("not enough space", code="limit.room")

    @asynccontextmanager
    async def begin(
        self, method: str, target: str, size: int, key: AccessKey = KEY, **fields: str
    ) -> AsyncIterator[Wire]:
        """Send the signed head of a request."""
        headers = {name.replace("_", "-"): value for name, value in fields.items()}
        signed = Signer(key, "UNSIGNED-PAYLOAD").headers(method, f"http://{self.host}{target}", headers)
        lines = "".join(f"{name}: {value}\r\n" for name, value in signed.items())
        async with wire_to(asgi_handler(self.app), HttpLimits(body_bytes_max=1 << 50)) as wire:
            head = f"{method} {target} HTTP/1.1\r\nHost: {self.host}\r\nContent-Length: {size}\r\n{lines}"
            await wire.send(head.encode() + b"Connection: close\r\n\r\n")
            yield wire

    async def ask(self, method: str, target: str, body: bytes = b"", key: AccessKey = KEY, **fields: str) -> Answer:
        async with self.begin(method, target, len(body), key, **fields) as wire:
            await wire.send(body)
            return await answer_on(wire, method)

    def stored(self, bucket: str = "photos") -> list[str]:
        return [each.key for each in self.files.page(bucket, prefix="", delimiter="", after="", limit=1000).objects]


async def answer_on(wire: Wire, method: str = "PUT") -> Answer:
    """Read one response. A `100 Continue` is returned like any other; a truncated one raises HTTPException."""
    received = await wire.receive()
    if received.startswith(b"HTTP/1.1 100 "):
        return Answer(100, {}, b"")
    received += await wire.receive_to_end()
    connection: Any = SimpleNamespace(makefile=lambda mode: io.BytesIO(received))
    response = http.client.HTTPResponse(connection, method=method)
    response.begin()
    headers = {name: value.encode("latin-1").decode() for name, value in response.getheaders()}
    return Answer(response.status, headers, response.read())


async def s3_server(folder: Path) -> Server:
    """Return a server with the empty bucket `photos`."""
    server = Server(folder)
    await server.files.make_bucket("photos", deadline=trio.current_time() + 10)
    return server
