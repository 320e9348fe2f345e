"""Finds duplicate keys before a unique index's Raft entry arrives, because applying that entry blocks all writes.

A non-unique index on the same key is built first. When it is complete, a thread scans a snapshot of it, and from that
moment SQLite's update hook records every written row. Two duplicate rows are thus either both in the snapshot, or one
is recorded. A recorded row without a duplicate is forgotten, because a later duplicate will itself be recorded.

This is only a local, in-memory optimisation: a node without this state scans the whole index and gets the same result.
Rollbacks are harmless, because rows are forgotten only between write transactions, and recorded rows are rechecked.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

import apsw

from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_copies import StateView
from query.catalog.definitions import Index, Table
from query.store.catalog import Catalog
from query.store.unique_keys import UniqueKey, check_distinct, first_duplicate, not_unique, of_index

BUILDING = "building"
"""The name suffix, before an optional number, of a temporary index that is built in preparation for a unique one."""

NOTED_MAX = 20_000
"""If more written rows than this await a duplicate check, the whole index is scanned again instead."""

ROWS_AT_ONCE = 250


class _Watch:
    """The duplicate-tracking state of one index that is about to become unique."""

    def __init__(self, index: Index, key: UniqueKey) -> None:
        self.index = index
        self.key = key
        self.stored_table = f"t{index.table}"
        self.found: list[int] | None = None  # a row with the lowest duplicate key, if any; None until scanned
        self.noted: set[int] = set()
        self.equal: set[int] = set()  # written rows that had a duplicate when they were checked
        parts = ", ".join(part.compared for part in key.parts)
        rows = f"FROM {self.stored_table} WHERE {key.where}"
        self.alike = f"SELECT _id {rows} AND ({parts}) = (SELECT {parts} {rows} AND _id = ?) ORDER BY _id LIMIT 2"
        self.is_found_written = False


class Duplicates:
    """Tracks duplicate keys in prebuilt indexes, so that making one unique needs no blocking full scan."""

    def __init__(self, state: SqliteState, catalog: Catalog) -> None:
        self._state = state
        self._catalog = catalog
        self._watches: dict[str, _Watch] = {}  # by SQLite index name
        state.on_close(self._watches.clear)  # the hook ends with its connection

    @property
    def is_watching(self) -> bool:
        """Whether any index that is about to become unique is being tracked for duplicate keys."""
        return bool(self._watches)

    def watch(self, table: int, name: str) -> None:
        """Start tracking duplicates in a just-completed index, if it was built in preparation for a unique one."""
        for index in self._catalog.indexes(table):
            is_on_columns = all(part.column for part in index.parts)  # otherwise a user's index with such a name
            if name == f"i{index.oid}" and is_on_columns and re.search(rf"_{BUILDING}\d*$", index.name):
                self._watches[name] = _Watch(index, of_index(self._catalog.table(table), index))
                self._hook()

    def forget(self, table: int | None = None) -> None:
        """Stop tracking duplicate keys for this table's pending unique indexes, or for all tables' if it is None."""
        self._end(lambda watch: table in (None, watch.index.table))

    def _end(self, is_over: Callable[[_Watch], bool]) -> None:
        for name in [name for name, watch in self._watches.items() if is_over(watch)]:
            del self._watches[name]
            self._hook()

    def _hook(self) -> None:
        self._state.connection.set_update_hook(self._note if self._watches else None)

    @contextmanager
    def unwatched(self) -> Iterator[None]:
        """Suspend duplicate-key tracking during a `with` block whose writes change no values, as in a backfill."""
        self._state.connection.set_update_hook(None)
        try:
            yield
        finally:
            self._hook()

    def _note(self, operation: int, database: str, table: str, row: int) -> None:
        for name, watch in self._watches.items():
            if table == watch.stored_table and operation != apsw.SQLITE_DELETE:
                watch.noted.add(row)
                if len(watch.noted) > NOTED_MAX:  # start over; a running scan reports to the discarded _Watch
                    self._watches[name] = _Watch(watch.index, watch.key)

    def search(self) -> Callable[[], None] | None:
        """Return a job that scans the next unscanned index for duplicates in a thread, or None if there is none.

        Call this between write transactions, and run one job at a time.
        """
        self._end(self._is_useless)
        for watch in self._watches.values():
            if watch.found is None:
                watch.noted.clear()
                return partial(_search, self._state.view(), watch)
        return None

    def _is_useless(self, watch: _Watch) -> bool:
        found = self._catalog.find(watch.index.oid)
        return found is None or found[1] != watch.index or len(watch.equal) > NOTED_MAX

    def look_at_some(self) -> bool:
        """Check some recently written rows for duplicates, between write transactions. Return whether more remain."""
        assert not self._state.in_transaction, "a rollback could make a row equal to another again"
        self._end(self._is_useless)
        searched = [watch for watch in self._watches.values() if watch.found is not None]
        for watch in searched:
            for _ in range(min(ROWS_AT_ONCE, len(watch.noted))):
                row = watch.noted.pop()
                watch.is_found_written |= watch.found == [row]
                if self._first_alike(watch, row) is not None:
                    watch.equal.add(row)
        return any(watch.noted for watch in searched)

    def _first_alike(self, watch: _Watch, row: int) -> int | None:
        """Return the lowest id among the rows that share this row's key, or None if the key is unique."""
        alike = [number for (number,) in self._state.rows(watch.alike, (row,)) if isinstance(number, int)]
        return alike[0] if len(alike) > 1 else None

    def _is_known(self, watch: _Watch) -> bool:
        """Return whether the background scan of an index for duplicate keys has finished and its result still holds.

        The scan stops at the lowest duplicate key. If that duplicate is gone, the next one could be anywhere.
        """
        if watch.found is None or watch.is_found_written:
            return False
        return all(row not in watch.noted and self._first_alike(watch, row) is not None for row in watch.found)

    def check(self, name: str, table: Table, key: UniqueKey) -> Iterator[None]:
        """Verify that the key is unique, yielding between steps. `name` is a complete SQLite index on that key.

        Raises:
            NotApplied: Two rows have the same key.
        """
        watch = self._watches.get(name)
        if watch is None or (watch.key.parts, watch.key.where) != (key.parts, key.where) or not self._is_known(watch):
            yield from check_distinct(self._state, table, key)
            return
        values = ", ".join(part.value for part in key.parts)
        parts = ", ".join(part.compared for part in key.parts)
        rows = [*(watch.found or ()), *(watch.noted | watch.equal)]
        lowest = None
        for start in range(0, len(rows), ROWS_AT_ONCE):
            firsts = [self._first_alike(watch, row) for row in rows[start : start + ROWS_AT_ONCE]]
            listed = ", ".join(str(row) for row in (*firsts, lowest[0] if lowest else None) if row is not None)
            text = f"SELECT _id, {values} FROM t{table.oid} NOT INDEXED WHERE _id IN ({listed}) ORDER BY {parts}"
            lowest = self._state.row(text)
            yield
        if lowest is not None:
            raise not_unique(key, lowest[1:])


def _search(view: StateView, watch: _Watch) -> None:
    with view:
        watch.found = [row[0] for row in view.rows(first_duplicate(watch.index.table, watch.key))]
