"""Rows that a transaction has changed, or locked: whoever wants them waits for its end.

Where those who wait form a cycle, the last one of them is told so. The locks of the leader's process count for the
whole mesh (`query/locking`).

Source: PostgreSQL 15, section 13.3.2, "Row-Level Locks".
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterable, Mapping
from collections.abc import Set as AbstractSet
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

import trio

from mesh.dataclass import dataclass
from mesh.loop.future import Waiting
from query.errors import SqlError
from query.execution.holders import Holder, Permit, Scope, Waiter
from query.execution.row_numbers import RowNumbers
from query.execution.table_locks import AGAINST_WRITING, TableLocks, has_rows_of
from query.store.entries import NO_TENURE

if TYPE_CHECKING:
    from query.locking.advisory.node import AdvisoryNode
    from query.locking.asking import KeeperElsewhere

Rows = Mapping[int, AbstractSet[int]]
"""Numbers of rows, by their table; or hashes of values, by the key that they are of."""

Keys = Mapping[int, Rows]
"""What the rules between rows lock, by strength. `UPDATE`: values of keys that a transaction has written or removed.
Weaker ones: rows that it refers to, or that are in its way."""

KEY_SHARE, SHARE, NO_KEY_UPDATE, UPDATE = range(4)
"""Strengths of locks, as `bind.locking.STRENGTHS` counts them."""

REMOVAL = 4
"""Of a row that is deleted, or may get another key."""

NO_LOCK = -1
"""Weaker than the weakest: who wants it waits for a `REMOVAL` alone, and has nothing then."""

CONFLICT = 3
"""Two locks of a row exclude each other if their strengths add up to this: PostgreSQL's table of them says the same."""


FEW_ROWS = 1000
"""Of one transaction: so many are looked up by their numbers. Where one has more, whoever comes looks into its sets."""


@dataclass(frozen=True, slots=True)
class RowsTaken:
    """What a statement wants to lock, and somebody else has."""

    table: int
    numbers: AbstractSet[int]
    strength: int


class RowLocks:
    """Those of one process; statements take them in any thread.

    Most transactions have a few rows, and there are many of them: a row finds its holders. One may have a million rows,
    and is to end in a moment: its sets are its own, and whoever comes looks into them.
    """

    def __init__(self) -> None:
        self._holders: dict[tuple[int, int], dict[Holder, int]] = {}  # and their locks' strengths, by table and number
        self._large: dict[Holder, None] = {}
        self._keyed: set[Holder] = set()
        self._lock = threading.Lock()
        self.tables = TableLocks()
        self.keeper: KeeperElsewhere | None = None
        """Who has to be asked instead of `take`; None: the locks are kept here."""
        self.tenure: int | None = None
        """Of the locks that are kept here; None: the mesh knows of no such thing."""
        self.permits: list[Permit] = []
        """That other nodes have from here, and those of `let_refer`."""
        self.are_handed_on = False
        """Other nodes ask here, and get rows as they are let go: who only woke up then would never find them free."""
        self.writers: Callable[[int], Iterable[Holder]] = lambda table: ()
        """The sessions' transactions that have changed a table; see `TableLocks.closing`."""
        self.advisory: AdvisoryNode | None = None
        self.remote_holders: Callable[[], Iterable[Holder]] = tuple
        """The transactions of other nodes that have requested locks here."""
        self._blocked: set[Holder] = set()

    def all_holders(self) -> set[Holder]:
        """Return the transactions that hold a lock here, and the local ones that wait for one."""
        with self._lock:
            return self._blocked.union(self.tables.holders(), self._large, *self._holders.values())

    def go_by(self, keeper: KeeperElsewhere | None) -> None:
        """The locks are kept there from now on, and those that anybody has have lapsed."""
        self.keeper, self.tables.are_elsewhere = keeper, keeper is not None
        with self._lock:
            referring = (permit.waits_for for permit in self.permits if permit.waits_for is not None)
            for holder in self.tables.lockers.union(self._large, referring, *self._holders.values()):
                holder.lapse()

    def tenure_of(self, holder: Holder) -> int | None:
        """One under which it has had all that it has by now."""
        if self.tenure is None:
            return None
        return NO_TENURE if holder.has_lapsed else (self.keeper or self).tenure

    def lapse_if_elsewhere(self, holder: Holder) -> None:
        """For a thread that has just taken a row: `go_by` may have come in between."""
        if self.keeper is not None:
            with self._lock:
                holder.lapse()

    def take(self, holder: Holder, rows: Rows, strength: int = UPDATE) -> Holder | None:
        """Have all of these rows, or none of them; returns who has one."""
        with self._lock:
            for table, numbers in rows.items():
                other = self._other(holder, table, numbers, strength)
                if other is not None:
                    holder.refused_at, holder.refused = other.times_let_go, (rows, strength)
                    return other
            for table, numbers in rows.items():
                if numbers:
                    self._give(holder, table, numbers, strength)
        return None

    def give(self, holder: Holder, rows: Rows, strength: int, *, are_keys: bool) -> None:
        """The keeper has granted these, whoever still seems to have them here."""
        with self._lock:
            for table, numbers in rows.items():
                self._give(holder, table, numbers, strength)
        if are_keys:
            self._keyed.add(holder)

    def to_skip(self, holder: Holder, taken: RowsTaken) -> tuple[int, ...]:
        """Some rows that others have: of these, and of those that a query will probably find instead."""
        table = taken.table

        def some(numbers: Iterable[int]) -> Iterable[int]:
            return islice((each for each in numbers if self._other(holder, table, {each}, taken.strength)), FEW_ROWS)

        with self._lock:
            found = set(some(number for whose, number in self._holders if whose == table))
            if self._large or len(found) == FEW_ROWS:
                wanted = list(some(taken.numbers))
                found.update(wanted, *(some(range(last - FEW_ROWS // 2, last + FEW_ROWS // 2)) for last in wanted[-1:]))
        return tuple(found)

    def _other(self, holder: Holder, table: int, numbers: AbstractSet[int], strength: int) -> Holder | None:
        """Who has one of the rows in a way that excludes a lock of this strength."""
        wanted: Iterable[int] = numbers
        if len(numbers) > len(self._holders):
            wanted = [number for whose, number in self._holders if whose == table and number in numbers]
        for number in wanted:
            for other, held in self._holders.get((table, number), NOBODY).items():
                if held + strength >= CONFLICT and other is not holder:
                    return other
        for other in self._large:
            if other is not holder and _has_any(other, table, numbers, strength):
                return other
        return None

    def _give(self, holder: Holder, table: int, numbers: AbstractSet[int], strength: int) -> None:
        if strength == NO_LOCK:
            return
        own = holder.layers[-1]
        if (table, strength) in own:
            own[table, strength] |= numbers
        else:
            own[table, strength] = numbers
        if holder in self._large:
            return
        if len(holder.noted) + len(numbers) > FEW_ROWS:
            self._large[holder] = None
            return
        for number in numbers:
            holders = self._holders.setdefault((table, number), {})
            before = holders.get(holder, NO_LOCK)
            if before < strength:
                holders[holder] = strength
                holder.noted.append(((table, number), before))

    @property
    def have_keys(self) -> bool:
        """Whether anybody may have to wait for more than rows that are there."""
        return bool(self._keyed)

    def take_keys(self, holder: Holder, keys: Keys, *, is_last: bool) -> Holder | None:
        """The same as `take` for values of keys.

        Args:
            is_last: The transaction ends at once, and nobody needs to be prepared to wait for it.
        """
        if keys and not is_last:
            if self.permits and (permit := self._call_back(holder, keys.get(UPDATE, ()))) is not None:
                holder.refused = None
                self.tables.intend(holder, keys[UPDATE])
                return permit
            self._keyed.add(holder)
        for strength, rows in keys.items():
            if (other := self.take(holder, rows, strength)) is not None:
                if strength == UPDATE:
                    holder.refused = None
                return other
        return None

    def let_refer(self, holder: Holder, parents: Scope) -> bool:
        """Whether a transaction that is about to commit may leave its references to the store, without locking rows.
        Then it has a permit of its own until it ends. For `parents` see `as_parent`."""
        if self.keeper is not None or self.tables.are_intended(parents):
            return False
        permit = Permit(parents, lambda: None)
        permit.waits_for = holder
        self.permits.append(permit)
        holder.waiting.append(partial(self.end_permit, permit))
        return True

    def end_permit(self, permit: Permit) -> None:
        """All that it stood for is committed, or refused."""
        self.permits.remove(permit)
        self.release(permit)

    def take_table(self, holder: Holder, table: int, mode: str) -> Holder | None:
        """Lock a table, or tell who has it, or rows of it, in a way that excludes this mode."""
        holder.refused = table, mode
        if table < 0:  # `as_parent`
            self.tables.intend(holder, (table,))
            return self._call_back(holder, (table,))
        if mode in AGAINST_WRITING and (permit := self._call_back(holder, (table,))) is not None:
            return permit
        with self._lock:
            others = self._with_rows_of(table, holder) if mode in AGAINST_WRITING else []
            who = others[0] if others else self.tables.take(holder, table, mode)
            if who is None:
                holder.in_the_way = None
                return None
            others += self.tables.against(holder, table, mode)
            who = next(filter(holder.is_waited_for, others), who)  # a cycle is not to hide behind somebody who is idle
            holder.in_the_way = holder.refused, {each: each.times_let_go for each in others}
            holder.refused_at = who.times_let_go
            return who

    def _with_rows_of(self, table: int, but: Holder) -> list[Holder]:
        noted = (other for (whose, _), each in self._holders.items() if whose == table for other in each)
        return [each for each in dict.fromkeys(noted) | self._large if each is not but and has_rows_of(each, table)]

    def may_permit(self, scope: Scope) -> bool:
        """Whether no insert would have to wait. A value that is only referred to is there, and keeps nobody waiting."""
        with self._lock:
            has_keys = any((oid, UPDATE) in layer for each in self._keyed for layer in each.layers for oid in scope[1:])
            return not has_keys and all(map(self.tables.is_open, scope[:1])) and not self.tables.are_intended(scope[1:])

    def _call_back(self, holder: Holder, oids: Collection[int]) -> Permit | None:
        """Ask for all permits that concern these tables or keys; returns one to wait for."""
        found = None
        for permit in self.permits:
            if not permit.scope.isdisjoint(oids) and permit.waits_for is not holder:
                permit.call_back()
                found, holder.refused_at = permit, permit.times_let_go
        return found

    def who_has(self, holder: Holder, taken: RowsTaken) -> Holder | None:
        """Who still has, or has again, what was taken."""
        with self._lock:
            return self._other(holder, taken.table, taken.numbers, taken.strength)

    def call_when_ended(self, holder: Holder, other: Holder, call: Callable[[], None]) -> bool:
        """Have this called as soon as somebody who `wait`s would go on; False: he would have to wait for himself."""
        if holder.is_waited_for(other):
            return False
        holder.waits_for = other
        other.waiting.append(call)
        return True

    async def wait(self, holder: Holder, other: Holder) -> None:
        """Until the other one, who has just refused this one, has ended or has gone back to a savepoint.

        Raises:
            SqlError: 40P01, the other one waits for this one.
        """
        self._blocked.add(holder)
        try:
            await self._wait(holder, other)
        finally:
            self._blocked.discard(holder)

    async def _wait(self, holder: Holder, other: Holder) -> None:
        if other.times_let_go != holder.refused_at:
            return  # the thread that was refused, and this loop, do not see it at one moment
        if self.are_handed_on and holder.refused is not None:
            await self._wait_in_turn(holder, *holder.refused)
            return
        ended = trio.Event()

        def wake() -> None:
            holder.waits_for = None  # now: the other one may want something of this one before this task runs
            ended.set()

        if not self.call_when_ended(holder, other, wake):
            raise deadlock()
        try:
            await ended.wait()
        finally:
            if not ended.is_set():
                holder.waits_for = None
                other.waiting.remove(wake)

    async def _wait_in_turn(self, holder: Holder, what: Rows | int, how: int | str) -> None:
        def attempt() -> Holder | None:
            if self.keeper is not None:  # another node has come to lead
                return None
            if isinstance(what, int):
                return self.take_table(holder, what, str(how))
            return self.take(holder, what, int(how))

        is_deadlock = Waiting[bool]()
        waiter = Waiter(holder, attempt, is_deadlock.give)
        try:
            waiter.look()
            if await is_deadlock.wait():
                raise deadlock()
        finally:
            waiter.leave()

    def release(self, holder: Holder, *, kept: int | None = None) -> None:
        """Its transaction has ended, or has gone back to where `Holder.save` gave this number."""
        if self.keeper is not None:
            self.keeper.release(holder, kept)
        if holder.session is not None:
            holder.session.roll_back(kept or 0)
        has_ended, kept = kept is None, kept or 0
        with self._lock:
            holder.times_let_go += 1
            for row, before in reversed(holder.noted[holder.marks[kept] :]):
                holders = self._holders[row]
                if before != NO_LOCK:
                    holders[holder] = before
                elif len(holders) > 1:
                    del holders[holder]
                else:
                    del self._holders[row]
            del holder.noted[holder.marks[kept] :], holder.marks[kept + 1 :]
            holder.layers[kept:] = [{}]
            if not kept:
                self._large.pop(holder, None)
                self._keyed.discard(holder)
            if has_ended:
                self.tables.release(holder)
            else:
                self.tables.go_back(holder)
        if holder.waiting:
            waiting, holder.waiting = holder.waiting, []
            for call in waiting:
                call()


def deadlock() -> SqlError:
    """What he is told who would close a cycle."""
    return SqlError("40P01", "deadlock detected", hint="See server log for query details.")


NOBODY: Mapping[Holder, int] = {}


def _has_any(holder: Holder, table: int, numbers: AbstractSet[int], strength: int) -> bool:
    """Whether it has one of the rows in a way that excludes a lock of this strength."""
    return any(
        whose == table and held + strength >= CONFLICT and not _are_apart(own, numbers)
        for layer in holder.layers
        for (whose, held), own in layer.items()
    )


def _are_apart(own: AbstractSet[int], numbers: AbstractSet[int]) -> bool:
    return numbers.isdisjoint(own) if isinstance(numbers, RowNumbers) else own.isdisjoint(numbers)
