"""Proxies one client's session to an external PostgreSQL server, after the node has checked the client's login.

Bytes are forwarded unchanged, one chunk at a time in each direction, so the slower side sets the pace.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import TypeVar

import trio

from mesh.errors import FreecloudError
from query.attached.address import parse_url
from query.attached.boundaries import Boundaries
from query.attached.client import CANCEL_S, CHUNK_BYTES, InstanceClient
from query.attached.instances import MANAGED
from query.attached.managed import WAIT_S, ManagedServer, Route
from query.attached.transport import WOULD_BLOCK
from query.attached.urls import InstanceUrls
from query.backend import TransactionStatus
from query.catalog.definitions import Instance
from query.errors import SqlError
from query.pgwire import replies, requests
from query.pgwire.framing import FatalError
from query.pgwire.protocol import ServerProtocol
from query.pgwire.server import RelayedSession
from query.pgwire.transport import ClientGone, ClientTransport

GONE_S = 10.0
"""A statement whose client has left is cancelled after this long."""

LAST_CANCEL_S = 1.0
LOGIN_AGAIN_S = 0.2
QUEUE_S = 30.0
"""The longest wait for a thread to log in with."""

RESERVED = frozenset({"user", "database", "replication", "options"})
"""A client's `-c user=…` must not become a startup parameter that overrides the attached URL."""

_LOGIN_CLASSES = ("08", "28", "3D")

T = TypeVar("T")


class Relay(RelayedSession):
    """One client session that this node proxies to an external PostgreSQL server.

    Args:
        options: The client's startup parameters.
        logins, cancels: Limit the threads that log in and that send cancel requests.
        on_close: Called once, when the session has ended.
    """

    def __init__(
        self,
        instance: Instance,
        options: Mapping[str, str],
        urls: InstanceUrls,
        managed: ManagedServer,
        logins: trio.CapacityLimiter,
        cancels: trio.CapacityLimiter,
        on_close: Callable[[Relay], None],
    ) -> None:
        if reserved := [name for name in options if name.lower() in RESERVED or name.startswith("_pq_.") or not name]:
            raise SqlError("42704", f'unrecognized configuration parameter "{reserved[0]}"')
        self.instance = instance
        self._settings = {"client_encoding": "UTF8", **options}
        self._urls, self._logins, self._cancels, self._on_close = urls, logins, cancels, on_close
        self._managed = managed
        self._route: Route | None = None
        self._client: InstanceClient | None = None
        self._boundaries = Boundaries()
        self._scope = trio.CancelScope()
        self._ending: Exception | None = None
        self._answered = trio.Event()
        self._is_busy = self._is_sending = self._is_cancelling = self._has_server_left = False

    async def connect(self) -> int:
        if self.instance.role == MANAGED:
            return await self._connect_managed()

        def log_in() -> InstanceClient:
            return InstanceClient(parse_url(self._urls.get(self.instance)), self._settings)

        what = f'cannot connect to attached database "{self.instance.name}"'
        try:
            # The deadline only interrupts the wait for a thread; the login has a timeout of its own.
            with trio.move_on_after(QUEUE_S):
                self._client = await _in_thread(log_in, self._logins)
        except SqlError as error:
            # A client must not mistake a refusal of the attached user for a refusal of its own password.
            sqlstate = "08001" if error.sqlstate.startswith(_LOGIN_CLASSES) else error.sqlstate
            raise FatalError(sqlstate, what, detail=error.what, hint=error.hint) from None
        if self._client is None:
            raise FatalError("08001", what, detail=f"Earlier logins to it did not finish within {QUEUE_S:g} s.")
        return self._client.protocol.process

    async def _connect_managed(self) -> int:
        """Log in to the primary. If that stops meanwhile, wait for the next one."""

        def log_in(connection: socket.socket) -> InstanceClient:
            return InstanceClient(parse_url(self._urls.get(self.instance)), self._settings, connection=connection)

        deadline = trio.current_time() + WAIT_S
        while True:
            try:
                route = self._route = await self._managed.connect(self.instance.database)
                self._client = await _in_thread(partial(log_in, route.socket), self._logins)
                return self._client.protocol.process
            except SqlError as error:
                if self._route is not None:
                    self._managed.release(self._route)
                    self._route = None
                if not error.sqlstate.startswith(("08", "57")) or trio.current_time() >= deadline:
                    raise FatalError(error.sqlstate, error.what, detail=error.detail, hint=error.hint) from None
            await trio.sleep(LOGIN_AGAIN_S)

    async def run(self, protocol: ServerProtocol, line: ClientTransport, key: bytes) -> None:
        client = self._client
        assert client is not None, "`connect` comes first"
        for notice in client.notices:
            protocol.say(replies.notice_response(notice))
        for name, value in client.protocol.parameters.items():
            protocol.say(replies.parameter_status(name, value))
        await line.send(protocol.take_output() + key + replies.READY[TransactionStatus.IDLE])
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._to_server, client.socket, line, protocol.take_input())
                nursery.start_soon(
                    self._to_client, client.socket, line, client.protocol.take_input(), protocol.executed
                )
        assert self._ending is not None, "only `end` stops both directions"
        if self._is_sending or not self._boundaries.is_between_messages:
            raise ClientGone  # an error in the middle of a message would be read as part of it
        raise self._ending

    def end(self, why: Exception) -> None:
        """End the session now. The first reason counts."""
        self._ending = self._ending or why
        self._scope.cancel()

    async def cancel(self, timeout_s: float = CANCEL_S) -> None:
        client = self._client
        if client is None or self._is_cancelling:
            return
        self._is_cancelling = True
        try:
            # The protocol has no answer to a cancel request, so a failure cannot be reported.
            with trio.move_on_after(timeout_s), suppress(SqlError):
                if self._route is None:
                    await _in_thread(lambda: client.cancel(timeout_s), self._cancels)
                else:
                    await self._cancel_managed(requests.cancel(client.protocol.process, client.protocol.key))
        finally:
            self._is_cancelling = False

    async def _cancel_managed(self, request: bytes) -> None:
        route = await self._managed.connect(self.instance.database)
        try:
            if await _send(route.socket, request):
                await _receive(route.socket)  # the server closes the connection once it has acted
        finally:
            self._managed.release(route)

    async def close(self) -> None:
        """Cancel the statement that may still run, and close the connection to the server."""
        try:
            if self._is_busy and not self._has_server_left:
                with trio.CancelScope(shield=True):
                    await self.cancel(LAST_CANCEL_S)
        finally:
            if self._route is not None:
                self._managed.release(self._route)
            elif self._client is not None:
                self._client.socket.close()
            self._on_close(self)

    async def _to_server(self, server: socket.socket, line: ClientTransport, chunk: bytes) -> None:
        try:
            while True:
                if chunk:
                    self._is_busy = True
                    if not await _send(server, chunk):
                        return  # the other direction forwards the server's last error, and ends the session
                chunk = await line.receive()
        except ClientGone as gone:
            self._ending = self._ending or gone
            with suppress(OSError):  # the server has closed already
                socket.socket.shutdown(server, socket.SHUT_WR)  # `SSLSocket.shutdown` would stop decrypting
            self._scope.deadline = trio.current_time() + GONE_S
        except FatalError as stopping:
            while self._is_busy:  # the node is stopping: let the statement finish, until the server's deadline
                self._answered = trio.Event()
                await self._answered.wait()
            self.end(stopping)

    async def _to_client(
        self, server: socket.socket, line: ClientTransport, chunk: bytes, executed: memoryview
    ) -> None:
        boundaries, watch = self._boundaries, self._route and self._route.watch
        try:
            while chunk := chunk or await _receive(server):
                if watch and not watch.is_clear(self.instance.database):
                    await watch.catch_up(self._managed.barrier)
                block, chunk = boundaries.feed(chunk), b""
                executed[0] += boundaries.completed
                self._is_busy, self._is_sending = not boundaries.is_ready, True
                await line.send(block)
                self._is_sending = False
                if not self._is_busy:
                    self._answered.set()
        except (ClientGone, FreecloudError) as error:
            self.end(error)
        else:
            self._has_server_left = True
            what = f'lost the connection to attached database "{self.instance.name}"'
            self.end(ClientGone() if boundaries.is_after_error else FatalError("08006", what))


async def _in_thread(work: Callable[[], T], limiter: trio.CapacityLimiter) -> T:
    try:
        return await trio.to_thread.run_sync(work, limiter=limiter)
    except RuntimeError as error:
        raise SqlError("53000", f"cannot start a thread: {error}") from error


async def _send(server: socket.socket, chunk: bytes) -> bool:
    """Send everything. Return False if the connection is broken."""
    rest = memoryview(chunk)
    while rest:
        try:
            rest = rest[server.send(rest) :]
        except WOULD_BLOCK:
            await trio.lowlevel.wait_writable(server)
        except OSError:
            return False
    return True


async def _receive(server: socket.socket) -> bytes:
    """Receive a chunk, or b"" if the connection is closed or broken."""
    while True:
        if not (isinstance(server, ssl.SSLSocket) and server.pending()):
            await trio.lowlevel.wait_readable(server)
        try:
            return server.recv(CHUNK_BYTES)
        except WOULD_BLOCK:
            continue
        except OSError:
            return b""
