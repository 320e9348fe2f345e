"""Tracks one session's advisory locks, at session and transaction level, and requests them from the leader.

SQL functions call these methods from a statement's thread, but all state changes happen on the event loop.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import batched
from typing import TYPE_CHECKING

import trio
from trio.lowlevel import in_trio_run

from mesh.errors import UnavailableError
from query.access import see_newest
from query.backend import Notice
from query.errors import SqlError
from query.execution.concurrency.holders import Holder
from query.execution.concurrency.locks import deadlock
from query.execution.reading.replay import MustWait
from query.execution.runner import NeedsThread
from query.locking.advisory.messages import (
    BATCH,
    BUSY,
    DEADLOCK,
    FAILED,
    FULL,
    Acquire,
    InSession,
    Listed,
    ListLocks,
    Lock,
    NextId,
    Release,
    Reply,
    ToManager,
)
from query.locking.advisory.node import AdvisoryNode, Link
from query.store.lock_leases import IS_VALID

if TYPE_CHECKING:
    from query.execution.resources import SessionResources
    from query.execution.transaction import Transaction


SESSION_LOCKS_MAX = 10_000
"""Different locks of one session."""

REACH_S = 15.0
"""For the manager to become reachable, as after an election."""

RETRY_S = 0.1

SESSION, TRANSACTION, UNLOCK, UNLOCK_ALL = "session", "transaction", "unlock", "unlock all"
"""Kinds of calls, for `Replay`."""


def on_the_loop[T](act: Callable[[], Awaitable[T]]) -> T:
    """Run a coroutine for a SQL function. A statement that runs on the event loop restarts in a thread first."""
    if in_trio_run():
        raise NeedsThread("it calls the lock manager")
    return trio.from_thread.run(act)


class SessionLocks:
    """Acquires, counts and releases the advisory locks of one session.

    Args:
        tools: The session's resources.
        number: Its pid.
        end: Disconnects its client.
        warn: Sends its client a notice.
    """

    def __init__(
        self, tools: SessionResources, number: int, end: Callable[[SqlError], None], warn: Callable[[Notice], None]
    ) -> None:
        self._tools, self.number, self._end, self._warn = tools, number, end, warn
        self._node = AdvisoryNode.of(tools.locks, tools.access)
        self._replay = tools.runner.replay
        self._counts: dict[Lock, int] = {}  # of session locks
        self._layers: dict[Lock, int] = {}  # of transaction locks: see `Holder.layers`
        self._held: set[Lock] = set()
        self._link: Link | None = None
        self.lease = 0
        self._is_lost = False

    def __bool__(self) -> bool:
        """Return whether the session's commits depend on advisory locks."""
        return bool(self._held) or self._is_lost

    # --- the SQL functions ------------------------------------------------------------------------------------

    async def lock(self, lock: Lock, transaction: Transaction, *, is_session: bool, waits: bool) -> bool:
        """Take a lock, and return whether it was free or the call has waited for it."""
        call = SESSION if is_session else TRANSACTION, lock
        self.join(transaction.holder)
        self.fence()
        if is_session:
            is_taken = bool(self._replay.take(call))
        else:  # these are not counted, so only the call that has taken one is recorded
            was_spare, is_taken = bool(self._replay.spare().pop(call, None)), lock in self._layers
            if is_taken and not was_spare:
                return True
        if not is_taken and not await self._take(lock, transaction, is_session=is_session, waits=False):
            if not waits:
                return False
            if self._replay.can_restart:
                raise MustWait(partial(self._wait, lock, transaction, is_session=is_session))
            await self._take(lock, transaction, is_session=is_session, waits=True)
        self._replay.record(call, result=True)
        return True

    async def _wait(self, lock: Lock, transaction: Transaction, *, is_session: bool) -> None:
        self._undo_spare()
        await self._take(lock, transaction, is_session=is_session, waits=True)
        self._replay.record((SESSION if is_session else TRANSACTION, lock), result=True)

    async def unlock(self, lock: Lock) -> bool:
        """Undo one call that took a session lock, and return whether there was one."""
        result = self._replay.take((UNLOCK, lock))
        if result is None:
            result = self._count_down(lock)
            if not result:
                mode = "ShareLock" if lock.is_shared else "ExclusiveLock"
                self._warn(Notice("WARNING", "01000", f"you don't own a lock of type {mode}"))
        self._replay.record((UNLOCK, lock), result=result)
        return result

    async def unlock_all(self) -> None:
        """Release all session locks, once per statement attempt."""
        if self._replay.take((UNLOCK_ALL, None)) is None:
            self.discard()
        self._replay.record((UNLOCK_ALL, None), result=True)

    async def transaction_id(self, holder: Holder) -> int:
        """Return the transaction's id, which the manager assigns on first use."""
        if not holder.transaction_id:
            holder.transaction_id = (await self._ask(lambda link, number: NextId(number)))[1].value
        return holder.transaction_id

    async def all_locks(self, pids: Mapping[Holder, int]) -> Sequence[Listed]:
        """List the locks of the mesh. `pids` has the transactions of this node."""
        names: dict[int, int] = {}

        def request(link: Link, number: int) -> ListLocks:
            names.update(self._node.names(pids))
            return ListLocks(number)

        rows = (await self._ask(request))[1].rows
        return [replace(row, pid=pid, holder=0) for row in rows if (pid := row.pid or names.get(row.holder))]

    # --- statements, transactions and the session end ---------------------------------------------------------

    def end_statement(self) -> None:
        """Release the locks that only abandoned attempts of the statement have taken."""
        self._undo_spare()
        self._replay.clear()

    def _undo_spare(self) -> None:
        spare = self._replay.spare()
        for call, results in spare.items():
            assert isinstance(call, tuple), "only this class records calls"
            kind, lock = call
            if kind == TRANSACTION and results:
                results.clear()
                self._layers.pop(lock, None)
                self._release_unused([lock])
            elif kind == SESSION:
                for _ in range(len(results) - sum(spare.get((UNLOCK, lock), ()))):
                    results.pop()
                    self._count_down(lock)

    def join(self, holder: Holder) -> None:
        """Make a transaction the session's current one."""
        holder.session = self
        if self._link is not None and self._tools.locks.keeper is None:  # else `LockClient.name_of` does it
            self._link.say(InSession(self.number, self._link.name_of(holder)))

    def merge(self, kept: int) -> None:
        """Move transaction locks out of released savepoints; see `Holder.forget`."""
        self._layers.update({lock: kept for lock, layer in self._layers.items() if layer > kept})

    def roll_back(self, kept: int) -> None:
        """Release the transaction locks from this layer on; see `RowLocks.release`."""
        ended = [lock for lock, layer in self._layers.items() if layer >= kept]
        for lock in ended:
            del self._layers[lock]
        self._release_unused(ended)

    def discard(self) -> None:
        """Release all session locks."""
        ended, self._counts = self._counts, {}
        self._release_unused(ended)

    def fence(self) -> dict[int, int]:
        """Return what a commit adds to its reads, so that the store refuses it if the locks are lost.

        Raises:
            SqlError: 57P01, they are known to be lost.
        """
        if self._link is not None and not self._is_valid(self.lease):
            self._link.lose_lease(self.lease)
        self._refuse_lost()
        return {-self.lease: 0} if self._held else {}

    def lose(self) -> None:
        """End the session, because another one may get its locks."""
        self._is_lost, self._counts, self._layers = True, {}, {}
        self._release_unused(list(self._held))
        self._end(_lost())

    def _refuse_lost(self) -> None:
        if self._is_lost:
            raise _lost()

    # --- requests to the manager ------------------------------------------------------------------------------

    def _count_down(self, lock: Lock) -> bool:
        count = self._counts.pop(lock, 0)
        if count > 1:
            self._counts[lock] = count - 1
        self._release_unused([lock])
        return count > 0

    def _release_unused(self, locks: Iterable[Lock]) -> None:
        unused = [lock for lock in locks if lock in self._held and not (lock in self._counts or lock in self._layers)]
        if not unused or (link := self._link) is None:
            return
        self._held.difference_update(unused)
        if not self._held:
            link.sessions.discard(self)
            self._link = None
        for batch in batched(unused, BATCH, strict=False):
            link.say(Release(self.number, batch))

    async def _take(self, lock: Lock, transaction: Transaction, *, is_session: bool, waits: bool) -> bool:
        while lock not in self._held:
            if len(self._held) >= SESSION_LOCKS_MAX:
                raise _too_many(f"A session can hold {SESSION_LOCKS_MAX} advisory locks.")
            if not await self._acquire(lock, transaction.holder, waits=waits):
                return False
        if is_session:
            self._counts[lock] = self._counts.get(lock, 0) + 1
        else:
            self._layers.setdefault(lock, _layer(transaction))
        return True

    async def _acquire(self, lock: Lock, holder: Holder, *, waits: bool) -> bool:
        """Request a lock once. Return False if another session has it; after True it may have to be repeated."""
        used: list[Link] = []

        def release() -> None:
            if used:
                used.pop().say(Release(self.number, (lock,)))

        def request(link: Link, number: int) -> Acquire:
            release()
            self._refuse_lost()
            used.append(link)
            return Acquire(number, self.number, link.name_of(holder), lock, waits)

        try:
            link, reply = await self._ask(request, waits=waits)
            if reply.outcome == DEADLOCK:
                raise deadlock()
            if reply.outcome == FULL:
                raise _too_many("The mesh holds as many advisory locks as it can.")
            if reply.outcome == BUSY:
                used.clear()
                return False
            await self._tools.runner.wait(partial(see_newest, self._tools.access))  # a deposed leader finds out here
            if not self._is_valid(reply.value):
                link.lose_lease(reply.value)
            elif link.is_open:
                self.fence()
                used.clear()
                self._held.add(lock)
                self._link, self.lease = link, reply.value
                link.sessions.add(self)
            return True
        finally:
            release()

    def _is_valid(self, lease: int) -> bool:
        return bool(self._tools.short_reads.numbers(IS_VALID, (lease,)))

    async def _ask(self, make: Callable[[Link, int], ToManager], *, waits: bool = False) -> tuple[Link, Reply]:
        """Send a request until a manager answers it."""
        runner, deadline = self._tools.runner, None
        while True:
            if (link := self._node.link) is not None:
                with link.request(partial(make, link)) as reply:
                    await (runner.wait_lock(reply.wait, "advisory") if waits else runner.wait(reply.wait))
                if (given := reply.result) is not None and given.outcome != FAILED and link.is_open:
                    return link, given
                deadline = None if waits and not link.is_open else deadline
            deadline = deadline or trio.current_time() + REACH_S
            if trio.current_time() >= deadline:
                hint = "check that a majority of the voters is up, then retry"
                raise UnavailableError("could not reach the node that manages locks", hint=hint)
            await runner.wait(partial(see_newest, self._tools.access))  # raises without a quorum
            await runner.wait(partial(trio.sleep, RETRY_S))


def _layer(transaction: Transaction) -> int:
    return transaction.savepoints[-1].locks if transaction.savepoints else 0


def _lost() -> SqlError:
    detail = "The leader changed, or the connection to the leader was lost."
    return SqlError("57P01", "terminating connection because its advisory locks were lost", detail=detail)


def _too_many(detail: str) -> SqlError:
    return SqlError("53200", "out of shared memory", detail=detail, hint="Release advisory locks that are not needed.")
