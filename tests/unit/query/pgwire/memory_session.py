"""A session in memory that knows a few statements: enough for real clients to talk with the wire.

`SELECT item, …` with numbers, texts, parameters and casts, `FROM generate_series(a, b)`; transactions, SET, DECLARE and
FETCH, PREPARE's names; `COPY lines FROM STDIN` and `COPY lines TO STDOUT`, one line of text a row; `pg_sleep`, and
`fail_at_commit`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from math import inf

import trio

from query import types
from query.backend import Notice, Tell, TransactionStatus
from query.context.settings import Settings
from query.errors import SqlError
from query.prepared import CopyIn, CopyOut, Execution, Prepared, ResultColumn, Row
from query.types import Value
from query.values.texts import decoded

TYPES = {
    "bool": types.BOOL,
    "int2": types.INT2,
    "int4": types.INT4,
    "int": types.INT4,
    "int8": types.INT8,
    "float8": types.FLOAT8,
    "numeric": types.NUMERIC,
    "text": types.TEXT,
    "bytea": types.BYTEA,
    "uuid": types.UUID,
}
WORDS = "select fetch begin commit rollback start set insert declare close copy deallocate raise show"
KNOWN = frozenset(WORDS.split())
ITEM = re.compile(
    r"\s*(?:(?P<number>-?\d+)|'(?P<text>[^']*)'|\$(?P<parameter>\d+)|(?P<word>\w+)(?:\((?P<argument>[^)]*)\))?)"
    r"(?:::(?P<type>\w+))?(?:\s+as\s+(?P<name>\w+))?\s*(?:,|$)",
    re.IGNORECASE,
)
SERIES = re.compile(
    r"(?P<items>.*?)\s*(?:from\s+generate_series\((?P<first>\d+),\s*(?P<last>\d+)\)(?:\s+n)?)?\s*$", re.I | re.S
)


@dataclass
class Item:
    column: ResultColumn
    parameter: int = 0
    parameter_type: int = 0
    value: Value = None
    word: str = ""
    argument: str = ""


@dataclass
class MemoryPrepared:
    text: str
    parameter_types: tuple[int, ...] = ()
    columns: tuple[ResultColumn, ...] | None = None
    items: tuple[Item, ...] = ()
    first: int = 1
    last: int = 1
    failure: SqlError | None = None
    source: str = ""
    is_from_sql: bool = False
    is_binary: bool = False


@dataclass
class MemoryExecution:
    columns: tuple[ResultColumn, ...] | None = None
    tag: str = ""
    copy: CopyIn | CopyOut | None = None
    make: object = None
    last: int = 0
    at: int = 1
    session: MemorySession | None = None
    is_closed: bool = False

    async def fetch(self, limit: int) -> Sequence[Row]:
        assert not self.is_closed
        if self.session is not None:
            await self.session.checkpoint()
        end = min(self.last + 1, self.at + limit)
        rows = [self.make(number) for number in range(self.at, end)]  # type: ignore[operator]
        self.at = end
        return rows

    def close(self) -> None:
        self.is_closed = True


@dataclass
class LinesIn:
    session: MemorySession
    binary: bool = False
    columns: int = 1
    received: bytes = b""

    async def write(self, payload: bytes) -> None:
        self.received += payload
        if b"bad" in payload:
            raise SqlError("22P04", "extra data after last expected column", fields={"W": "COPY lines, line 1"})

    async def finish(self) -> str:
        lines = self.received.splitlines()
        self.session.lines += [decoded(line) for line in lines]
        return f"COPY {len(lines)}"

    def fail(self, why: str) -> None:
        raise SqlError("57014", f"COPY from stdin failed: {why}")


@dataclass
class LinesOut:
    rows: list[bytes]
    binary: bool = False
    columns: int = 1

    async def read(self) -> Sequence[bytes]:
        rows, self.rows = self.rows[:2], self.rows[2:]
        return rows


@dataclass
class MemorySession:
    """As `query.backend.Session` says."""

    user: str = ""
    database: str = ""
    options: Mapping[str, str] = field(default_factory=dict)
    standing: TransactionStatus = TransactionStatus.IDLE
    settings: Settings = field(default_factory=Settings)
    statements: dict[str, Prepared] = field(default_factory=dict)
    cursors: dict[str, Execution] = field(default_factory=dict)
    lines: list[str] = field(default_factory=list)
    notices: list[Notice] = field(default_factory=list)
    reports: list[tuple[str, str]] = field(
        default_factory=lambda: [
            ("server_version", "15.18"),
            ("server_encoding", "UTF8"),
            ("client_encoding", "UTF8"),
            ("DateStyle", "ISO, MDY"),
            ("TimeZone", "UTC"),
            ("integer_datetimes", "on"),
            ("standard_conforming_strings", "on"),
        ]
    )
    fails_at_commit: bool = False
    committed: int = 0
    closed: trio.Event = field(default_factory=trio.Event)
    process_number: int = field(default_factory=count(1).__next__)
    sleeping: trio.CancelScope | None = None

    async def checkpoint(self) -> None:
        """A real session waits for its node now and then."""

    def end_by(self, end: Callable[[SqlError | None], None]) -> None:
        """Nobody ends it."""

    def is_old(self, prepared: Prepared) -> bool:
        return False

    async def parsed(self, prepared: Prepared, *, is_kept: bool) -> Prepared:
        return prepared

    async def renew(self, prepared: Prepared) -> None:
        """There is no catalog that could change."""

    def as_cursor(self, name: str, prepared: Prepared, rows: Execution) -> Execution | None:
        return None

    def close_cursor(self, name: str) -> None:
        self.cursors.pop(name, None)

    def may_end(self, prepared: Prepared) -> bool:
        return prepared.text.split()[0].lower() in ("rollback", "commit")

    async def split(self, script: str) -> Sequence[str]:
        plain = re.sub(r"--[^\n]*|/\*.*?\*/", "", script, flags=re.S)
        texts = [text.strip() for text in plain.split(";") if text.strip()]
        for text in texts:
            if (word := text.split()[0]).lower() not in KNOWN:
                raise SqlError("42601", f'syntax error at or near "{word}"', position=script.index(text) + 1)
        return texts

    async def prepare(self, text: str, parameter_types: Sequence[int]) -> Prepared:
        word = text.split()[0].lower()
        if self.standing is TransactionStatus.FAILED and word not in ("rollback", "commit"):
            raise SqlError("25P02", "current transaction is aborted, commands ignored until end of transaction block")
        if word == "select":
            return self._select(text, parameter_types)
        if word == "fetch":
            cursor = self.cursors.get(text.split()[-1].strip('"'))
            if cursor is None:
                raise SqlError("34000", f'cursor "{text.split()[-1]}" does not exist')
            return MemoryPrepared(text, (), cursor.columns)
        if word not in KNOWN:
            raise SqlError("42601", f'syntax error at or near "{word}"', position=1)
        return MemoryPrepared(text, tuple(parameter_types) or (types.INT4,) * text.count("$"))

    def _select(self, text: str, parameter_types: Sequence[int]) -> MemoryPrepared:
        series = SERIES.match(text.strip()[6:])
        if series is None or not series["items"]:
            raise SqlError("42601", "syntax error at end of input")
        items, at, source = [], 0, series["items"]
        found: dict[int, int] = {}
        while at < len(source):
            match = ITEM.match(source, at)
            if match is None:
                raise SqlError("42601", "syntax error", position=7 + at)
            at = match.end()
            items.append(_item(match, parameter_types))
            if items[-1].parameter:
                found[items[-1].parameter] = items[-1].parameter_type
        order = tuple(found.get(number, types.TEXT) for number in range(1, max(found, default=0) + 1))
        bounds = int(series["first"] or 1), int(series["last"] or 1)
        return MemoryPrepared(text, order, tuple(item.column for item in items), tuple(items), *bounds)

    async def execute(self, prepared: Prepared, parameters: Sequence[Value], *, is_last: bool = False) -> Execution:
        assert isinstance(prepared, MemoryPrepared)
        words = prepared.text.split()
        if prepared.items:
            return await self._give(prepared, parameters)
        action = getattr(self, f"_{words[0].lower()}", None)
        if action is not None:
            return await action(words, prepared)  # type: ignore[no-any-return]
        return MemoryExecution(tag="INSERT 0 1" if words[0].lower() == "insert" else words[0].upper())

    async def _give(self, prepared: MemoryPrepared, parameters: Sequence[Value]) -> Execution:
        for item in prepared.items:
            if item.word == "pg_sleep":
                with trio.move_on_after(float(item.argument)) as self.sleeping:
                    await trio.sleep_forever()
                if not self.sleeping.cancelled_caught or self.sleeping.deadline > trio.current_time():
                    raise SqlError("57014", "canceling statement due to user request")
            if item.word == "divide":
                raise SqlError("22012", "division by zero")
            if item.word == "broken":
                raise KeyError("a mistake in the program")

        def make(number: int) -> Row:
            return tuple(
                parameters[item.parameter - 1] if item.parameter else number if item.word == "n" else item.value
                for item in prepared.items
            )

        count = prepared.last - prepared.first + 1
        return MemoryExecution(
            prepared.columns, f"SELECT {count}", None, make, prepared.last, prepared.first, session=self
        )

    async def _raise(self, words: list[str], _: MemoryPrepared) -> Execution:
        self.notices.append(Notice("NOTICE", "00000", " ".join(words[1:])))
        return MemoryExecution(tag="DO")

    async def _show(self, words: list[str], prepared: MemoryPrepared) -> Execution:
        value = self.options.get(words[1], "")
        return MemoryExecution((ResultColumn(words[1], types.TEXT),), "SHOW", None, lambda _: (value,), 1)

    async def _set(self, words: list[str], _: MemoryPrepared) -> Execution:
        if words[1].lower() == "fail_at_commit":
            self.fails_at_commit = True
        else:
            self.reports.append((words[1], words[-1].strip("'")))
        return MemoryExecution(tag="SET")

    async def _start(self, words: list[str], _: MemoryPrepared) -> Execution:
        self.standing = TransactionStatus.OPEN
        return MemoryExecution(tag="START TRANSACTION" if words[0].lower() == "start" else "BEGIN")

    _begin = _start

    async def _commit(self, words: list[str], _: MemoryPrepared) -> Execution:
        has_failed = self.standing is TransactionStatus.FAILED
        self.standing = TransactionStatus.IDLE
        self.cursors.clear()
        return MemoryExecution(tag="ROLLBACK" if has_failed else words[0].upper())

    _rollback = _commit

    async def _declare(self, words: list[str], prepared: MemoryPrepared) -> Execution:
        query = await self.prepare(prepared.text[prepared.text.lower().index("select") :], ())
        self.cursors[words[1].strip('"')] = await self.execute(query, ())
        return MemoryExecution(tag="DECLARE CURSOR")

    async def _fetch(self, words: list[str], _: MemoryPrepared) -> Execution:
        cursor = self.cursors[words[-1].strip('"')]
        wanted = next((int(word) for word in words if word.isdigit()), 1_000_000 if "ALL" in words else 1)
        rows = await cursor.fetch(wanted)
        return MemoryExecution(cursor.columns, f"FETCH {len(rows)}", None, lambda at: rows[at - 1], len(rows))

    async def _close(self, words: list[str], _: MemoryPrepared) -> Execution:
        self.cursors.pop(words[-1].strip('"'), None)
        return MemoryExecution(tag="CLOSE CURSOR")

    async def _deallocate(self, words: list[str], _: MemoryPrepared) -> Execution:
        if words[-1].lower() == "all":
            self.statements.clear()
        elif self.statements.pop(words[-1].strip('"'), None) is None:
            raise SqlError("26000", f'prepared statement "{words[-1]}" does not exist')
        return MemoryExecution(tag="DEALLOCATE")

    async def _copy(self, words: list[str], _: MemoryPrepared) -> Execution:
        if words[2].lower() == "from":
            return MemoryExecution(copy=LinesIn(self))
        rows = [f"{line}\n".encode() for line in self.lines]
        return MemoryExecution(tag=f"COPY {len(rows)}", copy=LinesOut(rows))

    def rows_now(self, prepared: Prepared, parameters: Sequence[Value]) -> Sequence[Row] | None:
        return None

    def rows_soon(
        self, prepared: Prepared, parameters: Sequence[Value], tell: Callable[[Sequence[Row] | None, bool], None]
    ) -> bool:
        return False

    def set_confirmed(self, is_confirmed: bool) -> None:
        assert not is_confirmed, "this session asks for no barrier"

    def done_now(self, prepared: Prepared, parameters: Sequence[Value], tell: Tell) -> str | None:
        return None

    async def finish(self) -> None:
        if self.fails_at_commit:
            self.fails_at_commit = False
            raise SqlError("23505", 'duplicate key value violates unique constraint "k"', fields={"n": "k"})
        self.committed += self.standing is TransactionStatus.IDLE

    def fail(self) -> None:
        if self.standing is TransactionStatus.OPEN:
            self.standing = TransactionStatus.FAILED

    def take_notices(self) -> Sequence[Notice]:
        notices, self.notices = self.notices, []
        return notices

    def statement_s_max(self) -> float:
        return inf

    def idle_behind(self) -> int | None:
        return None

    def idle_s_max(self) -> float:
        return inf

    def take_reports(self) -> Sequence[tuple[str, str]]:
        reports, self.reports = self.reports, []
        return reports

    def cancel(self) -> None:
        if self.sleeping is not None:
            self.sleeping.cancel()

    async def close(self) -> None:
        self.closed.set()


def _item(match: re.Match[str], parameter_types: Sequence[int]) -> Item:
    name = match["name"] or match["type"] or match["word"] or "?column?"
    wanted = TYPES.get((match["type"] or "").lower(), 0)
    if match["parameter"]:
        number = int(match["parameter"])
        given = parameter_types[number - 1] if number <= len(parameter_types) else 0
        return Item(ResultColumn(name, wanted or given or types.TEXT), number, given or wanted or types.TEXT)
    if match["number"]:
        value: Value = int(match["number"][:9])
        return Item(ResultColumn(name, wanted or types.INT4), value=str(value) if wanted == types.NUMERIC else value)
    if match["text"] is not None:
        return Item(ResultColumn(name, wanted or types.TEXT), value=match["text"])
    word = match["word"].lower()
    if word not in ("null", "n", "pg_sleep", "divide", "broken"):
        raise SqlError("42703", f'column "{word}" does not exist', position=match.start("word") + 7)
    column = ResultColumn(name, wanted or (types.INT4 if word == "n" else types.TEXT))
    return Item(column, word=word, argument=match["argument"] or "")


async def make_session(user: str, database: str, options: Mapping[str, str]) -> MemorySession:
    if database == "missing":
        raise SqlError("3D000", f'database "{database}" does not exist')
    return MemorySession(user, database, options)
