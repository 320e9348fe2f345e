"""Copies a session's bytes between a socket and a tunnel, on the client's node and on the primary's.

The client's node ends the session: it resets the tunnel soon after the client has left, even if the server is silent.
That cancels the work on the primary's node, including answers that wait for the standby.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from mesh.errors import FreecloudError
from mesh.http.reactor import ReactorStream
from mesh.http.streams import BROKEN, PIECE_BYTES
from mesh.rpc.tunnel import Tunnel
from query.attached.commit_watch import CommitWatch
from scheduler.services.streams import abort

GONE_S = 15.0
"""The time for the server to finish after the SQL process has closed its socket or its sending side.

It is longer than `query.attached.forwarding.GONE_S`, after which that process cancels the statement.
"""


async def carry_client(client: ReactorStream, tunnel: Tunnel) -> None:
    """Join a socket of the SQL process to a tunnel, until the server has finished or the client has left."""

    def watch_client() -> None:
        if client.ending:
            scope.deadline = min(scope.deadline, trio.current_time() + GONE_S)

    async def carry_requests() -> None:
        try:
            while piece := await client.receive_some(PIECE_BYTES):
                client.on_ready = watch_client  # the tunnel may be full
                watch_client()
                await tunnel.send_all(piece)
            await tunnel.send_eof()
        except BROKEN:
            pass  # the other direction still delivers the server's last error
        scope.deadline = min(scope.deadline, trio.current_time() + GONE_S)

    try:
        async with trio.open_nursery() as nursery:
            scope = nursery.cancel_scope
            nursery.start_soon(carry_requests)
            try:
                while piece := await tunnel.receive_some(PIECE_BYTES):
                    await client.send_all(piece)
            except BROKEN:
                pass  # the caller closes the socket, and the SQL process tells its client
            scope.cancel()
    finally:
        abort(tunnel)


async def carry_server(
    tunnel: Tunnel, server: ReactorStream, watch: CommitWatch, database: str, barrier: Callable[[], Awaitable[None]]
) -> None:
    """Join a tunnel to the local primary until that closes the connection. Answers wait until `watch` clears them."""

    async def carry_requests() -> None:
        try:
            while piece := await tunnel.receive_some(PIECE_BYTES):
                await server.send_all(piece)
            await server.send_eof()
        except OSError:
            pass  # the other direction still delivers the server's last error
        except BROKEN:
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(carry_requests)
        try:
            while piece := await server.receive_some(PIECE_BYTES):
                if not watch.is_clear(database):
                    await watch.catch_up(barrier)
                await tunnel.send_all(piece)
        except (*BROKEN, FreecloudError):
            pass  # the caller closes the tunnel, and the client's node reports the lost connection
        nursery.cancel_scope.cancel()
