"""A hosted node's end of the S3 tunnel. It is imported at the first connection to the loopback S3 port.

Bytes pass unchanged, so signatures stay valid. `daemon.files.s3.tunnel_server` is the other end, and checks the keys.
"""

from __future__ import annotations

from html import escape

import trio

from daemon.edge.untrusted.orders import S3_TUNNEL
from mesh.errors import FreecloudError, UnavailableError
from mesh.http.exchange import Exchange
from mesh.http.limits import HttpLimits
from mesh.http.messages import Endpoints
from mesh.http.server import HttpServer
from mesh.http.streams import ByteStream
from mesh.peers.peers import Peers
from mesh.rpc.tunnel import Tunnel
from mesh.stream_copy import ABANDONED_S, join_streams

OPEN_S = 5.0

REFUSING = HttpLimits(body_bytes_max=1 << 62)
"""An upload of any size gets the 503, and not a 413."""


async def serve_connection(peers: Peers, client: ByteStream) -> None:
    """Carry a connection to a trusted node, or answer its first request with an S3 error. Close it afterwards."""
    try:
        try:
            tunnel = await _open(peers)
        except FreecloudError as error:
            return await _refuse(client, error)
        try:
            await join_streams(client, tunnel, ABANDONED_S)
        finally:
            await tunnel.aclose()
    finally:
        await client.aclose()


async def _open(peers: Peers) -> Tunnel:
    """Try the linked trusted nodes, the nearest always-on one first. Do not wait for a link: S3 clients retry."""
    error: FreecloudError = UnavailableError("no trusted node is connected to this hosted node")
    preferred = peers.prefer_always_on(peers.linked())
    for node_id in sorted(peers.linked(), key=lambda each: (each not in preferred, peers.rtt_s(each))):
        try:
            return await peers.open_tunnel(node_id, S3_TUNNEL, b"", deadline=trio.current_time() + OPEN_S)
        except FreecloudError as failure:
            error = failure
    raise error


async def _refuse(client: ByteStream, error: FreecloudError) -> None:
    """Respond with 503 and close the connection, so that the client's next request looks for a link again."""
    message = escape(f"The bucket cannot be reached: {error}.")
    body = f"<Error><Code>ServiceUnavailable</Code><Message>{message}</Message></Error>".encode()

    async def respond(exchange: Exchange) -> None:
        await exchange.respond(503, [(b"content-type", b"application/xml"), (b"connection", b"close")], body)

    await HttpServer(respond, REFUSING).serve_stream(client, Endpoints())
