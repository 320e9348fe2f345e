"""LOCK TABLE, and the lock that a change of rows takes of their table.

Source: PostgreSQL 15, section 13.3.1, "Table-Level Locks".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from query.execution.holders import Holder

MODES = (
    "access share", "row share", "row exclusive", "share update exclusive", "share", "share row exclusive",
    "exclusive", "access exclusive",
)  # fmt: skip

WRITING = "row exclusive"
"""What changes rows takes this by itself, where it matters: as long as somebody has locked a table."""

PARSING, RETYPING = "access share", "access exclusive"
"""Who is about to be told the types of its columns, and who changes them."""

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
"""Of each mode those that nobody else may have meanwhile (table 13.2)."""


def has_rows_of(holder: Holder, table: int) -> bool:
    """Whether it has locked some, and not only refers to them: then whoever wants the whole table waits for it."""
    return any(whose == table and strength > 0 for layer in holder.layers for whose, strength in list(layer))


def _mark(table: int, mode: str) -> tuple[int, int]:
    """Stands for a table's lock among a holder's rows, and so goes with the same savepoint as they do."""
    return -table, MODES.index(mode)


class TableLocks:
    """Those of one process."""

    def __init__(self) -> None:
        self._modes: dict[Holder, dict[int, set[str]]] = {}
        self.lockers: set[Holder] = set()
        self._closing: dict[Holder, int] = {}  # who waits for the writers of which table
        self.are_elsewhere = False
        """They are kept by another node."""

    def __bool__(self) -> bool:
        """Whether somebody has said LOCK, or may have."""
        return bool(self.lockers or self._closing or self.are_elsewhere)

    def has(self, holder: Holder, table: int, mode: str) -> bool:
        """Whether it has locked the table so."""
        return mode in self._modes.get(holder, {}).get(table, ())

    def holders(self) -> list[Holder]:
        """Return the transactions that have locked a table."""
        return list(self._modes)

    def held_by(self, holder: Holder) -> set[tuple[int, str]]:
        """Return a transaction's tables and modes, including those that its row locks imply."""
        held = {(table, mode) for table, modes in list(self._modes.get(holder, {}).items()) for mode in list(modes)}
        written = {table for layer in holder.layers for table, strength in list(layer) if table > 0 and strength > 0}
        return held | {(table, WRITING) for table in written}

    def is_open(self, table: int) -> bool:
        """Whether anybody may begin to change it."""
        modes = (self._modes[each].get(table, ()) for each in self.lockers)
        return table not in self._closing.values() and all(map(AGAINST_WRITING.isdisjoint, modes))

    def intend(self, holder: Holder, keys: Iterable[int]) -> None:
        """It is about to lock values of these: else a long statement that begins anew might meet a permit each time."""
        for key in keys:
            self.give(holder, key, WRITING)

    def are_intended(self, keys: Iterable[int]) -> bool:
        """Whether a transaction that has not ended has said so of one of them."""
        return any(key in modes for key in keys for modes in list(self._modes.values()))

    @contextmanager
    def closing(self, holder: Holder, table: int, writers: Iterable[Holder]) -> Iterator[None]:
        """Within, all but these wait for the holder before they change the table: else its turn might never come."""
        for writer in writers:
            self._modes.setdefault(writer, {}).setdefault(table, set()).add(WRITING)
        self._closing[holder] = table
        try:
            yield
        finally:
            del self._closing[holder]

    def take(self, holder: Holder, table: int, mode: str) -> Holder | None:
        """Lock a table, or tell who has it in a mode that excludes this one."""
        if mode in (WRITING, PARSING) and table not in self._modes.get(holder, ()) and not has_rows_of(holder, table):
            for other, closed in self._closing.items():
                if closed == table and other is not holder and (mode == WRITING or other.refused == (table, RETYPING)):
                    return other
        who = next(self.against(holder, table, mode), None)
        if who is None:
            self.give(holder, table, mode)
        return who

    def against(self, holder: Holder, table: int, mode: str) -> Iterator[Holder]:
        """All others who have the table in a mode that excludes this one."""
        for other, tables in list(self._modes.items()):  # a statement's thread may ask while the loop adds one
            if other is not holder and not EXCLUDED[mode].isdisjoint(tables.get(table, ())):
                yield other

    def give(self, holder: Holder, table: int, mode: str) -> None:
        """It has the table, whoever else has."""
        self._modes.setdefault(holder, {}).setdefault(table, set()).add(mode)
        if mode != WRITING:
            self.lockers.add(holder)
            holder.layers[-1][_mark(table, mode)] = set()

    def go_back(self, holder: Holder) -> None:
        """It has let go of the rows behind a savepoint; a writer it stays."""
        if holder in self.lockers:
            marks, tables = {mark for layer in holder.layers for mark in layer}, self._modes[holder]
            for table, modes in list(tables.items()):
                tables[table] = {mode for mode in modes if mode == WRITING or _mark(table, mode) in marks}
                if not tables[table]:
                    del tables[table]
            if all(modes <= {WRITING} for modes in tables.values()):
                self.lockers.discard(holder)

    def release(self, holder: Holder) -> None:
        """Its transaction has ended."""
        if holder in self._modes:
            del self._modes[holder]
            self.lockers.discard(holder)
