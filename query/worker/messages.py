"""The messages about statements between the SQL process and its worker. See also `query.channel.messages`.

Each statement has a number, and at most one outstanding request (`Understand`, `Execute`, `More`, `Feed`). While it
runs, the worker may request locks (`Claim`) or sequence values (`Borrow`), and may receive `Cancel`. `End` releases the
number.

A transaction that is moved to the worker with `Hold` also has a number. Its statements, `HandOver` and `Finish` run in
sequence under their own numbers, so a failure or a late reply affects only one of them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import islice

import msgpack

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, Kind, rebuild
from mesh.versioned import Codec, Limits
from query.backend import Notice
from query.channel.endpoint import MessageChannel
from query.errors import SqlError
from query.execution.transfer import Extent, MovedRow, Terms
from query.prepared import ResultColumn, Row

BYTES_MAX = 1024 * 1024 * 1024
"""PostgreSQL's values are no larger; who sends one has had the memory for it."""

WORK = Codec(Limits(total_bytes_max=BYTES_MAX, text_bytes_max=BYTES_MAX, bytes_max=BYTES_MAX, items_max=10_000_000))

MOVED_ROWS = 500
"""Of a transaction, in one message: the loop takes a third of a millisecond for them."""

Texts = tuple[tuple[str, str], ...]
"""Parameters by their names."""


@dataclass(frozen=True, slots=True)
class Asker:
    """The session state that the worker needs to run a statement on the session's behalf."""

    process_number: int
    database: int
    user: str
    at_start: Texts  # see `query.context.parameters.Parameters`
    session: Texts
    local: Texts
    began_us: int  # the transaction that it is a part of; 0: it is one by itself
    has_looked: bool  # it has seen to it that this node's copy is as new as the statement wants it
    have_keys: bool  # see `RowLocks`; or another node keeps the locks, and alone knows
    held: int  # the number of its transaction, if the worker holds that; else 0
    version: int  # of that one's overlay: what came behind it has failed, or was rolled back


@WORK.message("understand")
@dataclass(frozen=True, slots=True)
class Understand:
    """Asks the worker to parse and analyze a statement. The reply is `Understood`."""

    number: int
    asker: Asker
    text: bytes
    types: tuple[int, ...]


@WORK.message("execute")
@dataclass(frozen=True, slots=True)
class Execute:
    """Asks the worker to execute a statement. The reply is `Found`."""

    number: int
    asker: Asker
    text: bytes
    types: tuple[int, ...]
    columns: tuple[ResultColumn, ...] | None  # that its client was told of
    inputs: bytes  # packed
    rows_max: int
    read_as: tuple[int, ...] = ()  # the types of the inputs, also those that the client has not told
    is_unsure: bool = False  # of those: see `query.session.dispatch.described_types`


@WORK.message("more")
@dataclass(frozen=True, slots=True)
class More:
    """Asks the worker process for a statement's next batch of result rows. The reply is `Found`."""

    number: int
    rows_max: int


@WORK.message("feed")
@dataclass(frozen=True, slots=True)
class Feed:
    """Forwards a client's COPY data to the worker. The reply is `Found`."""

    number: int
    payload: bytes | None  # None: that was all


@WORK.message("hold")
@dataclass(frozen=True, slots=True)
class Hold:
    """Sends the worker the next batch of a transaction's uncommitted rows. The reply is `Holding`."""

    number: int
    asker: Asker
    rows: bytes  # see `packed_changes`
    terms: Terms | None  # with the last ones


@WORK.message("holding")
@dataclass(frozen=True, slots=True)
class Holding:
    """The worker process's acknowledgement of a batch of uncommitted rows, while a transaction moves to it."""

    number: int
    last_changes: tuple[tuple[int, int], ...] = ()  # behind the last ones; see `worker.snapshots`


@WORK.message("finish")
@dataclass(frozen=True, slots=True)
class Finish:
    """Asks the worker process to commit a transaction whose uncommitted rows it stores. The reply is `Finished`."""

    number: int
    asker: Asker
    reads: tuple[tuple[int, int], ...]  # see `Transaction.lock`
    tenure: int | None  # see `RowLocks.tenure_of`
    since: int  # see `Reliance`
    locked: tuple[int, ...]


@WORK.message("finished")
@dataclass(frozen=True, slots=True)
class Finished:
    """The reply that the transaction is committed and visible."""

    number: int
    has_changed: bool


@WORK.message("hand-over")
@dataclass(frozen=True, slots=True)
class HandOver:
    """Requests the next batch of a transaction's uncommitted rows back from the worker. The reply is `Handed`."""

    number: int
    asker: Asker
    behind: int  # the version up to which its session has them itself


@WORK.message("handed")
@dataclass(frozen=True, slots=True)
class Handed:
    """A batch of a transaction's uncommitted rows, which the worker process sends back to the client's session."""

    number: int
    rows: bytes
    terms: Terms | None


@WORK.message("cancel")
@dataclass(frozen=True, slots=True)
class Cancel:
    """Asks the worker process to cancel a statement. The statement's outstanding request still gets a reply."""

    number: int


@WORK.message("end")
@dataclass(frozen=True, slots=True)
class End:
    """Closes a statement, so that the worker can discard its state."""

    number: int


@WORK.message("understood")
@dataclass(frozen=True, slots=True)
class Understood:
    """The description of a prepared statement, with its parameter types and result columns."""

    number: int
    types: tuple[int, ...]
    columns: tuple[ResultColumn, ...] | None
    only_reads: bool
    notices: tuple[Notice, ...]
    relations: tuple[int, ...]


@WORK.message("refused")
@dataclass(frozen=True, slots=True)
class Refusal:
    """The reply that a request failed, with the fields needed to rebuild the error."""

    number: int
    code: str
    kind: Kind
    what: str
    why: str
    hint: str
    position: int = 0
    fields: Texts = ()
    rows: bytes = b""  # that were found before

    def error(self) -> FreecloudError:
        """The same error."""
        if not self.code.startswith(f"{SqlError.code}."):
            return rebuild(self.code, self.kind, self.what, self.why, self.hint)
        return self.sql_error()

    def sql_error(self) -> SqlError:
        """The same for one that is certainly such."""
        sqlstate = self.code.partition(".")[2]
        fields = dict(self.fields)
        error = SqlError(sqlstate, self.what, detail=self.why, hint=self.hint, position=self.position, fields=fields)
        error.rows = unpacked(self.rows) if self.rows else ()
        return error


@WORK.message("found")
@dataclass(frozen=True, slots=True)
class Found:
    """The worker process's reply with a batch of result rows. In autocommit, the last one follows the commit."""

    number: int
    columns: tuple[ResultColumn, ...] | None
    rows: bytes  # packed
    tag: str
    is_over: bool
    notices: tuple[Notice, ...]
    failure: Refusal | None = None  # of the row behind these
    extent: Extent | None = None  # of the transaction that is held


@WORK.message("stays")
@dataclass(frozen=True, slots=True)
class Stays:
    """The reply that a statement cannot be offloaded and must run in its own session. Nothing was executed."""

    number: int


@WORK.message("claim")
@dataclass(frozen=True, slots=True)
class Claim:
    """The worker's request to lock rows or key values that a statement will change. The reply is `Claimed`."""

    number: int
    oid: int  # of the table, or the key
    is_key: bool
    # see `query.execution.concurrency.locks`; with `KEY_SHARE` it only refers to rows, and is no writer of their table
    strength: int
    pages: tuple[tuple[int, bytes], ...]  # many rows, as `query.execution.concurrency.row_numbers.RowNumbers` has them
    listed: bytes  # else: a list, by msgpack


@WORK.message("claimed")
@dataclass(frozen=True, slots=True)
class Claimed:
    """The reply to the worker process's lock request: the locks are granted, unless `refusal` carries an error."""

    number: int
    has_waited: bool  # for another one: it has to be computed anew
    refusal: Refusal | None = None  # they do not: it would have to wait for itself
    tenure: int | None = None  # see `RowLocks.tenure_of`


@WORK.message("borrow")
@dataclass(frozen=True, slots=True)
class Borrow:
    """The worker's request for more values of a sequence. The reply is `Lent`."""

    number: int
    sequence: int
    taken: int  # so many until then


@WORK.message("lent")
@dataclass(frozen=True, slots=True)
class Lent:
    """The reply to the worker process's request for sequence values: the values, or an error."""

    number: int
    values: bytes  # a list, by msgpack
    refusal: Refusal | None


@WORK.message("repay")
@dataclass(frozen=True, slots=True)
class Repay:
    """The worker process's report, before a statement's final reply, of each sequence's unused values and `currval`."""

    number: int
    left: tuple[tuple[int, int], ...]  # so many of the last ones were not taken
    current: tuple[tuple[int, int], ...]  # for `currval`


@WORK.message("ping")
@dataclass(frozen=True, slots=True)
class Ping:
    """A liveness check of the worker. The reply is `Awake`."""


@WORK.message("awake")
@dataclass(frozen=True, slots=True)
class Awake:
    """The worker's reply to `Ping`."""


Opening = Understand | Execute | Hold | Finish | HandOver
Question = Opening | More | Feed
Answer = Understood | Found | Holding | Finished | Handed | Refusal | Stays
Remark = Cancel | End | Claimed | Lent
Message = Question | Remark | Ping | Answer | Claim | Borrow | Repay | Awake


def is_last(answer: Answer) -> bool:
    """Whether the worker has forgotten the statement behind this."""
    if isinstance(answer, Found):
        return answer.is_over
    if isinstance(answer, Handed):
        return answer.terms is not None
    return not isinstance(answer, Holding)


class WorkerChannel(MessageChannel[Message]):
    """The channel for statements between the SQL process and its worker."""

    codec = WORK


def packed(rows: Sequence[Row]) -> bytes:
    """Rows, or a statement's inputs as one, as they are sent."""
    sent: bytes = msgpack.packb(rows)
    return sent


def unpacked(sent: bytes) -> Sequence[Row]:
    """What was packed."""
    rows: Sequence[Row] = msgpack.unpackb(sent, use_list=False)
    return rows


def packed_changes(rows: Iterable[MovedRow], terms: Terms) -> Iterator[tuple[bytes, Terms | None]]:
    """A transaction's rows as they are sent, some at a time; the terms go with the last ones."""
    rest = iter(rows)
    while len(batch := list(islice(rest, MOVED_ROWS))) == MOVED_ROWS:
        yield msgpack.packb(batch), None
    yield msgpack.packb(batch), terms


def unpacked_changes(sent: bytes) -> Sequence[MovedRow]:
    """What was packed so."""
    rows: Sequence[MovedRow] = msgpack.unpackb(sent, use_list=False)
    return rows


def refusal_of(number: int, error: FreecloudError) -> Refusal:
    """What is answered where this was raised."""
    told = Refusal(number, error.stable_code, error.kind, error.what, error.why, error.hint)
    if not isinstance(error, SqlError):
        return told
    rows = packed(error.rows) if error.rows else b""
    return replace(told, position=error.position, fields=tuple(error.fields.items()), rows=rows)
