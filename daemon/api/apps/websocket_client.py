"""The node's end of a WebSocket to an app's replica, as `apps exec` and `freecloud proxy` use it."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Iterable, MutableMapping
from contextlib import suppress
from typing import Any

import trio

from daemon.api.services import Services
from daemon.audit.entries import Entry
from daemon.cluster.remote_errors import by_name
from daemon.web.answers import CHECK_TOKEN_EVERY_S, Allow
from daemon.web.problems import problem
from daemon.web.validation import parse
from mesh.errors import FreecloudError, UsageError
from mesh.http.asgi import Receive, Send
from mesh.http.messages import PeerGone
from mesh.rpc.failures import leaves_of, sole_error

FIRST_MESSAGE_S_MAX = 10.0
TEXT_BYTES_MAX = 256 * 1024


class WebSocketClient:
    """The WebSocket to an authorized client. No data passes after its API token has been revoked or has expired."""

    def __init__(self, allow: Allow, entry: Entry, receive: Receive, send: Send) -> None:
        self._allow = allow
        self._entry = entry
        self._receive = receive
        self._send = send

    async def serve(
        self, services: Services, app: str, session: Callable[[Services, str, WebSocketClient], Awaitable[None]]
    ) -> None:
        """Accept the WebSocket and run the session on it. Errors from here on are sent as messages."""
        await self._receive()
        with suppress(PeerGone):
            await self._send({"type": "websocket.accept"})
            try:
                await session(services, app, self)
            except (FreecloudError, BaseExceptionGroup) as failure:
                if any(isinstance(leaf, PeerGone) for leaf in leaves_of(failure)):
                    return
                error = by_name(services, sole_error(failure))
                services.refusals.add_error(error)
                self._entry.fail(error)
                await self.send_text({"problem": problem(error)})

    async def receive_first(self, expected: dict[str, Any]) -> dict[str, Any]:
        first = None
        with trio.move_on_after(FIRST_MESSAGE_S_MAX):
            first = await self.receive()
        if not isinstance(first, str):
            raise UsageError(f"the first message must be a JSON object, sent within {FIRST_MESSAGE_S_MAX:g} s")
        fields = parse_message(first, expected)
        self._entry.note_request(fields)
        return fields

    async def receive(self) -> str | bytes:
        message = await self._receive()
        if message["type"] != "websocket.receive":
            raise PeerGone("the client disconnected")
        await self._allow()
        content: str | bytes = message["text"] if "text" in message else message["bytes"]
        return content

    async def send_bytes(self, content: bytes) -> None:
        await self._allow()
        await self._send({"type": "websocket.send", "bytes": content})

    async def send_text(self, document: dict[str, Any]) -> None:
        self._entry.note_answer(document)
        await self._send({"type": "websocket.send", "text": json.dumps(document)})

    async def keep_checking(self) -> None:
        """End a silent session, too, when its token is no longer valid."""
        while True:
            await trio.sleep(CHECK_TOKEN_EVERY_S)
            await self._allow()


def bearer_of(subprotocols: Iterable[str]) -> str:
    """Return the `Authorization` header for the token in the subprotocol `bearer.TOKEN`; empty if there is none."""
    return next((f"Bearer {name.partition('.')[2]}" for name in subprotocols if name.startswith("bearer.")), "")


def with_subprotocol(send: Send, subprotocol: str) -> Send:
    """Return a `send` that names this subprotocol when it accepts the WebSocket."""

    async def accepting(message: MutableMapping[str, Any]) -> None:
        await send({**message, "subprotocol": subprotocol} if message["type"] == "websocket.accept" else message)

    return accepting


async def refuse(error: FreecloudError, receive: Receive, send: Send) -> None:
    """Accept a WebSocket only to send the reason for its refusal."""
    await receive()
    with suppress(PeerGone):
        await send({"type": "websocket.accept"})
        await send({"type": "websocket.send", "text": json.dumps({"problem": problem(error)})})


def parse_message(text: str, expected: dict[str, Any]) -> dict[str, Any]:
    content = text.encode()
    if len(content) > TEXT_BYTES_MAX:
        raise UsageError(f"the message is longer than {TEXT_BYTES_MAX} bytes")
    return parse(content, expected)
