"""The messages with which one node has another run a fragment (a pushed-down subquery) on its shards.

The receiver responds within `WAIT_S`. If the fragment runs longer, or its rows need several pages, the sender repeats
`ContinueFragment` until it has the last page.
"""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.shards.messages import HOLDER, Scope

WAIT_S = 0.25

MARKS_MAX = 10_000
"""A query on shards with more marks than this runs on streamed rows."""


@dataclass(frozen=True, slots=True)
class SessionValues:
    """The session settings and timestamps sent with a pushed-down subquery, for the SQL functions that it calls."""

    time_zone: str
    date_style: str
    date_order: str
    interval_style: str
    extra_float_digits: int
    bytea_output: str
    transaction_us: int
    statement_us: int


@HOLDER.message("shards.fragment.run")
@dataclass(frozen=True, slots=True)
class RunFragment:
    id: bytes  # random
    scope: Scope
    fragment: bytes  # `fragments.Fragment.encode`
    inputs: bytes  # [value, …]
    marks: bytes  # [[_id, shard], …]: these rows do not count
    session: SessionValues


@HOLDER.message("shards.fragment.continue")
@dataclass(frozen=True, slots=True)
class ContinueFragment:
    id: bytes
    page: int  # from 0


@HOLDER.message("shards.fragment.cancel")
@dataclass(frozen=True, slots=True)
class CancelFragment:
    id: bytes


@HOLDER.message("shards.fragment.running")
@dataclass(frozen=True, slots=True)
class FragmentRunning:
    """The reply that a pushed-down subquery is still running, so the requesting node must ask again."""


@HOLDER.message("shards.fragment.page")
@dataclass(frozen=True, slots=True)
class FragmentPage:
    rows: bytes  # a piece of the result, which is one msgpack array after another and may be cut anywhere
    is_last: bool


@HOLDER.message("shards.fragment.failed")
@dataclass(frozen=True, slots=True)
class FragmentFailed:
    """The reply that a pushed-down subquery raised an SQL error while evaluating a row."""

    sqlstate: str
    what: str
    detail: str
    hint: str


@HOLDER.message("shards.fragment.declined")
@dataclass(frozen=True, slots=True)
class FragmentDeclined:
    """The reply that a node will not run a pushed-down subquery, so the requester must fetch the rows instead."""

    why: str
