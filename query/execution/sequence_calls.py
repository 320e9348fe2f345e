"""What `nextval` and its like do in a session.

A statement cannot wait in the middle. Where the ledger has to be asked it ends, and begins anew when the answer is
there; what it had taken it takes again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator

from query.access import Access
from query.catalog.catalog import Catalog
from query.catalog.definitions import Sequence
from query.errors import SqlError, unsupported
from query.execution.locked_rows import RowTaken
from query.execution.runner import Runner
from query.execution.sequences import NoValueLeft, SequenceValues, Taken
from query.execution.taking import take_read
from query.execution.transaction import Transaction
from query.store.entries import SetSequence
from query.types import Value

Row = tuple[Value, ...]

ASKING = ("pg_nextval", "pg_setval", "pg_lock_row", "pg_pg_advisory", "pg_pg_try_advisory")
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
        """What it has taken last, by the sequence; at 0: the number of the sequence that it has taken of last."""
        self._usable: tuple[Catalog | None, str, set[int]] = None, "", set()
        self._taken_before: deque[Taken] = deque()
        """What the statement under way had taken before it set something: it gets the same when it begins anew."""
        self._set: Iterator[SetSequence] | None = None
        """What the statement under way has set already, from its beginning; None: it is no query."""

    def usable(self, catalog: Catalog, role: str) -> set[int]:
        """See `Surroundings.usable_sequences`: to look up privileges takes longer than all else of a row."""
        if self._usable[0] is not catalog or self._usable[1] != role:
            self._usable = catalog, role, set()
        return self._usable[2]

    def next_value(self, sequence: int, transaction: Transaction) -> int:
        if self._taken_before and self._taken_before[0][0] == sequence:
            taken = self._taken_before.popleft()
        else:
            if (own := transaction.own_sequences(sequence)) is None:
                if transaction.catalog is not transaction.stored:
                    _refuse_other_steps(transaction.stored.find(sequence), transaction.catalog.find(sequence))
                taken = self._values.take(sequence, transaction.stored.entry_of(sequence))
            else:
                found = transaction.catalog.find(sequence)
                assert isinstance(found, Sequence), "the caller has looked"
                taken = own.take(found)
            transaction.taken.append(taken)
        self.current[sequence], self.current[0] = taken[1], sequence
        return taken[1]

    def forget(self) -> None:
        """What was taken before is not known any more: DISCARD SEQUENCES."""
        self.current.clear()

    def current_value(self, sequence: int) -> int | None:
        return self.current.get(sequence)

    def set_value(self, wanted: SetSequence) -> int:
        if self._set is None:
            raise unsupported("setval in a data-modifying statement")
        done = next(self._set, None)
        if done is None:
            raise NotSet(wanted)
        if done.sequence != wanted.sequence:
            raise SqlError("40001", "could not serialize access due to concurrent update")
        if done.is_called:  # it may want another value by now, as of `max(id)`: the first one counts
            self.current[done.sequence] = done.value
        return done.value

    async def rows(self, begin: Callable[[], Iterator[Row]], transaction: Transaction) -> list[Row]:
        """All rows of a query that calls such functions, however often it has to begin."""
        done: list[SetSequence] = []
        kept: list[Taken] = []
        give_back, begin = transaction.give_back, self._runner.replay.restartable(begin)
        transaction.locked.skip_none()

        def all_rows() -> list[Row]:
            self._set, self._taken_before = iter(done), deque(kept)
            found = list(begin())
            transaction.take_images((), {})
            return found

        try:
            while True:
                try:
                    transaction.locked.begin_statement()
                    found = await self._runner.run(all_rows, again=give_back)
                    if await take_read(transaction):
                        return found
                    give_back()
                except RowTaken as error:
                    give_back()
                    await transaction.wait_for(error.holder)
                    transaction.check_plan()  # who had the table may have altered it
                except NoValueLeft as error:
                    await transaction.fetch_values(error.sequence, give_back())
                except NotSet as error:
                    with transaction.planned():  # before anything happens that cannot be taken back
                        kept += transaction.taken
                    transaction.taken.clear()
                    await self._move(error.wanted, transaction)
                    done.append(error.wanted)
        finally:
            self._set = None
            self._taken_before.clear()

    async def _move(self, wanted: SetSequence, transaction: Transaction) -> None:
        if (own := transaction.own_sequences(wanted.sequence)) is not None:
            own.set(wanted)
        else:
            await self._values.set(wanted, transaction.tools.short_reads.newest_catalog)


def _refuse_other_steps(stored: object, own: object) -> None:
    if isinstance(stored, Sequence) and isinstance(own, Sequence) and stored.increment != own.increment:
        raise unsupported("nextval in a transaction that changed the sequence's INCREMENT without RESTART")
