"""The lock client on a follower, which requests its transactions' locks from the lock manager on the leader.

Granted locks are also recorded in the local lock table. So no lock is requested twice, and if this node becomes the
leader, other transactions still wait for its sessions. For lost locks see `query.execution.concurrency.lost_locks`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from itertools import accumulate, count

from mesh.dataclass import dataclass
from mesh.loop.future import OneShotFuture
from query.errors import SqlError
from query.execution.concurrency.holders import Holder
from query.execution.concurrency.locks import UPDATE, RowLocks, deadlock
from query.execution.runner import Runner
from query.locking.advisory.messages import InSession
from query.locking.insert_locks import HeldInsertLocks
from query.locking.messages import ASKED_BYTES_MAX, LAYERS_MAX, Ask, Granted, LetGo, ToKeeper, Want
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
        self._asked: dict[int, OneShotFuture[Granted | None]] = {}

    async def obtain(
        self, holder: Holder, wants: Sequence[Want], runner: Runner, *, is_last: bool = False
    ) -> LockResult:
        """Have these locks. Whoever is interrupted has to `RowLocks.release` them: the keeper may still grant some.

        The first question is answered at once, so that `lock_timeout` counts only a wait for somebody else.

        Raises:
            SqlError: 40P01; 40001, no keeper stays; as `Runner.wait_lock`.
        """
        if holder.keys_got >= KEYS_HELD_MAX:
            wants = [want for want in wants if not want.is_key or want.strength != UPDATE]
        left = new = [want for want in wants if not self._has(holder, want)]
        if new:  # `as_parent` goes with its rows each time: it may be an earlier keeper who has granted that
            left = [want for want in wants if want.oid < 0 and want not in new] + new
        waits, times_let_go = False, holder.times_let_go
        while left:
            fit = sum(size <= ASKED_BYTES_MAX for size in accumulate(want.size for want in left))
            number, layer = next(self._numbers), min(len(holder.layers) - 1, LAYERS_MAX)
            name = self.name_of(holder)
            ask = Ask(number, name, _merged(holder), layer, tuple(left[:fit]), waits, is_last)
            granted = await self._answer(ask, runner.wait_lock if waits else runner.wait)
            if holder.times_let_go != times_let_go:  # by another task, while the answer was on its way
                return LockResult(is_anew=True)
            if granted is None:
                holder.lapses += 1
                if holder.lapses > LAPSES_MAX:
                    raise SqlError("40001", "could not serialize access: the node that manages locks is not responding")
                return LockResult(is_anew=True)
            for want in left[: granted.count]:
                self._note(holder, want, is_last=is_last)
            left = left[granted.count :]
            if granted.is_deadlock:
                raise deadlock()
            if granted.count < fit and left[0].wait:
                return LockResult(is_anew=True, refused=left[0], taken=granted.taken)
            waits |= granted.count < fit
        return LockResult(waits, new)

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
        answer = self._asked[ask.number] = OneShotFuture[Granted | None]()
        try:
            self._say(ask)
            await wait(answer.wait)
        finally:
            del self._asked[ask.number]
        return answer.result if self._locks.keeper is self else None

    def _has(self, holder: Holder, want: Want) -> bool:
        if want.mode:
            return self._locks.tables.has(holder, want.oid, want.mode)
        return holder.has(want.oid, want.rows()[want.oid], want.strength)

    def _note(self, holder: Holder, want: Want, *, is_last: bool) -> None:
        if want.mode:
            self._locks.tables.give(holder, want.oid, want.mode)
        else:
            holder.keys_got += len(want.numbers) if want.is_key and want.strength == UPDATE else 0
            self._locks.give(holder, want.rows(), want.strength, are_keys=want.is_key and not is_last)

    def release(self, holder: Holder, kept: int | None) -> None:
        """See `RowLocks.release`."""
        self.permits.release(holder)
        name = self.holders.pop(holder, None) if kept is None else self.holders.get(holder)
        if name is not None:
            self._say(LetGo(name, _merged(holder), kept and min(kept, LAYERS_MAX), holder.has_committed))

    def take(self, granted: Granted) -> None:
        """An answer has come; who asked may have given up."""
        if (answer := self._asked.get(granted.number)) is not None:
            answer.set_result(granted)

    def end(self) -> None:
        """The tunnel is gone, and the locks with it."""
        self.permits.lapse()
        for answer in self._asked.values():
            answer.set_result(None)


def _merged(holder: Holder) -> int:
    merged, holder.merged = holder.merged, None
    return LAYERS_MAX if merged is None else min(merged, LAYERS_MAX)
