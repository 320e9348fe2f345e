"""Detect rows that changed between a statement's reading and locking them.

Under READ COMMITTED the statement then restarts, where PostgreSQL would recheck the row. Otherwise its commit would be
rejected.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import apsw

from query.catalog.definitions import ShardedTable
from query.emit.changes import EmittedChange
from query.errors import SqlError
from query.execution.concurrency.locked_rows import LOOKED_UP_MAX
from query.execution.concurrency.locks import Rows
from query.execution.resources import SessionResources
from query.execution.writing.executor import Changed
from query.shards.writing.rechecks import stamp_query

RACES_MAX = 3
"""Restarts of a statement whose rows other nodes keep changing. After that its commit is rejected."""

DUPLICATES_MAX = 20
"""Restarts of an upsert whose keys are inserted concurrently. After that it gets 23505, or its commit is rejected."""


class RaceDetector:
    """Decides whether one statement must restart because of concurrent writes.

    Args:
        tools: The session's resources.
        tables: The tables that the statement changes.
    """

    layer_of_keys: int | None = None
    """The lock layer with the key values that an upsert locked locally after it was computed in a thread."""

    _keys_lost = 0

    def __init__(self, tools: SessionResources, tables: Iterable[int]) -> None:
        self._tools = tools
        self._tables = tuple(tables)
        self._entries: list[int] = []
        self._lost = 0
        self._duplicates: tuple[object, ...] = ()  # a duplicate seen again in an unchanged row is not a race
        self._outdated: set[tuple[int, int, int]] = set()
        self._has_looked_twice = False
        self.has_asked = False
        """Whether the statement got locks from another node, which let other transactions run meanwhile."""
        self.asked_for: tuple[object, ...] = ()
        """A summary of the statement's last request to the remote lock manager, once it has requested key values."""

    def begin(self) -> None:
        """Record the Raft index of each target table's last change, to detect writes made while the statement runs."""
        self._entries, self.layer_of_keys = self._last_entries(), None

    async def is_lost(self, changes: Sequence[Changed]) -> bool:
        """Return whether the statement must restart because a row changed before the statement locked it.

        That can happen while it runs in a thread or waits for the lock manager.

        Raises:
            SqlError: 40001 if the stale row is the transaction's own copy, which a restart would find again; 57014 on a
                cancel or timeout.
        """
        if not (self._tools.runner.was_aside or self.has_asked):
            return False
        if sum(len(change.numbers) for change in changes) > LOOKED_UP_MAX:
            return await self.is_lost_to_any(changes)
        for each in (each for change in changes for each in change.rows if each[1] > 0):
            if self._tools.short_reads.stamp(*each) != each[2]:
                if each in self._outdated:
                    raise SqlError("40001", "could not serialize access due to concurrent update")
                self._outdated.add(each)
                return True
        return False

    async def is_lost_to_any(self, changes: Sequence[Changed]) -> bool:
        """Return whether any process has changed the rows since they were read. Uses a thread, so rows may be many.

        Raises:
            SqlError: 57014 on a cancel or timeout.
        """
        has_cascaded = any(change.table.oid not in self._tables for change in changes)
        if self._lost == RACES_MAX or (not has_cascaded and self._entries == self._last_entries()):
            return False
        if await self._tools.runner.run(lambda: all(map(self._is_as_found, changes)), is_long=True):
            return False
        self._lost += 1
        return True

    async def has_lost_keys(self, check: Callable[[], None]) -> bool:
        """Return whether another transaction committed one of an upsert's unique key values before it was locked.

        `check` repeats the uniqueness check, and raises on a duplicate.

        Raises:
            SqlError: 57014 on a cancel or timeout.
        """
        if self._keys_lost == DUPLICATES_MAX or self._entries == self._last_entries():
            return False
        try:
            await self._tools.runner.run(check, is_long=True)
        except SqlError as error:  # a duplicate, or a dropped table, which the restart will report
            if error.sqlstate == "57014":
                raise
            self._keys_lost += 1
            return True
        return False

    def may_have_lost_keys(self) -> bool:
        """Return whether another transaction may have committed a unique key value before this statement locked it.

        True at most once, because random keys differ on every restart.
        """
        if self._has_looked_twice or self._entries == self._last_entries():
            return False
        self._has_looked_twice = True
        return True

    def may_have_missed_conflict(self, changes: Sequence[EmittedChange], error: SqlError, in_the_way: Rows) -> bool:
        """Return whether a unique violation may come from a row committed just after ON CONFLICT looked for it."""
        if error.sqlstate != "23505" or all(each.conflict is None for each in changes):
            return False
        stamps = [self._tools.short_reads.stamp(oid, min(rows)) for oid, rows in in_the_way.items() if len(rows) == 1]
        met = error.detail, stamps
        is_new = (None in stamps or met not in self._duplicates) and len(self._duplicates) < DUPLICATES_MAX
        self._duplicates += (met,)
        return is_new and self._entries != self._last_entries()

    def _last_entries(self) -> list[int]:
        return [self._tools.connection.changed_by(table) for table in self._tables]

    def _is_as_found(self, change: Changed) -> bool:
        stamps = [(row.number, row.stamp) for row in change.outcome.rows if row.number > 0]
        text = f"SELECT 1 FROM store.t{change.table.oid} WHERE _id = ? AND _stamp = ?"
        if isinstance(change.table, ShardedTable):
            text = f"SELECT 1 WHERE ({stamp_query(self._tools.short_reads.known_catalog, change.table.oid)}) = ?2"
        try:
            return not stamps or sum(1 for _ in self._tools.connection.sqlite.executemany(text, stamps)) == len(stamps)
        except apsw.SQLError:  # the table was dropped, which the restart will report
            return False
