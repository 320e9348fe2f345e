"""The dashboard's WebSocket, `/v1/live`. Every message is a JSON object:

    client   {"type": "auth", "token": TOKEN}          first, within 5 s; again to replace the token
             {"type": "subscribe", "id": N, "topic": NAME, "params": {NAME: TEXT}}
             {"type": "unsubscribe", "id": N}
    node     {"type": "ready", "node": NAME, "node_id": ID, "has_quorum": BOOL}      after the first token
             {"type": "heartbeat", "has_quorum": BOOL}                               every second
             {"type": "data", "id": N, "data": {...}}
             {"type": "gauges", "id": N, "values": {PATH: VALUE}}     see `live_gauges`
             {"type": "problem", "id": N, "problem": {...}}           without an id, the socket closes next

The token is a message because a browser cannot set `Authorization` on a WebSocket, and a URL ends up in logs.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from typing import Any

import trio

from daemon.api.services import Services
from daemon.api.streams import Streams
from daemon.dashboard.live_outbox import Message, Outbox
from daemon.dashboard.live_subscriptions import MakeCall, Subscriptions
from daemon.web.auth import Principal
from daemon.web.problems import problem
from daemon.web.validation import check, schema
from mesh.errors import ExhaustedError, FreecloudError, UsageError
from mesh.http.asgi import Receive, Send
from mesh.http.messages import PeerGone
from mesh.rpc.failures import leaves_of, sole_error

FIRST_MESSAGE_S_MAX = 5.0
UNAUTHENTICATED_MAX = 32
MESSAGE_BYTES_MAX = 4096
HEARTBEAT_EVERY_S = 1.0
CLOSE_S_MAX = 2.0

POLICY_VIOLATION = 1008  # RFC 6455 section 7.4.1

SCHEMAS = {
    "auth": schema(("token",), type="string", token="string"),
    "subscribe": schema(("id", "topic"), type="string", id="integer", topic="string", params="object"),
    "unsubscribe": schema(("id",), type="string", id="integer"),
}

Authenticate = Callable[[str], Awaitable[Principal]]
"""Takes the value of an `Authorization` header, and raises RefusedError unless its token is valid now."""


class LiveSockets:
    """Accepts and serves the WebSockets over which this node pushes live updates to dashboards."""

    def __init__(self, services: Services, streams: Streams, make_call: MakeCall) -> None:
        self._services = services
        self._streams = streams
        self._make_call = make_call
        self._unauthenticated: list[trio.CancelScope] = []

    async def serve(self, authenticate: Authenticate, receive: Receive, send: Send) -> None:
        """Accept a WebSocket whose Host and Origin have been checked, and serve it until it closes."""
        await receive()
        await send({"type": "websocket.accept"})
        socket = _Socket(self._services, self._streams, authenticate, receive, send)
        try:
            await socket.run(await self._first_token(receive), self._make_call)
        except (FreecloudError, PeerGone, BaseExceptionGroup) as failure:
            if any(isinstance(leaf, PeerGone) for leaf in leaves_of(failure)):
                return
            error = sole_error(failure)
            self._services.refusals.add_error(error)
            if not socket.is_mid_message:
                with trio.move_on_after(CLOSE_S_MAX), suppress(PeerGone):
                    await _send(send, {"type": "problem", "problem": problem(error)})
                    await send({"type": "websocket.close", "code": POLICY_VIOLATION, "reason": error.stable_code})

    async def _first_token(self, receive: Receive) -> str:
        # The oldest socket is evicted, so that silent sockets cannot lock out a client that sends its token at once.
        if len(self._unauthenticated) >= UNAUTHENTICATED_MAX:
            self._unauthenticated.pop(0).cancel()
        with trio.move_on_after(FIRST_MESSAGE_S_MAX) as waiting:
            self._unauthenticated.append(waiting)
            try:
                message = await _receive(receive)
            finally:
                is_evicted = waiting not in self._unauthenticated
                if not is_evicted:
                    self._unauthenticated.remove(waiting)
            if message["type"] == "auth":
                return str(message["token"])
        if is_evicted:
            why = f"the limit is {UNAUTHENTICATED_MAX}"
            raise ExhaustedError("too many WebSockets have not sent a token yet", why=why, code="limit.streams")
        raise UsageError(f"the first message must be of type auth, and arrive within {FIRST_MESSAGE_S_MAX:g} s")


class _Socket:
    """One dashboard's WebSocket connection. Nothing is sent on it after its token has been revoked or has expired."""

    def __init__(
        self, services: Services, streams: Streams, authenticate: Authenticate, receive: Receive, send: Send
    ) -> None:
        self._services = services
        self._streams = streams
        self._authenticate = authenticate
        self._receive = receive
        self._send = send
        self._header = ""
        self._place = ExitStack()
        self._outbox = Outbox()
        self._sending = trio.Lock()
        self.is_mid_message = False

    async def run(self, token: str, make_call: MakeCall) -> None:
        with self._place:
            principal = await self._use_token(token)
            self._outbox.put("ready", {"type": "ready", **self._identity(), "has_quorum": self._has_quorum()})
            async with trio.open_nursery() as writer:
                writer.start_soon(self._write)
                try:
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._beat)
                        await self._read(Subscriptions(self._services, make_call, principal, self._outbox, nursery))
                finally:
                    with trio.move_on_after(CLOSE_S_MAX):  # nothing can follow a message that was cut short
                        await self._sending.acquire()

    async def _use_token(self, token: str) -> Principal:
        header = f"Bearer {token}"
        principal = await self._authenticate(header)
        principal.require("read")
        self._place.close()
        self._place.enter_context(self._streams.place(principal))
        self._header = header
        return principal

    async def _read(self, subscriptions: Subscriptions) -> None:
        while True:
            message = await _receive(self._receive)
            if message["type"] == "auth":
                subscriptions.change_principal(await self._use_token(message["token"]))
            elif message["type"] == "subscribe":
                await subscriptions.add(message["id"], message["topic"], message.get("params") or {})
            else:
                subscriptions.remove(message["id"])

    async def _write(self) -> None:
        while True:
            await self._outbox.wait_for_message()
            await self._authenticate(self._header)
            if (message := self._outbox.take()) is not None:
                async with self._sending:
                    self.is_mid_message = True
                    await _send(self._send, message)
                    self.is_mid_message = False

    async def _beat(self) -> None:
        while True:
            await trio.sleep(HEARTBEAT_EVERY_S)
            await self._authenticate(self._header)  # `_write` cannot check while the client is not reading
            self._outbox.put("heartbeat", {"type": "heartbeat", "has_quorum": self._has_quorum()})

    def _identity(self) -> Message:
        node_id = self._services.identity.node_id
        member = self._services.ledger.state.members.get(node_id)
        return {"node": member.name if member else self._services.config.name, "node_id": node_id}

    def _has_quorum(self) -> bool:
        return self._services.ledger.quorum().has_leader


async def _send(send: Send, message: Message) -> None:
    await send({"type": "websocket.send", "text": json.dumps(message, separators=(",", ":"))})


async def _receive(receive: Receive) -> dict[str, Any]:
    """Return the client's next message, which fits one of `SCHEMAS`."""
    received = await receive()
    if received["type"] != "websocket.receive":
        raise PeerGone("the client disconnected")
    text = received.get("text")
    if text is None:
        raise UsageError("a message must be text, not binary")
    if len(text.encode()) > MESSAGE_BYTES_MAX:
        why = f"the limit is {MESSAGE_BYTES_MAX} bytes"
        raise ExhaustedError("the WebSocket message is too large", why=why, code="limit.websocket-message")
    try:
        message = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise UsageError("the message is not valid JSON", why=str(error)) from error
    if not isinstance(message, dict) or not isinstance(kind := message.get("type"), str) or kind not in SCHEMAS:
        raise UsageError("the message must be a JSON object with a type", why=f"valid types: {', '.join(SCHEMAS)}")
    check(message, SCHEMAS[kind])
    return message
