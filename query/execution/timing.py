"""SET CONSTRAINTS: when those that can wait are looked at, in one transaction."""

from __future__ import annotations

from collections.abc import Iterable

import msgpack

from query.catalog.definitions import ForeignKey, Key
from query.errors import SqlError
from query.types import Value

Reference = tuple[ForeignKey, tuple[Value, ...]]

SavedTiming = tuple[bool | None, dict[int, bool]]
"""What was set: for all, and for each."""


class Timing:
    """As a transaction has set it; at its beginning as the constraints say themselves."""

    def __init__(self) -> None:
        self._all: bool | None = None
        self._each: dict[int, bool] = {}
        self.ahead: list[Reference] | None = None
        """During a COPY, which is many statements here: what its rows refer to in their table, and may still come."""
        self.put_off: dict[tuple[int, bool], dict[tuple[Value, ...], int]] = {}
        """Keys that the store does not look at in the end: by constraint, and whether they went rather than came.
        Each has the version of the overlay at which it was noted first; later ones lie behind."""
        self.referring: dict[int, int] = {}
        """Foreign keys with new references that were deferred, with such a version: see `execution.parents`."""
        self.found_free: set[str] = set()
        """Names of the unique keys that a statement with ON CONFLICT has looked at."""
        self.read: set[int] = set()
        """Tables that were read under SERIALIZABLE: a key that has come since was seen to be free."""

    def save(self) -> SavedTiming:
        """SAVEPOINT."""
        return self._all, dict(self._each)

    def roll_back_to(self, saved: SavedTiming, version: int) -> None:
        """Be as it was then, when the overlay had this version."""
        self._all, self._each = saved[0], dict(saved[1])
        self.undo(version)

    def undo(self, version: int) -> None:
        """Forget what was put off behind this version of the overlay."""
        for keys in self.put_off.values():
            while keys and next(reversed(keys.values())) > version:
                keys.popitem()
        while self.referring and next(reversed(self.referring.values())) > version:
            self.referring.popitem()

    def packed(self) -> bytes:
        """What was put off, for another process that goes on with the transaction."""
        packed: bytes = msgpack.packb((self.put_off, self.referring))
        return packed

    def take_over(self, packed: bytes) -> None:
        """Go by what was `packed` there."""
        self.put_off, self.referring = msgpack.unpackb(packed, use_list=False, strict_map_key=False)

    def as_race(self, refusal: SqlError) -> SqlError:
        """What to tell of a refused commit: if another node has taken such a key since, another try would see it."""
        if refusal.sqlstate == "23505" and any(refusal.what.endswith(f'constraint "{n}"') for n in self.found_free):
            return SqlError("40001", "could not serialize access due to concurrent update")
        return refusal

    def is_deferred(self, constraint: Key | ForeignKey) -> bool:
        """Whether the rows may break it until the transaction is committed."""
        if not constraint.deferrable:
            return False
        others = constraint.deferred if self._all is None else self._all
        return self._each.get(constraint.oid, others)

    @property
    def said(self) -> tuple[tuple[int, bool], ...]:
        """Constraints, and whether they are deferred, in an order in which to `set` them; 0: all."""
        return (*(() if self._all is None else [(0, self._all)]), *self._each.items())

    def set(self, constraints: Iterable[int] | None, *, deferred: bool) -> None:
        """SET CONSTRAINTS, of these or (None) of all."""
        if deferred:
            self.found_free.clear()  # it may break them itself from now on
        if constraints is None:
            self._all = deferred
            self._each.clear()
        else:
            self._each.update(dict.fromkeys(constraints, deferred))
