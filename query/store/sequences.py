"""The stored positions of SQL sequences. A value that was used is never returned, even if its transaction aborts."""

from __future__ import annotations

from dataclasses import replace

import msgpack

from consensus.fsm.sqlite_state import SqliteState
from query.catalog.definitions import FIRST_OID, Sequence
from query.store.catalog import Catalog
from query.store.entries import Commit, Release, Reserve, ReservingCommit, SetSequence
from query.store.refusals import NotApplied, stale

LEVEL = 31
"""The feature level of `Release`, `ReservingCommit` and CACHE. Below it, `Reserve` alone keeps values in order."""

COUNT_MAX = 1_000_000
"""The most sequence values that one entry may reserve. Larger reservations would only waste values."""

OIDS = Sequence(0, 0, "objects", 0, type=0, start=FIRST_OID, increment=1, minimum=FIRST_OID, maximum=2**32 - 1)
"""The internal sequence that allocates catalog oids, which are 32 bits wide as in PostgreSQL."""

CREATE_SEQUENCES = (
    "CREATE TABLE sequences (oid INTEGER PRIMARY KEY, value INTEGER NOT NULL, is_called INTEGER NOT NULL) STRICT",
    f"INSERT INTO sequences VALUES (0, {FIRST_OID}, 0)",
)


class Sequences:
    """Updates the positions of SQL sequences, inside the caller's write transaction."""

    def __init__(self, state: SqliteState, catalog: Catalog) -> None:
        self._state = state
        self._catalog = catalog

    def change(self, old: Sequence | None, new: Sequence | None) -> None:
        """Initialise a created sequence or delete a dropped one. An altered sequence keeps its position."""
        if old is None and new is not None:
            self._put(new.oid, new.start, is_called=False)
        elif old is not None and new is None:
            self._state.run("DELETE FROM sequences WHERE oid = ?", (old.oid,))

    def reserve(self, wanted: Reserve) -> tuple[int, int]:
        """Reserve a sequence's next values, fewer at its limit. Return the first and last. A refusal writes nothing."""
        sequence = self._find(wanted.sequence, wanted.definition)
        if not 0 < wanted.count <= COUNT_MAX:
            raise NotApplied("22023", f"{wanted.count} values of a sequence cannot be taken at once")
        row = self._state.row("SELECT value, is_called FROM sequences WHERE oid = ?", (sequence.oid,))
        assert row is not None and isinstance(row[0], int), "each sequence stands somewhere"
        first = row[0] + sequence.increment if row[1] else row[0]
        if not sequence.minimum <= first <= sequence.maximum:
            first = _begin_again(sequence)
        end = sequence.maximum if sequence.increment > 0 else sequence.minimum
        count = min(wanted.count, (end - first) // sequence.increment + 1)
        last = first + (count - 1) * sequence.increment
        self._put(sequence.oid, last, is_called=True)
        return first, last

    def corrected(self, entry: ReservingCommit, commit: Commit, first: int, last: int) -> Commit | None:
        """Return a carried commit with the values that were reserved for it, or None if it cannot have them.

        Raises:
            ValueError, TypeError or IndexError: The entry is malformed.
        """
        if first == entry.first:
            return commit
        count = (last - first) // self._find(entry.sequence).increment + 1
        if not entry.column or len(commit.tables) != 1 or count < entry.count:
            return None
        if max(abs(first), abs(last)) > entry.highest:
            return None
        (changes,) = commit.tables
        rows, place = list(map(list, msgpack.unpackb(changes.inserted))), changes.columns.index(entry.column)
        for row in rows:
            row[place] += first - entry.first
        return replace(commit, tables=(replace(changes, inserted=msgpack.packb(rows)),))

    def release(self, unused: Release) -> None:
        """Move a sequence back before its last reserved values, unless later ones have been reserved."""
        found = self._catalog.find(unused.sequence)
        if found is None or found[0] != unused.definition or not isinstance(sequence := found[1], Sequence):
            return
        at_last = "SELECT 1 FROM sequences WHERE oid = ? AND value = ? AND is_called"
        if self._state.row(at_last, (sequence.oid, unused.last)) is None:
            return
        if sequence.minimum <= (before := unused.first - sequence.increment) <= sequence.maximum:
            self._put(sequence.oid, before, is_called=True)
        else:
            self._put(sequence.oid, unused.first, is_called=False)

    def set(self, wanted: SetSequence) -> None:
        """Set a sequence's position, as `setval` does."""
        sequence = self._find(wanted.sequence)
        if not sequence.minimum <= wanted.value <= sequence.maximum:
            bounds = f"({sequence.minimum}..{sequence.maximum})"
            what = f'setval: value {wanted.value} is out of bounds for sequence "{sequence.name}" {bounds}'
            raise NotApplied("22003", what)
        self._put(sequence.oid, wanted.value, is_called=wanted.is_called)

    def _find(self, oid: int, definition: int = 0) -> Sequence:
        if oid == OIDS.oid:
            return OIDS
        found = self._catalog.find(oid)
        if found is None or not isinstance(found[1], Sequence):
            raise stale(f"There is no sequence {oid} any more.")
        if definition not in (0, found[0]):
            raise stale("The definition of a sequence has changed.")
        return found[1]

    def _put(self, oid: int, value: int, *, is_called: bool) -> None:
        self._state.run("INSERT OR REPLACE INTO sequences VALUES (?, ?, ?)", (oid, value, is_called))


def _begin_again(sequence: Sequence) -> int:
    is_rising = sequence.increment > 0
    if sequence.cycles:
        return sequence.minimum if is_rising else sequence.maximum
    which, bound = ("maximum", sequence.maximum) if is_rising else ("minimum", sequence.minimum)
    raise NotApplied("2200H", f'nextval: reached {which} value of sequence "{sequence.name}" ({bound})')
