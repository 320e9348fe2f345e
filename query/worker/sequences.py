"""Lends the main SQL process's cached sequence values to long statements that it offloads to a worker process.

If the worker reserved its own values, each long INSERT would leave a gap, and the session's next row would get a lower
value than its previous one.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

import msgpack

from mesh.errors import FreecloudError
from query.catalog.catalog import Catalog
from query.execution.sequence.cache import Loan, SequenceValues
from query.worker.messages import Borrow, Lent, Repay, refusal_of

if TYPE_CHECKING:
    from query.session.state import SessionState

COPIED_MAX = 8192
"""A COPY is many short statements. What they have borrowed counts as taken, up to this: so it asks seldom."""

BorrowValues = Callable[[int, int], Awaitable[list[int]]]
"""More values of a sequence, for a statement that has taken so many."""


class Lender:
    """Lends cached sequence values to one long statement that runs in a worker process, and takes back unused ones."""

    def __init__(self, state: SessionState) -> None:
        self._state = state
        self._loans: dict[int, Loan] = {}  # the last one of each sequence

    @property
    def catalog(self) -> Catalog:
        """At least as new as the one that the worker goes by."""
        return self._state.tools.short_reads.newest_catalog()

    async def lend(self, asked: Borrow, catalog: Catalog) -> Lent:
        """What the worker is answered; the session may have ended by then."""
        try:
            loan = await self._state.tools.sequences.lend(asked.sequence, catalog, asked.taken)
        except FreecloudError as error:
            return Lent(asked.number, b"", refusal_of(asked.number, error))
        self._loans[asked.sequence] = loan
        return Lent(asked.number, msgpack.packb(loan.values), None)

    def take_back(self, repaid: Repay) -> None:
        """The statement has ended, well or not."""
        for sequence, count in repaid.left:
            if (loan := self._loans.pop(sequence, None)) is not None:
                self._state.tools.sequences.take_back(loan, count)
        self._state.calls.current.update(repaid.current)


class BorrowedValues(SequenceValues):
    """Serves `nextval` in the worker process for long statements, from values borrowed from the main SQL process."""

    borrow: BorrowValues
    _borrowed = 0

    async def fetch(self, sequence: int, catalog: Catalog, taken: int) -> None:
        self._follow(sequence, catalog.entry_of(sequence))
        values = await self.borrow(sequence, max(taken, min(self._borrowed, COPIED_MAX)))
        self._borrowed += len(values)
        self.add(sequence, values)

    def give_up(self) -> tuple[tuple[int, int], ...]:
        """Have none any more; returns how many were left, by their sequence."""
        left = tuple((sequence, len(values)) for sequence, values in self._values.items())
        self._values.clear()
        self._borrowed = 0
        return left
