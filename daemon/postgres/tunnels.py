"""Copies a connection's bytes between a socket and a tunnel, on the client's node and on the server's.

The client is the SQL process, or a standby that receives WAL.

The client's node ends the session: it resets the tunnel soon after the client has left, even if the server is silent.
That cancels the work on the primary's node, including answers that wait for the standby.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import trio

from daemon.postgres.status_updates import StatusUpdates
from mesh.errors import FreecloudError
from mesh.http.reactor import ReactorStream
from mesh.http.streams import BROKEN
from mesh.rpc.tunnel import Tunnel
from mesh.stream_copy import abort, copy_stream
from query.attached.managed import Gate

GONE_S = 15.0
"""The time for the server to finish after the SQL process has closed its socket or its sending side.

It is longer than `query.attached.forwarding.GONE_S`, after which that process cancels the statement.
"""


async def carry_replica(replica: ReactorStream, tunnel: Tunnel) -> None:
    """Join a replica's socket to a tunnel like `carry_client`, without the status updates that the next one repeats."""
    updates = StatusUpdates()
    await carry_client(replica, tunnel, lambda piece: updates.is_needless(replica.reactor.now, piece))


async def carry_client(client: ReactorStream, tunnel: Tunnel, may_skip: Callable[[bytes], bool] | None = None) -> None:
    """Join a client's socket to a tunnel, until the server has finished or the client has left."""

    def watch_client() -> None:
        if client.ending:
            scope.deadline = min(scope.deadline, trio.current_time() + GONE_S)

    async def send_request(piece: bytes) -> None:
        client.on_ready = watch_client  # the tunnel may be full
        watch_client()
        await tunnel.send_all(piece)

    async def carry_requests() -> None:
        with suppress(*BROKEN):  # the other direction still delivers the server's last error
            with suppress(OSError):  # the client has left an answer unread
                await copy_stream(client, tunnel, may_skip=may_skip, send=send_request)
            await tunnel.send_eof()
        scope.deadline = min(scope.deadline, trio.current_time() + GONE_S)

    try:
        async with trio.open_nursery() as nursery:
            scope = nursery.cancel_scope
            nursery.start_soon(carry_requests)
            with suppress(*BROKEN):  # the caller closes the socket, and the SQL process tells its client
                await copy_stream(tunnel, client)
            scope.cancel()
    finally:
        abort(tunnel)


async def carry_server(tunnel: Tunnel, server: ReactorStream, gate: Gate | None = None) -> None:
    """Join a tunnel to the local server until that closes the connection. Each answer must pass `gate`."""

    async def carry_requests() -> None:
        try:
            await copy_stream(tunnel, server)
            await server.send_eof()
        except OSError:
            pass  # the other direction still delivers the server's last error
        except BROKEN:
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(carry_requests)
        # The caller closes the tunnel, and the client's node reports the lost connection.
        with suppress(*BROKEN, FreecloudError):
            await (copy_stream(server, tunnel) if gate is None else _copy_answers(server, tunnel, gate))
        nursery.cancel_scope.cancel()


async def _copy_answers(server: ReactorStream, tunnel: Tunnel, gate: Gate) -> None:
    async def send(piece: bytes) -> None:
        if not gate.is_open():
            await gate.wait()
        await tunnel.send_all(piece)

    def may_pass() -> bool:
        return gate.database in gate.cleared or gate.is_open()

    await copy_stream(server, tunnel, may_pass=may_pass, on_received=gate.cleared.clear, send=send)
