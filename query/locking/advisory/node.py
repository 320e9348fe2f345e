"""Connects a node's SQL process to the advisory lock manager on the Raft leader, which may be this node."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from itertools import count
from typing import TYPE_CHECKING

from mesh.loop.future import OneShotFuture
from query.access import Access
from query.execution.concurrency.holders import Holder
from query.execution.concurrency.locks import RowLocks
from query.locking.advisory.leases import Client
from query.locking.advisory.listing import Listing
from query.locking.advisory.manager import Manager
from query.locking.advisory.messages import (
    BATCH,
    FAILED,
    Acquire,
    InSession,
    LeaseLost,
    Listed,
    ListLocks,
    NextId,
    Release,
    Reply,
    ToManager,
)

if TYPE_CHECKING:
    from query.locking.advisory.session import SessionLocks


class Link:
    """A node's connection to the advisory lock manager. The locks granted through it are lost when it ends.

    Args:
        say: Sends a request.
        name_of: Returns the number by which the manager knows a transaction.
    """

    def __init__(self, say: Callable[[ToManager], None], name_of: Callable[[Holder], int]) -> None:
        self._say, self.name_of = say, name_of
        self.sessions: set[SessionLocks] = set()
        """Those that hold a lock."""
        self.is_open = True
        self._numbers = count(1)
        self._pending: dict[int, tuple[OneShotFuture[Reply], list[Listed]]] = {}

    def say(self, message: ToManager) -> None:
        """Send a message, unless the link has ended."""
        if self.is_open:
            self._say(message)

    @contextmanager
    def request(self, make: Callable[[int], ToManager]) -> Iterator[OneShotFuture[Reply]]:
        """Send the request that `make` builds from a number, and yield its future reply."""
        number, reply = next(self._numbers), OneShotFuture[Reply]()
        self._pending[number] = reply, []
        try:
            self.say(make(number))
            yield reply
        finally:
            self._pending.pop(number, None)

    def take(self, reply: Reply) -> None:
        """Deliver a reply; its session may have stopped waiting."""
        if (pending := self._pending.get(reply.number)) is not None:
            pending[1].extend(reply.rows)
            if reply.is_last:
                del self._pending[reply.number]
                pending[0].set_result(Reply(reply.number, reply.outcome, reply.value, tuple(pending[1])))

    def lose_lease(self, lease: int) -> None:
        """End the sessions whose locks depend on a lease that was revoked."""
        for session in [each for each in self.sessions if each.lease == lease]:
            session.lose()
        self.say(LeaseLost(lease))

    def end(self) -> None:
        """End the sessions that hold locks, and fail all requests."""
        self.is_open = False
        for session in list(self.sessions):
            session.lose()
        for number in list(self._pending):
            self.take(Reply(number, FAILED))


class AdvisoryNode:
    """Routes a node's advisory lock requests to the Raft leader, and serves all nodes' requests while it leads."""

    def __init__(self, locks: RowLocks, access: Access) -> None:
        self._locks, self._access = locks, access
        self.link: Link | None = None
        """None: the manager is out of reach."""
        self._manager: Manager | None = None
        self._listing = Listing(locks)
        self._own: Client | None = None
        self._others: dict[int, Client] = {}  # by tunnel

    @classmethod
    def of(cls, locks: RowLocks, access: Access) -> AdvisoryNode:
        """Return the one of this process. A store without a mesh manages its own locks."""
        if locks.advisory is None:
            locks.advisory = cls(locks, access)
            locks.advisory.lead()
        return locks.advisory

    @property
    def manages_any(self) -> bool:
        """Whether any session would lose a lock if this process ended."""
        return self._manager is not None and bool(self._manager.owners)

    def follow(self, link: Link | None) -> None:
        """Use another node's manager from now on, or none."""
        if self.link is not None:
            self.link.end()
        if self._manager is not None and self._own is not None:
            self._manager.close()
            self._manager, self._others = None, {}
        self.link, self._own = link, None

    def lead(self) -> None:
        """Manage the locks in this process from now on."""
        holders: dict[int, Holder] = {}

        def name_of(holder: Holder) -> int:
            holders[id(holder)] = holder
            return id(holder)

        def say(message: ToManager) -> None:
            self._serve(own, message)
            holders.clear()

        link = Link(say, name_of)
        own = Client(link.take, holders)
        self.follow(link)
        self._own = own

    def serve(self, tunnel: int, say: Callable[[Reply], None], holders: dict[int, Holder], message: ToManager) -> None:
        """Carry out another node's request. The daemon accepts tunnels only while this node leads."""
        if tunnel not in self._others:
            self._others[tunnel] = Client(say, holders)
        self._serve(self._others[tunnel], message)

    def disconnect(self, tunnel: int) -> None:
        """Release the locks of a node whose tunnel has ended."""
        if (client := self._others.pop(tunnel, None)) is not None and self._manager is not None:
            self._manager.disconnect(client)

    def _serve(self, client: Client, message: ToManager) -> None:
        manager = self._manager = self._manager or Manager(self._access)
        match message:
            case Acquire():
                manager.acquire(client, message, client.holders.setdefault(message.holder, Holder()))
            case Release():
                manager.release(client, message)
            case InSession():
                manager.link(client, message.session, client.holders.setdefault(message.holder, Holder()))
            case LeaseLost(lease):
                if client.lease == lease:
                    manager.leases.revoke(client)
            case NextId(number):
                manager.leases.reply_with_id(client, number)
            case ListLocks(number):
                rows = tuple(self._listing.rows(manager, client, self._locks.remote_holders()))
                for first in range(0, len(rows) + 1, BATCH):
                    client.say(Reply(number, rows=rows[first : first + BATCH], is_last=first + BATCH > len(rows)))

    def names(self, transactions: Mapping[Holder, int]) -> dict[int, int]:
        """Translate the pids of this node's transactions for the next `ListLocks`: by their numbers at the manager."""
        if self._own is None and self._locks.keeper is not None:
            known = self._locks.keeper.holders
            return {known[holder]: pid for holder, pid in transactions.items() if holder in known}
        return {self.link.name_of(holder): pid for holder, pid in transactions.items()} if self.link else {}
