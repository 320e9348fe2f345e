"""Runs the freecloud servers that `bench.http` measures as standalone programs, on the daemon's event loop.

`python -m bench.http_servers asgi PORT` runs the HTTP engine, and `python -m bench.http_servers relay PORT TO` the
ingress.
"""

from __future__ import annotations

import random
import sys

import trio

from mesh.http.asgi import Receive, Scope, Send, serve_asgi
from mesh.http.limits import HttpLimits
from mesh.http.reactor import Reactor
from mesh.http.streams import ByteStream
from mesh.loop.clock import run
from mesh.names import NodeId
from scheduler.ingress.context import IngressConfig
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.local import ReplicaStream, open_loopback, open_loopback_now
from scheduler.ingress.routes import AppRoute, RouteTable, Target

BODY = b"Hello, world!"
HERE = NodeId("here")


async def application(scope: Scope, receive: Receive, send: Send) -> None:
    """A small answer, by any ASGI server."""
    if scope["type"] != "http":
        return
    headers = [(b"content-type", b"text/plain"), (b"content-length", b"%d" % len(BODY))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": BODY})


class OnePort:
    """Every replica listens on this port of loopback."""

    def __init__(self, port: int) -> None:
        self._port = port

    def is_local(self, target: Target) -> bool:
        return True

    def open_now(self, target: Target, reactor: Reactor) -> ReplicaStream | None:
        return open_loopback_now(self._port, reactor)

    async def open(self, target: Target, *, deadline: float) -> ByteStream:
        return await open_loopback(self._port, deadline=deadline)


async def serve(port: int) -> None:
    await serve_asgi(application, await trio.open_tcp_listeners(port, host="127.0.0.1"))


async def forward(port: int, to: int) -> None:
    ingress = Ingress(IngressConfig(http=HttpLimits()), OnePort(to), random.Random(1))
    target = Target("web", "web-1", 1, HERE)
    ingress.set_routes(RouteTable({"web": AppRoute("web", (target,), (), 0)}))
    await ingress.run(await trio.open_tcp_listeners(port, host="127.0.0.1"))


def main() -> None:
    what, port = sys.argv[1], int(sys.argv[2])
    if what == "asgi":
        run(serve, port)
    else:
        run(forward, port, int(sys.argv[3]))


if __name__ == "__main__":
    main()
