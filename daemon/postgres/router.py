"""Connects clients on any node to the primary, and ends their connections when another member becomes the primary.

The SQL process asks through a unix socket; `query.attached.managed` describes the requests. On the primary's node it
gets a direct connection, and checks the answers itself. For every other connection, the primary's daemon checks them.
On other nodes, the SQL process reaches that daemon over a side link if it can, and otherwise through its own daemon.
"""

from __future__ import annotations

import os
import socket
from array import array
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, closing, contextmanager, suppress
from math import inf
from weakref import WeakKeyDictionary

import trio

from consensus.ledger.features.replica_sets import Member
from daemon.base.clock import deadline_in
from daemon.postgres.context import STATUS_HINT, PostgresContext
from daemon.postgres.messages import AWAIT_STALL, SESSION_TUNNEL, SIDE_LINK_TUNNEL, Stall
from daemon.postgres.running_member import RunningMember
from daemon.postgres.sessions import Session, connect_port, superuser_session
from daemon.postgres.stalls import NO_REPLICA
from daemon.postgres.tunnels import carry_client, carry_server
from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, FreecloudError, OutcomeUnknown, UnavailableError
from mesh.http.reactor import Reactor, ReactorStream, open_reactor
from mesh.link.mux_events import UNRESPONSIVE_S
from mesh.loop.accepting import ACCEPT_RETRY_S, OUT_OF_RESOURCES
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, RpcServer
from mesh.rpc.tunnel import Tunnel
from query.attached.commit_watch import CommitWatch
from query.attached.managed import ALL_HELD, PACKET_BYTES_MAX, SESSIONS_MAX, WAIT_S, Gate
from query.attached.primary_link import SESSION_KIND
from query.attached.stalls import parse_stall, stall_words
from scheduler.postgres.model import MESSAGES
from scheduler.volumes.tools.workers import background

TRY_S, TRY_AGAIN_S = 3.0, 0.1
SILENT_TRY_S = 1.0
"""Replaces `TRY_S` for a silent node while there is no leader, so that a lost quorum is noticed in time."""

REQUEST_S = 5.0
AWAIT_STALL_S, STALL_AGAIN_S = 20.0, 1.0
BACKLOG = 1024

TUNNELS_MAX = SESSIONS_MAX
"""The sessions that one node may have on another node's primary. A link has 1,280 streams for all uses."""

UNAVAILABLE = "postgres.unavailable"


class PrimaryChanged(UnavailableError):
    """Another member became the primary during a session."""


class NoPrimarySoon(UnavailableError):
    """No primary admits the connection, and none will before a node returns."""


@MESSAGES.message("postgres.open-session")
@dataclass(frozen=True, slots=True)
class OpenSession:
    """The header of a session's tunnel."""

    member: str
    database: str  # that the client will log in to


class Router:
    """This node's way to the primary.

    Args:
        running: Returns the process of this node's member if that has the given id.
    """

    def __init__(self, context: PostgresContext, running: Callable[[str], RunningMember | None]) -> None:
        self._context, self._running = context, running
        self._bound: dict[trio.CancelScope, str] = {}  # the work that ends with each primary, by member id
        self._tunnels: Counter[NodeId] = Counter()
        self._reactor: Reactor | None = None
        self._cleared: WeakKeyDictionary[CommitWatch, set[str]] = WeakKeyDictionary()  # see `Gate`

    async def run(self) -> None:
        """Serve the SQL process, and end the connections to former primaries, until cancelled."""
        wait = self._context.core.change_signal.reader()
        try:
            async with open_reactor() as self._reactor, trio.open_nursery() as nursery:
                nursery.start_soon(self._accept, nursery)
                while True:
                    await wait(inf)
                    server = self._context.server
                    for scope, member_id in self._bound.items():
                        if server is None or server.primary.id != member_id:
                            scope.cancel()
        finally:
            self._reactor = None
            for scope in self._bound:
                scope.cancel()

    @asynccontextmanager
    async def session(self, database: str = "postgres") -> AsyncIterator[Session]:
        """Log in to the primary as the superuser.

        Raises:
            UnavailableError: No primary admitted the connection in time, or another member became the primary.
            OutcomeUnknown: The session's commit waits, and no replica acknowledges it.
        """
        primary, tunnel = await self._open(database, WAIT_S, direct=False)
        assert not isinstance(tunnel, RunningMember), "only a direct connection gives the process"
        with self._while_primary(primary), self._counted(primary.node):
            async with superuser_session(tunnel, self._context.password(), database) as session:
                async with self._ended_by_stall(session):
                    yield session
                return
        raise PrimaryChanged("the PostgreSQL primary changed", hint="try again", code=UNAVAILABLE)

    @asynccontextmanager
    async def _ended_by_stall(self, session: Session) -> AsyncIterator[None]:
        stall = Stall()

        async def watch() -> None:
            nonlocal stall
            while session.client.process not in stall.backends:
                await trio.sleep(STALL_AGAIN_S)
                with suppress(FreecloudError):  # the session notices by itself if the primary is gone
                    stall = await self._await_stall(stall)
            scope.cancel()

        with trio.CancelScope() as scope:
            async with background(watch):
                yield
                return
        raise OutcomeUnknown("the outcome of the change in PostgreSQL is unknown", why=stall.reason, hint=STATUS_HINT)

    async def await_own_stall(self, known: Stall) -> Stall:
        """Return the state of the primary on this node when it differs from `known`, or after `AWAIT_STALL_S`."""
        stalls = self._own_primary().stalls
        with trio.move_on_after(AWAIT_STALL_S):
            await stalls.wait_for_change(known)
        return stalls.current

    async def _await_stall(self, known: Stall) -> Stall:
        primary, peers = self._context.require_server().primary, self._context.core.peers
        stall = Stall()  # that of the next primary
        with self._while_primary(primary):
            if primary.node == self._context.me:
                stall = await self.await_own_stall(known)
            else:
                stall = await peers.call(primary.node, AWAIT_STALL, known, deadline=deadline_in(AWAIT_STALL_S + TRY_S))
        return stall

    def local_primary(self, database: str = "postgres") -> RunningMember:
        """Return the primary's process if it runs here and admits a database's clients, or raise UnavailableError."""
        server = self._context.require_server()
        if (running := self._running(server.primary.id)) is not None and running.is_serving:
            if not running.collations.holds(database):
                return running
            why = f"is checking or rebuilding the indexes of {database}"
        elif running is not None and running.stalls.current.reason:
            raise UnavailableError(running.stalls.current.reason, code=NO_REPLICA)
        elif running is None and self._context.core.ledger.leader is None:
            why = "is not running"
        else:
            why = "is waiting for a standby" if running is not None and running.report().is_primary else "is starting"
        raise UnavailableError(f"the primary on {self._context.name_of(server.primary.node)} {why}", code=UNAVAILABLE)

    async def serve_tunnel(self, header: bytes, tunnel: Tunnel) -> None:
        await self._serve_session(MESSAGES.decode(header, OpenSession), tunnel)

    async def serve_side_link(self, node: NodeId, header: bytes, tunnel: Tunnel) -> None:
        """Serve the sessions of another node's SQL process, while the member that `header` names is the primary."""

        async def serve(caller: Caller, database: bytes, session: Tunnel) -> None:
            await self._serve_session(OpenSession(primary.id, database.decode(errors="replace")), session)

        primary, server = self._context.require_server().primary, RpcServer()
        if (primary.id.encode(), primary.node) != (header, self._context.me):
            raise UnavailableError("the primary has just changed", code=UNAVAILABLE)
        server.register_tunnel(SESSION_KIND, Role.TRUSTED, serve)
        with self._while_primary(primary):
            await self._context.core.peers.side_links.serve(node, tunnel, server)

    async def _serve_session(self, wanted: OpenSession, tunnel: Tunnel) -> None:
        running = self.local_primary(wanted.database)
        if running is not self._running(wanted.member):
            raise UnavailableError("the primary has just changed", code=UNAVAILABLE)
        primary = self._context.require_server().primary
        async with await connect_port(running.postmaster.port) as connection:
            stream = self._watch(socket.socket(fileno=connection.socket.detach()))
            with closing(stream), self._while_primary(primary):
                watch = running.postmaster.watch
                cleared = self._cleared.setdefault(watch, set())
                gate = Gate(watch, running.lease.shared, wanted.database, cleared, running.stalls.pass_barrier)
                await carry_server(tunnel, stream, gate)

    def _watch(self, connection: socket.socket) -> ReactorStream:
        """Hand a socket to the reactor, or close it and raise UnavailableError."""
        if self._reactor is None:
            connection.close()
            raise UnavailableError("the primary's node is starting or stopping", code=UNAVAILABLE)
        try:
            return ReactorStream(connection, self._reactor)
        except OSError as error:
            raise UnavailableError(f"cannot watch another connection: {error.strerror}", code=UNAVAILABLE) from error

    async def _open(self, database: str, wait_s: float, *, direct: bool) -> tuple[Member, Tunnel | RunningMember]:
        """Wait for a primary that admits clients. Return a tunnel to it, or with `direct` its local process."""
        context, why = self._context, "the primary does not answer"
        ledger, peers = context.core.ledger, context.core.peers
        refused = "the PostgreSQL server is not accepting connections"
        with trio.move_on_after(wait_s):
            while True:
                primary = context.require_server().primary
                if self._tunnels[primary.node] >= TUNNELS_MAX:
                    what = f"this node has {TUNNELS_MAX} connections to the PostgreSQL primary"
                    raise ExhaustedError(what, code="limit.postgres-connections")
                is_silent = primary.node != context.me and peers.silent_s(primary.node) >= UNRESPONSIVE_S
                try:
                    if direct and primary.node == context.me:
                        return primary, self.local_primary(database)
                    if is_silent and ledger.has_lost_quorum():
                        raise UnavailableError("the primary's node is silent")
                    header = MESSAGES.encode(OpenSession(primary.id, database))
                    deadline = deadline_in(SILENT_TRY_S if is_silent and ledger.leader is None else TRY_S)
                    with self._while_primary(primary):
                        return primary, await peers.open_tunnel(primary.node, SESSION_TUNNEL, header, deadline=deadline)
                except FreecloudError as error:
                    is_own = error.stable_code in (UNAVAILABLE, NO_REPLICA)
                    why = error.what if is_own else f"the primary on {context.name_of(primary.node)} does not answer"
                    if ledger.has_lost_quorum() or (direct and error.stable_code == NO_REPLICA):
                        why = self._with_quorum(why)
                        raise NoPrimarySoon(refused, why=why, hint=STATUS_HINT, code=UNAVAILABLE) from error
                    await trio.sleep(TRY_AGAIN_S)
        raise UnavailableError(refused, why=why, hint=STATUS_HINT, code=UNAVAILABLE)

    def _with_quorum(self, why: str) -> str:
        """Add to a reason that this node has no quorum, if that is so."""
        ledger = self._context.core.ledger
        if ledger.leader is not None:
            return why
        return f"{why}, and there is no quorum: {ledger.quorum().text(ledger.state.members)}"

    @contextmanager
    def _while_primary(self, primary: Member) -> Iterator[None]:
        with trio.CancelScope() as scope:
            if (server := self._context.server) is None or server.primary.id != primary.id:
                scope.cancel()
            self._bound[scope] = primary.id
            try:
                yield
            finally:
                del self._bound[scope]

    @contextmanager
    def _counted(self, node: NodeId) -> Iterator[None]:
        self._tunnels[node] += 1
        try:
            yield
        finally:
            self._tunnels[node] -= 1

    # --- the SQL process ----------------------------------------------------------------------------------------

    async def _accept(self, nursery: trio.Nursery) -> None:
        path = self._context.core.home.postgres_socket
        await trio.Path(path).unlink(missing_ok=True)
        with trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            await listener.bind(str(path))  # in a folder that only the daemon's user can enter
            listener.listen(BACKLOG)
            while True:
                try:
                    channel, _ = await listener.accept()
                except OSError as error:
                    if error.errno not in OUT_OF_RESOURCES:
                        raise
                    await trio.sleep(ACCEPT_RETRY_S)
                else:
                    nursery.start_soon(self._serve, channel)

    async def _serve(self, channel: trio.socket.SocketType) -> None:
        async def notice_departure() -> None:
            with suppress(OSError):
                await channel.recv(1)
            asking.cancel()

        # After an OSError the SQL process has left, or sees the socket close and tells its client.
        with channel, suppress(OSError, trio.TooSlowError):
            with trio.fail_after(REQUEST_S):
                operation, _, arguments = (await channel.recv(PACKET_BYTES_MAX)).decode().partition(" ")
            found = None
            try:
                with trio.CancelScope() as asking:
                    async with background(notice_departure):
                        if operation == "barrier":
                            await self._own_primary().stalls.pass_barrier()
                            await channel.send(b"passed")
                        elif operation == "stall":
                            stall = await self._await_stall(Stall(*parse_stall(arguments)))
                            await channel.send(f"stall {stall_words(stall.reason, stall.backends)}".encode())
                        elif operation == "lease":
                            await self._own_primary().lease.shared.wait()
                            await channel.send(b"passed")
                        elif operation == "link":
                            await self._hold_side_link(channel)
                        elif operation.startswith("scratch-"):
                            await channel.send((await self._about_scratch(operation, arguments.split())).encode())
                        else:
                            seconds, _, database = arguments.partition(" ")
                            found = await self._open(database, float(seconds), direct=True)
                if found is not None and isinstance(found[1], RunningMember):
                    await _hand_over(channel, found[1])
                elif found is not None and not isinstance(found[1], RunningMember):
                    await self._carry(channel, found[0], found[1])
            except NoPrimarySoon as error:
                await channel.send(f"refused {error.why}".encode())
            except FreecloudError as error:
                await channel.send(f"unavailable {self._with_quorum(error.why or error.what)}".encode())

    async def _hold_side_link(self, channel: trio.socket.SocketType) -> None:
        """Invite the SQL process to a side link. Return when that must end, which closing `channel` tells it."""
        primary, side_links = self._context.require_server().primary, self._context.core.peers.side_links
        with self._while_primary(primary):
            header, deadline = primary.id.encode(), deadline_in(TRY_S)
            invitation, tunnel = await side_links.invite(primary.node, SIDE_LINK_TUNNEL, header, deadline)
            try:
                await channel.send(" ".join(("link", *invitation.words())).encode())
                with suppress(trio.BrokenResourceError):
                    await tunnel.receive_some(1)
            finally:
                tunnel.abort()

    async def _about_scratch(self, operation: str, words: list[str]) -> str:
        from daemon.postgres.scratch_logins import answer

        return await answer(self._context, self.session, operation, words)

    def _own_primary(self) -> RunningMember:
        if (running := self._running(self._context.require_server().primary.id)) is None:
            raise UnavailableError("the primary no longer runs on this node")
        return running

    async def _carry(self, channel: trio.socket.SocketType, primary: Member, tunnel: Tunnel) -> None:
        async with AsyncExitStack() as stack:
            stack.push_async_callback(tunnel.aclose)
            mine, its = socket.socketpair()
            with its:
                stream = stack.enter_context(closing(self._watch(mine)))
                await _send(channel, "remote", its.fileno())
            channel.close()
            with self._while_primary(primary), self._counted(primary.node):
                await carry_client(stream, tunnel)


async def _hand_over(channel: trio.socket.SocketType, running: RunningMember) -> None:
    watch = running.postmaster.watch
    async with await connect_port(running.postmaster.port) as stream:
        with ExitStack() as stack:
            log, process = watch.copy_descriptors(stack)
            stack.callback(os.close, page := os.dup(running.postmaster.lease_page))
            words = ("local", str(watch.offset), *(name or ALL_HELD for name in watch.held))
            await _send(channel, " ".join(words), stream.socket.fileno(), log, process, page)


async def _send(channel: trio.socket.SocketType, text: str, *descriptors: int) -> None:
    await channel.sendmsg([text.encode()], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array("i", descriptors))])
