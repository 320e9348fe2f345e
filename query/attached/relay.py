"""Proxies one client's session to a PostgreSQL server, after the node has checked the client's login."""

from __future__ import annotations

import socket
from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from mesh.dataclass import dataclass
from query.attached.address import parse_url
from query.attached.client import CANCEL_S, InstanceClient
from query.attached.forwarding import Forwarder, SocketForwarder, TunnelForwarder
from query.attached.managed import Gate
from query.attached.stalls import StallWatch
from query.attached.urls import InstanceUrls
from query.backend import Notice, TransactionStatus
from query.catalog.definitions import Instance
from query.context.parameter_values import parameter_named
from query.errors import SqlError
from query.pgwire import replies
from query.pgwire.client_protocol import ClientProtocol
from query.pgwire.framing import FatalError
from query.pgwire.protocol import ServerProtocol
from query.pgwire.server import RelayedSession
from query.pgwire.socket_transport import SocketTransport

if TYPE_CHECKING:
    from mesh.rpc.tunnel import RemoteTunnel

LAST_CANCEL_S = 1.0
QUEUE_S = 30.0
"""The longest wait for a thread to log in with."""

RESERVED = frozenset({"user", "database", "replication", "options"})
"""A client's `-c user=…` must not become a startup parameter that overrides the attached URL."""

_LOGIN_CLASSES = ("08", "28", "3D")

READ_ONLY = "default_transaction_read_only"

_REFUSED_SETTING = ("08P01", "0A000", "22023", "42501", "42704", "55P02")
"""The errors for a startup parameter. PgBouncer gives the first for every parameter that it does not track."""


@dataclass(frozen=True, slots=True)
class Login:
    """A connection to the server that is ready for its first statement."""

    connection: socket.socket | RemoteTunnel
    protocol: ClientProtocol
    notices: Sequence[Notice]
    gate: Gate | None = None


class Relay(RelayedSession):
    """One client session that this node proxies. A subclass reaches the server.

    Args:
        options: The client's startup parameters.
        on_close: Called once, when the session has ended.
    """

    def __init__(self, instance: Instance, options: Mapping[str, str], on_close: Callable[[Relay], None]) -> None:
        if reserved := [name for name in options if name.lower() in RESERVED or name.startswith("_pq_.") or not name]:
            raise SqlError("42704", f'unrecognized configuration parameter "{reserved[0]}"')
        self.instance = instance
        self._settings = {"client_encoding": "UTF8", **options}
        self._role_settings: dict[str, str] = {}
        self._notices: list[Notice] = []
        self._on_close = on_close
        self._login: Login | None = None
        self._forwarder: Forwarder | None = None
        self._connecting = trio.CancelScope()
        self._ending: FatalError | None = None
        self._is_cancelling = False
        self._stalls: StallWatch | None = None
        self._is_left_running = False  # its statement must not be cancelled
        self.is_admitted: Callable[[], bool] = lambda: True

    def end_if_revoked(self) -> None:
        if not self.is_admitted():
            what = f'terminating connection because access to database "{self.instance.name}" was revoked'
            self.end(FatalError("57P01", what))

    def add_role_settings(self, settings: Iterable[tuple[str, str]]) -> None:
        """Start the session with what ALTER ROLE has set for the client's role. The client's own options win."""
        taken = {name.lower() for name in self._settings}
        for name, value in settings:
            known, key = parameter_named(name), name.lower()
            is_local = key in ("role", "session_authorization") or key.startswith(("freecloud.", "_pq_."))
            if key not in taken and not is_local and (known is None or known.context == "user"):
                self._role_settings[key] = value

    @property
    def _startup(self) -> dict[str, str]:
        return self._role_settings | self._settings

    def _drop_role_settings(self, refusal: SqlError) -> bool:
        """Give up the role's settings if the server may have refused one. Return whether to log in again.

        PostgreSQL also only warns of a role's invalid setting. A read-only role must not become writable, though.
        """
        dropped = sorted(self._role_settings.keys() - {READ_ONLY})
        if not dropped or refusal.sqlstate not in _REFUSED_SETTING:
            return False
        self._role_settings = {name: value for name, value in self._role_settings.items() if name == READ_ONLY}
        text = f"these settings of the role do not apply to this database: {', '.join(dropped)}"
        self._notices.append(Notice("WARNING", "01000", text, detail=refusal.what))
        return True

    @abstractmethod
    async def _log_in(self) -> Login: ...

    @abstractmethod
    async def _send_cancel(self, login: Login, timeout_s: float) -> None: ...

    @abstractmethod
    def _release(self) -> None:
        """Close the connection to the server, if there is one."""

    @abstractmethod
    def _lost(self) -> FatalError:
        """Return the error for a connection that the server has closed without one."""

    async def connect(self) -> int:
        with self._connecting:
            self._login = await self._log_in()
            return self._login.protocol.process
        assert self._ending is not None, "only `end` cancels the login"
        raise self._ending

    async def run(self, protocol: ServerProtocol, line: SocketTransport, key: bytes) -> None:
        login = self._login
        assert login is not None, "`connect` comes first"
        if self._ending is not None:
            raise self._ending
        if isinstance(login.connection, socket.socket):
            self._forwarder = SocketForwarder(line, login.connection, protocol.executed, self._lost, login.gate)
        else:
            self._forwarder = TunnelForwarder(line, login.connection, protocol.executed, self._lost)
        self._forwarder.stalls = self._stalls
        for notice in (*self._notices, *login.notices):
            protocol.say(replies.notice_response(notice))
        for name, value in login.protocol.parameters.items():
            protocol.say(replies.parameter_status(name, value))
        await line.send(protocol.take_output() + key + replies.READY[TransactionStatus.IDLE])
        await self._forwarder.run(protocol.take_input(), login.protocol.take_input())

    def end(self, why: FatalError) -> None:
        """End the session now, also during its login."""
        self._ending = self._ending or why
        self._connecting.cancel()
        if self._forwarder is not None:
            self._forwarder.end(why)

    async def cancel(self, timeout_s: float = CANCEL_S) -> None:
        if self._login is None or self._is_cancelling:
            return
        self._is_cancelling = True
        try:
            # The protocol has no answer to a cancel request, so a failure cannot be reported.
            with trio.move_on_after(timeout_s), suppress(SqlError):
                await self._send_cancel(self._login, timeout_s)
        finally:
            self._is_cancelling = False

    async def close(self) -> None:
        """Cancel the statement that may still run, and close the connection to the server."""
        forwarder = self._forwarder
        try:
            if forwarder is not None and forwarder.may_be_running and not self._is_left_running:
                with trio.CancelScope(shield=True):
                    await self.cancel(LAST_CANCEL_S)
        finally:
            if forwarder is not None:
                forwarder.close()
            self._release()
            self._on_close(self)


class AttachedRelay(Relay):
    """A session on an attached server.

    Args:
        logins, cancels: Limit the threads that log in and that send cancel requests.
    """

    def __init__(
        self,
        instance: Instance,
        options: Mapping[str, str],
        on_close: Callable[[Relay], None],
        urls: InstanceUrls,
        logins: trio.CapacityLimiter,
        cancels: trio.CapacityLimiter,
    ) -> None:
        super().__init__(instance, options, on_close)
        self._urls, self._logins, self._cancels = urls, logins, cancels
        self._client: InstanceClient | None = None

    async def _log_in(self) -> Login:
        def log_in() -> InstanceClient:
            return InstanceClient(parse_url(self._urls.get(self.instance)), self._startup)

        what = f'cannot connect to attached database "{self.instance.name}"'
        try:
            # The deadline only interrupts the wait for a thread; the login has a timeout of its own.
            with trio.move_on_after(QUEUE_S):
                self._client = await _in_thread(log_in, self._logins)
        except SqlError as error:
            if self._drop_role_settings(error):
                return await self._log_in()
            # A client must not mistake a refusal of the attached user for a refusal of its own password.
            sqlstate = "08001" if error.sqlstate.startswith(_LOGIN_CLASSES) else error.sqlstate
            raise FatalError(sqlstate, what, detail=error.what, hint=error.hint) from None
        if self._client is None:
            raise FatalError("08001", what, detail=f"Earlier logins to it did not finish within {QUEUE_S:g} s.")
        return Login(self._client.socket, self._client.protocol, self._client.notices)

    async def _send_cancel(self, login: Login, timeout_s: float) -> None:
        client = self._client
        assert client is not None, "the login has succeeded"
        await _in_thread(lambda: client.cancel(timeout_s), self._cancels)

    def _release(self) -> None:
        if self._client is not None:
            self._client.socket.close()

    def _lost(self) -> FatalError:
        return FatalError("08006", f'lost the connection to attached database "{self.instance.name}"')


async def _in_thread[T](work: Callable[[], T], limiter: trio.CapacityLimiter) -> T:
    try:
        return await trio.to_thread.run_sync(work, limiter=limiter)
    except RuntimeError as error:
        raise SqlError("53000", f"cannot start a thread: {error}") from error
