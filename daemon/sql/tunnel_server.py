"""Relays SQL connections from apps on hosted nodes (untrusted containers at providers) to this node's database.

`daemon.sql.untrusted_tunnel` is the other end. A hosted node may log in only as the role of an app that is assigned to
it. The tunnel leads to the SQL port by TCP, never to the Unix socket, so the database still asks for that role's
password.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b
from ipaddress import ip_address

import trio

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_state import LedgerState
from daemon.sql.replica_secrets import role_of
from daemon.sql.untrusted_tunnel import BAD_STARTUP, CANCEL_REQUEST, FULL, KIND, ROLE_REFUSED, SESSIONS_MAX
from mesh.errors import ExhaustedError, FreecloudError, RefusedError, UnavailableError, UsageError
from mesh.http.streams import BROKEN, SocketByteStream
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, RpcServer
from mesh.rpc.tunnel import Tunnel
from mesh.stream_copy import ABANDONED_S, join_streams
from query.pgwire.limits import WireLimits
from scheduler.manifest.manifest import decode_manifest

CHECK_S = 3.0
"""To confirm the assignment with the leader and connect. A node without a quorum leaves the session to another."""

LOGIN_BYTES_MAX = 64 * 1024


def roles_on(state: LedgerState, node_id: NodeId) -> set[str]:
    """Return the roles of the apps with `untrusted: hosted` that are assigned to this hosted node."""
    if node_id not in state.hosted:
        return set()
    keys = {(each.app, each.release) for each in state.assignments.values() if each.node == node_id}
    manifests = [decode_manifest(state.releases[key].manifest) for key in keys if key in state.releases]
    return {role_of(each.database_app) for each in manifests if each.hosted and each.database_app}


def user_in(packet: bytes) -> str:
    """Return the user of a startup message, as read by the database's own parser.

    Raises:
        UsageError: The packet is not exactly one startup message.
    """
    from query.pgwire.protocol import ServerProtocol, Startup

    protocol = ServerProtocol(WireLimits())
    protocol.receive(packet)
    try:
        opening = protocol.next_opening()
    except FreecloudError as error:
        raise UsageError(error.what, code=BAD_STARTUP) from error
    if not isinstance(opening, Startup) or int.from_bytes(packet[:4], "big") != len(packet):
        raise UsageError("invalid startup packet", code=BAD_STARTUP)
    return opening.user


class _Session:
    """A connection to this node's SQL port on behalf of an app on an untrusted node.

    It records the PostgreSQL cancel key at login, so that later cancel requests can be matched to this session.
    """

    def __init__(self) -> None:
        self.key = b""
        self.stream: SocketByteStream
        self._login: bytes | None = b""  # the unread part; None after the login

    async def receive_some(self, bytes_max: int) -> bytes:
        piece = await self.stream.receive_some(bytes_max)
        if self._login is not None:
            self._login = self._find_key(self._login + piece)
        return piece

    def _find_key(self, login: bytes) -> bytes | None:
        while len(login) >= 5 and len(login) > (length := int.from_bytes(login[1:5], "big")):
            if login[:1] == b"K":  # BackendKeyData
                self.key = login[5 : 1 + length]
                return None
            login = login[1 + length :]
        return login if len(login) < LOGIN_BYTES_MAX else None

    async def send_all(self, payload: bytes) -> None:
        await self.stream.send_all(payload)

    async def send_eof(self) -> None:
        await self.stream.send_eof()

    async def aclose(self) -> None:
        await self.stream.aclose()


class TunnelServer:
    """Accepts SQL connections tunnelled from nodes at hosting providers, and relays them to this node's SQL port.

    Args:
        listener: This node's SQL port.
    """

    def __init__(self, ledger: Ledger, server: RpcServer, listener: socket.socket) -> None:
        self._ledger = ledger
        self._listener = listener
        self._sessions: dict[NodeId, set[_Session]] = {}
        server.register_tunnel(KIND, Role.MEMBER, self._serve)

    async def _serve(self, caller: Caller, packet: bytes, tunnel: Tunnel) -> None:
        node_id = caller.node_id
        if node_id not in self._ledger.state.hosted:
            raise UnavailableError("this node does not know the caller as a hosted node")
        if packet.startswith(CANCEL_REQUEST) and len(packet) == len(CANCEL_REQUEST) + 8:
            return await self._cancel(node_id, packet)
        role = user_in(packet)
        sessions = self._sessions.setdefault(node_id, set())
        if len(sessions) >= SESSIONS_MAX:
            why = f"a hosted node can have {SESSIONS_MAX} sessions on each trusted node"
            raise ExhaustedError("too many connections from this hosted node", why=why, code=FULL)
        sessions.add(session := _Session())
        try:
            await self._ledger.read_barrier(deadline=min(caller.deadline, trio.current_time() + CHECK_S))
            if role not in roles_on(self._ledger.state, node_id):
                raise RefusedError(
                    f"role {role[:64]!r} cannot log in through this hosted node",
                    why="only the role of an app with `untrusted: hosted` that is assigned to the node can",
                    code=ROLE_REFUSED,
                )
            session.stream = await self._connect(node_id, packet)
            try:
                await self._relay(session, tunnel, lambda: role in roles_on(self._ledger.state, node_id))
            finally:
                await session.aclose()
        finally:
            sessions.remove(session)
            if not sessions:
                del self._sessions[node_id]

    async def _relay(self, session: _Session, tunnel: Tunnel, is_allowed: Callable[[], bool]) -> None:
        """Relay the session until it ends or its app leaves the hosted node."""

        async def watch() -> None:
            async with self._ledger.watch() as changes:
                while is_allowed():
                    await changes.receive()
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            await join_streams(tunnel, session, ABANDONED_S)
            nursery.cancel_scope.cancel()

    async def _cancel(self, node_id: NodeId, packet: bytes) -> None:
        """Pass on a cancel request for one of the caller's own sessions. Ignore any other, as PostgreSQL does."""
        for session in self._sessions.get(node_id, ()):
            if session.key == packet[len(CANCEL_REQUEST) :]:
                stream = await self._connect(node_id, packet)
                try:
                    with suppress(*BROKEN), trio.move_on_after(CHECK_S):
                        await stream.receive_some(1)  # the database closes the connection when it has acted
                finally:
                    await stream.aclose()
                return

    async def _connect(self, node_id: NodeId, packet: bytes) -> SocketByteStream:
        """Connect to the SQL port and send the first packet.

        Each hosted node gets its own IPv4 loopback source address, so that its wrong passwords delay no local app.
        """
        host, port = self._listener.getsockname()[:2]
        if self._listener.family == socket.AF_INET6:
            source, target = "::1", "::1" if ip_address(host).is_unspecified else host
        else:
            high, low = blake2b(node_id.encode(), digest_size=2).digest()
            source, target = f"127.1.{high}.{low}", "127.0.0.1" if ip_address(host).is_unspecified else host
        try:
            with trio.socket.socket(self._listener.family) as sock, trio.fail_after(CHECK_S):
                await sock.bind((source, 0))
                await sock.connect((target, port))
                stream = trio.SocketStream(sock)
                await stream.send_all(packet)
                return SocketByteStream.over(stream)
        except (trio.TooSlowError, *BROKEN) as error:
            raise UnavailableError("cannot connect to the SQL port", why=str(error) or "timed out") from error
