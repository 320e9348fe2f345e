"""Reserve sequence values through Raft in batches, and share them among the sessions of a process.

`nextval` runs inside a SQLite statement and cannot wait. If no value is cached, the statement aborts with
`NoValueLeft`, more are reserved, and it restarts and gets its earlier values again.

Anything that repositions a sequence, such as `setval`, rewrites its catalog entry. Every statement checks the catalog,
so every node notices that its cached values are invalid.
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
"""The initial batch of sequence values. PostgreSQL also logs 32 at a time, so a crash may skip this many."""

AT_ONCE_MAX = 100_000

OFTEN_S = 0.5
BUSY_MAX = 1024
"""The cap on the batch size, which quadruples whenever a batch lasts less than `OFTEN_S`."""

SELDOM_S = 5.0
"""If a batch of values lasts longer than this, the batch size returns to `AT_ONCE`."""

AHEAD = 4
"""The next batch is prefetched when less than 1/AHEAD of the last one remains."""

FETCH_S = 10.0

Taken = tuple[int, int, deque[int]]
"""A drawn value: the sequence's oid, the value, and the queue to return it to on a restart.

Invalidating the cache discards that queue, so a stale value is never reused.
"""


class NoValueLeft(Exception):
    """Aborts a statement until more values of a sequence are reserved. The statement then restarts."""

    def __init__(self, sequence: int) -> None:
        super().__init__(sequence)
        self.sequence = sequence


@dataclass(frozen=True, slots=True)
class Loan:
    """Values for `nextval`, in order, lent to the worker process that runs long statements."""

    sequence: int
    values: list[int]
    behind: int  # the number of values that stayed in this process


class SequenceValues:
    """One process's cache of reserved but unused sequence values."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._values: dict[int, deque[int]] = {}
        self._lent: dict[int, Loan] = {}  # loans after which the sequence was neither refilled nor set
        self._entries: dict[int, int] = {}  # log index of the newest definition seen, by sequence
        self._followed = 0
        self._fetching = trio.Lock()
        self._coming: dict[int, bytes] = {}  # pending proposals of `look_ahead`, by sequence
        self._fetched: dict[int, tuple[int, float]] = {}  # size and time of the last batch

    def take(self, sequence: int, entry: int = 0) -> Taken:
        """Draw a sequence's next cached value, or raise `NoValueLeft`.

        `entry` is the Raft index of the sequence's definition as the caller sees it; a newer one empties the cache.
        """
        self._follow(sequence, entry)
        try:
            values = self._values[sequence]
            return sequence, values.popleft(), values
        except LookupError:  # checking first would race with statements in other threads
            raise NoValueLeft(sequence) from None

    def is_void(self, taken: Taken, newest: Catalog) -> bool:
        """Return whether a drawn value is invalid, because its sequence was repositioned after it was reserved."""
        sequence, _, values = taken
        self._follow(sequence, newest.entry_of(sequence))
        return self._values.get(sequence) is not values

    def follow_all(self, newest: Catalog) -> None:
        """Discard cached `nextval` values that a `setval` or DDL has invalidated, according to the newest catalog."""
        if newest.version > self._followed:
            self._followed = newest.version
            for sequence in list(self._values):
                self._follow(sequence, newest.entry_of(sequence))

    def _follow(self, sequence: int, entry: int) -> None:
        if entry > self._entries.get(sequence, 0):
            self.forget(sequence)
            self._entries[sequence] = entry

    async def lend(self, sequence: int, catalog: Catalog, taken: int) -> Loan:
        """Lend `nextval` values to a statement that was offloaded to another process.

        The batch grows with `taken`, the number of values that the statement has used so far.
        """
        await self.fetch(sequence, catalog, taken)
        values, lent = self._values.get(sequence, deque()), []
        there = len(values)
        with suppress(IndexError):
            for _ in range(max(BUSY_MAX, 3 * taken)):
                lent.append(values.popleft())  # noqa: PERF401 (those before the error count)
        loan = self._lent[sequence] = Loan(sequence, lent, there - len(lent))
        return loan

    def take_back(self, loan: Loan, count: int) -> None:
        """Return to the cache the last `count` sequence values lent to another process, which did not use them.

        They are discarded if later values may have been handed out, so that `nextval` stays in order.
        """
        if self._lent.get(loan.sequence) is loan:
            del self._lent[loan.sequence]
            if count and len(values := self._values.setdefault(loan.sequence, deque())) == loan.behind:
                values.extendleft(reversed(loan.values[-count:]))

    def forget(self, sequence: int) -> None:
        """Discard the cached values of a sequence that was repositioned or dropped."""
        self._values.pop(sequence, None)
        self._fetched.pop(sequence, None)
        self._lent.pop(sequence, None)
        self._coming.pop(sequence, None)  # a pending reservation may predate the change

    async def set(self, wanted: SetSequence, newest: Callable[[], Catalog]) -> None:
        """Commit a `setval` through Raft immediately, outside any transaction.

        Raises:
            SqlError: 40001 if the sequence was dropped, or keeps being changed concurrently.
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
        """Append reserved values to a sequence's cache."""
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
        """Reserve the next batch in the background if the sequence's cached values are running low."""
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
        if isinstance(told, str):  # after a failure, the statement that runs out retries and gets the error
            self._add_reserved(sequence, catalog, told)

    async def fetch(self, sequence: int, catalog: Catalog, taken: int) -> None:
        """Refill a sequence's cache through Raft, for a statement that ran out after using `taken` values.

        Do nothing if more than that many are cached by now. `catalog` must be the latest.
        """
        async with self._fetching:
            self._follow(sequence, catalog.entry_of(sequence))
            if self._entries.get(sequence, 0) > catalog.entry_of(sequence) > 0:
                return  # the catalog is outdated; the caller retries
            values = self._values.setdefault(sequence, deque())
            if len(values) > taken:  # another session has refilled the cache
                return
            count = max(self._wanted_at_once(sequence), min(2 * taken, AT_ONCE_MAX))
            entry = SQL.encode(Reserve(sequence, count))
            with harmless("could not reserve more sequence values"):
                answer = await self._access.propose(entry, deadline=trio.current_time() + FETCH_S)
            if self._values.get(sequence) is values:  # otherwise the sequence was repositioned meanwhile
                self._add_reserved(sequence, catalog, answer)

    def _add_reserved(self, sequence: int, catalog: Catalog, answer: str) -> None:
        first, last = map(int, answer.split())
        found = catalog.find(sequence)
        step = found.increment if isinstance(found, Sequence) else 1
        self.add(sequence, range(first, last + (1 if step > 0 else -1), step))
