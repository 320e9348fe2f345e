"""A hosted node's end of the database tunnel: a loopback port whose connections lead to a trusted node's SQL port.

The client's startup message is the tunnel's header, so a refusal arrives before any byte is relayed and the next
trusted node can be tried. `daemon.sql.tunnel_server` is the other end, and decides who may log in. It has to read
that message, so a client's TLS ends here, and the link encrypts the rest of the way.
"""

from __future__ import annotations

import os
import struct
from collections import Counter
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING

import trio

from daemon.base.children import environment_of
from daemon.config.home import SQL_PORT, Home
from daemon.local.loopback_port import LoopbackPort
from mesh.errors import FreecloudError, UnavailableError, UsageError
from mesh.http.streams import BROKEN, ByteStream, SocketByteStream
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.tunnel import Tunnel
from mesh.stream_copy import ABANDONED_S, join_streams

if TYPE_CHECKING:
    from query.pgwire.certificates import ServerCertificates

KIND = "sql.app"
PORT_FILE = "sql-port"

SESSIONS_MAX = 64
"""Sessions of one hosted node on one trusted node."""

STARTUP_BYTES_MAX = 2048
"""The most that a tunnel's header can hold."""

STARTUP_S = 10.0
OPEN_S = 5.0
AVOID_S = 30.0
"""A node that has failed to open a session is tried last for this long."""

LINK_WAIT_S = 10.0
"""A client waits this long for a link, so that it outlasts a trusted node's back-off."""

ROLE_REFUSED, FULL, BAD_STARTUP = "sql.role", "limit.sql-tunnel", "sql.startup"
SQLSTATES = {ROLE_REFUSED: "28000", FULL: "53300", BAD_STARTUP: "08P01"}
CANNOT_CONNECT_NOW = "57P03"

SSL_REQUEST, GSS_REQUEST = ENCRYPTION_REQUESTS = struct.pack("!ii", 8, 80877103), struct.pack("!ii", 8, 80877104)
CANCEL_REQUEST = struct.pack("!ii", 16, 80877102)
"""Followed by the process id and the secret key of a session."""


class _Client:
    """A local connection, whose stream is replaced when it starts TLS."""

    def __init__(self, stream: ByteStream) -> None:
        self.stream = stream


class UntrustedTunnel:
    """Listens on the loopback port in local apps' DATABASE_URL, and tunnels each connection to a trusted node."""

    def __init__(self, peers: Peers, home: Home) -> None:
        self._peers = peers
        self._listener = LoopbackPort(home.root / PORT_FILE, SQL_PORT, "the database")
        self.port = self._listener.port
        self._sessions: Counter[NodeId] = Counter()
        self._failed_at: dict[NodeId, float] = {}
        self._certificates: ServerCertificates | None = None

    async def run(self) -> None:
        """Accept connections until cancelled."""
        await self._listener.run(self._serve)

    async def _serve(self, stream: ByteStream) -> None:
        client = _Client(stream)
        try:
            with suppress(*BROKEN):  # the client has gone
                await self._connect(client)
        finally:
            await client.stream.aclose()

    async def _connect(self, client: _Client) -> None:
        try:
            packet = await self._read_startup(client)
            if packet.startswith(CANCEL_REQUEST):
                return await self._cancel(packet)
            node_id, tunnel = await self._open(packet)
        except FreecloudError as error:
            return await client.stream.send_all(fatal_message(error))
        self._sessions[node_id] += 1
        try:
            await join_streams(client.stream, tunnel, ABANDONED_S)
        finally:
            self._sessions[node_id] -= 1
            await tunnel.aclose()

    async def _read_startup(self, client: _Client) -> bytes:
        """Return the startup message or cancel request. Accept TLS, and decline GSSAPI."""
        with trio.move_on_after(STARTUP_S) as timeout:
            while (packet := await _read_packet(client.stream)) in ENCRYPTION_REQUESTS:
                if packet != SSL_REQUEST or not await self._encrypt(client, timeout):
                    await client.stream.send_all(b"N")
            return packet
        raise UsageError("timed out waiting for the startup packet", code=BAD_STARTUP)

    async def _encrypt(self, client: _Client, timeout: trio.CancelScope) -> bool:
        """Accept a request for TLS and run the handshake. Return False if the request must be declined."""
        from mesh.http.tls import EncryptedStream, accept_tls
        from query.pgwire.certificates import ServerCertificates

        plain = client.stream
        if not isinstance(plain, SocketByteStream):  # it is encrypted already
            return False
        certificates = self._certificates = self._certificates or ServerCertificates("", environment_of(os.environ))
        left_s, timeout.deadline = timeout.relative_deadline, inf  # creating the certificate has its own timeout
        is_possible = await certificates.prepare()
        timeout.relative_deadline = left_s
        if is_possible:
            await plain.send_all(b"S")
            client.stream = EncryptedStream(plain, await accept_tls(plain, certificates.choose))
        return is_possible

    async def _open(self, packet: bytes) -> tuple[NodeId, Tunnel]:
        """Try the linked trusted nodes, nearest first, until one accepts or refuses the role."""
        error: FreecloudError | None = None
        tried: set[NodeId] = set()
        with self._peers.watch_links() as links, trio.move_on_after(LINK_WAIT_S):
            while not self._peers.linked():
                await links.receive()
        while left := self._peers.linked() - tried:
            node_id = min(self._peers.prefer_always_on(left), key=self._preference)
            tried.add(node_id)
            try:
                deadline = trio.current_time() + OPEN_S
                return node_id, await self._peers.open_tunnel(node_id, KIND, packet, deadline=deadline)
            except FreecloudError as failure:
                if failure.stable_code in (ROLE_REFUSED, BAD_STARTUP):
                    raise
                error, self._failed_at[node_id] = failure, trio.current_time()
        if error is not None and error.stable_code == FULL:
            raise error
        why = str(error or "no trusted node is connected to this hosted node")
        raise UnavailableError("the database cannot be reached", why=why)

    def _preference(self, node_id: NodeId) -> tuple[bool, float]:
        has_failed = trio.current_time() < self._failed_at.get(node_id, -inf) + AVOID_S
        return has_failed, self._peers.rtt_s(node_id)

    async def _cancel(self, packet: bytes) -> None:
        """Pass a cancel request to each node that has sessions; one that does not know the key ignores it."""

        async def send(node_id: NodeId) -> None:
            deadline = trio.current_time() + OPEN_S
            with suppress(FreecloudError, *BROKEN):  # the protocol has no reply to a cancel request
                tunnel = await self._peers.open_tunnel(node_id, KIND, packet, deadline=deadline)
                with trio.move_on_at(deadline):
                    await tunnel.receive_some(1)
                await tunnel.aclose()

        async with trio.open_nursery() as nursery:
            for node_id in +self._sessions:
                nursery.start_soon(send, node_id)


def fatal_message(error: FreecloudError) -> bytes:
    """Encode an error as a PostgreSQL ErrorResponse."""
    sqlstate = SQLSTATES.get(error.stable_code, CANNOT_CONNECT_NOW)
    fields = {"S": "FATAL", "V": "FATAL", "C": sqlstate, "M": error.what, "D": error.why, "H": error.hint}
    texts = [name + text.replace("\0", "") for name, text in fields.items() if text]
    body = "".join(f"{text}\0" for text in texts).encode(errors="replace") + b"\0"
    return b"E" + struct.pack("!i", len(body) + 4) + body


async def _read_packet(client: ByteStream) -> bytes:
    head = await _read(client, 4)
    length = int.from_bytes(head, "big")
    if not 8 <= length <= STARTUP_BYTES_MAX:
        why = f"it has {length} bytes, and the limit on a hosted node is {STARTUP_BYTES_MAX}"
        raise UsageError("invalid length of startup packet", why=why, code=BAD_STARTUP)
    return head + await _read(client, length - 4)


async def _read(client: ByteStream, size: int) -> bytes:
    received = b""
    while len(received) < size:
        if not (piece := await client.receive_some(size - len(received))):
            raise trio.BrokenResourceError("the client closed the connection")
        received += piece
    return received
