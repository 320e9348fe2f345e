"""A connection's prepared statements and portals, with their parameter decoders and row encoders.

These codecs are built on first use and cached, because building them takes as long as the rest of a short query.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from mesh.dataclass import dataclass
from query import types
from query.backend import Session
from query.context.settings import Settings
from query.errors import OTHER_RESULT, SqlError, other_types
from query.pgwire import replies
from query.pgwire.messages import Bind, Parse, malformed
from query.pgwire.row_codecs import (
    CellReader,
    RowsWriter,
    parameter_readers,
    read_parameters,
    rows_writer,
    spread,
)
from query.prepared import Execution, Prepared, ResultColumn
from query.types import NAMES_OBJECTS, Value

if TYPE_CHECKING:
    from mesh.tracing.context import TraceContext


@dataclass(frozen=True, slots=True)
class EmptyStatement:
    """The empty statement, which returns neither rows nor a command tag."""

    text: str = ""
    parameter_types: tuple[int, ...] = ()
    columns: tuple[ResultColumn, ...] | None = None
    failure: SqlError | None = None
    source: str = ""
    is_from_sql: bool = False
    is_binary: bool = False


NOTHING = EmptyStatement()

Formats = tuple[Sequence[int], Sequence[int]]
"""Of a statement's parameters, and of its result."""

TEXT_FORMATS: Formats = ((), ())
BINARY_FORMATS: Formats = ((), (1,))

KEPT_MAX = 1_000
KEPT_TEXT_MAX = 4_000
"""Statements whose ways are kept, and the characters that one of them may have: some 5 MB at most."""


PLAIN = frozenset(
    (types.BOOL, types.BYTEA, types.NAME, types.INT8, types.INT2, types.INT4, types.TEXT, types.FLOAT4, types.FLOAT8)
) | frozenset((types.VARCHAR, types.BPCHAR, types.NUMERIC, types.DATE, types.TIMESTAMP, types.TIMESTAMPTZ, types.UUID))
"""Types whose values look the same to everybody who has set the same; of others it is not known."""


class StatementCodecs:
    """A statement's parameter decoders and row encoder, for one choice of text and binary formats."""

    __slots__ = ("columns", "description", "formats", "is_plain", "parameter_types", "readers", "settings", "write")

    def __init__(
        self,
        prepared: Prepared,
        columns: tuple[ResultColumn, ...] | None,
        formats: Formats,
        settings: Settings,
    ) -> None:
        parameter_formats, result_formats = self.formats = formats
        self.columns = columns
        self.settings = settings
        self.parameter_types = prepared.parameter_types
        self.readers: list[CellReader] = parameter_readers(prepared.parameter_types, parameter_formats, settings)
        self.description = replies.NO_DATA
        self.write: RowsWriter | None = None
        if columns is not None:
            if len(result_formats) > 1 and len(result_formats) != len(columns):
                raise malformed(
                    f"bind message has {len(result_formats)} result formats but query has {len(columns)} columns"
                )
            codes = spread(result_formats, len(columns))
            self.description = replies.row_description(columns, codes)
            self.write = rows_writer(columns, codes, settings)
        spoken_of = {*prepared.parameter_types, *(column.type for column in columns or ())}
        self.is_plain = spoken_of <= PLAIN

    def go_by(self, settings: Settings) -> bool:
        """Would others be made with these settings? Names of objects are each session's own."""
        known = self.settings
        return known is settings or (known == settings and (self.is_plain or known.objects is settings.objects))


class CodecCache:
    """A cache of statement codecs that all connections share, because clients repeat the same statements."""

    def __init__(self) -> None:
        self._by_text: dict[tuple[str, Formats], StatementCodecs] = {}

    def unasked(self, prepared: Prepared, settings: Settings) -> StatementCodecs:
        """Those of a simple query, which says nothing of formats."""
        return self.find(prepared, BINARY_FORMATS if prepared.is_binary else TEXT_FORMATS, settings)

    def find(self, prepared: Prepared, formats: Formats, settings: Settings) -> StatementCodecs:
        """The ways of a statement in these formats; made if they are not known, or the catalog has changed."""
        if _names_objects(prepared):
            return StatementCodecs(prepared, prepared.columns, formats, settings)
        key, columns = (prepared.text, formats), prepared.columns
        ways = self._by_text.get(key)
        if (
            ways is None
            or not ways.go_by(settings)
            or (ways.columns is not columns and ways.columns != columns)
            or ways.parameter_types != prepared.parameter_types
        ):
            ways = StatementCodecs(prepared, columns, formats, settings)
            if len(prepared.text) <= KEPT_TEXT_MAX:
                if len(self._by_text) >= KEPT_MAX:
                    self._by_text.clear()  # those that are used are back soon
                self._by_text[key] = ways
        return ways


def _names_objects(prepared: Prepared) -> bool:
    """Whether there are names of objects among its values, which each session says in its own way."""
    types = (*prepared.parameter_types, *(column.type for column in prepared.columns or ()))
    return any(type_ in NAMES_OBJECTS for type_ in types)


class Statement:
    """A prepared statement with its cached codecs."""

    __slots__ = ("_known", "_settings", "_ways", "prepared", "source", "trace")

    def __init__(self, prepared: Prepared, known: CodecCache) -> None:
        self.prepared = prepared
        self.source: Parse | None = None  # None: PREPARE has made it
        self.trace: TraceContext | None = None  # of its first execution, if that is sampled and has not begun
        self._known = known
        self._ways: StatementCodecs | None = None
        self._settings: Settings | None = None  # that they are for

    def ways(self, formats: Formats, settings: Settings) -> StatementCodecs:
        """How its values are read and written in these formats."""
        ways = self._ways
        if (
            ways is None
            or ways.formats != formats
            or self._settings is not settings
            or ways.columns is not self.prepared.columns
        ):
            ways = self._ways = self._known.find(self.prepared, formats, settings)
            self._settings = settings
        return ways


class Statements:
    """One connection's prepared statements by name. The protocol shares this namespace with PREPARE and DEALLOCATE.

    Args:
        session: The connection's session.
        known: The codec cache that all connections share.
    """

    def __init__(self, session: Session, known: CodecCache) -> None:
        self._session = session
        self._known = known
        self._found: dict[str, Statement] = {}

    def keep(self, source: Parse, prepared: Prepared, count_max: int) -> None:
        """The one that has its name from now on."""
        if len(self._found) > count_max:
            self._found.clear()  # DEALLOCATE tells the session alone
        self._found[source.name] = statement = Statement(prepared, self._known)
        statement.source = source

    def forget(self, name: str) -> None:
        self._found.pop(name, None)

    def known(self, name: str) -> Statement | None:
        """One that has its name still, and was bound before."""
        statement = self._found.get(name)
        if not name:
            return statement
        is_same = statement is not None and self._session.statements.get(name) is statement.prepared
        return statement if is_same else None

    def find(self, name: str) -> Statement:
        """One by its name.

        Raises:
            SqlError: 26000: There is none.
        """
        statement = self._found.get(name)
        if not name:
            if statement is None:
                raise SqlError("26000", "unnamed prepared statement does not exist")
            return statement
        prepared = self._session.statements.get(name)
        if prepared is None:
            raise SqlError("26000", f'prepared statement "{name}" does not exist')
        if statement is None or statement.prepared is not prepared:
            statement = self._found[name] = Statement(prepared, self._known)
        return statement


class Portal:
    """A prepared statement bound to parameter values. It starts running at the client's first Execute message."""

    __slots__ = ("execution", "is_cursor", "is_done", "parameters", "prepared", "ways")

    def __init__(self, prepared: Prepared, parameters: Sequence[Value], ways: StatementCodecs) -> None:
        self.prepared = prepared
        self.parameters = parameters
        self.ways = ways
        self.execution: Execution | None = None
        self.is_cursor = False  # SQL has it, too
        self.is_done = False

    def close(self) -> None:
        if self.execution is not None:
            self.execution.close()
            self.execution = None


def no_portal(name: str) -> SqlError:
    return SqlError("34000", f'portal "{name}" does not exist')


def portal_of(name: str, cursor: Execution, known: CodecCache, settings: Settings) -> Portal:
    """A cursor of SQL's, which clients can execute as if they had bound it."""
    prepared = EmptyStatement(name, (), cursor.columns)
    portal = Portal(prepared, (), Statement(prepared, known).ways(TEXT_FORMATS, settings))
    portal.execution = cursor
    return portal


async def parsed(session: Session, message: Parse) -> Prepared:
    """The statement that a client asks for."""
    text = message.text
    if not text or ";" in text or "--" in text or "/*" in text or "\\" in text or text.isspace():
        texts = await session.split(text)
        if len(texts) > 1:
            raise SqlError("42601", "cannot insert multiple commands into a prepared statement")
        text = texts[0] if texts else ""
    if not text:
        return NOTHING
    return await session.parsed(await session.prepare(text, message.parameter_types), is_kept=bool(message.name))


async def refuse_values(
    session: Session,
    message: Bind,
    prepared: Prepared,
    error: SqlError,
    bind_again: Callable[[], Awaitable[None] | None] | None,
) -> None:
    """Raise what `bind` has raised; or 40001, if that was for types of which nobody had made sure.

    An unknown enum label may have just been added through another node, so it gets a second try after catching up.
    """
    has_enum = error.sqlstate == "22P02" and any(map(types.enum_of, prepared.parameter_types))
    if has_enum or (not message.statement and prepared.parameter_types):
        sure = await session.parsed(prepared, is_kept=True)
        if not message.statement and sure.parameter_types != prepared.parameter_types:
            raise other_types() from error
    if not has_enum or bind_again is None:
        raise error
    if (rest := bind_again()) is not None:
        await rest


def bind(statement: Statement, message: Bind, settings: Settings) -> Portal:
    """The portal that a client asks for.

    Raises:
        SqlError: 08P01: its parameters or formats are too many or too few. 22P02 and others: they are no such values.
    """
    prepared = statement.prepared
    required, given = len(prepared.parameter_types), len(message.parameters)
    if given != required:
        raise malformed(
            f"bind message supplies {given} parameters, but prepared statement "
            f'"{message.statement}" requires {required}'
        )
    if prepared.failure is not None:
        raise prepared.failure.again()
    ways = statement.ways((message.parameter_formats, message.result_formats), settings)
    return Portal(prepared, read_parameters(message.parameters, ways.readers), ways)


async def executed_simply(session: Session, prepared: Prepared, *, is_last: bool) -> tuple[Prepared, Execution]:
    """A statement of a simple query. Nobody was told its columns yet, so they may have become others meanwhile."""
    while True:
        try:
            return prepared, await session.execute(prepared, (), is_last=is_last)
        except SqlError as error:
            if error.what != OTHER_RESULT:
                raise
            before, prepared = prepared, await session.prepare(prepared.text, ())
            if prepared.columns == before.columns:  # EXECUTE, of what was prepared earlier
                raise
