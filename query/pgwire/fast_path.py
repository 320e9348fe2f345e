"""The fast path for executing a prepared statement whose messages arrive in one packet.

Repeated executions differ only in their parameters, so the other bytes are compared instead of parsed, and the reply is
precomputed except for its rows. Any other input goes to `query.pgwire.conversation`. So does a statement that fails,
because the failed attempt has no effects.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence, Sized
from functools import cache, partial

from query.backend import Session, TransactionStatus
from query.context.settings import Settings
from query.errors import SqlError
from query.pgwire import messages, replies, requests
from query.pgwire.framing import INT32
from query.pgwire.row_codecs import CellReader, RowsWriter
from query.pgwire.statements import Statement
from query.pgwire.transport import Tell
from query.prepared import Prepared, Row
from query.types import Value

logger = logging.getLogger(__name__)

PARSE, BIND = b"PB"
NULL = b"\xff\xff\xff\xff"
KNOWN_MAX = 256

PLAIN = ("begin", "commit", "end", "rollback", "insert", "update", "delete")

DESCRIBED = requests.describe("P", "") + requests.execute("") + requests.SYNC
UNDESCRIBED = requests.execute("") + requests.SYNC
"""What nearly every client says behind Bind."""


class RequestPattern:
    """The bytes that a client repeats each time it executes one prepared statement.

    Matching them lets the server extract the parameter values without parsing the messages.
    """

    __slots__ = ("before", "formats", "head", "name", "readers", "settings", "statement", "tail", "ways", "write")

    def __init__(self, statement: Statement, settings: Settings, bind: messages.Bind, body: bytes, rest: bytes) -> None:
        self.ways = ways = statement.ways((bind.parameter_formats, bind.result_formats), settings)
        self.statement, self.settings, self.name = statement, settings, bind.statement
        self.readers: list[CellReader] = ways.readers
        self.write: RowsWriter | None = ways.write
        self.before = replies.BIND_COMPLETE + (ways.description if rest == DESCRIBED else b"")
        self.formats = 2 + 2 * len(bind.result_formats)
        values = sum(4 + len(value or b"") for value in bind.parameters)
        self.head = body[: len(body) - self.formats - values]  # up to the first parameter
        self.tail = body[len(body) - self.formats :] + rest

    def parameters(self, piece: bytes) -> list[Value] | None:
        """What stands between that which is always the same; None: something else does."""
        head, tail = self.head, self.tail
        if not (piece.startswith(head, 5) and piece.endswith(tail)):
            return None
        at, end = 5 + len(head), len(piece) - len(tail)
        if int.from_bytes(piece[1:5], "big") != end + self.formats - 1:
            return None
        found: list[Value] = []
        for read in self.readers:
            size = piece[at : at + 4]
            at += 4
            if size == NULL:
                found.append(None)
            else:
                after = at + int.from_bytes(size, "big")
                if after > end:
                    return None
                found.append(read(piece[at:after]))
                at = after
        return found if at == end else None


class WireFastPath:
    """One connection's fast path for repeated executions of prepared statements.

    Args:
        named: Returns the prepared statement with a given name, or None.
        portals: The open portals. The next Bind replaces the unnamed one.
        close_portals: Closes all portals.
        executed: An array of one element that counts the executed statements.
    """

    def __init__(
        self,
        session: Session,
        named: Callable[[str], Statement | None],
        portals: Sized,
        close_portals: Callable[[], None],
        executed: memoryview,
    ) -> None:
        self._session = session
        self._named = named
        self._portals = portals
        self._close_portals = close_portals
        self._executed = executed
        self._known: dict[tuple[bytes, int], RequestPattern] = {}  # a transaction has settings of its own
        self._parsed: tuple[bytes, Statement] | None = None  # what has made the statement without a name
        self._asked: tuple[RequestPattern, list[Value]] | None = None  # what had no answer at once
        self._confirmed: bytes | None = None  # the last packet whose read barrier passed; compared by identity

    def answer(self, piece: bytes, tell: Tell) -> bytes | None:
        """What to say to this, which came while nothing was under way; see `transport.Answer`, and `take`."""
        before, packet = b"", piece
        if piece[0] == PARSE:
            piece, before = self._behind_parse(piece), replies.PARSE_COMPLETE
        asked = self._read(piece)
        self._asked = None if before else asked
        if asked is None:
            return None
        series, parameters = asked
        session, prepared = self._session, series.statement.prepared
        before += series.before
        try:
            if series.write is None:
                tag = session.done_now(prepared, parameters, partial(self._tell, before, tell))
                if not tag:
                    return None if tag is None else b""
                rows = b""
            elif (found := session.rows_now(prepared, parameters)) is not None:
                tag, rows = f"SELECT {len(found)}", series.write(found)
            else:
                later = partial(self._tell_rows, packet, before, series.write, tell)
                return b"" if session.rows_soon(prepared, parameters, later) else None
        except SqlError:
            return None
        return before + rows + self._end(tag)

    def _tell(self, before: bytes, tell: Tell, tag: str | None) -> None:
        """Others have agreed, or not."""
        tell(None if tag is None else before + self._end(tag))

    def _tell_rows(
        self,
        packet: bytes,
        before: bytes,
        write: RowsWriter,
        tell: Tell,
        found: Sequence[Row] | None,
        is_confirmed: bool,
    ) -> None:
        """Answer a query after its read barrier, or leave it to the general path, which needs no second barrier."""
        self._confirmed = packet if is_confirmed else None
        try:
            said = None if found is None else before + write(found) + self._end(f"SELECT {len(found)}")
        except SqlError:
            said = None
        except Exception:  # raising here would end all connections; the general path reports it to this client
            logger.exception("could not encode the rows of a SQL query")
            said = None
        tell(said)

    def _end(self, tag: str) -> bytes:
        """What comes last, when all else is known."""
        self._asked = None
        self._executed[0] += 1
        if self._portals:
            self._close_portals()
        return _ending(tag, self._session.standing is TransactionStatus.IDLE)

    def take(self, piece: bytes) -> tuple[RequestPattern, list[Value]] | None:
        """The statement that this asks for, and its parameters; None: read it message by message."""
        self._session.set_confirmed(piece is self._confirmed)
        self._confirmed = None
        asked, self._asked = self._asked or self._read(piece), None
        return asked

    def _behind_parse(self, piece: bytes) -> bytes:
        """What comes behind a Parse that says what the statement without a name is already; else nothing.

        Many clients say it each time. It would be understood anew if the tables had changed: then there is no answer.
        """
        end = 1 + int.from_bytes(piece[1:5], "big")
        statement = self._named("")
        if statement is None or (piece[:end], statement) != self._parsed:
            try:
                message = messages.read_message(PARSE, piece[5:end])
            except SqlError:
                return b""
            if statement is None or statement.source != message or b"\\" in piece[:end]:
                return b""  # or a backslash may mean something else by now
            self._parsed = piece[:end], statement
        return piece[end:]

    def _read(self, piece: bytes) -> tuple[RequestPattern, list[Value]] | None:
        if piece[:1] != b"B":
            return None
        settings, name = self._session.settings, piece[6 : piece.find(0, 6)]
        series = self._known.get((name, id(settings)))
        if series is None or series.settings is not settings or series.statement is not self._named(series.name):
            series = self._learn(name, piece)
        try:
            parameters = None if series is None else series.parameters(piece)
        except SqlError:
            return None  # it is told when it is read again
        if series is None or parameters is None:
            self._known.pop((name, id(settings)), None)  # asked in another way from now on, perhaps
            return None
        return series, parameters

    def _learn(self, name: bytes, piece: bytes) -> RequestPattern | None:
        (length,) = INT32.unpack_from(piece, 1) if len(piece) > 5 else (0,)
        body, rest = piece[5 : 1 + length], piece[1 + length :]
        if rest not in (DESCRIBED, UNDESCRIBED):
            return None
        try:
            bind = messages.read_message(BIND, body)
            assert isinstance(bind, messages.Bind), "that is its letter"
            statement = None if bind.portal else self._named(bind.statement)
            if statement is None or len(bind.parameters) != len(statement.prepared.parameter_types):
                return None
            if not _is_plain(statement.prepared) or statement.trace is not None:
                return None
            series = RequestPattern(statement, self._session.settings, bind, body, rest)
        except SqlError:
            return None
        if len(self._known) >= KNOWN_MAX:
            self._known.clear()
        self._known[name, id(series.settings)] = series
        return series


def _is_plain(prepared: Prepared) -> bool:
    """Whether rows or a tag are all that it gives; COPY goes on with messages of its own."""
    return bool(prepared.columns or prepared.parameter_types) or prepared.text.partition(" ")[0].lower() in PLAIN


@cache
def _ending(tag: str, is_idle: bool) -> bytes:
    """What comes last; there are few tags, for what is done at once has never many rows."""
    return replies.command_complete(tag) + replies.READY[TransactionStatus.IDLE if is_idle else TransactionStatus.OPEN]
