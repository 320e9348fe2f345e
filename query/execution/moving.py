"""What goes from one process to the other when a transaction's rows do (docs/design/sql.md).

Rows keep the versions of the overlay that made them, so a savepoint means the same on both sides.
"""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.types import Value

MovedRow = tuple[int, int, int, int, tuple[Value, ...] | None]
"""Its table, the version that made it, and what a `ChangedRow` has."""


@dataclass(frozen=True, slots=True)
class Extent:
    """How far an overlay has come."""

    version: int
    new: int  # the number of the last new row
    count: int  # of changes of rows
    touched: tuple[tuple[int, tuple[int, ...] | None], ...]  # columns, by the tables that were written; None: any


@dataclass(frozen=True, slots=True)
class Terms:
    """What statements and the commit go by, besides the rows."""

    extent: Extent
    entries: tuple[tuple[int, int], ...]  # that the definitions of the rows' tables are from
    has_snapshot: bool
    locked: bytes  # see `LockedRows.packed`
    deferred: tuple[tuple[int, bool], ...]  # see `Timing.said`
    found_free: tuple[str, ...]  # see `Timing`
    put_off: bytes  # see `Timing.packed`
