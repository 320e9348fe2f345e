"""Track which constraints a transaction defers (SET CONSTRAINTS), and their pending checks."""

from __future__ import annotations

from collections.abc import Iterable

import msgpack

from query.catalog.definitions import ForeignKey, Key
from query.errors import SqlError
from query.types import Value

Reference = tuple[ForeignKey, tuple[Value, ...]]

SavedTiming = tuple[bool | None, dict[int, bool]]
"""The SET CONSTRAINTS state at a savepoint: the setting for ALL, and those of single constraints."""


class DeferredConstraints:
    """One transaction's deferred constraints and pending checks. Each constraint starts in its declared mode."""

    def __init__(self) -> None:
        self._all: bool | None = None
        self._each: dict[int, bool] = {}
        self.ahead: list[Reference] | None = None
        """During a COPY, which runs as many INSERTs: references to rows of the same table that may still arrive."""
        self.put_off: dict[tuple[int, bool], dict[tuple[Value, ...], int]] = {}
        """Key values whose deferred checks the store cannot make, by constraint and whether they were removed.

        Each value maps to the overlay version that first recorded it, in ascending order.
        """
        self.referring: dict[int, int] = {}
        """Deferred foreign keys with new references, and the overlay version of the first one.

        See `query.execution.writing.deferred_references`.
        """
        self.found_free: set[str] = set()
        """The names of the unique keys that an ON CONFLICT statement has checked."""
        self.read: set[int] = set()
        """The tables read under SERIALIZABLE, where a duplicate key committed after the snapshot gives 40001."""

    def save(self) -> SavedTiming:
        """Return the SET CONSTRAINTS state, for a savepoint."""
        return self._all, dict(self._each)

    def roll_back_to(self, saved: SavedTiming, version: int) -> None:
        """Restore a savepoint's SET CONSTRAINTS state, and discard the deferred checks recorded after it."""
        self._all, self._each = saved[0], dict(saved[1])
        self.undo(version)

    def undo(self, version: int) -> None:
        """Discard the deferred constraint checks recorded after the transaction's write number `version`."""
        for keys in self.put_off.values():
            while keys and next(reversed(keys.values())) > version:
                keys.popitem()
        while self.referring and next(reversed(self.referring.values())) > version:
            self.referring.popitem()

    def packed(self) -> bytes:
        """Serialize the pending checks for another process that continues the transaction."""
        packed: bytes = msgpack.packb((self.put_off, self.referring))
        return packed

    def take_over(self, packed: bytes) -> None:
        """Load the pending constraint checks from the process that has run this transaction so far."""
        self.put_off, self.referring = msgpack.unpackb(packed, use_list=False, strict_map_key=False)

    def as_race(self, refusal: SqlError) -> SqlError:
        """Turn a unique violation at commit into a retryable 40001 error if an upsert lost a race for the key.

        ON CONFLICT had found the key free, and a retry would see the conflicting row. Other errors are unchanged.
        """
        if refusal.sqlstate == "23505" and any(refusal.what.endswith(f'constraint "{n}"') for n in self.found_free):
            return SqlError("40001", "could not serialize access due to concurrent update")
        return refusal

    def is_deferred(self, constraint: Key | ForeignKey) -> bool:
        """Return whether the constraint's check is currently deferred until commit."""
        if not constraint.deferrable:
            return False
        others = constraint.deferred if self._all is None else self._all
        return self._each.get(constraint.oid, others)

    @property
    def said(self) -> tuple[tuple[int, bool], ...]:
        """The SET CONSTRAINTS state as (constraint oid, is deferred) pairs, to replay in order. Oid 0 means ALL."""
        return (*(() if self._all is None else [(0, self._all)]), *self._each.items())

    def set(self, constraints: Iterable[int] | None, *, deferred: bool) -> None:
        """Apply SET CONSTRAINTS to these constraints, or to all for None."""
        if deferred:
            self.found_free.clear()  # from now on a duplicate may be the transaction's own
        if constraints is None:
            self._all = deferred
            self._each.clear()
        else:
            self._each.update(dict.fromkeys(constraints, deferred))
