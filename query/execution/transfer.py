"""The state sent when a transaction moves between the main SQL process and the worker process for long statements.

Rows keep the numbers of the writes that made them, so a savepoint means the same in both processes. See
docs/design/sql.md.
"""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.types import Value

MovedRow = tuple[int, int, int, int, tuple[Value, ...] | None]
"""A transferred row: its table, the overlay version that wrote it, and the fields of `ChangedRow`."""


@dataclass(frozen=True, slots=True)
class Extent:
    """A summary of how much a transaction has written, sent to another process that continues the transaction."""

    version: int
    new: int  # the id of the last inserted row
    count: int  # the number of row changes
    touched: tuple[tuple[int, tuple[int, ...] | None], ...]  # written columns by table; None means any


@dataclass(frozen=True, slots=True)
class Terms:
    """The state, other than its rows, that another process needs to continue and commit a transaction."""

    extent: Extent
    entries: tuple[tuple[int, int], ...]  # each written table, and the log index of its definition
    has_snapshot: bool
    locked: bytes  # see `LockedRows.packed`
    deferred: tuple[tuple[int, bool], ...]  # see `DeferredConstraints.said`
    found_free: tuple[str, ...]  # see `DeferredConstraints`
    put_off: bytes  # see `DeferredConstraints.packed`
