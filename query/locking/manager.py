"""The lock manager, which enters remote transactions into the same lock table as the leader's own sessions.

All transactions share one wait-for graph, so a deadlock across nodes is detected as soon as it forms.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import ExitStack

import trio

from mesh.errors import FreecloudError, ProtocolError
from query.access import Access
from query.execution.commit.proposal import COMMIT_S
from query.execution.concurrency.holders import CachedInsertLock, Holder, Waiter
from query.execution.concurrency.locked_rows import SKIP_LOCKED
from query.execution.concurrency.locks import BlockedRequest, RowLocks
from query.execution.concurrency.row_numbers import PAGE
from query.execution.concurrency.table_locks import AGAINST_WRITING, MODES
from query.locking.guesses import GuessChecker
from query.locking.insert_locks import GrantedInsertLocks
from query.locking.messages import LAYERS_MAX, Ask, FromKeeper, Granted, LetGo, Want
from query.store.entries import SQL, Commit

logger = logging.getLogger(__name__)

HOLDERS_MAX = 16 * 1024
"""Of one node: more than it has sessions."""


class LockManager:
    """Serves one follower's row and table lock requests on the leader, for as long as their connection lasts.

    Args:
        locks: This process's lock table.
        access: Proposes entries through the local node.
        checker: Detects stale guesses.
        say: Sends a message to the other node.
    """

    def __init__(
        self, locks: RowLocks, access: Access, checker: GuessChecker, say: Callable[[FromKeeper], None]
    ) -> None:
        self._locks, self._access, self._checker, self._say = locks, access, checker, say
        self.permits = GrantedInsertLocks(locks, say)
        self.holders: dict[int, Holder] = {}
        self._requests: dict[int, _Request] = {}  # the last one of each

    def take(self, said: Ask | LetGo) -> None:
        """Carry it out, now or when others have let go.

        Raises:
            ProtocolError: No node says that.
        """
        layer = said.layer if isinstance(said, Ask) else said.kept or 0
        if not (0 <= said.merged <= LAYERS_MAX and 0 <= layer <= LAYERS_MAX) or len(self.holders) > HOLDERS_MAX:
            raise ProtocolError("too many transactions or savepoints hold locks")
        if isinstance(said, Ask) and not all(map(_is_sound, said.wants)):
            raise ProtocolError("invalid lock request")
        if (before := self._requests.pop(said.holder, None)) is not None:
            before.end()
        holder = self.holders.setdefault(said.holder, Holder())
        holder.follow(said.merged, layer)
        if isinstance(said, Ask) and said.basis is not None:
            is_granted = self._checker.is_current(said.basis, said.wants) and self._take_all(holder, said)
            self._say(Granted(said.number, len(said.wants) if is_granted else 0))
            return
        if isinstance(said, Ask):
            request = self._requests[said.holder] = _Request(self._locks, self._access, holder, said, self._say)
            request.begin()
            return
        if said.kept is None:
            del self.holders[said.holder]
        holder.has_committed = said.has_committed
        self._locks.release(holder, kept=said.kept)

    def _take_all(self, holder: Holder, ask: Ask) -> bool:
        """Take all of a guess's locks without waiting, or none. They are the only ones in their layer."""
        if all(_take(self._locks, holder, want, is_last=ask.is_last) is None for want in ask.wants):
            return True
        self._locks.release(holder, kept=ask.layer)
        return False

    def end(self) -> None:
        """The tunnel is gone: all its locks lapse."""
        for request in self._requests.values():
            request.end()
        for holder in self.holders.values():
            self._locks.release(holder)
        self.permits.end()


def _is_sound(want: Want) -> bool:
    return want.mode in ("", *MODES) and all(len(page) == PAGE // 8 for _, page in want.pages)


def _take(locks: RowLocks, holder: Holder, want: Want, *, is_last: bool) -> Holder | None:
    if want.mode:
        return locks.take_table(holder, want.oid, want.mode)
    if want.is_key:
        return locks.take_keys(holder, {want.strength: want.rows()}, is_last=is_last)
    return locks.take(holder, want.rows(), want.strength)


class _Request:
    """A follower's lock request that the leader is still processing, possibly waiting for another transaction."""

    def __init__(
        self, locks: RowLocks, access: Access, holder: Holder, ask: Ask, say: Callable[[Granted], None]
    ) -> None:
        self._locks, self._access, self._holder, self._ask, self._say = locks, access, holder, ask, say
        self._count = 0
        self._closing = ExitStack()
        self._waiter = Waiter(holder, self._attempt, self._answer)

    def begin(self) -> None:
        self._waiter.look()

    def end(self) -> None:
        self._waiter.leave()
        self._closing.close()

    def _attempt(self) -> Holder | None:
        """Take what can be had; returns whom to wait for."""
        for want in self._ask.wants[self._count :]:
            if (other := self._take(want)) is not None:
                waits = (
                    isinstance(other, CachedInsertLock) if want.wait else self._ask.waits
                )  # a permit is nobody's lock
                return other if waits else None
            self._count += 1
        return None

    def _take(self, want: Want) -> Holder | None:
        locks, holder = self._locks, self._holder
        if want.mode in AGAINST_WRITING:
            self._closing.close()
            self._closing.enter_context(locks.tables.closing(holder, want.oid, locks.writers(want.oid)))
        return _take(locks, holder, want, is_last=self._ask.is_last)

    def _answer(self, is_deadlock: bool) -> None:
        self._closing.close()
        wants, count = self._ask.wants, self._count
        taken: tuple[int, ...] = ()
        if count < len(wants) and (want := wants[count]).wait == SKIP_LOCKED:
            taken = self._locks.to_skip(self._holder, BlockedRequest(want.oid, want.rows()[want.oid], want.strength))
        granted = Granted(self._ask.number, count, is_deadlock, taken)

        def say(told: str | FreecloudError) -> None:
            if isinstance(told, FreecloudError):  # if one of them comes later, the holder's commit is refused
                logger.info("granted a table lock without waiting for pending commits: %s", told)
            self._say(granted)

        if any(each.mode in AGAINST_WRITING for each in wants[:count]):
            empty = SQL.encode(Commit((), ()))  # behind this node's inserts that are on their way, and have no lock
            if self._access.propose_soon(empty, deadline=trio.current_time() + COMMIT_S, tell=say):
                return
        self._say(granted)
