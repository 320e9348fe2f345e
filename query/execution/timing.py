"""SET CONSTRAINTS: when those that can wait are looked at, in one transaction."""

from __future__ import annotations

from collections.abc import Iterable

from query.definitions import ForeignKey, Key
from query.types import Value

Reference = tuple[ForeignKey, tuple[Value, ...]]


class Timing:
    """As a transaction has set it; at its beginning as the constraints say themselves."""

    def __init__(self) -> None:
        self._all: bool | None = None
        self._each: dict[int, bool] = {}
        self.ahead: list[Reference] | None = None
        """During a COPY, which is many statements here: what its rows refer to in their table, and may still come."""
        self.put_off: dict[tuple[int, bool], dict[tuple[Value, ...], None]] = {}
        """Keys in temporary tables that the commit looks at: by constraint, and whether they went rather than came."""

    def is_deferred(self, constraint: Key | ForeignKey) -> bool:
        """Whether the rows may break it until the transaction is committed."""
        if not constraint.deferrable:
            return False
        others = constraint.deferred if self._all is None else self._all
        return self._each.get(constraint.oid, others)

    def set(self, constraints: Iterable[int] | None, *, deferred: bool) -> None:
        """SET CONSTRAINTS, of these or (None) of all."""
        if constraints is None:
            self._all = deferred
            self._each.clear()
        else:
            self._each.update(dict.fromkeys(constraints, deferred))
