"""The PostgreSQL server: listeners, a task per connection, admission, TLS, timeouts and graceful shutdown.

`query.pgwire.conversation.Conversation` handles the queries.
"""

from __future__ import annotations

import hmac
import logging
import secrets
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Protocol

import trio

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.http.reactor import Reactor, open_reactor
from mesh.loop.accepting import accept_all
from query.backend import Session
from query.channel.statement_counts import private_counter
from query.limits import Limit
from query.pgwire import replies
from query.pgwire.certificates import ServerCertificates
from query.pgwire.conversation import Conversation
from query.pgwire.framing import FatalError
from query.pgwire.idleness import IdleWatch
from query.pgwire.limits import DEFAULT_LIMITS, WireLimits
from query.pgwire.login import Accounts, Secrets, prove
from query.pgwire.login_limits import LoginLimiter
from query.pgwire.protocol import CancelRequest, ServerProtocol, SslRequest, Startup
from query.pgwire.scram import NONCE_BYTES, WRONG_PASSWORD
from query.pgwire.socket_transport import LAST_WORD_S, SocketTransport
from query.pgwire.statements import CodecCache
from query.pgwire.transport import ClientGone, Stalled

if TYPE_CHECKING:
    from query.channel.spans import SpanQueue

logger = logging.getLogger(__name__)

CROWD = 3
"""Times the connections that may be logged in: as many can be about to log in, and as many about to be closed."""

GONE_S = 10.0
"""Some send an INSERT and leave; who leaves a long query behind has no use for its answer."""

LEAVING_S, LEAVING_AT_ONCE = 0.001, 20
"""Between the ends of two sessions, but for so many. One takes half of that, and a pool closes hundreds together."""

RIGHTS_CHECK_S = 1.0
"""The longest time for which a relayed session outlasts its role's right to the database."""


class RelayedSession(ABC):
    """A client session that is proxied to an external PostgreSQL server. The caller must always call `close`."""

    has_own_limit = False
    """Whether it is exempt from this server's limit on connections, because another one bounds it."""

    @abstractmethod
    async def connect(self) -> int:
        """Log in to that server, and return the session's process id there."""

    @abstractmethod
    async def run(self, protocol: ServerProtocol, line: SocketTransport, key: bytes) -> None:
        """Finish the client's login with this cancel key, and forward both ways. Raises the reason for the end."""

    @abstractmethod
    async def cancel(self) -> None:
        """Forward a cancel request, and wait until that server has acted on it."""

    @abstractmethod
    def end_if_revoked(self) -> None:
        """End the session if its role has lost the right to it. That server cannot tell, because roles are ours."""

    @abstractmethod
    async def close(self) -> None:
        """Release the connection to that server, even if the task is cancelled."""


class MakeSession(Protocol):
    """Creates a session for an authenticated client."""

    async def __call__(self, user: str, database: str, options: Mapping[str, str]) -> Session | RelayedSession:
        """Raises `SqlError` if there is no such database or role, or the options cannot be."""


@dataclass(frozen=True, slots=True)
class Tls:
    """The server's certificates and channel binding data."""

    certificates: ServerCertificates
    binding: bytes = b""  # the hash of the certificate, if logins may be bound to it; not for Ed25519


@dataclass(frozen=True, slots=True)
class WireStatistics:
    """The server's counters. `connections` and `sessions` are current values, and the rest are totals since startup."""

    connections: int
    sessions: int
    accepted: int
    refused_logins: int
    wrong_passwords: int  # of these


class PgServer:
    """The PostgreSQL wire protocol server, which serves client sessions on any number of listening sockets.

    Args:
        server_salt: A secret of this server that survives its restarts.
        statement_counter: Returns the array in which the sessions of a role count their statements.
        on_error: Called with the role and the error of each statement that fails in the built-in engine.
    """

    def __init__(
        self,
        make_session: MakeSession,
        accounts: Accounts,
        limits: WireLimits = DEFAULT_LIMITS,
        *,
        server_salt: bytes,
        tls: Tls | None = None,
        statement_counter: Callable[[str], memoryview] = private_counter,
        on_error: Callable[[str, FreecloudError], None] = lambda role, error: None,
    ) -> None:
        self._make_session = make_session
        self._accounts = accounts
        self._limits = limits
        self._server_salt = server_salt
        self._tls = tls
        self._statement_counter = statement_counter
        self._on_error = on_error
        self._reactor: Reactor | None = None
        self._sessions: dict[int, tuple[int, Session]] = {}  # of each session, to cancel what it does
        self._relayed: dict[tuple[int, int], RelayedSession] = {}  # by process id and cancel key
        self._is_checking_rights = False
        self._entered = self._exempt = 0
        self._left_at = -inf  # the last turn that was given
        self._met: Counter[str] = Counter()
        self._watches: set[IdleWatch] = set()
        self._strangers = LoginLimiter(limits.connections_max, limits.wrong_passwords_max, self._met)
        self._known = CodecCache()
        self._databases: dict[Conversation, str] = {}
        self._spans: SpanQueue | None = None
        self._lines: set[SocketTransport] = set()
        self._accepted = self._refused_logins = self._wrong_passwords = 0
        self._accepting = trio.CancelScope()
        self._scope = trio.CancelScope()
        self._empty = trio.Event()

    async def run(
        self,
        listeners: Sequence[trio.SocketListener],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve until drained or cancelled; the listeners are closed at the end.

        Raises:
            OSError: A listener itself is broken.
        """
        with self._scope:
            try:
                # No member's call waits in this process, and what comes in one row is committed together.
                async with open_reactor(batch_s=inf) as self._reactor, trio.open_nursery() as nursery:
                    nursery.start_soon(self._accept_all, listeners, nursery)
                    task_status.started()
            finally:
                for listener in listeners:
                    listener.socket.close()

    async def drain(self, deadline: float) -> None:
        """Take no more connections; tell clients that the server ends, idle ones now, others when they have their
        answer, or at the deadline."""
        self._accepting.cancel()
        for line in tuple(self._lines):
            line.end()
        with trio.move_on_at(deadline):
            while self._lines:
                self._empty = trio.Event()
                await self._empty.wait()
        self._scope.cancel()

    def answering(self) -> AbstractContextManager[None]:
        """What sessions are told within is answered at its end, to all clients at once."""
        return nullcontext() if self._reactor is None else self._reactor.batch_writes()

    def statistics(self) -> WireStatistics:
        return WireStatistics(
            len(self._lines),
            len(self._sessions) + len(self._relayed),
            self._accepted,
            self._refused_logins,
            self._wrong_passwords,
        )

    def take_limits_met(self) -> dict[str, int]:
        """How often each since the last call: by its code, or by its setting if it only makes somebody wait."""
        met = dict(self._met)
        self._met.clear()
        return met

    def set_tracing(self, spans: SpanQueue | None) -> None:
        """Start recording spans into this queue, or stop. This also applies to the connections that are open."""
        self._spans = spans
        for conversation in self._databases:
            self._set_tracer(conversation)

    def _set_tracer(self, conversation: Conversation) -> None:
        conversation.tracer = None
        if self._spans is not None:
            from query.pgwire.tracing import StatementTracer

            conversation.tracer = StatementTracer(self._spans, conversation, self._databases[conversation])

    def end_idle_transactions(self, now: float) -> None:
        """To be called every few seconds."""
        for watch in self._watches:
            watch.look(now, self._limits.idle_transaction_s)

    async def _accept_all(self, listeners: Sequence[trio.SocketListener], nursery: trio.Nursery) -> None:
        def admit(listener: trio.SocketListener, stream: trio.SocketStream) -> None:
            self._accepted += 1
            if len(self._lines) - self._exempt >= CROWD * self._limits.connections_max:
                self._met[Limit.CONNECTIONS.code] += 1
                stream.socket.close()
            else:
                bound = listener.socket.getsockname()  # a path for a unix socket
                nursery.start_soon(self._serve, stream, bound[0] if isinstance(bound, tuple) else None, nursery)

        with self._accepting:
            await accept_all(listeners, admit)

    # --- one connection -----------------------------------------------------------------------------------------------

    async def _serve(self, stream: trio.SocketStream, listener_host: str | None, nursery: trio.Nursery) -> None:
        try:
            line = SocketTransport(stream, self._limits.stalled_s, listener_host)
        except OSError:  # the client is already gone
            stream.socket.close()
            return
        self._lines.add(line)
        protocol = ServerProtocol(self._limits, self._met)
        try:
            await self._converse(protocol, line, nursery)
        except Stalled:
            self._met[Limit.SEND_TIME.code] += 1
        except ClientGone:
            return  # there is nobody to be told
        except FreecloudError as error:
            protocol.say_error(error, "FATAL")
            await line.say_last(protocol.take_output())
        finally:
            self._lines.discard(line)
            if not self._lines:
                self._empty.set()
            with trio.CancelScope(shield=True, deadline=trio.current_time() + LAST_WORD_S):
                await line.close()

    async def _converse(self, protocol: ServerProtocol, line: SocketTransport, nursery: trio.Nursery) -> None:
        startup = None
        with self._strangers.staying(line.client.address, self._limits.login_s):
            startup = await self._log_in(protocol, line)
        if startup is None:
            return
        self._check_room()  # others have come meanwhile
        self._entered += 1
        self._left_at -= LEAVING_S  # as many may leave as come: else those who wait for it would fill all places
        try:
            session = await self._make_session(startup.user, startup.database, startup.options)
            protocol.executed = self._statement_counter(startup.user)
            if isinstance(session, RelayedSession):
                await self._relay(protocol, line, session, nursery)
            else:
                await self._serve_session(protocol, line, session, startup, nursery)
        finally:
            self._entered -= 1

    async def _relay(
        self, protocol: ServerProtocol, line: SocketTransport, session: RelayedSession, nursery: trio.Nursery
    ) -> None:
        """Clients see the other server's process id, as `pg_backend_pid` and NOTIFY report it, but our cancel key."""
        key = None
        self._exempt += session.has_own_limit
        try:
            with line.while_connected():
                key = await session.connect(), secrets.randbits(32)
            self._relayed[key] = session
            if not self._is_checking_rights:
                self._is_checking_rights = True
                nursery.start_soon(self._check_rights)
            await session.run(protocol, line, replies.backend_key(*key))
        finally:
            self._exempt -= session.has_own_limit
            if key is not None:
                self._relayed.pop(key, None)
            await session.close()

    async def _check_rights(self) -> None:
        while self._relayed:
            for session in tuple(self._relayed.values()):
                session.end_if_revoked()
            await trio.sleep(RIGHTS_CHECK_S)
        self._is_checking_rights = False

    async def _serve_session(
        self, protocol: ServerProtocol, line: SocketTransport, session: Session, startup: Startup, nursery: trio.Nursery
    ) -> None:
        number = session.process_number
        key = secrets.randbits(32)
        self._sessions[number] = key, session
        watch = IdleWatch(protocol, line, session)
        self._watches.add(watch)
        session.end_by(lambda why: line.end(FatalError(why.sqlstate, why.what, detail=why.detail) if why else None))
        line.call_when_gone(partial(nursery.start_soon, self._end_in_vain, line, session))
        conversation = Conversation(protocol, session, line, self._limits, self._known)
        conversation.on_error = partial(self._on_error, startup.user)
        self._databases[conversation] = startup.database
        try:
            self._set_tracer(conversation)
            await conversation.run(replies.backend_key(number, key))
        finally:
            del self._sessions[number], self._databases[conversation]
            self._watches.remove(watch)
            await self._close_in_turn(session)

    async def _close_in_turn(self, session: Session) -> None:
        now = trio.current_time()
        self._left_at = max(self._left_at, now - LEAVING_AT_ONCE * LEAVING_S) + LEAVING_S
        try:
            if self._left_at > now:
                await trio.sleep_until(self._left_at)
        finally:
            with trio.CancelScope(shield=True, deadline=trio.current_time() + LAST_WORD_S):
                await session.close()

    def _check_room(self) -> None:
        if self._entered - self._exempt >= self._limits.connections_max:
            raise FatalError("53300", "sorry, too many clients already", hint=Limit.CONNECTIONS.hint)

    async def _log_in(self, protocol: ServerProtocol, line: SocketTransport) -> Startup | None:
        """What a client wants that may log in; None: it wanted something else, which is done."""
        startup = await self._open(protocol, line)
        if startup is None:
            return None
        self._check_room()
        line.settle(self._reactor)
        try:
            if not await self._accounts.trusts(line.client, startup.user):
                await self._prove(protocol, line, startup.user)
        except FatalError:
            self._refused_logins += 1
            raise
        protocol.say(replies.AUTHENTICATION_OK)
        protocol.begin_queries()
        return startup

    async def _prove(self, protocol: ServerProtocol, line: SocketTransport, user: str) -> None:
        verifier = await self._accounts.password_of(user)
        binding = self._tls.binding if self._tls is not None and line.client.is_encrypted else b""
        given = Secrets(self._server_salt, secrets.token_bytes(NONCE_BYTES), binding)
        address = line.client.address
        try:
            await prove(protocol, line, user, verifier, given, partial(self._strangers.wait_turn, address, user))
        except FatalError as error:
            if error.sqlstate == WRONG_PASSWORD:
                self._strangers.was_wrong(address, user)
                self._wrong_passwords += 1
            raise

    async def _open(self, protocol: ServerProtocol, line: SocketTransport) -> Startup | None:
        """What the client wants; None: it has asked to cancel something, and that was all."""
        while True:
            opening = protocol.next_opening()
            if opening is None:
                protocol.receive(await line.receive())
            elif isinstance(opening, Startup):
                return opening
            elif isinstance(opening, CancelRequest):
                self._cancel(opening)
                if (relayed := self._relayed.get((opening.process, opening.key))) is not None:
                    await relayed.cancel()
                return None
            elif (
                isinstance(opening, SslRequest)
                and self._tls is not None
                and not line.client.is_encrypted
                and await self._tls.certificates.prepare()
            ):
                await line.send(b"S")
                await line.encrypt(self._tls.certificates.choose)
            else:
                await line.send(b"N")

    async def _end_in_vain(self, line: SocketTransport, session: Session) -> None:
        """The client has gone: what it has asked for may still be done, but not for long."""
        while True:
            with trio.move_on_after(GONE_S):
                await line.closed.wait()
                return
            session.cancel()

    def _cancel(self, request: CancelRequest) -> None:
        """End what a session does, for whoever knows its key; nobody is told whether that was so."""
        key, session = self._sessions.get(request.process, (0, None))
        if session is not None and hmac.compare_digest(key.to_bytes(4, "big"), request.key.to_bytes(4, "big")):
            session.cancel()
