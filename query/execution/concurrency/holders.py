"""Lock holders and waiters: the nodes of the wait-for graph."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from query.catalog.privileges import Need
    from query.execution.planning.plans import Plan
    from query.locking.advisory.session import SessionLocks

PLANS_MAX = 16
"""Plans remembered per transaction. One that reaches this many cannot be proved safe after losing its locks."""

LAPSED = (0, 0)
"""The key under which a lock layer records its lost locks, so that ROLLBACK TO discards the record too."""


class Holder:
    """A transaction's lock state: the locks that it holds, and the transaction that it waits for."""

    refused: tuple[Mapping[int, AbstractSet[int]], int] | tuple[int, str] | None = None
    """The last denied lock request: rows and a strength, or a table and a mode.

    None for key values, whose locks are not granted in queue order.
    """
    in_the_way: tuple[object, Sequence[Holder], Callable[[Holder], bool]] | None = None
    """The last denied table lock request, the holders that blocked it, and a test of whether one still does."""
    merged: int | None = None
    """The lowest lock layer that others were merged into since the last report to the lock manager."""
    keys_got = 0
    """The number of key values that the lock manager has locked for this transaction."""
    lapses = 0
    """The number of lock requests during which the connection to the lock manager was lost."""
    has_lapsed = False
    """Whether the transaction may have lost locks; `lapsed` says which."""
    plans: tuple[Plan, ...] = ()
    """The plans of the transaction's first statements, examined if it loses locks
    (`query.execution.concurrency.lost_locks`).
    """
    tables_said: frozenset[int] = frozenset()
    """The tables that the transaction has named in LOCK TABLE."""
    needs: frozenset[Need] = frozenset()
    """The relations and privileges that the transaction's statements have used; see
    `query.execution.planning.invalidation`.
    """
    session: SessionLocks | None = None
    """The session's advisory locks, if it holds any or has requested one during this transaction."""
    transaction_id = 0
    """The transaction id; 0 until a statement requests one."""

    def __init__(self) -> None:
        self.layers: list[dict[tuple[int, int], AbstractSet[int]]] = [{}]
        """The locked row ids by table and lock strength. Each savepoint starts a new layer."""
        self.noted: list[tuple[tuple[int, int], int]] = []
        """Undo log of this holder's entries in the index of `RowLocks`: table, row id and previous lock strength."""
        self.marks = [0]
        """For each lock layer, the length of `noted` when the layer began."""
        self.has_committed = False
        """Whether the transaction has committed changes."""
        self.times_let_go = 0
        """The number of times that this holder has released locks."""
        self.refused_at = 0
        """The blocker's release count when a request was last denied. If it has grown since, the wait is skipped."""
        self.waits_for: Holder | None = None
        self.waiting: list[Callable[[], None]] = []
        """Callbacks to run when this holder releases locks."""

    def note(self, plan: Plan) -> None:
        """Record the plan of a statement that the transaction ran.

        If its locks are lost, as in a leader change, the plans show whether it can still commit safely.
        """
        if len(self.plans) < PLANS_MAX:
            self.plans += (plan,)

    def lapse(self) -> None:
        """Mark the transaction's locks as lost, as after a leader change: they no longer block other nodes."""
        self.has_lapsed = True
        for layer in filter(None, self.layers):
            layer[LAPSED] = {oid for oid, _ in layer}

    def lapsed(self) -> set[int]:
        """Return the oids of the tables and unique keys on which the transaction lost locks, as by a leader change.

        The oid is negated for a table-level lock.
        """
        return {oid for layer in self.layers for oid in layer.get(LAPSED, ())}

    def save(self) -> int:
        """Start a new group of locks for a savepoint, and return the number by which ROLLBACK TO releases it."""
        if self.layers[-1] or self.session is not None:
            self._add_layer()
        return len(self.layers) - 1

    def _add_layer(self) -> None:
        self.layers.append({})
        self.marks.append(len(self.noted))

    def forget(self, kept: int) -> None:
        """Merge the locks taken under savepoints that no longer exist into the earlier savepoint level `kept`."""
        into = self.layers[kept]
        for layer in self.layers[kept + 1 :]:
            for key, numbers in layer.items():
                if key in into:
                    into[key] |= numbers
                else:
                    into[key] = numbers
        del self.layers[kept + 1 :], self.marks[kept + 1 :]
        if self.session is not None:
            self.session.merge(kept)
        self.merged = kept if self.merged is None else min(self.merged, kept)

    def follow(self, merged: int, layer: int) -> None:
        """Update the leader's record of a remote transaction's locks to match that transaction's savepoints.

        Locks are grouped in one level per savepoint. Levels after `merged` are merged into that level, and empty levels
        are then added up to number `layer`.
        """
        if merged < len(self.layers):
            self.forget(merged)
        while len(self.layers) <= layer:
            self._add_layer()

    def has(self, table: int, numbers: AbstractSet[int], strength: int) -> bool:
        """Return whether the transaction has already locked all these rows, in this lock mode or a stronger one.

        The rows count only if they were all locked in the same mode and at the same savepoint level.
        """
        return any(
            whose == table and held >= strength and numbers <= own
            for layer in self.layers
            for (whose, held), own in layer.items()
        )

    def is_waited_for(self, other: Holder) -> bool:
        """Return whether `other` waits for this holder, directly or indirectly."""
        step: Holder | None = other
        while step is not None and step is not self:
            if step.in_the_way is not None:
                return self._is_reached(step)
            step = step.waits_for
        return step is not None

    def _is_reached(self, first: Holder) -> bool:
        seen, left = {first}, [first]
        while left:
            new = left.pop().awaited() - seen
            seen |= new
            left += new
        return self in seen

    def awaited(self) -> set[Holder]:
        """Return the transactions that this one waits for, for deadlock detection.

        If several transactions share the row lock that it wants, only one of them counts, as in PostgreSQL.
        """
        first, others = self.waits_for, self.in_the_way  # read once, because the caller may be another thread
        if first is None:
            return set()
        if others is None or others[0] is not self.refused:
            return {first}
        return {first, *filter(others[2], others[1])}


Scope = tuple[int, ...]
"""What a cached insert lock covers: the oids of a table and of the keys that its inserts lock, and the referenced
tables (`as_parent`).
"""


def as_parent(table: int) -> int:
    """Return the lock id that stands for all foreign key references to a table: its negated oid.

    While a transaction holds that lock, writers that add a reference cannot skip locking the referenced row.
    """
    return -table


class CachedInsertLock(Holder):
    """A lock that another node keeps across transactions, so that it can insert into a table without lock requests.

    See `query.locking.insert_locks`.
    """

    def __init__(self, scope: Scope, call_back: Callable[[], None]) -> None:
        super().__init__()
        self.scope = frozenset(scope)
        self._call_back: Callable[[], None] | None = call_back

    def call_back(self) -> None:
        """Ask the node that caches this insert lock to release it. Later calls do nothing."""
        call, self._call_back = self._call_back, None
        if call is not None:
            call()


class Waiter:
    """A queued lock request, which is retried as soon as its blocker releases locks and before later requests.

    Args:
        attempt: Acquires the lock, or returns the blocking holder.
        done: Called once: with False when the lock is acquired, with True if waiting would deadlock.
    """

    def __init__(self, holder: Holder, attempt: Callable[[], Holder | None], done: Callable[[bool], None]) -> None:
        self._holder, self._attempt, self._done = holder, attempt, done
        self._has_left = False

    def look(self) -> None:
        """Try to acquire the lock now, and again whenever the blocker releases locks."""
        if self._has_left:
            return
        holder, other = self._holder, self._attempt()
        if other is None or holder.is_waited_for(other):
            holder.waits_for = None
            self._done(other is not None)
        else:
            holder.waits_for = other
            other.waiting.append(self.look)

    def leave(self) -> None:
        """Withdraw the lock request."""
        other, self._holder.waits_for, self._has_left = self._holder.waits_for, None, True
        if other is not None and self.look in other.waiting:
            other.waiting.remove(self.look)
