"""Keeps a node in a provider's container idle after its removal from the mesh. If it exited, it would be restarted."""

from __future__ import annotations

import socket

import trio

from daemon.cluster.shutdown import stop_signals
from daemon.config.config import Config, split_address
from daemon.config.listeners import trio_listener
from daemon.local.ready import say
from mesh.http.asgi import Receive, Scope, Send, serve_asgi
from mesh.transports.address import HEALTH_PATH


async def stay_removed(config: Config) -> None:
    """Answer requests with 410, and health checks with 200, until a signal arrives."""
    with trio.open_signal_receiver(*stop_signals()) as signals:
        async with trio.open_nursery() as nursery:
            host, port = split_address(config.ingress or "")
            try:
                listener = socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
            except OSError as error:
                say(f"cannot listen on {config.ingress}: {error.strerror}")
            else:
                await nursery.start(serve_asgi, _answer, [trio_listener(listener)])
            say(
                f"hosted node {config.name} was removed from its mesh and serves nothing; delete this service, "
                "or give it an empty disk and the variables of a new `freecloud nodes add`"
            )
            await anext(signals)
            nursery.cancel_scope.cancel()


async def _answer(scope: Scope, receive: Receive, send: Send) -> None:
    if scope["type"] != "http":
        await send({"type": "websocket.close"})
        return
    status = 200 if scope["path"] == HEALTH_PATH else 410
    await send({"type": "http.response.start", "status": status, "headers": [(b"content-type", b"text/plain")]})
    await send({"type": "http.response.body", "body": b"This node was removed from its mesh.\n"})
