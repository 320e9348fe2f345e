"""Serves the SQL process's requests for Raft proposals, read barriers and staleness (`query.channel.messages`)."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from consensus.fsm.sqlite_part import SqlitePart
from consensus.ledger.ledger import Ledger
from consensus.log.disk import NoSpace
from consensus.proposals.outcomes import Committed
from daemon.sql.disk_room import DiskRoom, cleanup_after
from mesh.errors import DeadlineError, FreecloudError
from mesh.loop.clock import reader
from query.channel.endpoint import NodeChannel
from query.channel.messages import Age, Answer, Call, Failure, Propose, ReadBarrier, failure_of
from query.store.proposing import propose_soon
from query.store.tables import StoreTables

CALL_S_MAX = 3600.0
"""Whatever the process says: it may be wrong."""


class SessionCalls:
    """Handles the requests that one SQL process sends to the daemon, until that process exits.

    Args:
        line: The channel to the process.
        store: The database file.
        is_current: Whether the process reads the current database file. If not, successful replies are withheld,
            because it would treat stale rows as current.
        show: Makes all applied entries visible to the process.
        nursery: Runs the requests that must wait. It ends with the process.
    """

    def __init__(
        self,
        line: NodeChannel,
        ledger: Ledger,
        store: SqlitePart[StoreTables],
        is_current: Callable[[], bool],
        show: Callable[[], None],
        nursery: trio.Nursery,
    ) -> None:
        self._line = line
        self._ledger = ledger
        self._room = DiskRoom(store)
        self._is_current = is_current
        self._show = show
        self._nursery = nursery
        self._now = reader()
        self.under_way = 0
        """So many calls have no answer yet."""
        self._has_ended = False

    def end(self) -> None:
        """The process is gone, or about to be: what the ledger says from now on is told to nobody."""
        self._has_ended = True

    def begin(self, call: Call) -> None:
        """Carry it out. An entry needs no task as long as this node's copy keeps up: there are thousands a second."""
        self.under_way += 1
        deadline = self._now() + min(call.seconds, CALL_S_MAX)
        if isinstance(call, ReadBarrier):
            self._ledger.try_read_barrier(partial(self._end_barrier, call, deadline))
            return
        if not isinstance(call, Propose):
            self._nursery.start_soon(self._ask, call, deadline)
            return
        if (refusal := self._room.admit(call)) is not None:
            self._refuse(call, refusal, deadline)
            return

        def tell(told: Committed | FreecloudError) -> None:
            self._room.release(call)
            if self._has_ended:
                return
            if isinstance(told, FreecloudError):
                self._answer(failure_of(call.number, told))
            elif self._ledger.state.applied >= told.index:
                self._answer(Answer(call.number, told.detail), is_blind=call.is_blind, is_commit=True)
            else:
                self._nursery.start_soon(self._answer_later, Answer(call.number, told.detail), told.index, deadline)

        propose_soon(self._ledger, call.entry, deadline=deadline, tell=tell)

    def _refuse(self, call: Propose, refusal: Answer | Failure, deadline: float) -> None:
        """Send the refusal once the transaction's staged parts are discarded. If that fails, they expire later."""

        def tell(_: object = None) -> None:
            if not self._has_ended:
                self._answer(refusal, is_blind=True)

        if (cleanup := cleanup_after(call)) is None:
            tell()
        else:
            propose_soon(self._ledger, cleanup, deadline=deadline, tell=tell)

    def _end_barrier(self, call: ReadBarrier, deadline: float, is_confirmed: bool) -> None:
        if self._has_ended:
            return
        if is_confirmed:
            self._answer(Answer(call.number))
        else:
            self._nursery.start_soon(self._ask, call, deadline)

    async def _answer_later(self, answer: Answer, index: int, deadline: float) -> None:
        """When new read transactions see the entry of this index."""
        with suppress(DeadlineError):  # it is done all the same; this copy is out of touch
            await self._ledger.wait_index(index, deadline=deadline)
        self._answer(answer, is_commit=True)

    async def _ask(self, call: Call, deadline: float) -> None:
        try:
            if isinstance(call, Age):
                age_s = self._ledger.proven_age() if call.is_proven else self._ledger.age()
                self._answer(Answer(call.number, f"{age_s:.3f}"))
            else:
                await self._ledger.read_barrier(deadline=deadline)
                self._answer(Answer(call.number))
        except FreecloudError as error:
            self._answer(failure_of(call.number, error))

    def _answer(self, told: Answer | Failure, *, is_blind: bool = False, is_commit: bool = False) -> None:
        self.under_way -= 1
        if not is_blind:
            try:
                self._show()
            except NoSpace as error:
                if not is_commit:
                    told = failure_of(told.number, error)
        if isinstance(told, Failure) or self._is_current():
            self._line.say(told)
