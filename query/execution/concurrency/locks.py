"""Row locks, held until their transaction ends, and deadlock detection.

The transaction whose wait would close a cycle gets the deadlock error. The lock table of the leader's SQL process
serves the whole mesh (`query.locking`).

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
from mesh.loop.future import OneShotFuture
from query.errors import SqlError
from query.execution.concurrency.holders import CachedInsertLock, Holder, Scope, Waiter
from query.execution.concurrency.row_numbers import RowNumbers
from query.execution.concurrency.table_locks import AGAINST_WRITING, TableLocks, has_rows_of
from query.store.entries import NO_TENURE
from query.store.lock_epochs import REVOKED

if TYPE_CHECKING:
    from query.locking.advisory.node import AdvisoryNode
    from query.locking.client import LockClient

Rows = Mapping[int, AbstractSet[int]]
"""Lock targets: row ids by table oid, or hashes of key values by the key's oid."""

Keys = Mapping[int, Rows]
"""The locks that constraint checks need, by strength.

`UPDATE` has the key values that were written or removed. Weaker strengths have referenced or conflicting rows.
"""

KEY_SHARE, SHARE, NO_KEY_UPDATE, UPDATE = range(4)
"""Row lock strengths, numbered as in `query.bind.locking.STRENGTHS`."""

REMOVAL = 4
"""The lock strength for a row that is deleted, or whose key may change."""

NO_LOCK = -1
"""A pseudo-strength that waits only for a `REMOVAL` lock, and acquires nothing."""

CONFLICT = 3
"""Two row locks conflict if their strengths add up to at least this, which reproduces PostgreSQL's conflict table."""


FEW_ROWS = 1000
"""Locked rows per transaction that are indexed by row id. Beyond that, conflict checks search its own sets."""


@dataclass(frozen=True, slots=True)
class BlockedRequest:
    """A row lock request that conflicts with another transaction's lock."""

    table: int
    numbers: AbstractSet[int]
    strength: int


class RowLocks:
    """The lock table of one process. Statements may take locks from any thread.

    The rows of the many small transactions are indexed, so that a row leads to its holders. A large transaction keeps
    its rows only in its own sets, which conflict checks search, so that releasing a million locks is quick.
    """

    def __init__(self) -> None:
        self._holders: dict[tuple[int, int], dict[Holder, int]] = {}  # holders and strengths, by table and row id
        self._large: dict[Holder, None] = {}
        self._keyed: set[Holder] = set()
        self._lock = threading.Lock()
        self.tables = TableLocks()
        self.keeper: LockClient | None = None
        """The remote lock manager, to use instead of `take`; None if this process manages the locks."""
        self.tenure: int | None = None
        """The lock epoch of this process's locks; None for a store without a mesh."""
        self.is_part_time = False
        """Whether this is a part-time node, whose commits count only with locks from the leader."""
        self.is_replica = False
        """Whether the leader sends this node the committed entries together with a lock reply."""
        self.permits: list[CachedInsertLock] = []
        """The cached insert locks granted to other nodes, and to local transactions by `let_refer`."""
        self.are_handed_on = False
        """Whether released locks pass directly to the first waiter.

        Set while other nodes request locks here: a local waiter that merely woke up would always lose to them.
        """
        self.writers: Callable[[int], Iterable[Holder]] = lambda table: ()
        """Returns the local transactions that have written to a table; see `TableLocks.closing`."""
        self.advisory: AdvisoryNode | None = None
        self.remote_holders: Callable[[], Iterable[Holder]] = tuple
        """The transactions of other nodes that have requested locks here."""
        self._blocked: set[Holder] = set()

    def all_holders(self) -> set[Holder]:
        """Return the transactions that hold a lock here, and the local ones that wait for one."""
        with self._lock:
            return self._blocked.union(self.tables.holders(), self._large, *self._holders.values())

    def go_by(self, keeper: LockClient | None) -> None:
        """Switch to another lock manager (None: this process), and mark all current locks as lost."""
        self.keeper, self.tables.are_elsewhere = keeper, keeper is not None
        with self._lock:
            referring = (permit.waits_for for permit in self.permits if permit.waits_for is not None)
            for holder in self.tables.lockers.union(self._large, referring, *self._holders.values()):
                holder.lapse()

    def tenure_of(self, holder: Holder) -> int | None:
        """Return the lock epoch in which a transaction held all its locks, or `NO_TENURE` if it has lost some.

        The epoch is a random id that the lock manager replaces whenever locks may have been lost.
        """
        if self.tenure is None:
            return None
        if self.is_part_time and (holder.has_lapsed or self.keeper is None):
            return REVOKED
        return NO_TENURE if holder.has_lapsed else (self.keeper or self).tenure

    def lapse_if_elsewhere(self, holder: Holder) -> None:
        """Mark a holder's locks as lost if the lock manager moved to another node while a thread was taking them."""
        if self.keeper is not None:
            with self._lock:
                holder.lapse()

    def take(self, holder: Holder, rows: Rows, strength: int = UPDATE) -> Holder | None:
        """Lock all these rows or none. Return a blocking holder, or None on success."""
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
        """Record locks that the remote lock manager has granted, without checking for local conflicts."""
        with self._lock:
            for table, numbers in rows.items():
                self._give(holder, table, numbers, strength)
        if are_keys:
            self._keyed.add(holder)

    def to_skip(self, holder: Holder, taken: BlockedRequest) -> tuple[int, ...]:
        """Return ids of rows that other transactions have locked, for a SKIP LOCKED query to skip when it retries.

        To save further retries, they include locked rows that the query has not requested yet.
        """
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
        """Return another holder whose lock on one of the rows conflicts with this strength, or None."""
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
        """Whether any transaction holds locks for unique or foreign key checks. If so, even an INSERT may block."""
        return bool(self._keyed)

    def take_keys(self, holder: Holder, keys: Keys, *, is_last: bool) -> Holder | None:
        """Lock the unique key values and referenced rows that a statement's constraint checks depend on.

        Return the blocking transaction, or None on success. `is_last` means that the transaction commits right away, so
        other inserts need not start checking for locked keys.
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
        """Return whether a committing transaction may skip locking the rows that its foreign keys reference.

        If so, the foreign keys are checked only when the commit is applied. The transaction gets one lock per
        referenced table instead, which blocks FOR UPDATE on that table until the transaction ends.
        """
        if self.keeper is not None or self.tables.are_intended(parents):
            return False
        permit = CachedInsertLock(parents, lambda: None)
        permit.waits_for = holder
        self.permits.append(permit)
        holder.waiting.append(partial(self.end_permit, permit))
        return True

    def end_permit(self, permit: CachedInsertLock) -> None:
        """Release a table-wide lock that stood in for individual row and key locks, after its writes have finished."""
        self.permits.remove(permit)
        self.release(permit)

    def take_table(self, holder: Holder, table: int, mode: str) -> Holder | None:
        """Lock a table, or return a holder whose table or row locks conflict with this mode."""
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
            who = next(filter(holder.is_waited_for, others), who)  # an idle blocker must not hide a deadlock
            holder.in_the_way = holder.refused, others, partial(self._blocks_table, table, mode)
            holder.refused_at = who.times_let_go
            return who

    def _blocks_table(self, table: int, mode: str, other: Holder) -> bool:
        return self.tables.conflicts(other, table, mode) or (mode in AGAINST_WRITING and has_rows_of(other, table))

    def _with_rows_of(self, table: int, but: Holder) -> list[Holder]:
        noted = (other for (whose, _), each in self._holders.items() if whose == table for other in each)
        return [each for each in dict.fromkeys(noted) | self._large if each is not but and has_rows_of(each, table)]

    def may_permit(self, scope: Scope) -> bool:
        """Return whether a node can safely be allowed to insert into a table without requesting locks each time.

        It can if no current lock could block an insert. Locks on referenced keys do not count: those keys already
        exist.
        """
        with self._lock:
            has_keys = any((oid, UPDATE) in layer for each in self._keyed for layer in each.layers for oid in scope[1:])
            return not has_keys and all(map(self.tables.is_open, scope[:1])) and not self.tables.are_intended(scope[1:])

    def _call_back(self, holder: Holder, oids: Collection[int]) -> CachedInsertLock | None:
        """Ask nodes to release the insert locks that they cache on these tables or unique keys.

        Return one such lock for the transaction to wait for, or None if there is none.
        """
        found = None
        for permit in self.permits:
            if not permit.scope.isdisjoint(oids) and permit.waits_for is not holder:
                permit.call_back()
                found, holder.refused_at = permit, permit.times_let_go
        return found

    def who_has(self, holder: Holder, taken: BlockedRequest) -> Holder | None:
        """Return the holder that now blocks a previously denied request, or None."""
        with self._lock:
            return self._other(holder, taken.table, taken.numbers, taken.strength)

    def call_when_ended(self, holder: Holder, other: Holder, call: Callable[[], None]) -> bool:
        """Schedule `call` for when `other` releases locks. Return False if that wait would deadlock."""
        if holder.is_waited_for(other):
            return False
        holder.waits_for = other
        other.waiting.append(call)
        return True

    async def wait(self, holder: Holder, other: Holder) -> None:
        """Wait until the blocking transaction ends or rolls back to a savepoint.

        Raises:
            SqlError: 40P01 if the wait would deadlock.
        """
        self._blocked.add(holder)
        try:
            await self._wait(holder, other)
        finally:
            self._blocked.discard(holder)

    async def _wait(self, holder: Holder, other: Holder) -> None:
        if other.times_let_go != holder.refused_at:
            return  # the blocker has released locks since the statement's thread was denied
        if self.are_handed_on and holder.refused is not None:
            await self._wait_in_turn(holder, *holder.refused)
            return
        ended = trio.Event()

        def wake() -> None:
            holder.waits_for = None  # clear it now: `other` may request one of our locks before this task runs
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
            if self.keeper is not None:  # another node has become the leader
                return None
            if isinstance(what, int):
                return self.take_table(holder, what, str(how))
            return self.take(holder, what, int(how))

        is_deadlock = OneShotFuture[bool]()
        waiter = Waiter(holder, attempt, is_deadlock.set_result)
        try:
            waiter.look()
            if await is_deadlock.wait():
                raise deadlock()
        finally:
            waiter.leave()

    def release(self, holder: Holder, *, kept: int | None = None) -> None:
        """Release all of a transaction's locks, or only those taken since the savepoint level `kept`."""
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
    """Return the deadlock error (40P01), for the transaction whose wait would close a cycle of lock waits."""
    return SqlError("40P01", "deadlock detected", hint="See server log for query details.")


NOBODY: Mapping[Holder, int] = {}


def _has_any(holder: Holder, table: int, numbers: AbstractSet[int], strength: int) -> bool:
    """Return whether the holder's lock on one of the rows conflicts with this strength."""
    return any(
        whose == table and held + strength >= CONFLICT and not _are_apart(own, numbers)
        for layer in holder.layers
        for (whose, held), own in layer.items()
    )


def _are_apart(own: AbstractSet[int], numbers: AbstractSet[int]) -> bool:
    return numbers.isdisjoint(own) if isinstance(numbers, RowNumbers) else own.isdisjoint(numbers)
