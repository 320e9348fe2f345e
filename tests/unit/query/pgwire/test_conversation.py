"""Conversations with a session in memory: the same answers as PostgreSQL's, however the bytes are cut."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf

import pytest

from mesh.errors import NoQuorumError, OutcomeUnknown
from query import types
from query.backend import TransactionStatus
from query.context.settings import Settings
from query.limits import Limit
from query.pgwire import replies
from query.pgwire.conversation import Conversation
from query.pgwire.framing import FatalError
from query.pgwire.limits import WireLimits
from query.pgwire.protocol import ServerProtocol
from query.pgwire.requests import SYNC, TERMINATE, bind, describe, execute, parse, query
from query.pgwire.statements import CodecCache
from query.pgwire.transport import Answer, ClientGone
from query.prepared import ResultColumn
from tests.unit.query.pgwire.dialogues import DIALOGUES, heard, recorded
from tests.unit.query.pgwire.memory_session import MemoryPrepared, MemorySession

ANSWERS = recorded()


class MemoryLine:
    """A client that says what it has to say, and then is gone."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self.sent: list[bytes] = []
        self.turns_given = 0

    async def send(self, block: bytes) -> None:
        self.sent.append(block)

    async def give_way(self) -> None:
        self.turns_given += 1

    async def receive(self, seconds: float = inf, answer: Answer | None = None) -> bytes:
        for piece in self._pieces:
            return piece
        raise ClientGone


async def converse(
    said: bytes, size: int = 1 << 20, session: MemorySession | None = None, limits: WireLimits | None = None
) -> list[str]:
    """What a client hears that says this in pieces of this size."""
    limits = limits or WireLimits()
    line = MemoryLine(said[at : at + size] for at in range(0, len(said), size))
    protocol = ServerProtocol(limits)
    protocol.begin_queries()
    session = session or MemorySession()
    session.reports.clear()
    try:
        await Conversation(protocol, session, line, limits, CodecCache()).run()
    except ClientGone:
        assert protocol.take_output() == b"" or not protocol.urgent
    except FatalError as error:
        protocol.say(replies.error_response(error, "FATAL"))
    lines = heard(b"".join(line.sent) + protocol.take_output())
    assert lines[0] == "Z I"
    return lines[1:]


@pytest.mark.parametrize("size", [1, 7, 1 << 20])
@pytest.mark.parametrize("name", DIALOGUES)
async def test_a_client_hears_what_postgresql_says(name: str, size: int) -> None:
    assert await converse(DIALOGUES[name] + TERMINATE, size) == ANSWERS[name]


async def test_a_statement_that_cannot_be_committed_is_never_told_to_be_done() -> None:
    series = parse("", "insert") + bind("", "") + execute("") + SYNC
    session = MemorySession(fails_at_commit=True)
    answer = await converse(series + series, session=session)
    refused = 'E SERROR VERROR C23505 Mduplicate key value violates unique constraint "k" nk'
    assert answer == ["1", "2", refused, "Z I", "1", "2", "C INSERT 0 1\\x00", "Z I"]
    session.fails_at_commit = True
    assert await converse(query("insert; insert") + query("insert"), session=session) == [
        "C INSERT 0 1\\x00",
        refused,
        "Z I",
        "C INSERT 0 1\\x00",
        "Z I",
    ]


async def test_a_mistake_in_the_program_costs_one_statement(caplog: pytest.LogCaptureFixture) -> None:
    answer = await converse(query("select broken") + query("select 1"))
    assert answer[0].startswith("E SERROR VERROR CXX000 Minternal error")
    assert answer[-2] == "C SELECT 1\\x00"
    assert "a mistake in the program" in caplog.text


@pytest.mark.parametrize(
    ("error", "sqlstate"),
    [(OutcomeUnknown("no answer"), "08007"), (NoQuorumError("two of three are away"), "57P03")],
)
async def test_what_is_wrong_with_the_mesh_has_a_code_that_clients_know(error: Exception, sqlstate: str) -> None:
    class Cut(MemorySession):
        async def finish(self) -> None:
            raise error

    answer = await converse(query("insert"), session=Cut())
    assert answer == [f"E SERROR VERROR C{sqlstate} M{error.args[0]}", "Z I"]


async def test_a_notice_comes_before_the_end_of_its_statement() -> None:
    assert await converse(query("raise hello")) == ["N SNOTICE VNOTICE C00000 Mhello", "C DO\\x00", "Z I"]


async def test_statements_and_portals_have_a_limit() -> None:
    limits = WireLimits(statements_max=2, portals_max=2)
    said = b"".join(parse(name, "select 1") for name in "abc") + SYNC
    refused = f"E SERROR VERROR C53400 Mtoo many prepared statements (limit 2) H{Limit.PREPARED.hint}"
    assert (await converse(said, limits=limits))[-2:] == [refused, "Z I"]
    said = query("begin") + parse("a", "select 1") + b"".join(bind(name, "a") for name in "abc") + SYNC
    assert (await converse(said, limits=limits))[-2:] == [
        f"E SERROR VERROR C53400 Mtoo many open portals and cursors (limit 2) H{Limit.PORTALS.hint}",
        "Z E",
    ]


async def test_a_large_result_leaves_in_blocks_and_not_at_once() -> None:
    line = MemoryLine(iter([query("select n, 'some text' from generate_series(1, 50000) n") + TERMINATE]))
    protocol = ServerProtocol(WireLimits())
    protocol.begin_queries()
    await Conversation(protocol, MemorySession(), line, WireLimits(), CodecCache()).run()
    assert sum(map(len, line.sent)) > 1_000_000
    assert max(map(len, line.sent)) < 300_000


async def test_what_a_client_leaves_open_is_closed() -> None:
    class Watched(MemorySession):
        async def execute(self, prepared, parameters, *, is_last=False):  # type: ignore[no-untyped-def]
            begun.append(await super().execute(prepared, parameters))
            return begun[-1]

    begun: list = []  # type: ignore[type-arg]
    said = query("begin") + parse("", "select n from generate_series(1, 9) n") + bind("", "") + execute("", 2) + SYNC
    session = Watched()
    await converse(said, session=session)
    assert session.standing is TransactionStatus.OPEN
    assert [each.is_closed for each in begun] == [True, True]


async def test_a_description_stays_right_when_the_formats_change() -> None:
    said = parse("a", "select 7") + b"".join(
        bind("", "a", (), (), formats) + describe("P", "") + execute("") for formats in ([1], [0], [1])
    )
    answer = await converse(said + SYNC)
    assert [line.rpartition("\\x")[2] for line in answer if line.startswith("D")] == ["07", "017", "07"]


async def test_few_bytes_that_ask_for_much_are_answered_piece_by_piece() -> None:
    wide = "select " + ", ".join(f"{number} as column_{number}" for number in range(1000))
    line = MemoryLine(iter([parse("a", wide) + describe("S", "a") * 1000 + SYNC + TERMINATE]))
    protocol = ServerProtocol(WireLimits())
    protocol.begin_queries()
    await Conversation(protocol, MemorySession(), line, WireLimits(), CodecCache()).run()
    assert sum(map(len, line.sent)) > 20_000_000
    assert max(map(len, line.sent)) < 300_000


async def test_a_session_is_told_which_statement_is_the_last_before_the_end() -> None:
    class Watched(MemorySession):
        async def execute(self, prepared, parameters, *, is_last=False):  # type: ignore[no-untyped-def]
            told.append(is_last)
            return await super().execute(prepared, parameters)

    told: list[bool] = []
    series = parse("", "insert") + bind("", "") + execute("")
    await converse(query("insert; insert") + series + series + SYNC, session=Watched())
    assert told == [False, True, False, True]


@pytest.mark.parametrize(
    "said",
    [(parse("", "select 1") + bind("", "") + execute("")) * 100, query("select n from generate_series(1, 99999) n")],
)
async def test_whoever_wants_much_lets_others_have_their_turn(said: bytes) -> None:
    line = MemoryLine(iter([said + SYNC + TERMINATE]))
    protocol = ServerProtocol(WireLimits())
    protocol.begin_queries()
    await Conversation(protocol, MemorySession(), line, WireLimits(), CodecCache()).run()
    assert line.turns_given > 10


def test_names_of_objects_are_written_as_the_session_knows_them() -> None:
    class Names:
        def __init__(self, name: str) -> None:
            self.name = name

        def name_of(self, type_: int, value: int) -> str:
            return self.name

    known, texts = CodecCache(), []
    prepared = MemoryPrepared("select 1::regclass", (), (ResultColumn("regclass", types.REGCLASS),))
    for name in ("mine", "yours"):
        settings = Settings(objects=Names(name))  # type: ignore[arg-type]
        write = known.find(prepared, ((), ()), settings).write
        assert write is not None
        texts.append(write([(1,)])[11:])
    assert texts == [b"mine", b"yours"]


async def test_a_connection_that_fails_in_no_known_way_ends_and_is_not_asked_again() -> None:
    class Broken(MemoryLine):
        asked = 0

        async def receive(self, seconds: float = inf, answer: Answer | None = None) -> bytes:
            self.asked += 1
            if self.asked > 3:
                raise FatalError("XX000", "it was asked again and again")
            raise RuntimeError("nobody thought of this")

    line, protocol = Broken(iter(())), ServerProtocol(WireLimits())
    protocol.begin_queries()
    with pytest.raises(ClientGone):
        await Conversation(protocol, MemorySession(), line, WireLimits(), CodecCache()).run()
    assert line.asked == 1
