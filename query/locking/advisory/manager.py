"""The leader's table of advisory locks.

It knows only which session holds which lock; each session counts its own repeated acquisitions. In the wait-for graph a
session waits for its current transaction, and a transaction for its lock request. So a deadlock through rows, tables
and advisory locks is found as soon as it forms.

Source: PostgreSQL 15, section 13.3.5, "Advisory Locks".
"""

from __future__ import annotations

from query.access import Access
from query.execution.concurrency.holders import Holder
from query.locking.advisory.leases import Client, Leases
from query.locking.advisory.messages import BUSY, DEADLOCK, FULL, Acquire, Lock, Release, Reply

LOCKS_MAX = 100_000
"""In the whole mesh."""


class Owner(Holder):
    """A session that holds an advisory lock or waits for one."""

    def __init__(self, client: Client, number: int) -> None:
        super().__init__()
        self.client, self.number = client, number
        self.locks: set[Lock] = set()
        self.request: Request | None = None


class Queue:
    """The state of one advisory lock key: the sessions that hold it, and the queue of requests that wait for it."""

    __slots__ = ("held", "waiting")

    def __init__(self) -> None:
        self.held: set[tuple[Owner, bool]] = set()  # and whether it is shared
        self.waiting: list[Request] = []


class Request(Holder):
    """A session's pending request for an advisory lock, as a node of the wait-for graph that detects deadlocks."""

    def __init__(self, owner: Owner, transaction: Holder, asked: Acquire, queue: Queue) -> None:
        super().__init__()
        self.owner, self.transaction, self.number, self.lock = owner, transaction, asked.number, asked.lock
        self._queue = queue
        self.in_the_way = None, (), bool  # makes `is_waited_for` follow all of `awaited`

    def awaited(self) -> set[Holder]:
        """Return the sessions with a conflicting lock, and the conflicting requests ahead of this one."""
        is_shared = self.lock.is_shared
        # The lists are copied because a statement's thread may search the graph.
        held = list(self._queue.held)
        found: set[Holder] = {each for each, shares in held if each is not self.owner and not (shares and is_shared)}
        for other in list(self._queue.waiting):
            if other is self:
                break
            if not (other.lock.is_shared and is_shared):
                found.add(other)
        return found


class Manager:
    """Grants and queues the advisory locks of the whole cluster, for as long as this node is the Raft leader."""

    def __init__(self, access: Access) -> None:
        self.leases = Leases(access)
        self.owners: dict[tuple[Client, int], Owner] = {}
        self._queues: dict[tuple[int, int, bool], Queue] = {}
        self._count = 0

    def link(self, client: Client, session: int, transaction: Holder) -> None:
        """Note a session's current transaction."""
        if (owner := self.owners.get((client, session))) is not None:
            owner.waits_for = transaction

    def acquire(self, client: Client, asked: Acquire, transaction: Holder) -> None:
        """Reply now, or when the lock is free."""
        if self._count >= LOCKS_MAX:
            client.say(Reply(asked.number, FULL))
            return
        if (earlier := self.owners.get((client, asked.session))) is not None and earlier.request is not None:
            self.release(client, Release(asked.session, (earlier.request.lock,)))
        owner = self.owners.setdefault((client, asked.session), Owner(client, asked.session))
        owner.waits_for = transaction
        queue = self._queues.setdefault(asked.lock.target, Queue())
        request = Request(owner, transaction, asked, queue)
        queue.waiting.append(request)
        if asked.waits and transaction.is_waited_for(request):  # as in PostgreSQL, it may pass those that wait for it
            queue.waiting.insert(0, queue.waiting.pop())
        owner.request = request
        if request.awaited() and (not asked.waits or transaction.is_waited_for(request)):
            self.release(client, Release(asked.session, (asked.lock,)))
            client.say(Reply(asked.number, DEADLOCK if asked.waits else BUSY))
            return
        transaction.waits_for, transaction.in_the_way = request, None
        self._grant(asked.lock)

    def release(self, client: Client, released: Release) -> None:
        """Pass these locks on to the sessions that wait for them."""
        if (owner := self.owners.get((client, released.session))) is None:
            return
        for lock in released.locks:
            if owner.request is not None and owner.request.lock == lock:
                self._end(owner.request)
            elif lock in owner.locks:
                owner.locks.remove(lock)
                self._queues[lock.target].held.remove((owner, lock.is_shared))
                self._count -= 1
            else:
                continue
            self._grant(lock)
        if not owner.locks and owner.request is None:
            del self.owners[client, released.session]

    def disconnect(self, client: Client) -> None:
        """Release all locks of a node."""
        owners = [owner for owner in self.owners.values() if owner.client is client]
        self.leases.disconnect(client)
        for request in (owner.request for owner in owners if owner.request is not None):
            self._end(request)
        for owner in owners:
            self.release(client, Release(owner.number, tuple(owner.locks)))
        for queue in list(self._queues.values()):
            if queue.waiting:
                self._grant(queue.waiting[0].lock)
        self._queues = {target: queue for target, queue in self._queues.items() if queue.held or queue.waiting}

    def close(self) -> None:
        """Stop granting locks, because another node leads."""
        for owner in self.owners.values():
            if owner.request is not None:
                self._end(owner.request)
        self.leases.close()

    def _end(self, request: Request) -> None:
        self._queues[request.lock.target].waiting.remove(request)
        request.owner.request = None
        if request.transaction.waits_for is request:
            request.transaction.waits_for = None

    def _grant(self, lock: Lock) -> None:
        queue = self._queues[lock.target]
        while queue.waiting and not queue.waiting[0].awaited():
            request = queue.waiting[0]
            self._end(request)
            self._count += request.lock not in request.owner.locks
            request.owner.locks.add(request.lock)
            queue.held.add((request.owner, request.lock.is_shared))
            self.leases.reply(request.owner.client, Reply(request.number))
        if not queue.held and not queue.waiting:
            del self._queues[lock.target]
