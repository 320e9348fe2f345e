"""Predict the values that a sequence's next reservation will get. A wrong prediction only restarts its statement."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from collections.abc import Sequence as Several
from itertools import product
from typing import cast

from mesh.dataclass import dataclass
from query.bound import serial_columns
from query.bound.volatile import VOLATILE
from query.catalog.definitions import Sequence
from query.emit.functions import sql_name
from query.prepared import Row

NEXTVAL = frozenset(map(sql_name, serial_columns.NEXTVAL))

WITH_EFFECTS = frozenset(map(sql_name, VOLATILE - {"gen_random_uuid", "clock_timestamp"}))
"""The SQLite functions whose calls a later statement or another session can notice."""

_UNREPEATABLE = WITH_EFFECTS - NEXTVAL - {sql_name("drandom")}

STREAK = 8
"""After this many reservations in a row, a process expects to make the next one too, and reads no stored position."""

RECOVERY = 8
"""After a wrong prediction, this many reservations must pass before the process trusts its predictions again."""


def may_predict(functions: Collection[str]) -> bool:
    """Return whether a statement calls `nextval`, and a run with wrong values would leave no trace."""
    if NEXTVAL.isdisjoint(functions):
        return False
    return _UNREPEATABLE.isdisjoint(functions) and not any(name.startswith("pg_routine") for name in functions)


class Prediction:
    """Consecutive values of one sequence that a statement uses before it has reserved them.

    Args:
        entry: The Raft index of the sequence's definition.
    """

    __slots__ = ("count", "entry", "first", "queue", "sequence", "serial", "shift")

    def __init__(self, sequence: Sequence, entry: int, first: int) -> None:
        self.sequence, self.entry, self.first, self.count = sequence, entry, first, 0
        self.queue: deque[int] | None = None
        """The session's queue of reserved values, once the prediction has proved right."""
        self.serial: serial_columns.SerialColumn | None = None
        """The column in which the commit may replace the values."""
        self.shift = 0
        """The amount that the commit has added to each value."""

    def corrected(self, returned: Several[Row]) -> Several[Row]:
        """Return the RETURNING rows of the committed statement, with the values that it really got."""
        if self.serial is None or not self.shift:
            return returned
        rows = [list(row) for row in returned]
        for row, place in product(rows, self.serial.returned):
            row[place] = cast(int, row[place]) + self.shift
        return [tuple(row) for row in rows]

    def appendleft(self, value: int) -> None:
        """Take a value back from a restarted statement. Only one that was reserved may be drawn again."""
        if self.queue is not None:
            self.queue.appendleft(value)

    @property
    def values(self) -> range:
        step = self.sequence.increment
        return range(self.first, self.first + self.count * step, step)

    def draw(self) -> int | None:
        """Return the next value, or None at the sequence's limit."""
        value = self.first + self.count * self.sequence.increment
        if not self.sequence.minimum <= value <= self.sequence.maximum:
            return None
        self.count += 1
        return value


@dataclass(slots=True)
class _Position:
    """The position of a sequence after this process's last reservation."""

    entry: int  # the Raft index of its definition
    next_value: int
    streak: int = 0  # the number of reservations since another process made one


class Forecast:
    """One process's knowledge of where each sequence stands. Threads may call `begin` and `end`.

    Args:
        stored_next: Returns a sequence's next value in this node's copy, which can lag behind the process's results.
    """

    def __init__(self, stored_next: Callable[[Sequence], int | None]) -> None:
        self.stored_next = stored_next
        self._positions: dict[int, _Position] = {}
        self._open: set[Prediction] = set()
        self._distrusted: dict[int, int] = {}  # for how many more reservations

    def begin(self, sequence: Sequence, entry: int) -> Prediction:
        """Start a prediction after those of other sessions, which will probably be reserved first."""
        ahead = sum([each.count for each in tuple(self._open) if each.sequence.oid == sequence.oid])
        known = self._positions.get(sequence.oid)
        if known is None or known.entry != entry:
            stored = self.stored_next(sequence)
            known = self._positions[sequence.oid] = _Position(entry, sequence.start if stored is None else stored)
        elif known.streak < STREAK and not ahead:  # the stored position may include values that are ahead
            stored = self.stored_next(sequence)
            if stored is not None and (stored - known.next_value) * sequence.increment > 0:
                known.next_value, known.streak = stored, 0
        prediction = Prediction(sequence, entry, known.next_value + ahead * sequence.increment)
        self._open.add(prediction)
        return prediction

    def end(self, prediction: Prediction) -> None:
        self._open.discard(prediction)

    def note(self, oid: int, entry: int, reserved: range) -> None:
        """Record a reservation."""
        known = self._positions.get(oid)
        streak = known.streak + 1 if known is not None and known.next_value == reserved.start else 0
        self._positions[oid] = _Position(entry, reserved.stop, streak)
        if left := self._distrusted.pop(oid, 1) - 1:
            self._distrusted[oid] = left

    def note_miss(self, oid: int) -> None:
        """Record that a prediction was wrong, or that a competing statement had locked its value."""
        self._distrusted[oid] = RECOVERY

    def is_trusted(self, oid: int) -> bool:
        return oid not in self._distrusted

    def forget(self, oid: int) -> None:
        self._positions.pop(oid, None)
