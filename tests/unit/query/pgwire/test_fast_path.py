"""For a prepared query in one packet, the fast path sends exactly the response of the general path."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from math import inf

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from query.backend import Tell, TransactionStatus
from query.pgwire import replies, requests
from query.pgwire.conversation import Conversation
from query.pgwire.framing import FatalError
from query.pgwire.limits import WireLimits
from query.pgwire.protocol import ServerProtocol
from query.pgwire.requests import SYNC, bind, close, copy_data, copy_fail, describe, execute, parse, query
from query.pgwire.statements import CodecCache
from query.pgwire.transport import Answer, ClientGone
from query.prepared import Prepared, Row
from query.types import Value
from tests.unit.query.pgwire.dialogues import heard
from tests.unit.query.pgwire.memory_session import MemorySession
from tests.unit.query.pgwire.test_conversation import MemoryLine

NAMED = parse("s", "select $1::int4, 'x' from generate_series(1, 3)") + SYNC
ASKED = bind("", "s", [b"7"]) + describe("P", "") + execute("") + SYNC


class Answering(MemoryLine):
    """Gives what can be answered at once to the answer, as a socket does."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        super().__init__(pieces)
        self.answered = 0

    async def receive(self, seconds: float = inf, answer: Answer | None = None) -> bytes:
        for piece in self._pieces:
            told, wait = trio.open_memory_channel[bytes | None](1)
            if answer is None or (said := answer(piece, told.send_nowait)) is None:
                return piece
            if (said := said or await wait.receive()) is None:
                return piece
            self.sent.append(said)
            self.answered += 1
        raise ClientGone


class Quick(MemorySession):
    """Has the rows of every query outside of a transaction at hand."""

    def rows_now(self, prepared: Prepared, parameters: Sequence[Value]) -> Sequence[Row] | None:
        try:
            self.execute(prepared, parameters).send(None)
        except StopIteration as end:
            try:
                end.value.fetch(1000).send(None)
            except StopIteration as rows:
                found: Sequence[Row] = rows.value
                return found
        return None

    def done_now(self, prepared: Prepared, parameters: Sequence[Value], tell: Tell) -> str | None:
        if self.standing is not TransactionStatus.OPEN:
            return None
        try:
            self.execute(prepared, parameters).send(None)
        except StopIteration as end:
            tag: str = end.value.tag
            if self.standing is TransactionStatus.OPEN:
                return tag
            trio.lowlevel.current_trio_token().run_sync_soon(tell, tag)  # others have to agree to a COMMIT
            return ""
        return None


async def said_to(*pieces: bytes) -> tuple[list[str], int]:
    """What a client hears, and how often it was answered at once; whoever has no answer at once says the same, and so
    does whoever gets it in two pieces, and reads it message by message."""
    quick, cut = Answering(iter(pieces)), [part for piece in pieces for part in (piece[:1], piece[1:])]
    answer = await _heard(quick, Quick())
    assert answer == await _heard(MemoryLine(iter(cut)), MemorySession())
    assert answer == await _heard(Answering(iter(pieces)), MemorySession())
    return answer, quick.answered


async def _heard(line: MemoryLine, session: MemorySession) -> list[str]:
    protocol = ServerProtocol(WireLimits())
    protocol.begin_queries()
    session.reports.clear()
    try:
        await Conversation(protocol, session, line, WireLimits(), CodecCache()).run()
    except ClientGone:
        pass
    except FatalError as error:
        protocol.say(replies.error_response(error, "FATAL"))
    return heard(b"".join(line.sent) + protocol.take_output())


async def test_what_is_asked_again_and_again_is_answered_at_once() -> None:
    answer, answered = await said_to(NAMED, ASKED, ASKED, ASKED.replace(b"\0\0\0\x017", b"\0\0\0\x018"))
    assert answered == 3
    assert answer.count("C SELECT 3\\x00") == 3


@pytest.mark.parametrize(
    "asked",
    [
        bind("", "s", [b"\0\0\0\x07"], (1,), (1, 0)) + execute("") + SYNC,
        bind("", "s", [None]) + describe("P", "") + execute("") + SYNC,
        bind("", "s", [b"1234567"], (0,), (0,)) + execute("") + SYNC,
    ],
    ids=["binary", "null", "undescribed"],
)
async def test_the_answer_is_in_the_words_that_the_client_wants(asked: bytes) -> None:
    assert (await said_to(NAMED, asked, asked, ASKED, asked))[1] >= 2


@pytest.mark.parametrize(
    "piece",
    [
        ASKED + ASKED,
        ASKED[:-3],
        bind("", "s", [b"7"]) + execute("", 1) + SYNC,
        bind("p", "s", [b"7"]) + execute("p") + SYNC,
        bind("", "s", [b"seven"]) + describe("P", "") + execute("") + SYNC,
        bind("", "s", [b"7", b"8"]) + describe("P", "") + execute("") + SYNC,
        bind("", "t", [b"7"]) + describe("P", "") + execute("") + SYNC,
    ],
    ids=["two", "cut", "limited", "named", "wrong", "too many", "unknown"],
)
async def test_whatever_else_comes_goes_the_long_way(piece: bytes) -> None:
    assert (await said_to(NAMED, ASKED, piece))[1] == 1


@pytest.mark.parametrize(
    "text", ["insert", "begin", "commit", "select divide(1)", "copy t from stdin", "copy t to stdout", "select 'x'"]
)
async def test_any_statement_may_come_in_one_packet(text: str) -> None:
    asked = bind("", "t") + describe("P", "") + execute("") + SYNC
    rows = copy_data(b"1") + requests.COPY_DONE + SYNC if "stdin" in text else b""
    await said_to(parse("t", text) + SYNC, asked + rows, query("begin"), asked + rows, asked + rows, query("select 1"))
    if rows:
        await said_to(parse("t", text) + SYNC, asked, rows, asked, copy_fail("no") + SYNC, query("select 1"))


async def test_who_says_the_statement_each_time_is_answered_at_once_from_the_second_time_on() -> None:
    asked = bind("", "", [b"7"]) + describe("P", "") + execute("") + SYNC
    one, other = (parse("", f"select $1::{type_}") + asked for type_ in ("int4", "text"))
    assert (await said_to(one, one, one, other, other, one, query("select 1"), one, one))[1] == 4
    assert (await said_to(one, asked, one[:-4], one[-4:], parse("", "select") + asked, one))[1] == 1


async def test_another_statement_of_the_same_name_is_another_one() -> None:
    other = close("S", "s") + parse("s", "select $1::text") + SYNC
    answer, answered = await said_to(NAMED, ASKED, other, ASKED)
    assert answered == 2
    assert answer[-2:] == ["C SELECT 1\\x00", "Z I"]


async def test_within_a_transaction_the_portal_of_before_is_gone() -> None:
    slow = bind("", "s", [b"8"]) + execute("") + SYNC + SYNC
    answer, answered = await said_to(NAMED, query("begin"), slow, ASKED)
    assert answered == 1
    assert answer[-1] == "Z T"
    suspended = bind("", "s", [b"8"]) + execute("", 1) + SYNC
    assert (await said_to(NAMED, query("begin"), suspended, execute("") + SYNC, suspended, ASKED))[1] == 0


async def test_what_gives_no_rows_is_done_at_once_where_the_session_can() -> None:
    named, asked = parse("i", "insert into t values (1)") + SYNC, bind("", "i") + execute("") + SYNC
    answer, answered = await said_to(named, asked, query("begin"), asked, asked, query("commit"), asked)
    assert answered == 2
    assert answer.count("C INSERT 0 1\\x00") == 4


async def test_an_answer_for_which_others_have_to_agree_comes_when_they_have() -> None:
    commit, end = parse("c", "commit") + SYNC, bind("", "c") + execute("") + SYNC
    answer, answered = await said_to(NAMED, commit, query("begin"), ASKED, end, ASKED)
    assert answered == 3
    assert answer[answer.index("C COMMIT\\x00") + 1] == "Z I"


async def test_nothing_is_answered_at_once_behind_what_was_not_told() -> None:
    assert (await said_to(NAMED, ASKED, parse("t", "select 'x'"), ASKED))[1] == 1
    assert (await said_to(NAMED, ASKED, bind("", "nobody"), ASKED))[1] == 1


@settings(deadline=None)  # of a busy machine
@given(st.integers(0, len(ASKED) - 1), st.binary(max_size=3), st.integers(0, 3))
def test_a_series_that_is_not_quite_the_known_one_is_no_other(at: int, put: bytes, taken: int) -> None:
    trio.run(said_to, NAMED, ASKED, ASKED[:at] + put + ASKED[at + taken :], ASKED)
