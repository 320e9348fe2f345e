"""Spans for the statements that carry a sampled trace context. A span holds no SQL text and no error message.

A simple query has one span. In the extended protocol the context comes with Parse, and applies to the statement's
first execution only: a prepared statement outlives the request that prepared it.
"""

from __future__ import annotations

import re
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

import trio

from mesh.errors import FreecloudError
from mesh.tracing.context import TraceContext
from mesh.tracing.spans import OpenSpan
from query.channel.spans import SpanQueue
from query.errors import SqlError
from query.pgwire import messages
from query.pgwire.statements import Portal, Statement
from query.pgwire.trace_comments import find_context, without_comment

if TYPE_CHECKING:
    from query.pgwire.conversation import Conversation

    Handler = Callable[[Conversation, Any], Awaitable[None] | None]

_OPERATION = re.compile(
    r"\s*(ALTER|BEGIN|COMMIT|COPY|CREATE|DELETE|DROP|EXECUTE|FETCH|INSERT|RELEASE|ROLLBACK|SAVEPOINT|SELECT|SET|SHOW"
    r"|TRUNCATE|UPDATE|WITH)\b",
    re.IGNORECASE | re.ASCII,
)


class StatementTracer:
    """Records tracing spans for one connection's SQL statements, by wrapping its protocol message handlers."""

    def __init__(self, queue: SpanQueue, conversation: Conversation, database: str) -> None:
        self._queue = queue
        self._conversation = conversation
        self._database = database
        self._parsed: tuple[Statement, int] | None = None  # the latest traced Parse of this series, and its start
        self._bound: tuple[Portal, OpenSpan] | None = None  # the traced portal that awaits its Execute

    def handle(self, handler: Handler, message: messages.Message) -> Awaitable[None] | None:
        """Call the message's handler. Like the handler, return what is left to await."""
        conversation = self._conversation
        if isinstance(message, (messages.Query, messages.Parse)):
            if (found := find_context(message.text)) is not None:
                return self._handle_commented(handler, message, *found)
        elif isinstance(message, messages.Bind):
            statement = conversation.statements.known(message.statement)
            if statement is not None and (parent := statement.trace) is not None:
                statement.trace = None
                return self._bind(handler, message, statement, parent)
        elif isinstance(message, messages.Execute):
            if self._bound is not None and self._bound[0] is conversation.portals.find(message.portal):
                (_, span), self._bound = self._bound, None
                return self._run_to_end(handler, message, span)
        elif isinstance(message, messages.Sync):
            self._parsed = None
        return handler(conversation, message)

    async def _handle_commented(
        self, handler: Handler, message: messages.Query | messages.Parse, parent: TraceContext, comment_at: int
    ) -> None:
        is_sampled, start_ns = self._queue.admits(trio.current_time(), parent), time.time_ns()
        span = self._open(parent, message.text, start_ns) if is_sampled else None
        if isinstance(message, messages.Query):
            await self._run_to_end(handler, message, span)
            return
        text = without_comment(message.text, comment_at)
        await self._run(handler, messages.Parse(message.name, text, message.parameter_types), span)
        statement = self._conversation.statements.find(message.name)
        if parent.is_sampled:
            statement.source = None  # or the fast path would answer an equal Parse, without a span
        if is_sampled:
            statement.trace, self._parsed = parent, (statement, start_ns)

    async def _bind(self, handler: Handler, message: messages.Bind, statement: Statement, parent: TraceContext) -> None:
        start_ns = self._parsed[1] if self._parsed is not None and self._parsed[0] is statement else None
        span = self._open(parent, statement.prepared.text, start_ns)
        await self._run(handler, message, span)
        portal = self._conversation.portals.find(message.portal)
        if portal is not None and portal.execution is None:
            self._bound = portal, span
        else:  # the handler has also taken the Execute that followed
            self._queue.add(span.finish())

    async def _run_to_end(self, handler: Handler, message: messages.Message, span: OpenSpan | None) -> None:
        await self._run(handler, message, span)
        if span is not None:
            self._queue.add(span.finish())

    async def _run(self, handler: Handler, message: messages.Message, span: OpenSpan | None) -> None:
        """Run the handler. If it fails, finish the span with the error's code."""
        try:
            if (rest := handler(self._conversation, message)) is not None:
                await rest
        except Exception as error:
            if span is not None:
                span.attributes |= _error_attributes(error)
                self._queue.add(span.finish())
            raise

    def _open(self, parent: TraceContext, text: str, start_ns: int | None) -> OpenSpan:
        operation = found[1].upper() if (found := _OPERATION.match(text)) else ""
        span = OpenSpan(parent, "freecloud-sql", "server", start_ns)
        span.name = f"{operation} {self._database}".lstrip()
        span.attributes |= {
            "db.system.name": "postgresql",
            "db.namespace": self._database,
            "db.operation.name": operation,
        }
        return span


def _error_attributes(error: Exception) -> dict[str, str]:
    if isinstance(error, SqlError):
        return {"error.type": error.sqlstate, "db.response.status_code": error.sqlstate}
    return {"error.type": error.stable_code if isinstance(error, FreecloudError) else type(error).__name__}
