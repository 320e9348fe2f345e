"""The interface to shard storage: a node's SQLite file, or a schema on an external PostgreSQL server."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Protocol

import msgpack

from mesh.dataclass import dataclass
from mesh.errors import ConflictError
from query.shards.holding.state import CopyState, HeldTable
from query.shards.messages import PAGE_BYTES, Page, Scan, Scope

Row = Sequence[Any]
"""`_id`, shard, `_stamp` and the values of the columns."""

Check = Callable[[CopyState, Scope], HeldTable | None]
"""See `state.readable_table`."""

PURGE_ROWS = 20_000


@dataclass(frozen=True, slots=True)
class Put:
    """A write to shard storage that upserts rows by row id (`_id`), even if the old row is in another shard."""

    table: HeldTable
    rows: Sequence[Row]
    sizes: Sequence[int]  # of each row, in bytes
    keeps_newer: bool = False  # a stored row with a higher stamp stays


@dataclass(frozen=True, slots=True)
class Delete:
    table: HeldTable
    rows: Sequence[Row]  # `_id` and shard


@dataclass(frozen=True, slots=True)
class Purge:
    """A write to shard storage that deletes one batch of a table's obsolete rows, at most `PURGE_ROWS`.

    It deletes the rows of `shards` if any are given, and otherwise those with a row id below `below`.
    """

    table: HeldTable
    shards: tuple[int, ...] = ()
    below: int = 0


Change = Put | Delete | Purge


class Backend(Protocol):
    """The interface to the shard storage of one node or external PostgreSQL server.

    Any thread may read. One thread at a time writes. Every failure is a `FreecloudError`.
    """

    def state(self) -> CopyState:
        """Return the committed state, or an empty one if there is no copy."""

    def write(self, old: CopyState, new: CopyState, changes: Sequence[Change]) -> int:
        """Alter the tables to match `new`, apply the changes and store `new`, in one durable transaction.

        Returns:
            The number of rows that `Purge` changes deleted.

        Raises:
            ConflictError: The stored state is not `old`.
            NoSpace: The rows or indexes do not fit.
        """

    def scan(self, request: Scan, check: Check) -> Page:
        """Read the state and one page in one snapshot. Raises `CopyUnusable`."""

    def sizes(self, table: HeldTable) -> list[tuple[int, int, int]]:
        """Return shard, rows and bytes for each shard with rows of the table that are not truncated."""

    def used_bytes(self) -> int: ...

    def tidy(self) -> None:
        """Return unused space, as far as that is cheap."""

    def compact(self, state: CopyState) -> None:
        """Rewrite the tables without their gaps, if there is room to do so."""

    def set_aside(self, state: CopyState) -> None:
        """Keep the copy under another name, and go on without one."""

    def keep_copy(self, state: CopyState) -> bool:
        """Duplicate the copy under the name that `set_aside` uses. Return False if that is not possible."""

    def close(self) -> None: ...


def fenced() -> ConflictError:
    return ConflictError("cannot write to the holder's copy", why="it was changed or replaced meanwhile")


def row_sizes(rows: Iterable[Row]) -> list[int]:
    return list(map(len, map(msgpack.Packer().pack, rows)))


def page_of(rows: Iterable[Row], limit: int, state: CopyState, *, is_cut: bool = False) -> Page:
    """Pack rows until the page is full.

    Args:
        rows: The result of a query with a LIMIT of `limit` + 1.
        is_cut: The query has left out further rows for their size.
    """
    packer, packed, size = msgpack.Packer(), list[bytes](), 0
    for row in rows:
        if size > PAGE_BYTES or len(packed) == limit:
            is_cut = True
            break
        packed.append(packer.pack(row))
        size += len(packed[-1])
    return Page(packer.pack_array_header(len(packed)) + b"".join(packed), not is_cut, state.ceiling)


def page_limit(request: Scan) -> int:
    """Return the most rows that a page can have. A packed row takes at least four bytes."""
    most = PAGE_BYTES // (4 + len(request.columns)) + 1
    return min(request.rows_max, most) if request.rows_max > 0 else most


def listed(numbers: Iterable[int]) -> str:
    return ", ".join(str(int(number)) for number in numbers)


def index_name(table: HeldTable, columns: tuple[int, ...]) -> str:
    return f"t{table.oid}_" + "_".join(map(str, columns))


def altered_tables(old: CopyState, new: CopyState) -> list[tuple[HeldTable | None, HeldTable | None]]:
    """Return the tables that are created, altered or dropped, each before and after."""
    if old.tables is new.tables:
        return []
    before, after = ({table.oid: table for table in state.tables} for state in (old, new))
    return [(before.get(oid), after.get(oid)) for oid in sorted(before | after) if before.get(oid) != after.get(oid)]


def altered_columns(old: HeldTable, new: HeldTable) -> tuple[list[int], list[int]]:
    """Return the numbers of the columns to drop and to add.

    A column goes only after `recover`, when the entry that added it was lost. It has no values then.
    """
    same = {n for n, (was, now) in enumerate(zip(old.columns, new.columns, strict=False), 1) if was.type == now.type}
    dropped, added = ([n for n in range(1, len(table.columns) + 1) if n not in same] for table in (old, new))
    return dropped, added


def adds_index(old: CopyState, new: CopyState) -> bool:
    """Return whether an existing table gets an index."""
    return any(was and now and set(now.indexes) - set(was.indexes) for was, now in altered_tables(old, new))
