"""The SQL process's access to its node: it reads the tables directly, and calls the daemon for everything else.

The daemon proposes all writes; see docs/design/sql.md.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import chain
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

import apsw
import trio

from mesh.dataclass import dataclass
from mesh.errors import DeadlineError, ExhaustedError, FreecloudError, OutcomeUnknown
from mesh.loop.clock import reader
from mesh.loop.sleep import Sleep
from query.attached.urls import InstanceUrls
from query.channel.endpoint import NodeChannel
from query.channel.lease import Lease
from query.channel.messages import Age, Answer, Begin, Call, Failure, Propose, ReadBarrier
from query.shards.open_transactions import OpenTransactions
from query.spill.connections import Connections
from query.spill.files import SORT_BYTES, SORTS, Spill, SpillLimits
from query.store.entries import REFUSED, SQL, Together
from query.store.refusals import sql_error

if TYPE_CHECKING:
    from query.shards.messages import Holders

CALLS_MAX = 10_000
"""Under way at once: more than there are sessions, so only a mistake of ours gets there."""

SPARE_S = 1.0
"""How much longer than a call may take its answer is waited for: the daemon says best what is known then."""


RENEWED_S = 0.06
"""With so much left of a lease the next one is asked for, and nobody waits: it is there within some milliseconds."""

BARRIERS_MAX = 64
"""The most read barriers in progress. Further reads share the one that begins when one of these ends."""

BARRIER_GAP_S = 0.001
"""The time between the starts of two read barriers, for each one in progress. Reads within a gap share a barrier.

Under load, the gap is therefore about 4 ms at a 20 ms round trip, and 12 ms at 150 ms.
"""


GATHERED_S = 0.01
"""So long what is ready waits at most for what is under way, to go with more: the others may be far away."""

AWAITED_S = 0.001
"""So long those who were just answered are waited for, to go with what is ready: most clients ask again at once."""

HURRIES_MAX = 64
"""Once fewer than half of them have come, nobody is waited for the next time; if that happens again, the next two
times, then four, up to this; and half as many when they come."""

LOOK_EVERY_S = 1.0
"""For calls that nobody has answered."""

TOGETHER_MAX = 128
TOGETHER_BYTES_MAX = 16 * 1024
"""Of entries that are proposed as one, which takes a node a few milliseconds; a larger one goes alone."""


@dataclass(slots=True)
class _Waiting:
    """A task that is suspended until the daemon replies to its request.

    It is woken directly, because a trio event or timeout per request would each double the request's cost.
    """

    task: trio.lowlevel.Task
    deadline: float
    entry: bytes = b""  # that is proposed
    told: Answer | Failure | None = None
    has_left: bool = False
    is_blind: bool = False

    async def wait(self) -> Answer | Failure | None:
        """The answer; None: none came in time."""
        await trio.lowlevel.wait_task_rescheduled(self._give_up)
        return self.told

    def _give_up(self, _cancel: object) -> trio.lowlevel.Abort:
        self.has_left = True
        return trio.lowlevel.Abort.SUCCEEDED

    def tell(self, told: Answer | Failure | None) -> None:
        if not self.has_left:
            self.told, self.has_left = told, True
            trio.lowlevel.reschedule(self.task)


class _PendingCallback:
    """A pending request to the daemon whose reply goes to a callback instead of a waiting task."""

    __slots__ = ("_tell", "deadline", "entry", "is_blind")

    def __init__(
        self, deadline: float, entry: bytes, tell: Callable[[str | FreecloudError], None], is_blind: bool
    ) -> None:
        self.deadline = deadline
        self.is_blind = is_blind
        self.entry = entry
        self._tell: Callable[[str | FreecloudError], None] | None = tell

    def tell(self, told: Answer | Failure | None) -> None:
        tell, self._tell = self._tell, None
        if tell is None:
            return  # it has waited for too long, and knows that
        if told is None:
            tell(_unknown() if self.entry else DeadlineError("this node did not answer in time"))
        else:
            tell(sql_error(told.error()) if isinstance(told, Failure) else told.detail)


_Asking = _Waiting | _PendingCallback


class NodeAccess:
    """The SQL process's access to its node: local reads, read barriers and proposals. There is one per process.

    Args:
        line: The channel to the daemon.
        connect: See `Access.connect`.
        lease: The read lease that the daemon grants.
        spill: See `Access.spill`.
    """

    holders: Holders
    """Set by the process, because its holders need the access too."""

    def __init__(self, line: NodeChannel, connect: Callable[[], apsw.Connection], lease: Lease, spill: Spill) -> None:
        self.spill = spill
        self.open_transactions = OpenTransactions()
        self.instance_urls = InstanceUrls()
        self._line = line
        self.connect = connect
        self._lease = lease
        self._waiting: dict[int, Sequence[_Asking]] = {}  # by the call's number
        self._barriers: set[int] = set()  # which of them are read barriers
        self._next_barrier: list[_Asking] = []
        self._is_confirmed = False  # whether a read runs whose barrier has just passed
        self._barrier_began_at = -inf
        self._barrier_at = inf  # when the next one begins; inf: no read waits for it, or too many are in progress
        self._ready: deque[_Asking] = deque()  # whose entries go together, when those before them are through
        self._together = 0  # the last call with such entries, while it is under way; 0: none is
        self._gathered_at = 0.0  # when the next ones go, whether it is through or not
        self._awaited = 0  # so many are to be ready before that; 0: nobody is waited for
        self._awaited_until = 0.0  # who comes later than that waits for nobody
        self._hoped_for = 0  # with fewer it was in vain
        self._hurries = 0  # so many times nobody will be
        self._hurries_next = 1  # the next time that it was in vain
        self._sleep = Sleep()
        self._now = reader()
        self._looks_at = inf  # for calls that nobody has answered; inf: there are none
        self._last = 0

    async def run(self) -> None:
        """See to it that nobody waits for too long; for as long as the access is used."""
        while True:
            await self._sleep.until(self._due())
            now = self._now()
            if now >= self._barrier_at:
                self._begin_barrier()
            if self._ready and now >= self._gathered_at:
                if len(self._ready) < self._hoped_for:
                    self._hurries, self._hurries_next = self._hurries_next, min(2 * self._hurries_next, HURRIES_MAX)
                self._propose_ready()
            if now >= self._looks_at:
                asking = [*chain(*self._waiting.values()), *self._next_barrier, *self._ready]
                for waiting in asking:
                    if now >= waiting.deadline + SPARE_S:
                        waiting.tell(None)
                self._looks_at = now + LOOK_EVERY_S if asking else inf

    def _due(self) -> float:
        return min(self._looks_at, self._barrier_at, self._gathered_at if self._ready else inf)

    def is_newest(self) -> bool:
        """See `Access`. Leases are renewed for as long as somebody asks for them."""
        if self._is_confirmed:
            return True
        left_s = self._lease.left_s()
        if 0 < left_s < RENEWED_S and not self._barriers:
            self._begin_barrier()
        return left_s > 0

    async def read_barrier(self, *, deadline: float) -> None:
        """See `Access`."""
        waiting = _Waiting(trio.lowlevel.current_task(), deadline)
        self._next_barrier.append(waiting)
        self._schedule_barrier()
        told = await waiting.wait()
        if told is None:
            raise DeadlineError("this node did not answer in time")
        _check(told)

    def read_soon(
        self, read: Callable[[], None], *, deadline: float, tell: Callable[[FreecloudError | None], None]
    ) -> None:
        """See `Access`."""

        def finish(told: str | FreecloudError) -> None:
            if isinstance(told, FreecloudError):
                tell(told)
                return
            self._is_confirmed = True
            try:
                read()
            finally:
                self._is_confirmed = False  # `tell` may begin the client's next statement
            tell(None)

        self._next_barrier.append(_PendingCallback(deadline, b"", finish, is_blind=False))
        self._schedule_barrier()

    async def age(self, *, deadline: float, is_proven: bool = False) -> float:
        """See `Access`."""
        waiting = _Waiting(trio.lowlevel.current_task(), deadline)
        self._call(Age(self._next_number(), deadline - self._now(), is_proven), [waiting])
        told = await waiting.wait()
        if told is None:
            raise DeadlineError("this node did not answer in time")
        return float(_check(told))

    async def propose(self, entry: bytes, *, deadline: float, takes_long: bool = False) -> str:
        """See `Access`. What is ready while others' entries are under way goes with the next ones, in one entry of the
        ledger: most of what a small one costs is the ledger's round."""
        if self._is_full():
            raise ExhaustedError(
                "too many SQL requests are waiting on this node", why=f"the limit is {CALLS_MAX}", code="limit.calls"
            )
        waiting = _Waiting(trio.lowlevel.current_task(), deadline, entry=entry)
        if takes_long or len(entry) > TOGETHER_BYTES_MAX:
            self._propose(entry, [waiting])
        else:
            self._gather(waiting)
        told = await waiting.wait()
        if told is None:
            raise _unknown()
        return _check(told)

    def propose_soon(
        self, entry: bytes, *, deadline: float, tell: Callable[[str | FreecloudError], None], is_blind: bool = False
    ) -> bool:
        """See `Access`."""
        if self._is_full():
            return False
        self._gather(_PendingCallback(deadline, entry, tell, is_blind))
        return True

    def _is_full(self) -> bool:
        return len(self._waiting) + len(self._ready) >= CALLS_MAX

    def _gather(self, asking: _Asking) -> None:
        """Have its entry go with others, at once or soon."""
        self._ready.append(asking)
        if self._together:
            if len(self._ready) == 1:
                self._sleep.move(self._due())
        elif len(self._ready) >= self._awaited:
            if self._awaited > 1:
                self._hurries_next = max(self._hurries_next // 2, 1)
            self._propose_ready()
        elif len(self._ready) == 1:
            self._wait_for_others()

    def _await_again(self, answered: int) -> None:
        """What was under way is through. So many are told now, and may be back in a moment.

        Without them two halves of all clients would take turns, with a round of the ledger for each.
        """
        if self._hurries:
            self._hurries -= 1
            if self._ready:
                self._propose_ready()
            return
        self._awaited = min(answered + len(self._ready), TOGETHER_MAX)
        self._hoped_for = self._awaited - answered // 2
        self._awaited_until = self._now() + GATHERED_S

    def _wait_for_others(self) -> None:
        now = self._now()
        if now >= self._awaited_until:
            self._propose_ready()
        else:
            self._gathered_at = now + AWAITED_S
            self._sleep.move(self._due())

    async def relay(self, call: Call) -> Answer | Failure:
        """What the daemon answers to somebody else's call. It sees to it that there is an answer in time."""
        waiting = _Waiting(trio.lowlevel.current_task(), inf)
        self._call(replace(call, number=self._next_number()), [waiting])
        told = await waiting.wait()
        assert told is not None, "it waits for ever"
        return replace(told, number=call.number)

    def take(self, told: Answer | Failure) -> None:
        """An answer has come. One that nobody waits for any more is nobody's loss."""
        asking = self._waiting.pop(told.number)
        if is_through := told.number == self._together:
            self._together = 0
            self._await_again(len(asking))
        if len(asking) > 1 and asking[0].entry:
            self._tell_each(asking, told)
        else:
            for waiting in asking:
                waiting.tell(told)
        if is_through and self._ready and not self._together:
            self._wait_for_others()
        if told.number in self._barriers:
            self._barriers.remove(told.number)
            if self._next_barrier:
                self._schedule_barrier()

    def _tell_each(self, proposed: Sequence[_Asking], told: Answer | Failure) -> None:
        """Report the result of each entry of a batch. A refused entry is proposed again alone, to get its error."""
        answers: list[Answer | Failure | None]
        if isinstance(told, Answer):
            answers = [None if word == REFUSED else Answer(told.number, word) for word in told.detail.split("\n")]
        else:
            answers = [told] * len(proposed)
        for waiting, answer in zip(proposed, answers, strict=True):
            if answer is None:
                self._propose(waiting.entry, [waiting])
            else:
                waiting.tell(answer)

    def _propose_ready(self) -> None:
        """As many as fit, in one entry."""
        self._awaited = self._hoped_for = 0
        self._gathered_at = self._now() + GATHERED_S
        proposed = [self._ready.popleft()]
        size = len(proposed[0].entry)
        while self._ready and len(proposed) < TOGETHER_MAX:
            size += len(self._ready[0].entry)
            if size > TOGETHER_BYTES_MAX:
                break
            proposed.append(self._ready.popleft())
        if len(proposed) == 1:
            self._together = self._propose(proposed[0].entry, proposed)
        else:
            entry = SQL.encode(Together(tuple([waiting.entry for waiting in proposed])))
            self._together = self._propose(entry, proposed)

    def _propose(self, entry: bytes, asking: Sequence[_Asking]) -> int:
        """Returns the call's number."""
        number = self._next_number()
        deadline = asking[0].deadline if len(asking) == 1 else max([waiting.deadline for waiting in asking])
        is_blind = len(asking) == 1 and asking[0].is_blind  # those that go together share their commit anyway
        self._call(Propose(number, deadline - self._now(), entry, is_blind), asking)
        return number

    def _schedule_barrier(self) -> None:
        """Begin a barrier for the waiting reads, now or after a gap. One in progress may be too old for them."""
        if len(self._barriers) >= BARRIERS_MAX:
            return
        self._barrier_at = self._barrier_began_at + len(self._barriers) * BARRIER_GAP_S
        if self._now() >= self._barrier_at:
            self._begin_barrier()
        else:
            self._sleep.shorten(self._barrier_at)

    def _begin_barrier(self) -> None:
        self._barrier_began_at, self._barrier_at = self._now(), inf
        asking, self._next_barrier = self._next_barrier, []
        number = self._next_number()
        self._barriers.add(number)
        deadline = max([waiting.deadline for waiting in asking], default=self._now() + SPARE_S)
        self._call(ReadBarrier(number, deadline - self._now()), asking)

    def _next_number(self) -> int:
        self._last += 1
        return self._last

    def _call(self, call: Call, asking: Sequence[_Asking]) -> None:
        self._waiting[call.number] = asking
        self._line.say(call)
        if self._looks_at == inf:
            self._looks_at = self._now() + LOOK_EVERY_S
            self._sleep.move(self._due())


def _unknown() -> OutcomeUnknown:
    return OutcomeUnknown("this node did not answer in time", why="the change may or may not have been committed")


def _check(told: Answer | Failure) -> str:
    if isinstance(told, Failure):
        raise sql_error(told.error())
    return told.detail


def access_by(line: NodeChannel, begin: Begin, lease: Lease) -> NodeAccess:
    """That of a process which was told to begin so."""
    sort_bytes = min(SORT_BYTES, begin.memory_bytes_max // SORTS)
    spill = Spill(Path(begin.path).parent, SpillLimits(sort_bytes, begin.spill_bytes_max, begin.free_bytes_min))
    return NodeAccess(line, Connections(begin.path, begin.key, spill).connect, lease, spill)
