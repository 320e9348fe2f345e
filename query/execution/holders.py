"""Transactions, as far as others wait for what they have locked."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from query.catalog.privileges import Need
    from query.execution.plans import Plan
    from query.locking.advisory.session import SessionLocks

PLANS_MAX = 16
"""Of a transaction with so many statements nobody knows any more what it went by."""

LAPSED = (0, 0)
"""Stands in a layer for what has lapsed of it, and so goes with the same savepoint."""


class Holder:
    """A transaction, as far as others wait for it."""

    refused: tuple[Mapping[int, AbstractSet[int]], int] | tuple[int, str] | None = None
    """What it was refused last: rows and a strength, or a table and a mode. None: keys, which are not handed on."""
    in_the_way: tuple[object, Mapping[Holder, int]] | None = None
    """`refused`, when that was a table; and all who had it, with their `times_let_go`."""
    merged: int | None = None
    """The lowest layer that others were merged into since the keeper was last told."""
    keys_got = 0
    """How many values of keys a keeper has granted it."""
    lapses = 0
    """How often it has asked a keeper that was lost before it answered."""
    has_lapsed = False
    """Something may be `lapsed`."""
    plans: tuple[Plan, ...] = ()
    """Of its first statements; looked at only then (`execution.lapses`)."""
    tables_said: frozenset[int] = frozenset()
    """In LOCK TABLE."""
    needs: frozenset[Need] = frozenset()
    """The privileges that its statements have needed, and so their relations; see `execution.outdated`."""
    session: SessionLocks | None = None
    """Set if its session has advisory locks, or has requested one during this transaction."""
    transaction_id = 0
    """Assigned only when a statement asks for it."""

    def __init__(self) -> None:
        self.layers: list[dict[tuple[int, int], AbstractSet[int]]] = [{}]
        """Its rows, by their table and the lock's strength; those behind a savepoint are a layer of their own."""
        self.noted: list[tuple[tuple[int, int], int]] = []
        """Those that `RowLocks` looks up, in the order in which it got them: table, number, and how strong its lock was
        before."""
        self.marks = [0]
        """How many of them each layer has below it."""
        self.has_committed = False
        """It has changed something, and all can see it."""
        self.times_let_go = 0
        """How often it has let go of rows or tables."""
        self.refused_at = 0
        """What that was of the one who has refused this one last: whoever has let go since is not waited for."""
        self.waits_for: Holder | None = None
        self.waiting: list[Callable[[], None]] = []
        """Called when it has let go."""

    def note(self, plan: Plan) -> None:
        """Its transaction executes this."""
        if len(self.plans) < PLANS_MAX:
            self.plans += (plan,)

    def lapse(self) -> None:
        """What it has by now keeps nobody at another node waiting any more."""
        self.has_lapsed = True
        for layer in filter(None, self.layers):
            layer[LAPSED] = {oid for oid, _ in layer}

    def lapsed(self) -> set[int]:
        """The tables of such rows, and the keys of such values; negative: tables that it had as a whole."""
        return {oid for layer in self.layers for oid in layer.get(LAPSED, ())}

    def save(self) -> int:
        """What `RowLocks.release` is to keep, to come back to this moment."""
        if self.layers[-1] or self.session is not None:
            self._add_layer()
        return len(self.layers) - 1

    def _add_layer(self) -> None:
        self.layers.append({})
        self.marks.append(len(self.noted))

    def forget(self, kept: int) -> None:
        """Nobody will come back to a moment behind this one."""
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
        """Have the layers of the transaction that it stands for: that has forgotten some, and has this one."""
        if merged < len(self.layers):
            self.forget(merged)
        while len(self.layers) <= layer:
            self._add_layer()

    def has(self, table: int, numbers: AbstractSet[int], strength: int) -> bool:
        """Whether it has locked all these rows in one way, which is at least as strong."""
        return any(
            whose == table and held >= strength and numbers <= own
            for layer in self.layers
            for (whose, held), own in layer.items()
        )

    def is_waited_for(self, other: Holder) -> bool:
        """Whether the other one waits for this one, or for somebody who does."""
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
        """All that have to let go before it goes on. Of those who share a row only one counts, as in PostgreSQL."""
        first, others = self.waits_for, self.in_the_way  # once: a statement's thread may ask
        if first is None:
            return set()
        if others is None or others[0] is not self.refused:
            return {first}
        return {first, *(each for each, times in others[1].items() if each.times_let_go == times)}


Scope = tuple[int, ...]
"""Numbers of a table, and of the keys of which a new row of it locks a value; and tables `as_parent`."""


def as_parent(table: int) -> int:
    """Stands for all references to a table's rows. While somebody has locked it, nobody makes one under a permit."""
    return -table


class Permit(Holder):
    """Stands for all inserts that another node makes into a table without asking (`locking.permits`)."""

    def __init__(self, scope: Scope, call_back: Callable[[], None]) -> None:
        super().__init__()
        self.scope = frozenset(scope)
        self._call_back: Callable[[], None] | None = call_back

    def call_back(self) -> None:
        """Have it end soon."""
        call, self._call_back = self._call_back, None
        if call is not None:
            call()


class Waiter:
    """Takes a lock for a holder at the moment at which it is let go, before all who came later.

    Args:
        attempt: Takes it, or tells whom to wait for.
        done: Called once, with whether to wait would be a deadlock.
    """

    def __init__(self, holder: Holder, attempt: Callable[[], Holder | None], done: Callable[[bool], None]) -> None:
        self._holder, self._attempt, self._done = holder, attempt, done
        self._has_left = False

    def look(self) -> None:
        """Try now, and again whenever he who is in the way has let go."""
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
        """It is not wanted any more."""
        other, self._holder.waits_for, self._has_left = self._holder.waits_for, None, True
        if other is not None and self.look in other.waiting:
            other.waiting.remove(self.look)
