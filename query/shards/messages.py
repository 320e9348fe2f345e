"""The requests to shard holders (the nodes and external servers that store shards), and their responses.

Rows and values are msgpack lists, with each value as SQLite stores it (`query.store.columns`).
"""

from __future__ import annotations

from concurrent.futures import Future
from typing import TYPE_CHECKING, Protocol

from mesh.dataclass import dataclass
from mesh.versioned import Codec, Limits

if TYPE_CHECKING:
    from query.shards.holding.file import ShardFile

PAGE_BYTES = 256 * 1024
"""A page ends with the row that takes it past this size."""

ROW_BYTES_MAX = 512 * 1024

HOLDER = Codec(Limits(total_bytes_max=1000 * 1024, text_bytes_max=512 * 1024, items_max=20_000))


@dataclass(frozen=True, slots=True)
class Scope:
    """The part of a read request that names the table and shards, and says how current a replica must be.

    The replica must have every change up to the Raft log index `floor`, and none after the reader's snapshot, `index`.
    """

    table: int
    shards: tuple[int, ...]
    floor: int  # the highest floor of these shards: the copy must have all changes up to it
    index: int  # the snapshot's log index: the copy must have no change above it
    first_id: int  # rows with a lower `_id` were truncated
    epoch: int = 0  # the mesh's recovery epoch at that index; 0: the one of the holder's node


@dataclass(frozen=True, slots=True)
class Comparison:
    """A column filter in a shard scan request. The serving node may ignore it, because the reader filters again."""

    column: int  # 0: `_id`
    operator: str  # <, <=, >, >=, "in", or "key": like "in", but on the column's `columns.compared` form
    values: bytes  # [value, …]


@HOLDER.message("shards.scan")
@dataclass(frozen=True, slots=True)
class Scan:
    """A request for one page of a sharded table's rows, ordered by row id and shard.

    Any replica that is valid for the reader's snapshot can return the next page.
    """

    scope: Scope
    columns: tuple[int, ...]  # a column that the copy does not have yet is NULL
    comparisons: tuple[Comparison, ...] = ()
    after: tuple[int, int] = (0, 0)  # `_id` and shard of the previous page's last row
    rows_max: int = 0  # 0: as many as fit


@HOLDER.message("shards.page")
@dataclass(frozen=True, slots=True)
class Page:
    rows: bytes  # [[_id, shard, _stamp, value, …], …]
    is_last: bool
    as_of: int = 0  # the copy has no change above this log index


@HOLDER.message("shards.unusable")
@dataclass(frozen=True, slots=True)
class Unusable:
    """The reply that a replica cannot serve these shards at the reader's snapshot, so the reader must try another."""

    why: str
    is_too_new: bool = False  # the horizon has passed the reader's snapshot, or its node lags


@HOLDER.message("shards.poll")
@dataclass(frozen=True, slots=True)
class Poll:
    """The Raft leader's request for a progress report from a node or external server that may store shards.

    It also makes the receiver fetch newly assigned shards, copy in recent changes, and delete obsolete rows.
    """

    version: int  # of the leader's shard map; the report is based on this version or a later one
    horizon: int  # of the leader's shard map
    ignore_after_s: float = 0.0  # transactions older than this do not count for `since`; 0: all count


@HOLDER.message("shards.report")
@dataclass(frozen=True, slots=True)
class Report:
    version: int  # of the shard map that the holder has acted on
    since: int  # where the node's oldest open transaction began, else its store's index; 0 for an instance
    as_of: int
    complete: tuple[int, ...]  # the shards of which it has all rows as of `as_of`
    used_bytes: int
    problem: str = ""  # why it cannot make progress, such as a full disk
    is_full: bool = False  # the problem is a lack of space
    is_working: bool = False  # it has shards to copy or delete, so it needs further polls
    wants_horizon: int = 0  # it deletes a dropped or truncated table once the horizon reaches this index


@HOLDER.message("shards.extra-poll")
@dataclass(frozen=True, slots=True)
class ExtraPoll(Poll):
    """A `Poll` that also tells a node whether to keep extra copies of the shards that the map does not give it."""

    keeps: bool = True
    accepted: tuple[int, ...] = ()  # shards that continue from its older copy, after `Adopt`


@HOLDER.message("shards.extra-report")
@dataclass(frozen=True, slots=True)
class ExtraReport(Report):
    """The `Report` of a node that keeps extra copies."""

    extra: tuple[int, ...] = ()  # as `complete`, for the shards that the map does not give it
    older: tuple[int, ...] = ()  # shards of which it may lack changes that have left the buffer


@HOLDER.message("shards.measure")
@dataclass(frozen=True, slots=True)
class Measure:
    """A request for the row counts and byte sizes of the shards that a node or external server stores."""

    table: int = 0  # 0: all tables


@HOLDER.message("shards.sizes")
@dataclass(frozen=True, slots=True)
class Sizes:
    shards: bytes  # [[shard, rows, bytes], …], summed over the tables, without empty shards
    tables: bytes  # [[table, rows, bytes], …], summed over the holder's shards


@HOLDER.message("shards.erase")
@dataclass(frozen=True, slots=True)
class Erase:
    """A request to drop this cluster's schema from an external PostgreSQL server that is assigned no shards.

    The response is `Erased`.
    """


@HOLDER.message("shards.erased")
@dataclass(frozen=True, slots=True)
class Erased:
    """The reply to `Erase`: the external PostgreSQL server now stores no shards of this cluster."""


class Holders(Protocol):
    """The interface for sending a request to any shard holder: a node or external server that stores shards."""

    @property
    def local(self) -> str:
        """The id of this node."""

    @property
    def local_file(self) -> ShardFile | None:
        """This node's shards, if this process has opened them."""

    def ask(self, holder: str, request: object, timeout_s: float) -> Future[object]:
        """Send a `HOLDER` message without blocking. Any thread may call this and wait, even the event loop's.

        The future always completes, with the response or with a `FreecloudError`: an `UnavailableError` if the holder
        was not reached in time, or the error that the holder raised.
        """
