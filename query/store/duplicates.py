"""Equal rows are looked for before the entry of a unique index comes, for all writes wait while that is applied.

When an index that was made ahead is whole, a thread searches it as it is at that moment, and from the same moment on
SQLite's update hook notes each row that is written. Two equal rows were then either both there for the search, or one
of them is noted. A noted row that equals no other is let go: a later one that equals it will be noted itself.

All that is in one node's memory, and saves time alone: a node that knows nothing reads the whole index, and says the
same. A rollback does no harm, for rows are let go only between batches, and what is noted is looked at again.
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
"""The name of an index that is made ahead of a unique one ends so, but for a number."""

NOTED_MAX = 20_000
"""When more rows wait to be looked at, the index is searched anew instead."""

ROWS_AT_ONCE = 250


class _Watch:
    """What is known of one index."""

    def __init__(self, index: Index, key: UniqueKey) -> None:
        self.index = index
        self.key = key
        self.stored_table = f"t{index.table}"
        self.found: list[int] | None = None  # by the search: a row of the lowest duplicate, if any; None: not done yet
        self.noted: set[int] = set()
        self.equal: set[int] = set()  # were noted, and equal to another when they were looked at
        parts = ", ".join(part.compared for part in key.parts)
        rows = f"FROM {self.stored_table} WHERE {key.where}"
        self.alike = f"SELECT _id {rows} AND ({parts}) = (SELECT {parts} {rows} AND _id = ?) ORDER BY _id LIMIT 2"
        self.is_found_written = False


class Duplicates:
    """Of the indexes of a state that are to become unique ones."""

    def __init__(self, state: SqliteState, catalog: Catalog) -> None:
        self._state = state
        self._catalog = catalog
        self._watches: dict[str, _Watch] = {}  # by the stored index
        state.on_rest(self._watches.clear)  # the hook ends with its connection

    @property
    def is_watching(self) -> bool:
        """Whether there are any."""
        return bool(self._watches)

    def watch(self, table: int, name: str) -> None:
        """This stored index has become whole: watch it, if it was made ahead."""
        for index in self._catalog.indexes(table):
            is_on_columns = all(part.column for part in index.parts)  # else it is a client's own, with such a name
            if name == f"i{index.oid}" and is_on_columns and re.search(rf"_{BUILDING}\d*$", index.name):
                self._watches[name] = _Watch(index, of_index(self._catalog.table(table), index))
                self._hook()

    def forget(self, table: int | None = None) -> None:
        """Watch this table no more; None: nor any other."""
        self._end(lambda watch: table in (None, watch.index.table))

    def _end(self, is_over: Callable[[_Watch], bool]) -> None:
        for name in [name for name, watch in self._watches.items() if is_over(watch)]:
            del self._watches[name]
            self._hook()

    def _hook(self) -> None:
        self._state.connection.set_update_hook(self._note if self._watches else None)

    @contextmanager
    def unwatched(self) -> Iterator[None]:
        """For writes that change no value."""
        self._state.connection.set_update_hook(None)
        try:
            yield
        finally:
            self._hook()

    def _note(self, operation: int, database: str, table: str, row: int) -> None:
        for name, watch in self._watches.items():
            if table == watch.stored_table and operation != apsw.SQLITE_DELETE:
                watch.noted.add(row)
                if len(watch.noted) > NOTED_MAX:  # a search that is under way tells the old one
                    self._watches[name] = _Watch(watch.index, watch.key)

    def search(self) -> Callable[[], None] | None:
        """What searches, in a thread, the next index that needs it; None: none does. Between batches, one at a time."""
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
        """Of the noted rows, between batches. True: there are more."""
        assert not self._state.is_changing, "a rollback could make a row equal to another again"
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
        """The first of the rows that have this one's key; None: there are no two."""
        alike = [number for (number,) in self._state.rows(watch.alike, (row,)) if isinstance(number, int)]
        return alike[0] if len(alike) > 1 else None

    def _is_known(self, watch: _Watch) -> bool:
        """The search stops at the lowest duplicate: if that is one no more, the next one may be anywhere."""
        if watch.found is None or watch.is_found_written:
            return False
        return all(row not in watch.noted and self._first_alike(watch, row) is not None for row in watch.found)

    def check(self, name: str, table: Table, key: UniqueKey) -> Iterator[None]:
        """See that no rows are equal, some at a time; `name` is that of a whole index on what the key asks for.

        Raises:
            NotApplied: Some are.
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
