"""What the process that has the sessions and its worker say about statements; about the node see `channel.messages`.

The worker is asked something about a statement of some number (`Understand`, `Execute`, `More`, `Feed`), and answers
before it is asked the next thing about that one. Meanwhile it may want locks for it (`Claim`) or values of a sequence
(`Borrow`), and hear that its client does not wait any longer (`Cancel`). With `End` the number is forgotten.

A transaction whose rows it is to `Hold` has such a number, too. Its statements, `HandOver` and `Finish` have their own,
and come one after the other: so what fails, or is answered late, concerns none but itself.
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
from query.channel.line import AnyLine
from query.errors import SqlError
from query.execution.moving import Extent, MovedRow, Terms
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
    """The session that a statement is for, as far as its meaning goes by that."""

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
    """What is this? The answer is `Understood`."""

    number: int
    asker: Asker
    text: bytes
    types: tuple[int, ...]


@WORK.message("execute")
@dataclass(frozen=True, slots=True)
class Execute:
    """Do it; the answer is `Found`."""

    number: int
    asker: Asker
    text: bytes
    types: tuple[int, ...]
    columns: tuple[ResultColumn, ...] | None  # that its client was told of
    inputs: bytes  # packed
    rows_max: int
    read_as: tuple[int, ...] = ()  # the types of the inputs, also those that the client has not told
    is_unsure: bool = False  # of those: see `session.told_types`


@WORK.message("more")
@dataclass(frozen=True, slots=True)
class More:
    """The next rows; the answer is `Found`."""

    number: int
    rows_max: int


@WORK.message("feed")
@dataclass(frozen=True, slots=True)
class Feed:
    """What the client of a COPY has sent; the answer is `Found`."""

    number: int
    payload: bytes | None  # None: that was all


@WORK.message("hold")
@dataclass(frozen=True, slots=True)
class Hold:
    """The next rows that a transaction has changed until now; the answer is `Holding`."""

    number: int
    asker: Asker
    rows: bytes  # see `packed_changes`
    terms: Terms | None  # with the last ones


@WORK.message("holding")
@dataclass(frozen=True, slots=True)
class Holding:
    """It has them."""

    number: int
    last_changes: tuple[tuple[int, int], ...] = ()  # behind the last ones; see `worker.snapshots`


@WORK.message("finish")
@dataclass(frozen=True, slots=True)
class Finish:
    """Commit the transaction that is held; the answer is `Finished`."""

    number: int
    asker: Asker
    reads: tuple[tuple[int, int], ...]  # see `Transaction.lock`
    tenure: int | None  # see `RowLocks.tenure_of`
    since: int  # see `Reliance`
    locked: tuple[int, ...]


@WORK.message("finished")
@dataclass(frozen=True, slots=True)
class Finished:
    """All can see it."""

    number: int
    has_changed: bool


@WORK.message("hand-over")
@dataclass(frozen=True, slots=True)
class HandOver:
    """The next rows of the transaction that is held; the answer is `Handed`."""

    number: int
    asker: Asker
    behind: int  # the version up to which its session has them itself


@WORK.message("handed")
@dataclass(frozen=True, slots=True)
class Handed:
    """As in `Hold`."""

    number: int
    rows: bytes
    terms: Terms | None


@WORK.message("cancel")
@dataclass(frozen=True, slots=True)
class Cancel:
    """Whatever is done for it ends soon, and is answered."""

    number: int


@WORK.message("end")
@dataclass(frozen=True, slots=True)
class End:
    """Nobody wants more of it."""

    number: int


@WORK.message("understood")
@dataclass(frozen=True, slots=True)
class Understood:
    """What a client is told that prepares it."""

    number: int
    types: tuple[int, ...]
    columns: tuple[ResultColumn, ...] | None
    only_reads: bool
    notices: tuple[Notice, ...]
    relations: tuple[int, ...]


@WORK.message("refused")
@dataclass(frozen=True, slots=True)
class Refusal:
    """It has failed; the fields are those of the error, and of `SqlError`."""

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
    """Rows; behind the last ones the statement is done, and committed unless its transaction is held."""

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
    """Only the session itself can do this; nothing has happened."""

    number: int


@WORK.message("claim")
@dataclass(frozen=True, slots=True)
class Claim:
    """The statement is about to change these rows, or values of a key; the answer is `Claimed`."""

    number: int
    oid: int  # of the table, or the key
    is_key: bool
    strength: int  # see `execution.locks`; with `KEY_SHARE` it only refers to rows, and is no writer of their table
    pages: tuple[tuple[int, bytes], ...]  # many rows, as `execution.row_numbers.RowNumbers` has them
    listed: bytes  # else: a list, by msgpack


@WORK.message("claimed")
@dataclass(frozen=True, slots=True)
class Claimed:
    """Others wait for it now."""

    number: int
    has_waited: bool  # for another one: it has to be computed anew
    refusal: Refusal | None = None  # they do not: it would have to wait for itself
    tenure: int | None = None  # see `RowLocks.tenure_of`


@WORK.message("borrow")
@dataclass(frozen=True, slots=True)
class Borrow:
    """The statement has run out of values of a sequence; the answer is `Lent`."""

    number: int
    sequence: int
    taken: int  # so many until then


@WORK.message("lent")
@dataclass(frozen=True, slots=True)
class Lent:
    """More of them, or why not."""

    number: int
    values: bytes  # a list, by msgpack
    refusal: Refusal | None


@WORK.message("repay")
@dataclass(frozen=True, slots=True)
class Repay:
    """Before the last answer about a statement that has borrowed; both are by the sequence."""

    number: int
    left: tuple[tuple[int, int], ...]  # so many of the last ones were not taken
    current: tuple[tuple[int, int], ...]  # for `currval`


@WORK.message("ping")
@dataclass(frozen=True, slots=True)
class Ping:
    """To be answered with `Awake`."""


@WORK.message("awake")
@dataclass(frozen=True, slots=True)
class Awake:
    """It can hear."""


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


class WorkLine(AnyLine[Message]):
    """Between the sessions' process and its worker."""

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
