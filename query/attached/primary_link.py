"""The SQL process's side link to the daemon of the primary's node, which spares sessions the daemon of this node."""

from __future__ import annotations

import logging
import socket
from contextlib import suppress
from math import inf

import trio

from mesh.backoff import Backoff
from mesh.errors import FreecloudError
from mesh.link.link import Link
from mesh.link.side_link import Invitation, SideHandler, dial_side_link
from mesh.rpc.client import LinkClosedError, tunnel_on
from mesh.rpc.tunnel import RemoteTunnel

logger = logging.getLogger(__name__)

SESSION_KIND = "postgres-session"
"""The only kind of tunnel on the link. There its header is just the database that the client will log in to."""

START_S = 1.0
"""The longest that a session waits for the link to open. No session waits after an attempt has failed."""

OPEN_S = 3.0
RETRY_S_MIN, RETRY_S_MAX = 2.0, 60.0
REPLY_BYTES_MAX = 8 * 1024


class PrimaryLink:
    """Opens the link when sessions need it. The daemon ends it when another member becomes the primary.

    Args:
        path: The daemon's socket.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self._link: Link | None = None
        self._started: trio.Event | None = None  # of the running attempt; set once it has succeeded or failed
        self._backoff, self._retry_at = Backoff(RETRY_S_MIN, RETRY_S_MAX), -inf
        self._wait_until = -inf
        self._has_warned = False

    async def start(self) -> None:
        """Begin to open the link unless it is open or has just failed, and wait briefly for it."""
        now = trio.current_time()
        if self._started is None and now >= self._retry_at:
            self._started = trio.Event()
            self._wait_until = now + START_S if self._retry_at == -inf else now
            trio.lowlevel.spawn_system_task(self._run, self._started)
        if self._started is not None:
            with trio.move_on_at(self._wait_until):
                await self._started.wait()

    async def open_session(self, database: str, deadline: float) -> RemoteTunnel | None:
        """Connect to the primary. Return None if that fails, because the daemon then waits and gives the reason."""
        if (link := self._link) is not None and link.open and not link.is_silent():
            with suppress(FreecloudError, LinkClosedError):
                deadline = min(deadline, trio.current_time() + OPEN_S)
                return await tunnel_on(link, SESSION_KIND, database.encode(), deadline)
        return None

    async def _run(self, started: trio.Event) -> None:
        try:
            # Without a reply the daemon is stopping, which the sessions learn from their own requests.
            with suppress(OSError), trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as channel:
                await channel.connect(self._path)
                await channel.send(b"link")
                word, *words = (await channel.recv(REPLY_BYTES_MAX)).decode().split(" ")
                if word == "link":
                    await self._hold(channel, Invitation.from_words(words), started)
        finally:
            if not started.is_set():
                self._retry_at = trio.current_time() + self._backoff.failed()
            self._link = self._started = None
            started.set()

    async def _hold(self, channel: trio.socket.SocketType, invitation: Invitation, started: trio.Event) -> None:
        """Run the link until it ends or the daemon closes `channel`."""

        async def end_with_channel() -> None:
            with suppress(OSError):
                await channel.recv(1)
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(end_with_channel)
            try:
                link = await dial_side_link(invitation)
            except FreecloudError as error:
                if not self._has_warned:
                    logger.warning("PostgreSQL sessions take a slower path through this node's daemon: %s", error)
                self._has_warned = True
            else:
                self._link, self._retry_at, self._has_warned = link, -inf, False
                self._backoff.reset()
                started.set()
                await link.run(SideHandler())
            nursery.cancel_scope.cancel()
