"""Answers on the local socket while the daemon cannot run its node, so that every command shows the reason."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import trio

from daemon.config.home import Home
from daemon.config.listeners import trio_listener, unix_listener
from daemon.web.problems import problem
from mesh.errors import HTTP_STATUS, FreecloudError
from mesh.http.asgi import Receive, Scope, Send, serve_asgi


@asynccontextmanager
async def placeholder_api(
    home: Home, error: Callable[[], FreecloudError], *, can_stop: bool = True
) -> AsyncIterator[trio.Event]:
    """Give every request the error. With `can_stop`, `freecloud down` sets the event that this yields."""
    stop = trio.Event()

    async def answer(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await send({"type": "websocket.close"})
            return
        status, kind, body = HTTP_STATUS[error().kind], b"application/problem+json", json.dumps(problem(error()))
        is_stop = can_stop and (scope["method"], scope["path"]) == ("POST", "/v1/daemon/stop")
        if is_stop:
            status, kind, body = 200, b"application/x-ndjson", json.dumps({"text": "stopping", "stopped": True}) + "\n"
        await send({"type": "http.response.start", "status": status, "headers": [(b"content-type", kind)]})
        await send({"type": "http.response.body", "body": body.encode()})
        if is_stop:
            stop.set()

    with unix_listener(home.socket) as listener:
        async with trio.open_nursery() as nursery:
            await nursery.start(serve_asgi, answer, [trio_listener(listener)])
            yield stop
            nursery.cancel_scope.cancel()
