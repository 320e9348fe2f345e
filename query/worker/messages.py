"""What the process that has the sessions and its worker say about statements; about the node see `channel.messages`.

The worker is asked something about a statement of some number (`Understand`, `Execute`, `More`; of a change that it
holds `Finish` or `HandOver`), and answers before it is asked the next thing about that one. Meanwhile it may want rows
for it (`Claim`) or values of a sequence (`Borrow`), and hear that its client does not wait any longer (`Cancel`).
With `End` the number is forgotten.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import msgpack

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, Kind, rebuild
from mesh.versioned import Codec, Limits
from query.backend import Notice, ResultColumn, Row
from query.channel.line import AnyLine
from query.errors import SqlError
from query.execution.changed_rows import ChangedRow

BYTES_MAX = 1024 * 1024 * 1024
"""PostgreSQL's values are no larger; who sends one has had the memory for it."""

WORK = Codec(Limits(total_bytes_max=BYTES_MAX, text_bytes_max=BYTES_MAX, bytes_max=BYTES_MAX, items_max=10_000_000))

Texts = tuple[tuple[str, str], ...]
"""Parameters by their names."""


@dataclass(frozen=True, slots=True)
class Asker:
    """The session that a statement is for, as far as its meaning goes by that."""

    process_number: int
    database: int
    user: str
    at_start: Texts  # see `query.parameters.Parameters`
    session: Texts
    local: Texts
    began_us: int  # the transaction that it is a part of; 0: it is one by itself
    has_looked: bool  # it has seen to it that this node's copy is as new as the statement wants it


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
    is_held: bool  # a change within a transaction block: it is not committed yet


@WORK.message("more")
@dataclass(frozen=True, slots=True)
class More:
    """The next rows; the answer is `Found`."""

    number: int
    rows_max: int


@WORK.message("finish")
@dataclass(frozen=True, slots=True)
class Finish:
    """Commit the change that is held; the answer is `Found`."""

    number: int


@WORK.message("hand-over")
@dataclass(frozen=True, slots=True)
class HandOver:
    """Some rows of the change that is held; the answer is `Handed`."""

    number: int
    first: int
    rows_max: int


@WORK.message("handed")
@dataclass(frozen=True, slots=True)
class Handed:
    """Rows as they are to be."""

    number: int
    table: int
    entry: int  # that its definition is from
    rows: bytes  # see `packed_changes`
    is_over: bool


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
    """Rows; behind the last ones the statement is done, and committed unless it is held."""

    number: int
    columns: tuple[ResultColumn, ...] | None
    rows: bytes  # packed
    tag: str
    is_over: bool
    notices: tuple[Notice, ...]
    failure: Refusal | None = None  # of the row behind these
    is_held: bool = False  # it has changed rows, and the worker keeps them


@WORK.message("stays")
@dataclass(frozen=True, slots=True)
class Stays:
    """Only the session itself can do this; nothing has happened."""

    number: int


@WORK.message("claim")
@dataclass(frozen=True, slots=True)
class Claim:
    """The statement is about to change these rows; the answer is `Claimed`."""

    number: int
    table: int
    strength: int  # see `execution.locks`
    pages: tuple[tuple[int, bytes], ...]  # of `execution.row_numbers.RowNumbers`


@WORK.message("claimed")
@dataclass(frozen=True, slots=True)
class Claimed:
    """Others wait for it now."""

    number: int
    has_waited: bool  # for another one: it has to be computed anew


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


Question = Understand | Execute | More | Finish | HandOver
Answer = Understood | Found | Handed | Refusal | Stays
Remark = Cancel | End | Claimed | Lent
Message = Question | Remark | Ping | Answer | Claim | Borrow | Repay | Awake


def is_last(answer: Answer) -> bool:
    """Whether the worker has forgotten the statement behind this."""
    if isinstance(answer, Found):
        return answer.is_over and not answer.is_held
    return not isinstance(answer, Handed)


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


def packed_changes(rows: Sequence[ChangedRow]) -> bytes:
    """Changed rows, as they are sent."""
    sent: bytes = msgpack.packb([(row.number, row.stamp, row.values) for row in rows])
    return sent


def unpacked_changes(sent: bytes) -> list[ChangedRow]:
    """What was packed so."""
    return [ChangedRow(*each) for each in msgpack.unpackb(sent, use_list=False)]


def refusal_of(number: int, error: FreecloudError) -> Refusal:
    """What is answered where this was raised."""
    told = Refusal(number, error.stable_code, error.kind, error.what, error.why, error.hint)
    if not isinstance(error, SqlError):
        return told
    rows = packed(error.rows) if error.rows else b""
    return replace(told, position=error.position, fields=tuple(error.fields.items()), rows=rows)
