"""The worker's own sessions: each executes statements for one of the first process after the other."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from query.catalog import Catalog
from query.emit.changes import WrittenChange
from query.errors import SqlError
from query.execution.plans import Plan, PreparedStatement
from query.execution.prompt import PromptTransaction
from query.execution.races import Races
from query.execution.row_numbers import RowNumbers
from query.execution.settling import Changed, Settling, strength_of
from query.execution.transaction import FEW_ROWS
from query.parameters import NOTHING_SET
from query.session.session import SqlSession
from query.session.state import SessionState
from query.worker.leaving import may_be_held, may_leave
from query.worker.lending import BorrowedValues, BorrowValues
from query.worker.messages import Asker, Handed, HandOver, packed_changes

if TYPE_CHECKING:
    from query.execution.connection import Connection
    from query.sessions import Sessions

ClaimRows = Callable[[int, int, RowNumbers], Awaitable[bool]]
"""Has the sessions of the first process wait for rows of a table, by the strength of the lock. False: one of them had
such a row until now: look again."""


class ClaimingTransaction(PromptTransaction):
    """A transaction whose rows others may have who are not of this process."""

    __slots__ = ("claim",)
    claim: ClaimRows

    @property
    def direct(self) -> Changed | None:
        """What its only statement has changed, if anything."""
        return self._direct

    async def _changed(
        self, changes: Sequence[WrittenChange], job: Callable[[Settling], list[Changed]], *, is_last: bool
    ) -> list[Changed]:
        races = Races(self.tools, (each.table for each in changes))
        while True:
            version = self.tools.overlay.version
            races.begin()
            found = await super()._changed(changes, job, is_last=is_last)
            if await self._claim(found) and not await races.is_lost_to_any(found):
                return found
            self._again(version)

    async def _are_old(self, found: Sequence[Changed], races: Races) -> bool:
        """Not before they are claimed: one that others change all the time would be old each time."""
        return self.has_snapshot and await super()._are_old(found, races)

    async def _claim(self, changes: Sequence[Changed]) -> bool:
        runner = self.tools.runner
        for each in changes:
            numbers = await runner.run(partial(RowNumbers.of, each.numbers), is_long=len(each.numbers) > FEW_ROWS)
            if not await self._claim_rows(each.table.oid, strength_of(each.written, each.table), numbers):
                return False
        return True

    async def _claim_rows(self, table: int, strength: int, numbers: RowNumbers) -> bool:
        is_granted = False

        async def claim() -> None:
            nonlocal is_granted
            is_granted = await self.claim(table, strength, numbers)

        await self.tools.runner.wait_lock(claim)
        return is_granted


class ActingState(SessionState):
    """As another session says."""

    def __init__(self, sessions: Sessions, connection: Connection, asker: Asker) -> None:
        role = sessions.catalogs.read(connection.sqlite).role(asker.user)
        if role is None:
            raise SqlError("28000", f'role "{asker.user}" does not exist')
        self._asker = asker
        self.borrowed = BorrowedValues(sessions.access)
        super().__init__(sessions, connection, asker.database, role, asker.process_number, {})

    def _sequence_values(self) -> BorrowedValues:
        return self.borrowed

    def act_for(self, asker: Asker, claim: ClaimRows, borrow: BorrowValues) -> None:
        """Be like that of the session that asks.

        Args:
            claim, borrow: For the transaction that follows.
        """
        self._login = None  # the session that asks has looked
        self.borrowed.borrow = borrow
        self.calls.forget()
        self._asker, self._claim_rows, self.user = asker, claim, asker.user
        self.database, self.process_number = asker.database, asker.process_number
        self.parameters = NOTHING_SET.like(dict(asker.at_start), dict(asker.session), dict(asker.local))
        self.follow_parameters()

    def is_leased(self) -> bool:
        return self._asker.has_looked or super().is_leased()

    def new_transaction(self, known: Catalog | None = None) -> PromptTransaction:
        made = super().new_transaction(known)
        self.began_us = self._asker.began_us or self.began_us
        own = ClaimingTransaction(self.tools, made.stored, made.isolation, made.is_read_only)
        own.claim = self._claim_rows
        return own


class WorkerSession(SqlSession):
    """One that executes statements for others."""

    state: ActingState

    def __init__(self, sessions: Sessions, connection: Connection, asker: Asker) -> None:
        super().__init__(ActingState(sessions, connection, asker))
        self.holds = False
        """What the statement changes is not committed behind it."""

    @property
    def held(self) -> Changed | None:
        """What it has changed, and is not committed."""
        transaction = self.state.transaction
        return transaction.direct if self.holds and isinstance(transaction, ClaimingTransaction) else None

    async def finish(self) -> None:
        if not self.holds:
            await super().finish()
        elif isinstance(transaction := self.state.transaction, ClaimingTransaction):
            # Others wait in the first process, where it has claimed them: there it is seen who waits for whom.
            self.state.tools.locks.release(transaction.holder)

    async def _plan(self, prepared: PreparedStatement, catalog: Catalog) -> Plan:
        plan = await super()._plan(prepared, catalog)
        if self.holds and not (may_leave(plan, catalog) and may_be_held(plan)):  # it was when it was understood
            raise SqlError("40001", "could not serialize access due to concurrent update")
        return plan

    async def commit_held(self) -> None:
        """Raises as `finish`."""
        self.holds = False
        self.state.tools.runner.begin_statement()
        await self.finish()

    def handed(self, asked: HandOver) -> Handed:
        """Some of the rows that are held."""
        held, end = self.held, asked.first + asked.rows_max
        assert held is not None, "else the statement was forgotten"
        rows, oid = held.outcome.rows, held.table.oid
        entry = self.state.catalog.entry_of(oid)
        return Handed(asked.number, oid, entry, packed_changes(rows[asked.first : end]), end >= len(rows))
