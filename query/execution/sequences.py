"""Values of sequences: some are fetched from the ledger at a time, and all sessions of a process take from them.

`nextval` is called in the middle of a statement, where nobody can wait. If there is no value left, the statement ends
with `NoValueLeft`, more are fetched, and it begins anew; what it had taken it takes again.

Whatever moves a sequence, as `setval` does, writes its definition anew. By that every node sees that the values which
it has fetched are void: all statements mind the catalog anyway.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from math import inf

import trio

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from query.access import Access, harmless
from query.catalog.catalog import Catalog
from query.catalog.definitions import CATALOG, Sequence
from query.errors import SqlError
from query.store.entries import SQL, Commit, ObjectChange, Reserve, SequenceAt, SetSequence

AT_ONCE = 32
"""As PostgreSQL logs them: so many may be missing after a crash."""

AT_ONCE_MAX = 100_000

OFTEN_S = 0.5
BUSY_MAX = 1024
"""Where they last for less than that, four times as many are fetched the next time, up to so many."""

SELDOM_S = 5.0
"""Where they last for longer than that, as few as at first."""

AHEAD = 4
"""With so small a part of them left, more are fetched."""

FETCH_S = 10.0

Taken = tuple[int, int, deque[int]]
"""A sequence, a value of it, and where that goes if it is given back: to others that are void, if it is."""


class NoValueLeft(Exception):
    """A statement has to wait for values, and to begin anew then."""

    def __init__(self, sequence: int) -> None:
        super().__init__(sequence)
        self.sequence = sequence


@dataclass(frozen=True, slots=True)
class Loan:
    """Values that another process takes from, in this order."""

    sequence: int
    values: list[int]
    behind: int  # so many have stayed here


class SequenceValues:
    """Those that a process has fetched, and nobody has taken."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._values: dict[int, deque[int]] = {}
        self._lent: dict[int, Loan] = {}  # behind which no others were fetched, and nothing was set
        self._entries: dict[int, int] = {}  # of the newest definitions that anybody here has gone by
        self._followed = 0
        self._fetching = trio.Lock()
        self._coming: dict[int, bytes] = {}  # what `look_ahead` has proposed, by the sequence
        self._fetched: dict[int, tuple[int, float]] = {}  # how many the last time, and when that was

    def take(self, sequence: int, entry: int = 0) -> Taken:
        """The next one, for somebody whose definition of it is from this entry. Raises NoValueLeft."""
        self._follow(sequence, entry)
        try:
            values = self._values[sequence]
            return sequence, values.popleft(), values
        except LookupError:  # to look first would not do: statements in threads take them, too
            raise NoValueLeft(sequence) from None

    def is_void(self, taken: Taken, newest: Catalog) -> bool:
        """Whether its sequence was moved since it was fetched."""
        sequence, _, values = taken
        self._follow(sequence, newest.entry_of(sequence))
        return self._values.get(sequence) is not values

    def follow_all(self, newest: Catalog) -> None:
        """Forget the values of all that were moved, for somebody who goes by an older catalog."""
        if newest.version > self._followed:
            self._followed = newest.version
            for sequence in list(self._values):
                self._follow(sequence, newest.entry_of(sequence))

    def _follow(self, sequence: int, entry: int) -> None:
        if entry > self._entries.get(sequence, 0):
            self.forget(sequence)
            self._entries[sequence] = entry

    async def lend(self, sequence: int, catalog: Catalog, taken: int) -> Loan:
        """The next ones after `fetch`: the more, the more the statement has taken."""
        await self.fetch(sequence, catalog, taken)
        values, lent = self._values.get(sequence, deque()), []
        there = len(values)
        with suppress(IndexError):
            for _ in range(max(BUSY_MAX, 3 * taken)):
                lent.append(values.popleft())  # noqa: PERF401 (those before the error count)
        loan = self._lent[sequence] = Loan(sequence, lent, there - len(lent))
        return loan

    def take_back(self, loan: Loan, count: int) -> None:
        """So many of them were not needed. They stay unused if later ones may have been taken by now."""
        if self._lent.get(loan.sequence) is loan:
            del self._lent[loan.sequence]
            if count and len(values := self._values.setdefault(loan.sequence, deque())) == loan.behind:
                values.extendleft(reversed(loan.values[-count:]))

    def forget(self, sequence: int) -> None:
        """`setval` was called, or it is gone."""
        self._values.pop(sequence, None)
        self._fetched.pop(sequence, None)
        self._lent.pop(sequence, None)
        self._coming.pop(sequence, None)  # maybe of before

    async def set(self, wanted: SetSequence, newest: Callable[[], Catalog]) -> None:
        """`setval`: for everybody, and at once.

        Raises:
            SqlError: 40001, it is gone, or others have kept changing it.
        """
        oid, deadline = wanted.sequence, trio.current_time() + FETCH_S
        stands = SequenceAt(oid, wanted.value, wanted.is_called)
        while (known := newest().objects.get(oid)) is not None and trio.current_time() < deadline:
            entry = Commit((ObjectChange(oid, known[0], CATALOG.encode(known[1])),), (), sequences=(stands,))
            try:
                await self._access.propose(SQL.encode(entry), deadline=deadline, takes_long=True)
            except SqlError as error:
                if error.sqlstate != "40001":
                    raise
                await self._access.read_barrier(deadline=deadline)
            else:
                self._follow(oid, newest().entry_of(oid))
                return
        raise SqlError("40001", "could not serialize access due to concurrent update")

    def add(self, sequence: int, values: Iterable[int]) -> None:
        """These can be taken, too."""
        self._lent.pop(sequence, None)
        self._values.setdefault(sequence, deque()).extend(values)

    def _wanted_at_once(self, sequence: int) -> int:
        count, since = self._fetched.get(sequence, (AT_ONCE, -inf))
        now = trio.current_time()
        if now - since < OFTEN_S:
            count = min(4 * count, BUSY_MAX)
        elif now - since > SELDOM_S:
            count = AT_ONCE
        self._fetched[sequence] = count, now
        return count

    def look_ahead(self, sequence: int, catalog: Catalog) -> None:
        """A value was taken: have more of them before there is none left. Nobody waits for them."""
        count, _ = self._fetched.get(sequence, (0, 0.0))
        is_short = len(self._values.get(sequence, ())) < count // AHEAD and sequence not in self._coming
        if is_short and self._entries.get(sequence, 0) == catalog.entry_of(sequence):
            entry = SQL.encode(Reserve(sequence, self._wanted_at_once(sequence)))
            tell = partial(self._have, sequence, catalog, entry)
            if self._access.propose_soon(entry, deadline=trio.current_time() + FETCH_S, tell=tell):
                self._coming[sequence] = entry

    def _have(self, sequence: int, catalog: Catalog, entry: bytes, told: str | FreecloudError) -> None:
        if self._coming.get(sequence) is not entry:
            return
        del self._coming[sequence]
        if isinstance(told, str):  # else whoever finds none left asks again, and hears why
            self._add_reserved(sequence, catalog, told)

    async def fetch(self, sequence: int, catalog: Catalog, taken: int) -> None:
        """Have more than the statement had taken before it ran out; the catalog is the newest."""
        async with self._fetching:
            self._follow(sequence, catalog.entry_of(sequence))
            if self._entries.get(sequence, 0) > catalog.entry_of(sequence) > 0:
                return  # it is not any more: the caller comes again
            values = self._values.setdefault(sequence, deque())
            if len(values) > taken:  # who was first has fetched for all
                return
            count = max(self._wanted_at_once(sequence), min(2 * taken, AT_ONCE_MAX))
            entry = SQL.encode(Reserve(sequence, count))
            with harmless("could not reserve more sequence values"):
                answer = await self._access.propose(entry, deadline=trio.current_time() + FETCH_S)
            if self._values.get(sequence) is values:  # else it was moved meanwhile
                self._add_reserved(sequence, catalog, answer)

    def _add_reserved(self, sequence: int, catalog: Catalog, answer: str) -> None:
        first, last = map(int, answer.split())
        found = catalog.find(sequence)
        step = found.increment if isinstance(found, Sequence) else 1
        self.add(sequence, range(first, last + (1 if step > 0 else -1), step))
