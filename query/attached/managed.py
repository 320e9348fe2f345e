"""The SQL process's connections to the primary of the managed PostgreSQL server, which it gets from the daemon.

Each request is one packet on a new connection to the daemon's socket, and has one reply:

    connect DATABASE   local OFFSET HELD…   with a socket to PostgreSQL, its log and its pidfd; see `CommitWatch`
                       remote               with a socket that the daemon joins to the primary's node, which watches
    barrier            passed

The reply `unavailable TEXT` means that there is no primary that admits clients.
"""

from __future__ import annotations

import os
import socket
from array import array
from collections import Counter

import trio

from mesh.dataclass import dataclass
from query.attached.commit_watch import CommitWatch
from query.errors import SqlUnavailable

WAIT_S = 45.0
"""The time for which a new connection waits for a primary, as during a promotion."""

PACKET_BYTES_MAX = 32 * 1024
DESCRIPTORS_MAX = 3
HINT = "see `freecloud db postgres status`"
ALL_HELD = "*"


@dataclass(frozen=True, slots=True)
class Route:
    """A connection to the primary on which nothing has been sent."""

    socket: socket.socket
    watch: CommitWatch | None  # None if the primary's node checks the answers


class ManagedServer:
    """Asks the daemon for connections and barriers. Sessions on one PostgreSQL process share a watch."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._watches: dict[int, CommitWatch] = {}  # by the inode of the log
        self._users: Counter[CommitWatch] = Counter()

    async def connect(self, database: str) -> Route:
        """Connect to the primary, and wait for one if necessary. The caller must `release` the route.

        Raises:
            SqlError: 57P03.
        """
        words, descriptors = await self._ask(f"connect {database}")
        connection = socket.socket(fileno=descriptors[0])
        connection.setblocking(False)
        if words[0] == "remote":
            return Route(connection, None)
        log, process = descriptors[1:]
        inode = os.fstat(log).st_ino
        if inode in self._watches:
            os.close(log)
            os.close(process)
        else:
            held = ("" if name == ALL_HELD else name for name in words[2:])
            self._watches[inode] = CommitWatch(log, process, int(words[1]), held)
        self._users[self._watches[inode]] += 1
        return Route(connection, self._watches[inode])

    def release(self, route: Route) -> None:
        route.socket.close()
        if (watch := route.watch) is not None:
            self._users[watch] -= 1
            if not self._users[watch]:
                del self._users[watch], self._watches[os.fstat(watch.log).st_ino]
                watch.close()

    async def barrier(self) -> None:
        """Wait until the standby has everything that the primary on this node has committed. Raises 57P03."""
        await self._ask("barrier")

    async def _ask(self, request: str) -> tuple[list[str], array[int]]:
        descriptors = array("i")
        try:
            with trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as channel:
                await channel.connect(self._path)
                await channel.send(request.encode())
                room = socket.CMSG_LEN(DESCRIPTORS_MAX * descriptors.itemsize)
                reply, ancillary, flags, _ = await channel.recvmsg(PACKET_BYTES_MAX, room, socket.MSG_CMSG_CLOEXEC)
        except OSError as error:
            raise _unavailable(f"This node is not ready for it: {error.strerror}.") from error
        for _, _, content in ancillary:
            descriptors.frombytes(content)
        if flags & socket.MSG_CTRUNC:
            for descriptor in descriptors:
                os.close(descriptor)
            raise _unavailable("The SQL process has too many open files.")
        word, _, rest = reply.decode().partition(" ")
        if word in ("", "unavailable"):
            raise _unavailable(rest or "This node is stopping.")
        return [word, *rest.split()], descriptors


def _unavailable(detail: str) -> SqlUnavailable:
    return SqlUnavailable("57P03", "the PostgreSQL server is not accepting connections", detail=detail, hint=HINT)
