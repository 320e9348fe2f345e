"""Measures an ASGI request and its response for a trace span."""

from __future__ import annotations

from collections.abc import MutableMapping
from typing import Any

from mesh.http.asgi import Receive, Send


class Meter:
    """Wraps ASGI `receive` and `send` to record the HTTP status and the sizes of the request and response bodies."""

    def __init__(self, receive: Receive, send: Send) -> None:
        self._receive, self._send = receive, send
        self.status = self.received_bytes = self.sent_bytes = 0

    async def receive(self) -> MutableMapping[str, Any]:
        message = await self._receive()
        self.received_bytes += len(message.get("body", b""))
        return message

    async def send(self, message: MutableMapping[str, Any]) -> None:
        self.status = message.get("status", self.status)
        self.sent_bytes += len(message.get("body", b""))
        await self._send(message)
