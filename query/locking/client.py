"""The lock client on a follower, which requests its transactions' locks from the lock manager on the leader.

Granted locks are also recorded in the local lock table. So no lock is requested twice, and if this node becomes the
leader, other transactions still wait for its sessions. For lost locks see `query.execution.concurrency.lost_locks`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from itertools import accumulate, count
from math import inf

from mesh.dataclass import dataclass
from mesh.loop.future import OneShotFuture
from query.errors import SqlError
from query.execution.concurrency.holders import Holder
from query.execution.concurrency.locks import UPDATE, RowLocks, deadlock
from query.execution.runner import Runner
from query.locking.advisory.messages import InSession
from query.locking.insert_locks import HeldInsertLocks
from query.locking.messages import ASKED_BYTES_MAX, LAYERS_MAX, Ask, Basis, Granted, LetGo, ToKeeper, Want
from query.store.entries import NO_TENURE

KEYS_HELD_MAX = 100_000
"""With so many values of keys a transaction locks no more: the keeper's memory is that of all the leader's clients."""

LAPSES_MAX = 5
"""So often a transaction's question may be lost with its tunnel."""


@dataclass(frozen=True, slots=True)
class LockResult:
    """The result of a follower's lock request to the leader: what was granted, and whether the statement must restart.

    It is returned only after the follower has applied every commit made by the locks' previous holders.
    """

    is_anew: bool  # it has waited, or has not got all: whoever wanted them looks again, and asks again
    new: Sequence[Want] = ()  # those that it had not had
    refused: Want | None = None  # for which it was not to wait
    taken: Sequence[int] = ()  # see `Granted`


class LockClient:
    """Requests a follower's row and table locks from the lock manager on the leader, for one connection's lifetime.

    Args:
        locks: This process's lock table.
        say: Sends a message to the lock manager.
    """

    def __init__(self, locks: RowLocks, say: Callable[[ToKeeper | InSession], None]) -> None:
        self._locks, self._say = locks, say
        self.permits = HeldInsertLocks(say)
        self.tenure = NO_TENURE
        """The last one that it has told."""
        self._numbers = count(1)
        self.holders: dict[Holder, int] = {}
        self._asked: dict[int, Callable[[Granted | None], None]] = {}
        self._queued: dict[Holder, int] = {}  # the waiting request of each fast-path statement
        self.guessed: set[Holder] = set()
        """The transactions whose last lock layer has only guessed locks, which no statement relies on yet."""
        self.is_reply_current = False
        """While a request's callback runs: whether the reply also served as a read barrier."""
        self.leased_at = -inf
        """When the last answered guess was sent, if the leader had a read lease then."""

    async def obtain(
        self, holder: Holder, wants: Sequence[Want], runner: Runner, *, is_last: bool = False
    ) -> LockResult:
        """Have these locks. Whoever is interrupted has to `RowLocks.release` them: the keeper may still grant some.

        The first question is answered at once, so that `lock_timeout` counts only a wait for somebody else.

        Raises:
            SqlError: 40P01; 40001, no keeper stays; as `Runner.wait_lock`.
        """
        left = new = self.settle(holder, wants)
        waits, times_let_go = False, holder.times_let_go
        while left:
            fit = sum(size <= ASKED_BYTES_MAX for size in accumulate(want.size for want in left))
            ask = self._request(holder, left[:fit], waits=waits, is_last=is_last)
            granted = await self._answer(ask, runner.wait_lock if waits else runner.wait)
            if holder.times_let_go != times_let_go:  # by another task, while the answer was on its way
                return LockResult(is_anew=True)
            if granted is None:
                holder.lapses += 1
                if holder.lapses > LAPSES_MAX:
                    raise SqlError("40001", "could not serialize access: the node that manages locks is not responding")
                return LockResult(is_anew=True)
            self.note(holder, left[: granted.count], is_last=is_last)
            left = left[granted.count :]
            if granted.is_deadlock:
                raise deadlock()
            if granted.count < fit and left[0].wait:
                return LockResult(is_anew=True, refused=left[0], taken=granted.taken)
            waits |= granted.count < fit
        return LockResult(waits, new)

    def settle(self, holder: Holder, wants: Sequence[Want]) -> list[Want]:
        """Return the locks that a statement has to request. If it has to, first release the ones that it guessed.

        Waiting with a lock that the statement does not need could cause a deadlock.
        """
        missing = self.missing(holder, wants)
        if missing and holder in self.guessed:
            self.drop_guess(holder)
            return self.missing(holder, wants)
        self.guessed.discard(holder)
        return missing

    def drop_guess(self, holder: Holder) -> None:
        """Release a transaction's guessed locks, unless its statement has come to rely on them."""
        if holder in self.guessed:
            self._locks.release(holder, kept=len(holder.layers) - 1)

    def missing(self, holder: Holder, wants: Sequence[Want]) -> list[Want]:
        """Return those of these locks that the transaction has to request."""
        if holder.keys_got >= KEYS_HELD_MAX:
            wants = [want for want in wants if not want.is_key or want.strength != UPDATE]
        new = [want for want in wants if not self._has(holder, want)]
        # `as_parent` goes with its rows each time: it may be an earlier keeper who has granted that
        return new and [want for want in wants if want.oid < 0 and want not in new] + new

    def ask_soon(
        self,
        holder: Holder,
        wants: Sequence[Want],
        tell: Callable[[Granted | None], None],
        *,
        is_last: bool,
        basis: Basis | None = None,
    ) -> None:
        """Request locks that fit into one message, without a task. The caller must `note` or release what it gets.

        Args:
            tell: Called later with the reply, or with None if the tunnel ends. It is not called if the request waits
                and the transaction releases locks meanwhile.
            basis: Makes the request a guess. Any other request waits for its locks.
        """
        ask = self._request(holder, wants, waits=basis is None, is_last=is_last, basis=basis)
        self._asked[ask.number] = tell
        if ask.waits:
            self._queued[holder] = ask.number
        self._say(ask)

    def _request(
        self, holder: Holder, wants: Sequence[Want], *, waits: bool, is_last: bool, basis: Basis | None = None
    ) -> Ask:
        number, layer = next(self._numbers), min(len(holder.layers) - 1, LAYERS_MAX)
        return Ask(number, self.name_of(holder), _merged(holder), layer, tuple(wants), waits, is_last, basis)

    def name_of(self, holder: Holder) -> int:
        """Return the number by which the keeper knows a transaction until it ends."""
        if holder not in self.holders:
            self.holders[holder] = next(self._numbers)
            if holder.session:
                self._say(InSession(holder.session.number, self.holders[holder]))
        return self.holders[holder]

    async def _answer(
        self, ask: Ask, wait: Callable[[Callable[[], Awaitable[object]]], Awaitable[None]]
    ) -> Granted | None:
        """None: the tunnel has ended, as it does when the keeper is silent."""
        if self._locks.keeper is not self:
            return None
        answer = OneShotFuture[Granted | None]()
        self._asked[ask.number] = answer.set_result
        try:
            self._say(ask)
            await wait(answer.wait)
        finally:
            self._asked.pop(ask.number, None)
        return answer.result if self._locks.keeper is self else None

    def _has(self, holder: Holder, want: Want) -> bool:
        if want.mode:
            return self._locks.tables.has(holder, want.oid, want.mode)
        return holder.has(want.oid, want.rows()[want.oid], want.strength)

    def note(self, holder: Holder, granted: Sequence[Want], *, is_last: bool) -> None:
        """Record granted locks in this process's lock table."""
        for want in granted:
            if want.mode:
                self._locks.tables.give(holder, want.oid, want.mode)
            else:
                holder.keys_got += len(want.numbers) if want.is_key and want.strength == UPDATE else 0
                self._locks.give(holder, want.rows(), want.strength, are_keys=want.is_key and not is_last)

    def release(self, holder: Holder, kept: int | None) -> None:
        """See `RowLocks.release`."""
        self.permits.release(holder)
        self.guessed.discard(holder)
        self._asked.pop(self._queued.pop(holder, 0), None)  # the lock manager drops that request without a reply
        name = self.holders.pop(holder, None) if kept is None else self.holders.get(holder)
        if name is not None:
            self._say(LetGo(name, _merged(holder), kept and min(kept, LAYERS_MAX), holder.has_committed))

    def take(self, granted: Granted, *, is_current: bool) -> None:
        """Pass a reply to its requester, unless that has given up. See `Passed` for `is_current`."""
        self.is_reply_current = is_current
        if (tell := self._asked.pop(granted.number, None)) is not None:
            tell(granted)

    def end(self) -> None:
        """The tunnel is gone, and the locks with it."""
        self.permits.lapse()
        self.guessed.clear()
        while self._asked:
            self._asked.popitem()[1](None)


def _merged(holder: Holder) -> int:
    merged, holder.merged = holder.merged, None
    return LAYERS_MAX if merged is None else min(merged, LAYERS_MAX)
