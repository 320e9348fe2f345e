"""Collects the rows of `pg_locks` on the leader."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import count
from weakref import WeakKeyDictionary

from query.execution.concurrency.holders import CachedInsertLock, Holder
from query.execution.concurrency.locks import RowLocks
from query.locking.advisory.leases import Client
from query.locking.advisory.manager import Manager, Request
from query.locking.advisory.messages import Listed

OTHER_NODES = 2**30
"""Each node numbers its own sessions from 1. Those of other nodes are shown with pids from here on."""


class Listing:
    """Builds the rows of `pg_locks`, giving each session of another node a stable synthetic pid."""

    def __init__(self, locks: RowLocks) -> None:
        self._locks = locks
        self._pids: WeakKeyDictionary[Holder, int] = WeakKeyDictionary()
        self._numbers = count()

    def rows(self, manager: Manager, asker: Client, remote: Iterable[Holder]) -> Iterator[Listed]:
        """List all locks for one node. `remote` has the transactions of all other nodes than the leader."""
        sessions = {owner.waits_for: owner for owner in manager.owners.values()}
        for owner in manager.owners.values():
            pid = owner.number if owner.client is asker else self._pid(owner)
            yield from (Listed(pid, 0, True, lock) for lock in owner.locks)
            if owner.request is not None:
                yield Listed(pid, 0, False, owner.request.lock)
        names = {holder: name for name, holder in asker.holders.items()}
        for holder in self._locks.all_holders().union(remote, names):
            if isinstance(holder, CachedInsertLock):
                continue
            name = names.get(holder, 0)
            pid = 0 if name else self._pid(sessions.get(holder, holder))
            yield from (Listed(pid, name, True, None, *each) for each in self._locks.tables.held_by(holder))
            if holder.waits_for is not None and not isinstance(holder.waits_for, Request):
                table, mode = holder.refused or (None, "")
                yield Listed(pid, name, False, None, *((table, str(mode)) if isinstance(table, int) else (0, "")))

    def _pid(self, holder: Holder) -> int:
        if holder not in self._pids:
            self._pids[holder] = OTHER_NODES + next(self._numbers) % OTHER_NODES
        return self._pids[holder]
