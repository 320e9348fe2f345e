"""Cached insert locks (permits), which let a node run autocommit INSERTs without contacting the lock manager.

A permit is granted while no transaction holds a conflicting lock: on the table, on a value of one of its keys or of a
referenced key, or FOR UPDATE on a referenced row. A conflicting request waits until the node has finished its running
inserts and returned the permit. Those inserts wait for no lock, so a permit cannot be part of a deadlock.

Source: Franklin, Carey, Livny, "Transactional Client-Server Cache Consistency" (TODS 22, 1997): callback locking.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial

from query.execution.concurrency.holders import CachedInsertLock, Holder, Scope
from query.execution.concurrency.locks import RowLocks
from query.locking.messages import Permitted, WantsPermit

STREAM = 16
"""With so many inserts between two ticks a node asks, once: a permit costs the next who locks a round trip."""

PERMITS_MAX = 256
"""Of one node."""


class HeldInsertLocks:
    """A follower's permissions to insert into tables without lock requests, valid while connected to the leader."""

    def __init__(self, say: Callable[[WantsPermit], None]) -> None:
        self._say = say
        self._held: set[Scope] = set()
        self._returning: set[Scope] = set()
        self._under_way: dict[Holder, Scope] = {}
        self._inserts = Counter[Scope]()  # since the last tick

    def __bool__(self) -> bool:
        return bool(self._held or self._returning)

    def covers(self, scope: Scope) -> bool:
        return scope in self._held

    def use(self, holder: Holder, scope: Scope) -> bool:
        """Whether this transaction may insert without asking. Nothing may follow then but its commit."""
        self._inserts[scope] += 1
        if scope in self._held:
            self._under_way[holder] = scope
            return True
        if self._inserts[scope] == STREAM:
            self._say(WantsPermit(scope, True))
        return False

    def release(self, holder: Holder) -> None:
        """Its transaction has ended."""
        if (scope := self._under_way.pop(holder, ())) in self._returning:
            self._give_back(scope)

    def take(self, said: Permitted) -> None:
        """One is given, or called back; that may cross its return."""
        if said.holds:
            self._held.add(said.scope)
        elif said.scope in self._held:
            self._give_back(said.scope)

    def lapse(self) -> None:
        """The tunnel is gone: no other keeper knows of the inserts that are under way."""
        for holder in self._under_way:
            holder.has_lapsed = True

    def tick(self) -> None:
        """Some seconds have passed: those that were hardly used go back."""
        for scope in [each for each in self._held if self._inserts[each] < STREAM]:
            self._give_back(scope)
        self._inserts.clear()

    def _give_back(self, scope: Scope) -> None:
        self._held.discard(scope)
        if scope in self._under_way.values():
            self._returning.add(scope)
        else:
            self._returning.discard(scope)
            self._say(WantsPermit(scope, False))


class GrantedInsertLocks:
    """The leader's record of the permissions that it has given one node to insert into tables without lock requests."""

    def __init__(self, locks: RowLocks, say: Callable[[Permitted], None]) -> None:
        self._locks, self._say = locks, say
        self._given: dict[Scope, CachedInsertLock] = {}

    def __bool__(self) -> bool:
        return bool(self._given)

    def take(self, said: WantsPermit) -> None:
        """One is asked for, or comes back. A refusal is not told: nobody waits for it."""
        scope = said.scope
        if not said.wants:
            self._end(scope)
        elif scope not in self._given and len(self._given) < PERMITS_MAX and self._locks.may_permit(scope):
            permit = self._given[scope] = CachedInsertLock(scope, partial(self._say, Permitted(scope, False)))
            self._locks.permits.append(permit)
            self._say(Permitted(scope, True))

    def end(self) -> None:
        """The tunnel is gone."""
        for scope in list(self._given):
            self._end(scope)

    def _end(self, scope: Scope) -> None:
        if (permit := self._given.pop(scope, None)) is not None:
            self._locks.end_permit(permit)
