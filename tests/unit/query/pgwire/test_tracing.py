"""Trace contexts in SQL comments, and the spans of real sessions."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st

from mesh.http.streams import SocketByteStream
from mesh.tracing.spans import TEXT_CHARACTERS_MAX, OpenSpan, Span
from query.channel import spans as channel
from query.channel.endpoint import NodeChannel
from query.channel.messages import SpanBatch
from query.channel.spans import SpanQueue, read_batch
from query.errors import SqlError
from query.pgwire.client import PgClient
from query.pgwire.conversation import Conversation
from query.pgwire.limits import WireLimits
from query.pgwire.protocol import ServerProtocol
from query.pgwire.requests import SYNC, bind, describe, execute, parse, query
from query.pgwire.statements import CodecCache
from query.pgwire.trace_comments import find_context, without_comment
from query.pgwire.tracing import StatementTracer
from query.pgwire.transport import ClientGone
from query.session.session import SqlSession
from tests.fuzz import traces
from tests.unit.query.clients import sessions_at
from tests.unit.query.pgwire.served import PORT, serving
from tests.unit.query.pgwire.test_fast_path import Answering
from tests.unit.test_trace_context import CONTEXT, SAMPLED, UNSAMPLED

COMMENT = f"/*traceparent='{SAMPLED}'*/"
PSYCOPG = f"/*db_driver='psycopg%%3A3.3',dbapi_threadsafety=2,libpq_version=170005,traceparent='{SAMPLED}'*/"
DJANGO = f"/*controller='index',framework='django%%3A5.0',route='%%5Epolls/%%24',traceparent='{SAMPLED}'*/"


@pytest.mark.parametrize(
    "ending",
    [COMMENT, PSYCOPG, f" {COMMENT};", f"; {COMMENT}", f"\r\n{DJANGO} ;\r\n", f"/* a='it\\'s', {COMMENT[2:-2]} */"],
)
def test_a_trailing_comment_gives_its_context_and_is_cut_off(ending: str) -> None:
    statement = "SELECT a - 1, 'x;--' FROM \"t\" WHERE b = $1"
    found = find_context(statement + ending)
    assert found is not None
    assert (found[0], without_comment(statement + ending, found[1])) == (CONTEXT, statement)


@pytest.mark.parametrize(
    "text",
    [
        "SELECT '" + COMMENT.replace("'", "''") + "'",
        f"SELECT $${COMMENT}$$",
        f'SELECT 1 AS "{COMMENT}"',
        f"SELECT $${COMMENT[:-2]},a='$$--'*/",
        f"{COMMENT} SELECT 1",
        f"SELECT 1 /* {COMMENT} */",
        f"SELECT 1 /*my_traceparent='{SAMPLED}'*/",
        "SELECT 1 /*traceparent='00-1-2-01'*/",
    ],
)
def test_other_text_gives_no_context(text: str) -> None:
    assert find_context(text) is None


@given(st.lists(st.sampled_from((*traces.WORDS, b"a", b"1", b"*")), max_size=8))
def test_cutting_changes_no_statement(words: list[bytes]) -> None:
    traces.parse(b"".join(words) + traces.COMMENT)


class Recorded(SpanQueue):
    def __init__(self) -> None:
        super().__init__()
        self.spans: list[Span] = []

    def add(self, span: Span) -> None:
        self.spans.append(span)


async def converse(session: SqlSession, pieces: Sequence[bytes], queue: SpanQueue | None) -> Answering:
    protocol, line = ServerProtocol(WireLimits()), Answering(iter(pieces))
    protocol.begin_queries()
    conversation = Conversation(protocol, session, line, WireLimits(), CodecCache())
    if queue is not None:
        conversation.tracer = StatementTracer(queue, conversation, "shop")
    with suppress(ClientGone):
        await conversation.run()
    return line


async def spans_of(folder: Path, *pieces: bytes) -> list[Span]:
    """Return the spans of a conversation, after checking that tracing changes none of its replies."""
    (plain, traced), queue = await sessions_at(folder, 2), Recorded()
    expected, line = await converse(plain, pieces, None), await converse(traced, pieces, queue)
    assert b"".join(line.sent) == b"".join(expected.sent)
    assert {(span.trace_id, span.parent_id) for span in queue.spans} <= {(CONTEXT.trace_id, CONTEXT.span_id)}
    assert "private" not in repr(queue.spans)
    return queue.spans


def run(name: str) -> bytes:
    return bind("", name, [b"1"]) + describe("P", "") + execute("") + SYNC


TEXT = f"select $1::int AS private {COMMENT}"


async def test_a_simple_query_has_one_span(tmp_path: Path) -> None:
    untraced = query("SELECT 1"), query(f"SELECT 1 /*traceparent='{UNSAMPLED}'*/")
    (span,) = await spans_of(tmp_path, *untraced, query(f"select 'private'; SELECT 2; {COMMENT}"))
    assert (span.name, span.kind, span.is_error) == ("SELECT shop", "server", False)
    assert dict(span.attributes) == {
        "db.namespace": "shop",
        "db.operation.name": "SELECT",
        "db.system.name": "postgresql",
        "service.name": "freecloud-sql",
    }


@pytest.mark.parametrize(
    "pieces",
    [
        [parse("s", TEXT) + run("s")],
        [parse("s", TEXT) + SYNC, run("s")],
        [parse("s", TEXT) + SYNC, bind("p", "s", [b"1"]), execute("p") + SYNC],
    ],
    ids=["at once", "prepared first", "named portal"],
)
async def test_only_the_first_execution_of_a_prepared_statement_is_traced(tmp_path: Path, pieces: list[bytes]) -> None:
    spans = await spans_of(tmp_path, *pieces, run("s"), run("s"))
    assert [span.name for span in spans] == ["SELECT shop"]


async def test_each_repetition_of_an_unnamed_statement_is_traced(tmp_path: Path) -> None:
    uncut = f"SELECT $1::int -- note\n{COMMENT}"
    assert len(await spans_of(tmp_path, *[parse("", TEXT) + run("")] * 3, *[parse("", uncut) + run("")] * 3)) == 6


async def test_a_failure_is_recorded_by_its_sqlstate(tmp_path: Path) -> None:
    spans = await spans_of(
        tmp_path,
        query(f"private {COMMENT}"),
        parse("", f"SELECT $1::int FROM private {COMMENT}") + run(""),
        parse("", f"SELECT 1 / ($1::int - 1) {COMMENT}") + run(""),
    )
    failures = [(span.name, dict(span.attributes)["db.response.status_code"]) for span in spans if span.is_error]
    assert failures == [("shop", "42601"), ("SELECT shop", "42P01"), ("SELECT shop", "22012")]


@pytest.mark.parametrize("queue", [None, Recorded], ids=["off", "on"])
async def test_statements_of_different_traces_share_a_plan(tmp_path: Path, queue: type[Recorded] | None) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    texts = {"a": "SELECT $1::int", "b": f"SELECT $1::int {COMMENT};", "c": f"SELECT $1::int; {DJANGO}"}
    await converse(session, [parse(name, text) + SYNC for name, text in texts.items()], queue and queue())
    first, second, third = (session.statements[name].plan for name in texts)
    assert first is second is third


async def test_tracing_starts_and_stops_on_an_open_connection(tmp_path: Path) -> None:
    async with serving(tmp_path) as served:
        stream = SocketByteStream.over(await trio.open_unix_socket(tmp_path / f".s.PGSQL.{PORT}"))
        client, queue, counts = await PgClient.log_in(stream, "me", "d"), Recorded(), []
        for spans in (None, queue, None):
            served.server.set_tracing(spans)
            await client.script(f"select 1; {COMMENT}")
            with suppress(SqlError):  # these sessions know no comments
                while await client.next() is not None:
                    pass
            counts.append(len(queue.spans))
        await client.close()
    assert (counts, queue.spans[0].name) == ([0, 1, 1], "SELECT d")


def test_spans_are_bounded_while_the_daemon_does_not_read() -> None:
    trio.run(fill_and_drain, clock=trio.testing.MockClock(autojump_threshold=0))


async def fill_and_drain() -> None:
    ours, theirs = socket.socketpair()
    ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    queue, line, admitted = SpanQueue(), NodeChannel(ours), 0
    span = OpenSpan(CONTEXT, "\U0001f600" * TEXT_CHARACTERS_MAX, "server")
    span.attributes["db.namespace"] = span.name
    with ours, theirs:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(queue.send_batches, line)
            for _ in range(10):
                while queue.admits(trio.current_time(), CONTEXT):
                    queue.add(span.finish())
                    admitted += 1
                await trio.sleep(1.5)
            assert admitted == channel.STATEMENTS_PER_SECOND_MAX + channel.QUEUED_MAX
            nursery.start_soon(line.run)
            received: list[Span] = []
            async for message in (heard := NodeChannel(theirs).heard()):
                assert isinstance(message, SpanBatch)
                received += read_batch(message)
                if len(received) == admitted:
                    break
            await heard.aclose()
            assert {each.name for each in received} == {span.name}
            nursery.cancel_scope.cancel()
