"""Table-level locks: those of LOCK TABLE, and the implicit lock of a write.

Source: PostgreSQL 15, section 13.3.1, "Table-Level Locks".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from query.execution.concurrency.holders import Holder

MODES = (
    "access share", "row share", "row exclusive", "share update exclusive", "share", "share row exclusive",
    "exclusive", "access exclusive",
)  # fmt: skip

WRITING = "row exclusive"
"""The mode that writes take implicitly. They skip it while no transaction has locked a table explicitly."""

PARSING, RETYPING = "access share", "access exclusive"
"""The modes for describing a table's column types to a client, and for changing those types."""

AGAINST_WRITING = frozenset(MODES[4:])

EXCLUDED = {
    "access share": frozenset(MODES[7:]),
    "row share": frozenset(MODES[6:]),
    "row exclusive": AGAINST_WRITING,
    "share update exclusive": frozenset(MODES[3:]),
    "share": frozenset(MODES[2:]) - {"share"},
    "share row exclusive": frozenset(MODES[2:]),
    "exclusive": frozenset(MODES[1:]),
    "access exclusive": frozenset(MODES),
}
"""The modes that conflict with each lock mode (table 13.2 of PostgreSQL's manual)."""


def has_rows_of(holder: Holder, table: int) -> bool:
    """Return whether the holder has row locks stronger than KEY SHARE in the table, which can block a table lock."""
    return any(whose == table and strength > 0 for layer in holder.layers for whose, strength in list(layer))


def _mark(table: int, mode: str) -> tuple[int, int]:
    """Return the dictionary key under which a savepoint records a table lock, so that ROLLBACK TO releases it."""
    return -table, MODES.index(mode)


class TableLocks:
    """The table-level locks of one process."""

    def __init__(self) -> None:
        self._modes: dict[Holder, dict[int, set[str]]] = {}
        self.lockers: set[Holder] = set()
        self._closing: dict[Holder, int] = {}  # the table whose writers each holder is waiting for
        self.are_elsewhere = False
        """Whether the lock manager is on another node."""

    def __bool__(self) -> bool:
        """Return whether any transaction may hold or await an explicit table lock."""
        return bool(self.lockers or self._closing or self.are_elsewhere)

    def has(self, holder: Holder, table: int, mode: str) -> bool:
        """Return whether the holder has locked the table in exactly this mode."""
        return mode in self._modes.get(holder, {}).get(table, ())

    def holders(self) -> list[Holder]:
        """Return the transactions that have locked a table."""
        return list(self._modes)

    def held_by(self, holder: Holder) -> set[tuple[int, str]]:
        """Return a transaction's table locks as (table oid, mode) pairs, including those that its row locks imply."""
        held = {(table, mode) for table, modes in list(self._modes.get(holder, {}).items()) for mode in list(modes)}
        written = {table for layer in holder.layers for table, strength in list(layer) if table > 0 and strength > 0}
        return held | {(table, WRITING) for table in written}

    def is_open(self, table: int) -> bool:
        """Return whether a new writer could lock the table without waiting."""
        modes = (self._modes[each].get(table, ()) for each in self.lockers)
        return table not in self._closing.values() and all(map(AGAINST_WRITING.isdisjoint, modes))

    def intend(self, holder: Holder, keys: Iterable[int]) -> None:
        """Declare that a transaction will lock values of these unique keys (an intention lock).

        This stops nodes from getting new permissions to insert without locking. Otherwise a long statement might have
        to wait for such a permission to be revoked each time it restarts.
        """
        for key in keys:
            self.give(holder, key, WRITING)

    def are_intended(self, keys: Iterable[int]) -> bool:
        """Return whether an open transaction has declared that it will lock values of one of these keys."""
        return any(key in modes for key in keys for modes in list(self._modes.values()))

    @contextmanager
    def closing(self, holder: Holder, table: int, writers: Iterable[Holder]) -> Iterator[None]:
        """Make new writers queue behind a transaction that waits for a table lock, so that it cannot starve.

        `writers`, the transactions that have already written to the table, may continue.
        """
        for writer in writers:
            self._modes.setdefault(writer, {}).setdefault(table, set()).add(WRITING)
        self._closing[holder] = table
        try:
            yield
        finally:
            del self._closing[holder]

    def take(self, holder: Holder, table: int, mode: str) -> Holder | None:
        """Lock a table, or return the holder that blocks the request."""
        if mode in (WRITING, PARSING) and table not in self._modes.get(holder, ()) and not has_rows_of(holder, table):
            for other, closed in self._closing.items():
                if closed == table and other is not holder and (mode == WRITING or other.refused == (table, RETYPING)):
                    return other
        who = next(self.against(holder, table, mode), None)
        if who is None:
            self.give(holder, table, mode)
        return who

    def against(self, holder: Holder, table: int, mode: str) -> Iterator[Holder]:
        """Yield the other holders whose locks on the table conflict with this mode."""
        for other, tables in list(self._modes.items()):  # a copy: the event loop may add one while a thread is here
            if other is not holder and not EXCLUDED[mode].isdisjoint(tables.get(table, ())):
                yield other

    def conflicts(self, other: Holder, table: int, mode: str) -> bool:
        """Return whether a holder's locks on the table conflict with this mode."""
        return not EXCLUDED[mode].isdisjoint(self._modes.get(other, {}).get(table, ()))

    def give(self, holder: Holder, table: int, mode: str) -> None:
        """Record a table lock without checking for conflicts."""
        self._modes.setdefault(holder, {}).setdefault(table, set()).add(mode)
        if mode != WRITING:
            self.lockers.add(holder)
            holder.layers[-1][_mark(table, mode)] = set()

    def go_back(self, holder: Holder) -> None:
        """Release the table locks taken after the savepoint just rolled back to, except ROW EXCLUSIVE."""
        if holder in self.lockers:
            marks, tables = {mark for layer in holder.layers for mark in layer}, self._modes[holder]
            for table, modes in list(tables.items()):
                tables[table] = {mode for mode in modes if mode == WRITING or _mark(table, mode) in marks}
                if not tables[table]:
                    del tables[table]
            if all(modes <= {WRITING} for modes in tables.values()):
                self.lockers.discard(holder)

    def release(self, holder: Holder) -> None:
        """Release all table locks of a transaction that has ended."""
        if holder in self._modes:
            del self._modes[holder]
            self.lockers.discard(holder)
