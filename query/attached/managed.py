"""The SQL process's connections to the primary of the managed PostgreSQL server, which it gets from the daemon.

Each request is one packet on a new connection to the daemon's socket, and has one reply:

    connect SECONDS DATABASE   local OFFSET HELD…   with a socket to PostgreSQL, its log, its pidfd and its lease
                               remote               with a socket that the daemon joins to the primary's node
    link                       link INVITATION      to a side link, which must end when the daemon closes this socket
    barrier                    passed
    lease                      passed               once the primary's place has been confirmed
    stall PIDS REASON          stall PIDS REASON    when the primary's state differs; see `query.attached.stalls`
    scratch-parents DATABASE…  parents DATABASE…    those that may have scratch databases
    scratch-login NAME PARENT… login PARENT USER PASSWORD   for the scratch database NAME of one of these parents
                               missing [PARENT LIMIT]       with a parent that has reached its limit

The reply `unavailable TEXT` means that no primary admitted clients within SECONDS, and `refused TEXT` that none will
before a node returns. The answers on a local connection must pass a `Gate`; those on a remote one are checked by the
daemon of the primary's node. After the reply `remote`, sessions use a side link to that daemon if one can be opened
(`query.attached.primary_link`).
"""

from __future__ import annotations

import os
import socket
from array import array
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack
from typing import TYPE_CHECKING

import trio

from mesh.dataclass import dataclass
from mesh.http.streams import ByteStream, SocketByteStream
from query.attached.commit_watch import CommitWatch
from query.attached.shared_lease import SharedLease
from query.attached.stalls import HINT, StallWatch
from query.errors import SqlError, SqlUnavailable
from query.pgwire.framing import FatalError

if TYPE_CHECKING:
    from mesh.rpc.tunnel import RemoteTunnel
    from query.attached.primary_link import PrimaryLink

WAIT_S = 45.0
"""The time for which a new connection waits for a primary, as during a promotion."""

SESSIONS_MAX = 520
"""The sessions of one node, including those that wait. It is above the highest `max_connections`."""

PACKET_BYTES_MAX = 32 * 1024
DESCRIPTORS_MAX = 4
ALL_HELD = "*"


class Refused(SqlUnavailable):
    """The server admits no client, and waiting for it is useless."""


class Gate:
    """Decides when a session's answers from the local primary may be forwarded; see `CommitWatch` and `SharedLease`.

    Args:
        cleared: The databases whose gates were found open, shared by all gates of one watch. A caller that empties it
            after receiving an answer may forward that answer as soon as it finds its database there.
    """

    __slots__ = ("_barrier", "cleared", "database", "lease", "watch")

    def __init__(
        self,
        watch: CommitWatch,
        lease: SharedLease,
        database: str,
        cleared: set[str],
        barrier: Callable[[], Awaitable[None]],
    ) -> None:
        self.watch, self.lease, self.database, self.cleared, self._barrier = watch, lease, database, cleared, barrier

    def is_open(self) -> bool:
        """Check whether the answers that were received before this call may be forwarded."""
        if is_clear := self.lease.holds() and self.watch.is_clear(self.database):
            self.cleared.add(self.database)
        return is_clear

    async def wait(self) -> None:
        """Wait until the answers that were received before this call may be forwarded, or raise 08006."""
        try:
            if not self.lease.holds():
                await self.lease.wait()
            # This comes second, because it also notices if the renewal was that of a later process.
            if not self.watch.is_clear(self.database):
                await self.watch.catch_up(self._barrier)
        except SqlError as error:
            raise lost_primary(error.detail) from None


@dataclass(frozen=True, slots=True)
class Route:
    """A connection to the primary on which nothing has been sent."""

    connection: socket.socket | RemoteTunnel
    gate: Gate | None  # None if the primary's node checks the answers

    def stream(self) -> ByteStream:
        return SocketByteStream(self.connection) if isinstance(self.connection, socket.socket) else self.connection


class ManagedServer:
    """Asks the daemon for connections and barriers. Sessions on one PostgreSQL process share a watch."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._watches: dict[int, tuple[CommitWatch, SharedLease, set[str]]] = {}  # by the inode of the log
        self._users: Counter[CommitWatch] = Counter()
        self._link: PrimaryLink | None = None
        self.stalls = StallWatch(self._ask_for_words)

    async def connect(self, database: str, wait_s: float) -> Route:
        """Connect to the primary, and wait for one if necessary. The caller must `release` the route.

        Raises:
            SqlError: 57P03.
        """
        deadline = trio.current_time() + wait_s
        if self._link is not None and (tunnel := await self._link.open_session(database, deadline)) is not None:
            return Route(tunnel, None)
        words, descriptors = await self._ask(f"connect {max(deadline - trio.current_time(), 0):.3f} {database}")
        connection = socket.socket(fileno=descriptors[0])
        connection.setblocking(False)
        if words[0] == "remote":
            return Route(await self._prefer_link(connection, database, deadline), None)
        log, process, page = descriptors[1:]
        inode = os.fstat(log).st_ino
        if inode in self._watches:
            os.close(log)
            os.close(process)
        else:
            held = ("" if name == ALL_HELD else name for name in words[2:])
            self._watches[inode] = CommitWatch(log, process, int(words[1]), held), SharedLease(page, self._renew), set()
        os.close(page)
        watch, lease, cleared = self._watches[inode]
        self._users[watch] += 1
        return Route(connection, Gate(watch, lease, database, cleared, self._barrier))

    async def _prefer_link(
        self, relayed: socket.socket, database: str, deadline: float
    ) -> socket.socket | RemoteTunnel:
        """Exchange a connection through this node's daemon for one over the side link, if that opens."""
        if self._link is None:
            from query.attached.primary_link import PrimaryLink

            self._link = PrimaryLink(self._path)
        with ExitStack() as stack:
            stack.enter_context(relayed)
            await self._link.start()
            if (tunnel := await self._link.open_session(database, deadline)) is not None:
                return tunnel
            stack.pop_all()
        return relayed

    async def scratch_parents(self, databases: Iterable[str]) -> list[str]:
        """Return those of these databases that may have scratch databases. This does not wait for a primary."""
        return (await self._ask(" ".join(("scratch-parents", *databases))))[0][1:]

    async def scratch_login(self, name: str, parents: Iterable[str]) -> list[str]:
        """Have a scratch database prepared for sessions, and return the words of the reply."""
        return (await self._ask(" ".join(("scratch-login", name, *parents))))[0]

    def release(self, route: Route) -> None:
        if isinstance(route.connection, socket.socket):
            route.connection.close()
        else:
            route.connection.abort()
        if route.gate is not None:
            watch = route.gate.watch
            self._users[watch] -= 1
            if not self._users[watch]:
                del self._users[watch], self._watches[os.fstat(watch.log).st_ino]
                watch.close()

    async def _barrier(self) -> None:
        """Wait until the standby has everything that the primary on this node has committed. Raises 57P03."""
        await self._ask("barrier")

    async def _renew(self) -> None:
        """Wait until the primary on this node is known to have kept its place. Raises 57P03."""
        await self._ask("lease")

    async def _ask_for_words(self, request: str) -> list[str]:
        return (await self._ask(request))[0]

    async def _ask(self, request: str) -> tuple[list[str], array[int]]:
        descriptors = array("i")
        try:
            with trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as channel:
                await channel.connect(self._path)
                await channel.send(request.encode())
                room = socket.CMSG_LEN(DESCRIPTORS_MAX * descriptors.itemsize)
                reply, ancillary, flags, _ = await channel.recvmsg(PACKET_BYTES_MAX, room, socket.MSG_CMSG_CLOEXEC)
        except OSError as error:
            raise unavailable(f"This node is not ready for it: {error.strerror}.") from error
        for _, _, content in ancillary:
            descriptors.frombytes(content)
        if flags & socket.MSG_CTRUNC:
            for descriptor in descriptors:
                os.close(descriptor)
            raise unavailable("The SQL process has too many open files.")
        word, _, rest = reply.decode().partition(" ")
        if word == "refused":
            raise unavailable(rest, Refused)
        if word in ("", "unavailable"):
            raise unavailable(rest or "This node is stopping.")
        return [word, *rest.split()], descriptors


def lost_primary(detail: str = "") -> FatalError:
    detail = detail or "It has stopped, or this node cannot reach it."
    hint = f"the outcome of a commit that got no answer is unknown; {HINT}"
    return FatalError("08006", "lost the connection to the PostgreSQL primary", detail=detail, hint=hint)


def unavailable(detail: str, kind: type[SqlUnavailable] = SqlUnavailable) -> SqlUnavailable:
    return kind("57P03", "the PostgreSQL server is not accepting connections", detail=detail, hint=HINT)
