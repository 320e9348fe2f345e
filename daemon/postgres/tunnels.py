"""Copies a connection's bytes between a socket and a tunnel, on the client's node and on the server's.

The client is the SQL process, or a standby that receives WAL.

Small messages are copied in the callbacks of the reactor and of the link. A task wakes when it is necessary to wait.

The client's node ends the session: it resets the tunnel soon after the client has left, even if the server is silent.
That cancels the work on the primary's node, including answers that wait for the standby.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from math import inf

import trio

from mesh.errors import FreecloudError
from mesh.http.reactor import ReactorStream
from mesh.http.streams import BROKEN, COPY_BYTES
from mesh.rpc.tunnel import RemoteTunnel, Tunnel
from scheduler.services.streams import abort

GONE_S = 15.0
"""The time for the server to finish after the SQL process has closed its socket or its sending side.

It is longer than `query.attached.forwarding.GONE_S`, after which that process cancels the statement.
"""


async def carry_client(client: ReactorStream, tunnel: Tunnel) -> None:
    """Join a client's socket to a tunnel, until the server has finished or the client has left."""

    def watch_client() -> None:
        if client.ending:
            scope.deadline = min(scope.deadline, trio.current_time() + GONE_S)

    async def carry_requests() -> None:
        try:
            while piece := await _pass_to_tunnel(client, tunnel, lambda: True):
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
            with suppress(*BROKEN):  # the caller closes the socket, and the SQL process tells its client
                await _copy_to_socket(tunnel, client)
            scope.cancel()
    finally:
        abort(tunnel)


async def carry_server(
    tunnel: Tunnel,
    server: ReactorStream,
    is_clear: Callable[[], bool] = lambda: True,
    catch_up: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
) -> None:
    """Join a tunnel to the local server until that closes the connection.

    Args:
        is_clear, catch_up: Those of a `CommitWatch`, if answers must wait for the standby.
    """

    async def carry_requests() -> None:
        try:
            await _copy_to_socket(tunnel, server)
            await server.send_eof()
        except OSError:
            pass  # the other direction still delivers the server's last error
        except BROKEN:
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(carry_requests)
        try:
            while piece := await _pass_to_tunnel(server, tunnel, is_clear):
                if not is_clear():
                    await catch_up()
                await tunnel.send_all(piece)
        except (*BROKEN, FreecloudError):
            pass  # the caller closes the tunnel, and the client's node reports the lost connection
        nursery.cancel_scope.cancel()


async def _pass_to_tunnel(stream: ReactorStream, tunnel: Tunnel, may_pass: Callable[[], bool]) -> bytes:
    """Forward in a callback until a piece must wait, and return that piece, or b"" at EOF.

    Args:
        may_pass: Is called after each piece was received.
    """
    if stream.readable or not isinstance(tunnel, RemoteTunnel):
        return await stream.receive_some(COPY_BYTES)
    left = b""

    def look() -> None:
        nonlocal left
        try:
            piece = stream.receive_now(COPY_BYTES)
        except OSError:
            piece = b""  # the task's own read ends too
        if piece and may_pass() and (link := tunnel.queue(piece)) is not None:
            stream.reactor.send_soon(link)
            if stream.readable:
                stream.unpark()
        elif piece is not None:
            left = piece
            stream.unpark()

    await stream.park(look, inf)
    return left or await stream.receive_some(COPY_BYTES)


async def _copy_to_socket(tunnel: Tunnel, stream: ReactorStream) -> None:
    """Copy until the tunnel's EOF."""

    def take(piece: bytes) -> bool:
        if stream.unsent:
            return False
        try:
            if not stream.push(piece):
                stream.flush()  # the reactor sends the rest when there is room
        except OSError:
            return False  # the task's own write fails too
        return True

    receive = partial(tunnel.receive_declined, take) if isinstance(tunnel, RemoteTunnel) else tunnel.receive_some
    while piece := await receive(COPY_BYTES):
        await stream.send_all(piece)
    await stream.send_all(b"")
