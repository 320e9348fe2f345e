"""Handles one client's query messages: runs each against the session, and writes the replies.

An autocommit INSERT commits at Sync, and the commit may fail. So its command tag is held back if Sync follows
immediately: the client receives either "INSERT 0 1" or the error, never both.

Source: PostgreSQL 15, section 55.2; `src/backend/tcop/postgres.c` for the order of replies.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from mesh.errors import FreecloudError
from query.backend import Session, TransactionStatus
from query.errors import SqlError, aborted, told_of, unsupported
from query.limits import Limit
from query.pgwire import messages, replies, requests, statements
from query.pgwire.fast_path import RequestPattern, WireFastPath
from query.pgwire.framing import FatalError
from query.pgwire.limits import StreamingTimeout, WireLimits
from query.pgwire.portals import Portals
from query.pgwire.protocol import ServerProtocol
from query.pgwire.row_codecs import RowsWriter
from query.pgwire.statements import NOTHING, CodecCache, Portal, Statements, bind, executed_simply, no_portal, portal_of
from query.pgwire.transport import ClientGone, ClientIdleTimeout, ClientTransport
from query.prepared import CopyIn, CopyOut, Execution, Prepared
from query.types import Value

if TYPE_CHECKING:
    from query.pgwire.tracing import StatementTracer

logger = logging.getLogger(__name__)

ROWS_FIRST = 64
ROWS_MAX = 8_192
BLOCK_BYTES = 64 * 1024
"""Rows are fetched so many at a time that they make about this much; then the client's pace counts, and others have
their turn: it takes two milliseconds or so."""

TURNS = 16
"""Messages, or statements of a script, that were carried out without a wait, before others have a turn."""


class Conversation:
    """The message loop of one connection, from the first ReadyForQuery until it closes."""

    def __init__(
        self, protocol: ServerProtocol, session: Session, line: ClientTransport, limits: WireLimits, known: CodecCache
    ) -> None:
        self._protocol = protocol
        self._session = session
        self._line = line
        self._limits = limits
        self._known = known
        self._say = protocol.say
        self._held = b""  # the tag of a statement that is not committed yet
        self._offset = 0  # of the statement at work, within its script
        self.statements = Statements(session, known)
        self.portals = Portals(session)
        self.tracer: StatementTracer | None = None
        self.on_error: Callable[[FreecloudError], None] | None = None
        self._shortcut = WireFastPath(
            session, self.statements.known, self.portals, self.portals.close_all, protocol.executed
        )

    async def run(self, key: bytes = b"") -> None:
        """Answer until the client has said farewell.

        Args:
            key: The message that tells the client how to cancel; it comes behind the parameters.

        Raises:
            ClientGone: It has left without.
            FatalError: It broke the protocol, or the server ends; it was not told yet.
        """
        self._tell_reports()
        self._say(key)
        self._ready()
        try:
            while await self._answer():
                pass
        finally:
            self.portals.close_all()

    async def _answer(self) -> bool:
        """Answer one message after the other, to the farewell (False), or to an error that was told (True)."""
        next_message = self._protocol.next_message
        turns = 0
        try:
            while True:
                message = next_message()
                if message is None:
                    asked = await self._receive(self._session.idle_s_max())
                    if asked is not None:
                        await self._answer_series(*asked)
                    turns = 0
                    continue
                turns += 1
                if turns == TURNS:  # only a pipeline comes here
                    await self._line.give_way()
                    turns = 0
                kind = type(message)
                if self._held and kind is not messages.Sync:
                    self._release()
                handler = _HANDLERS.get(kind)
                if handler is None:
                    return False
                # What needs no wait is done by the call alone: half of the messages of a query.
                rest = handler(self, message) if self.tracer is None else self.tracer.handle(handler, message)
                if rest is not None:
                    await rest
                if self._protocol.said_bytes > BLOCK_BYTES:
                    await self._send()  # a few bytes can ask for much, again and again
        except ClientGone, FatalError:
            raise
        except Exception as error:
            self._fail(told_of(error))
        return True

    async def _receive(self, seconds: float = inf) -> tuple[RequestPattern, list[Value]] | None:
        """What comes next is read by `next_message`, if it was no whole series: those are returned."""
        if self._protocol.urgent:
            await self._send()
        is_over = self._protocol.is_at_rest and self._session.standing is not TransactionStatus.FAILED
        is_over = is_over and self.portals.are_over
        self._session.set_confirmed(False)  # an earlier barrier is too old for whatever arrives from now on
        try:
            piece = await self._line.receive(seconds, self._shortcut.answer if is_over else None)
        except ClientIdleTimeout:
            is_idle = self._session.standing is TransactionStatus.IDLE
            code, what = ("57P05", "session") if is_idle else ("25P03", "in-transaction")
            hint = Limit.IDLE_SNAPSHOT.hint if not is_idle and seconds == self._limits.idle_snapshot_s else ""
            raise FatalError(code, f"terminating connection due to idle-{what} timeout", hint=hint) from None
        except ClientGone, FatalError:
            raise
        except Exception as error:  # asked again, it would fail again: for ever, and before anybody else has a turn
            logger.exception("SQL client connection failed with an internal error")
            raise ClientGone from error
        if is_over and (asked := self._shortcut.take(piece)) is not None:
            return asked
        self._protocol.receive(piece)
        return None

    async def _next(self) -> messages.Message:
        while (message := self._protocol.next_message()) is None:
            await self._receive()
        return message

    async def _send(self) -> None:
        await self._line.send(self._protocol.take_output())

    # --- what ends a series -------------------------------------------------------------------------------------------

    def _ready(self) -> None:
        session = self._session
        self._tell_reports()
        if session.standing is TransactionStatus.IDLE and self.portals:
            self.portals.close_all()
        self._say(replies.READY[session.standing])
        self._protocol.urgent = True

    def _fail(self, error: FreecloudError) -> None:
        if self.on_error is not None:
            self.on_error(error)
        self._held = b""
        self._protocol.copy(False)
        self._session.fail()
        self._tell_notices()
        self._protocol.say_error(error, offset=self._offset)
        self._protocol.urgent = True  # whoever waits for Flush waits in vain: it is passed over like the rest
        self._offset = 0
        self.portals.fail()
        if not self._protocol.skip_series():
            self._ready()

    async def _sync(self, _: messages.Sync | None = None) -> None:
        await self._session.finish()
        self._release()
        self._ready()

    def _flush(self, _: messages.Flush) -> None:
        self._protocol.urgent = True

    def _release(self) -> None:
        if self._held:
            self._say(self._held)
            self._held = b""

    def _tell_notices(self) -> None:
        for notice in self._session.take_notices():
            self._say(replies.notice_response(notice))

    def _tell_reports(self) -> None:
        for name, value in self._session.take_reports():
            self._say(replies.parameter_status(name, value))

    # --- the simple way -----------------------------------------------------------------------------------------------

    async def _query(self, message: messages.Query) -> None:
        session, script = self._session, message.text
        self.statements.forget("")
        self.portals.close("")
        texts = await session.split(script)
        at = 0
        for number, text in enumerate(texts, 1):
            self._release()
            place = script.find(text, at)  # not there: its escapes were taken for what they mean
            self._offset = place if place >= 0 else at and script.find(";", at) + 1
            at = self._offset + len(text)
            before = session.standing
            prepared = await session.prepare(text, ())
            self._tell_notices()
            if prepared.parameter_types:
                raise SqlError("42P02", "there is no parameter $1", position=text.find("$1") + 1)
            prepared, execution = await executed_simply(session, prepared, is_last=number == len(texts))
            try:
                tag = await self._give_result(prepared, execution)
            finally:
                execution.close()
            self._end_of_statement(before, tag)
            if number % TURNS == 0:
                await self._line.give_way()
        await session.finish()
        self._offset = 0
        if texts:
            self._release()
        else:
            self._say(replies.EMPTY_QUERY)
        self._ready()

    async def _give_result(self, prepared: Prepared, execution: Execution) -> str:
        """All of it, with its description, in text; returns the tag."""
        if execution.copy is not None:
            return await self._copy(execution.copy, execution)
        ways = self._known.unasked(prepared, self._session.settings)
        if ways.write is not None:
            self._say(ways.description)
        await self._give_rows(execution, ways.write, 0)
        return execution.tag

    def _end_of_statement(self, before: TransactionStatus, tag: str) -> None:
        self._protocol.executed[0] += 1
        self._tell_notices()
        self._held = replies.command_complete(tag)
        if tag.startswith("SELECT"):  # it can't be refused any more
            self._release()
        if before is not TransactionStatus.IDLE and self._session.standing is TransactionStatus.IDLE:
            self.portals.close_all()  # they end with their transaction

    # --- rows ---------------------------------------------------------------------------------------------------------

    async def _give_rows(self, execution: Execution, write: RowsWriter | None, limit: int) -> tuple[int, bool]:
        """Send rows, at most so many (0: all); returns how many there were, and whether there are no more."""
        given, wanted, streaming = 0, ROWS_FIRST, StreamingTimeout(self._session.statement_s_max)
        while True:
            asked = min(wanted, limit - given) if limit else wanted
            try:
                rows = await execution.fetch(asked)
            except SqlError as error:
                if error.rows and write is not None:
                    self._say(write(error.rows))
                raise
            count = len(rows)
            if count and write is not None:
                block = write(rows)
                self._say(block)
                given += count
                if self._protocol.said_bytes > BLOCK_BYTES // 2:
                    await self._send()
                    await self._line.give_way()
                wanted = max(1, min(ROWS_MAX, 2 * wanted, BLOCK_BYTES * count // len(block)))
            if count < asked:
                return given, True
            if given == limit:
                return given, False
            streaming.check()

    # --- COPY ---------------------------------------------------------------------------------------------------------

    async def _copy(self, copy: CopyIn | CopyOut, execution: Execution) -> str:
        if not isinstance(copy, CopyOut):
            return await self._copy_in(copy)
        await self._copy_out(copy)
        return execution.tag

    async def _copy_out(self, copy: CopyOut) -> None:
        self._say(replies.copy_response(b"H", copy.columns, copy.binary))
        streaming = StreamingTimeout(self._session.statement_s_max)
        while rows := await copy.read():
            streaming.check()
            self._say(replies.copy_rows(rows))
            await self._send()
        self._say(replies.COPY_DONE)

    async def _copy_in(self, copy: CopyIn) -> str:
        self._say(replies.copy_response(b"G", copy.columns, copy.binary))
        self._protocol.urgent = True
        self._protocol.copy(True)
        while True:
            message = await self._next()
            if isinstance(message, messages.CopyData):
                await copy.write(message.payload)
            elif isinstance(message, messages.CopyFail):
                copy.fail(message.why)
            else:
                self._protocol.copy(False)
                return await copy.finish()

    # --- the extended way ---------------------------------------------------------------------------------------------

    async def _parse(self, message: messages.Parse) -> None:
        name, session = message.name, self._session
        if not name:
            self.statements.forget("")
        elif name in session.statements:
            raise SqlError("42P05", f'prepared statement "{name}" already exists')
        else:
            self._limits.check_statements(session.statements)
        prepared = await statements.parsed(session, message)
        self._tell_notices()
        if name:
            session.statements[name] = prepared
        self.statements.keep(message, prepared, 2 * self._limits.statements_max)
        self._say(replies.PARSE_COMPLETE)

    async def _bind_anew(self, message: messages.Bind, prepared: Prepared) -> None:
        await self._session.renew(prepared)
        if (rest := self._bind(message, is_renewed=True)) is not None:
            await rest

    def _bind(
        self, message: messages.Bind, *, is_renewed: bool = False, is_retry: bool = False
    ) -> Awaitable[None] | None:
        name, portals, session = message.portal, self.portals, self._session
        statement = self.statements.find(message.statement)
        if session.standing is TransactionStatus.FAILED and not session.may_end(statement.prepared):
            raise aborted()
        if not is_renewed and session.is_old(statement.prepared):
            return self._bind_anew(message, statement.prepared)
        if not name:
            portals.close("")
        elif portals.find(name) is not None or name in session.cursors:
            raise SqlError("42P03", f'cursor "{name}" already exists')
        else:
            self._limits.check_portals(portals)
        try:
            portal = bind(statement, message, session.settings)
        except SqlError as error:
            again = None if is_retry else partial(self._bind, message, is_renewed=True, is_retry=True)
            return statements.refuse_values(session, message, statement.prepared, error, again)
        portals.keep(name, portal)
        self._say(replies.BIND_COMPLETE)
        if not name and self._protocol.take(requests.DESCRIBE_AND_EXECUTE):
            self._say(portal.ways.description)
            return self._run_portal("", portal, 0)
        return None

    async def _answer_series(self, series: RequestPattern, parameters: Sequence[Value]) -> None:
        """Bind, Describe, Execute and Sync, which came together."""
        self._protocol.take_series()
        if self._session.is_old(series.statement.prepared):
            await self._session.renew(series.statement.prepared)
        self.portals.close("")
        portal = Portal(series.statement.prepared, parameters, series.ways)
        self.portals.keep("", portal)
        self._say(series.before)
        await self._run_portal("", portal, 0)
        await self._sync()

    def _describe(self, message: messages.Describe) -> None:
        if message.of == "S":
            prepared = self.statements.find(message.name).prepared
            self._say(replies.parameter_description(prepared.parameter_types))
            self._say(replies.text_description(prepared.columns))
        elif (portal := self.portals.find(message.name)) is not None:
            self._say(portal.ways.description)
        elif (cursor := self._session.cursors.get(message.name)) is not None:
            self._say(replies.text_description(cursor.columns))
        else:
            raise no_portal(message.name)

    async def _execute(self, message: messages.Execute) -> None:
        session, portal = self._session, self.portals.find(message.portal)
        if portal is None and (cursor := session.cursors.get(message.portal)) is not None:
            portal = portal_of(message.portal, cursor, self._known, session.settings)
        if session.standing is TransactionStatus.FAILED and (portal is None or portal.execution is not None):
            raise aborted()
        if portal is None:
            raise no_portal(message.portal)
        await self._run_portal(message.portal, portal, message.limit)

    async def _run_portal(self, name: str, portal: Portal, limit: int) -> None:
        if portal.prepared is NOTHING:
            self._say(replies.EMPTY_QUERY)
            return
        session, ways = self._session, portal.ways
        before, execution = session.standing, portal.execution
        is_first = execution is None
        if execution is None:
            is_last = self._protocol.ends_next
            execution = await session.execute(portal.prepared, portal.parameters, is_last=is_last)
            if name and (cursor := session.as_cursor(name, portal.prepared, execution)) is not None:
                execution, portal.is_cursor, is_first = cursor, True, False
            portal.execution = execution
        if portal.is_done:
            if ways.write is None:
                raise SqlError("55000", f'portal "{name}" cannot be run')
            self._held = replies.command_complete("SELECT 0")
            return
        if execution.copy is not None:
            tag = await self._copy(execution.copy, execution)
            portal.is_done = True
            self._end_of_statement(before, tag)
            return
        given, portal.is_done = await self._give_rows(execution, ways.write, limit)
        if not portal.is_done:
            self._tell_notices()
            self._say(replies.PORTAL_SUSPENDED)
            return
        tag = execution.tag
        if not is_first and ways.write is not None:
            tag = f"{tag.rpartition(' ')[0]} {given}"  # of this time alone
        self._end_of_statement(before, tag)

    def _close(self, message: messages.Close) -> None:
        if message.of == "P":
            self.portals.close(message.name)
            self._session.close_cursor(message.name)
        else:
            self.statements.forget(message.name)
            self._session.statements.pop(message.name, None)
        self._say(replies.CLOSE_COMPLETE)

    def _call_function(self, _: messages.FunctionCall) -> None:
        raise unsupported("the FunctionCall protocol message")


_HANDLERS: dict[type, Callable[[Conversation, Any], Awaitable[None] | None]] = {
    messages.Query: Conversation._query,
    messages.Parse: Conversation._parse,
    messages.Bind: Conversation._bind,
    messages.Describe: Conversation._describe,
    messages.Execute: Conversation._execute,
    messages.Close: Conversation._close,
    messages.Flush: Conversation._flush,
    messages.Sync: Conversation._sync,
    messages.FunctionCall: Conversation._call_function,
}
"""Terminate is not among them, and ends the conversation."""
