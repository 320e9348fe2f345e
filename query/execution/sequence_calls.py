"""What `nextval` and its like do in a session.

A statement cannot wait in the middle. Where the ledger has to be asked it ends, and begins anew when the answer is
there; what it had taken it takes again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from query.access import Access
from query.catalog import Catalog
from query.errors import unsupported
from query.execution.locked_rows import RowTaken
from query.execution.runner import Runner
from query.execution.sequences import NoValueLeft, SequenceValues
from query.execution.transaction import Transaction
from query.store.entries import SetSequence
from query.types import Value

Row = tuple[Value, ...]

ASKING = ("pg_nextval", "pg_setval", "pg_lock_row")
"""What the functions that may end a statement are called in SQLite."""


class NotSet(Exception):
    """A statement has to wait until a sequence stands somewhere else, and to begin anew then."""

    def __init__(self, wanted: SetSequence) -> None:
        super().__init__(wanted)
        self.wanted = wanted


class SequenceCalls:
    """Those of one session."""

    def __init__(self, values: SequenceValues, access: Access, runner: Runner) -> None:
        self._values = values
        self._access = access
        self._runner = runner
        self.current: dict[int, int] = {}
        """What it has taken last, by the sequence; 0: of whichever."""
        self._usable: tuple[Catalog | None, str, set[int]] = None, "", set()
        self._set: Iterator[SetSequence] | None = None
        """What the statement under way has set already, from its beginning; None: it is no query."""

    def usable(self, catalog: Catalog, role: str) -> set[int]:
        """See `Surroundings.usable_sequences`: to look up privileges takes longer than all else of a row."""
        if self._usable[0] is not catalog or self._usable[1] != role:
            self._usable = catalog, role, set()
        return self._usable[2]

    def next_value(self, sequence: int, transaction: Transaction) -> int:
        value = self._values.take(sequence)
        transaction.taken.append((sequence, value))
        self.current[sequence] = self.current[0] = value
        return value

    def forget(self) -> None:
        """What was taken before is not known any more: DISCARD SEQUENCES."""
        self.current.clear()

    def current_value(self, sequence: int) -> int | None:
        return self.current.get(sequence)

    def set_value(self, wanted: SetSequence) -> int:
        if self._set is None:
            raise unsupported("setval within a statement that changes rows")
        if next(self._set, None) != wanted:
            raise NotSet(wanted)
        if wanted.is_called:
            self.current[wanted.sequence] = wanted.value
        return wanted.value

    async def rows(self, begin: Callable[[], Iterator[Row]], transaction: Transaction) -> list[Row]:
        """All rows of a query that calls such functions, however often it has to begin."""
        done: list[SetSequence] = []

        def give_back() -> None:
            self._values.give_back(transaction.taken)
            transaction.taken.clear()

        def all_rows() -> list[Row]:
            self._set = iter(done)
            return list(begin())

        try:
            while True:
                try:
                    transaction.locked.begin_statement()
                    found = await self._runner.run(all_rows, again=give_back)
                    if transaction.keep_locked():
                        return found
                    give_back()
                except RowTaken as error:
                    give_back()
                    await transaction.wait_for(error.holder)
                except NoValueLeft as error:
                    taken = len(transaction.taken)
                    give_back()
                    await transaction.fetch_values(error.sequence, taken)
                except NotSet as error:
                    give_back()
                    await transaction.set_sequence(error.wanted)
                    done.append(error.wanted)
        finally:
            self._set = None
