"""Values of sequences: some are fetched from the ledger at a time, and all sessions of a process take from them.

`nextval` is called in the middle of a statement, where nobody can wait. If there is no value left, the statement ends
with `NoValueLeft`, more are fetched, and it begins anew; what it had taken it takes again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from math import inf

import trio

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from query.access import Access, harmless
from query.catalog import Catalog
from query.definitions import Sequence
from query.store.entries import SQL, Reserve, SetSequence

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


class SequenceValues:
    """Those that a process has fetched, and nobody has taken."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._values: dict[int, deque[int]] = {}
        self._lent: dict[int, Loan] = {}  # behind which no others were fetched, and nothing was set
        self._fetching = trio.Lock()
        self._coming: dict[int, bytes] = {}  # what `look_ahead` has proposed, by the sequence
        self._fetched: dict[int, tuple[int, float]] = {}  # how many the last time, and when that was

    def take(self, sequence: int) -> int:
        """The next one. Raises NoValueLeft."""
        try:
            return self._values[sequence].popleft()
        except LookupError:  # to look first would not do: statements in threads take them, too
            raise NoValueLeft(sequence) from None

    async def lend(self, sequence: int, catalog: Catalog, taken: int) -> Loan:
        """All that there are after `fetch`."""
        await self.fetch(sequence, catalog, taken)
        loan = self._lent[sequence] = Loan(sequence, [])
        with suppress(LookupError):
            values = self._values[sequence]
            while True:
                loan.values.append(values.popleft())
        return loan

    def take_back(self, loan: Loan, count: int) -> None:
        """So many of them were not needed. They stay unused if later ones may have been taken by now."""
        if self._lent.get(loan.sequence) is loan:
            self.add(loan.sequence, loan.values[-count:] if count else ())

    def give_back(self, taken: list[tuple[int, int]]) -> None:
        """A statement begins anew: it had taken these values of these sequences, in this order."""
        for sequence, value in reversed(taken):
            self._values.setdefault(sequence, deque()).appendleft(value)

    def forget(self, sequence: int) -> None:
        """`setval` was called, or it is gone."""
        self._values.pop(sequence, None)
        self._lent.pop(sequence, None)
        self._coming.pop(sequence, None)  # maybe of before

    async def set(self, wanted: SetSequence) -> None:
        """`setval`: for everybody, and at once."""
        try:
            await self._access.propose(SQL.encode(wanted), deadline=trio.current_time() + FETCH_S)
        finally:
            self.forget(wanted.sequence)  # it may be set, whatever we were told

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
        if len(self._values.get(sequence, ())) < count // AHEAD and sequence not in self._coming:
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
        """Have more than the statement had taken before it ran out."""
        async with self._fetching:
            if len(self._values.get(sequence, ())) > taken:  # who was first has fetched for all
                return
            count = max(self._wanted_at_once(sequence), min(2 * taken, AT_ONCE_MAX))
            entry = SQL.encode(Reserve(sequence, count))
            with harmless("no more values of a sequence could be had"):
                answer = await self._access.propose(entry, deadline=trio.current_time() + FETCH_S)
            self._add_reserved(sequence, catalog, answer)

    def _add_reserved(self, sequence: int, catalog: Catalog, answer: str) -> None:
        first, last = map(int, answer.split())
        found = catalog.find(sequence)
        step = found.increment if isinstance(found, Sequence) else 1
        self.add(sequence, range(first, last + (1 if step > 0 else -1), step))
