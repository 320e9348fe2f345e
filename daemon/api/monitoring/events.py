"""`/v1/events`: recent and live events, as JSON lines or over a WebSocket."""

from __future__ import annotations

import json

import trio

from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.base.clock import wall_ms, when
from daemon.documents.system import Event as EventDocument
from daemon.local.events import Event
from daemon.web.answers import LINES, Allow, Emit, Lines
from daemon.web.validation import schema
from mesh.errors import ExhaustedError, RefusedError
from mesh.http.asgi import Receive, Send

EVENTS = schema((), follow="boolean")

MESSAGE_TOO_BIG = 1009  # RFC 6455 section 7.4.1


async def get_events(call: Call) -> Lines[EventDocument]:
    follow = call.is_set("follow")
    return Lines(lambda emit: _tell(call.services, follow, emit))


async def _tell(services: Services, follow: bool, emit: Emit[EventDocument]) -> None:
    services.refusals.tell()
    with services.events.listen() as channel:
        for event in services.events.kept():
            await emit(event_document(event))
        if follow:
            async for event in channel:
                await emit(event_document(event))
            missed = Event(
                services.events.last,
                wall_ms(),
                "lagged",
                "the client read events too slowly and was disconnected (limit.event-queue)",
            )
            await emit(event_document(missed))


def event_document(event: Event) -> EventDocument:
    return {"at": when(event.at_ms), "kind": event.kind, "text": event.text, "sequence": event.sequence}


async def serve_websocket(services: Services, allow: Allow, receive: Receive, send: Send) -> None:
    """Send every event from now on until the client closes, lags, or may not have them any more."""
    await receive()
    await send({"type": "websocket.accept"})
    async with trio.open_nursery() as nursery:

        async def watch_for_close() -> None:
            while (message := await receive())["type"] != "websocket.disconnect":
                continue
            if message.get("code") == MESSAGE_TOO_BIG:
                services.refusals.add_error(
                    ExhaustedError("the WebSocket message is too large", code="limit.websocket-message")
                )
            nursery.cancel_scope.cancel()

        async def emit(document: EventDocument) -> None:
            await allow()
            await send({"type": "websocket.send", "text": json.dumps(document, ensure_ascii=False)})

        nursery.start_soon(watch_for_close)
        close = {"type": "websocket.close", "code": 1013, "reason": "lagged"}
        try:
            await _tell(services, True, emit)
        except RefusedError as error:
            close = {"type": "websocket.close", "code": 1008, "reason": error.stable_code}
        await send(close)
        nursery.cancel_scope.cancel()


OPERATIONS = (
    Operation(
        "GET",
        "/v1/events",
        "read",
        "List recent events; follow=1 streams new ones",
        get_events,
        EventDocument,
        media_type=LINES,
        query=EVENTS,
    ),
)
