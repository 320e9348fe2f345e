"""PostgreSQL's protocol for the fuzzer: a whole conversation with a session in memory, a login, and a client's ear."""

from __future__ import annotations

import re
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from typing import Any

from query.attached.boundaries import Boundaries
from query.errors import SqlError
from query.pgwire import requests
from query.pgwire.client_protocol import ClientProtocol, LoginPolicy
from query.pgwire.conversation import TURNS, Conversation
from query.pgwire.framing import FatalError
from query.pgwire.limits import WireLimits
from query.pgwire.protocol import ServerProtocol, Startup
from query.pgwire.replies import message
from query.pgwire.scram import PLAIN, PLUS, ScramServer, make_verifier
from query.pgwire.statements import CodecCache
from query.pgwire.transport import Answer, ClientGone
from query.prepared import Execution, Prepared
from query.types import Value
from tests.unit.query.pgwire.dialogues import DIALOGUES, heard
from tests.unit.query.pgwire.memory_session import MemoryPrepared, MemorySession

LIMITS = WireLimits(login_bytes_max=500, message_bytes_max=2_000, statements_max=5, portals_max=5)


class Patient(MemorySession):
    """Whose own mistakes, on words that it does not know, are the client's."""

    async def prepare(self, text: str, parameter_types: Sequence[int]) -> Prepared:
        try:
            if len(parameter_types) > 100 or re.search(r"\$\d{3}", text):
                raise SqlError("54000", "too many parameters")
            return await super().prepare(text, parameter_types)
        except (LookupError, ValueError, AssertionError) as error:
            raise SqlError("42601", "syntax error") from error

    async def execute(self, prepared: Prepared, parameters: Sequence[Value], *, is_last: bool = False) -> Execution:
        if "sleep" in prepared.text or "broken" in prepared.text:
            raise SqlError("0A000", "not here")
        if isinstance(prepared, MemoryPrepared) and prepared.last - prepared.first > 1_000:
            raise SqlError("54000", "too many rows")
        try:
            return await super().execute(prepared, parameters)
        except (LookupError, ValueError, AssertionError) as error:
            raise SqlError("42601", "syntax error") from error


class Halves:
    """A client whose words come in two pieces; or, if the last is a Sync, up to each Sync, as a driver's do."""

    def __init__(self, raw: bytes) -> None:
        self._pieces = [piece for piece in (raw[len(raw) // 2 :], raw[: len(raw) // 2]) if piece]
        if raw.endswith(requests.SYNC):
            self._pieces = [piece + requests.SYNC for piece in reversed(raw.split(requests.SYNC)[:-1])]
        self.sent = b""

    async def send(self, block: bytes) -> None:
        self.sent += block

    async def give_way(self) -> None:
        """There is nobody else."""

    async def receive(self, _seconds: float, _answer: Answer | None = None) -> bytes:
        if not self._pieces:
            raise ClientGone
        return self._pieces.pop()


def at_once(task: Coroutine[Any, Any, None]) -> None:
    """Run what never waits."""
    try:
        task.send(None)
    except StopIteration, ClientGone, FatalError:
        return
    raise AssertionError("it waits for something")


def conversations(raw: bytes) -> None:
    """Whatever a client says, it is answered in whole messages, and no mistake of the program's is among them."""
    protocol, line = ServerProtocol(LIMITS), Halves(raw)
    protocol.begin_queries()
    at_once(Conversation(protocol, Patient(), line, LIMITS, CodecCache()).run())
    answer = heard(line.sent + protocol.take_output())
    assert not any("CXX000" in each for each in answer), answer


VERIFIER = make_verifier("secret", b"salt" * 4, 1)


def logins(raw: bytes) -> None:
    """An opening, or the two messages of a login behind a first byte that says which."""
    protocol = ServerProtocol(LIMITS)
    try:
        if raw[:1] != b"~":
            protocol.receive(raw)
            while (opening := protocol.next_opening()) is not None and not isinstance(opening, Startup):
                pass
            return
        mechanism, first, last = [*raw[1:].split(b"~"), b"", b"", b""][:3]
        binding = b"certificate" if mechanism else b""
        server = ScramServer("alice", VERIFIER, server_salt=b"s", nonce=b"nonce", binding=binding)
        answer = server.first(PLUS if mechanism == b"+" else PLAIN, first)
        server.last(last.replace(b"NONCE", answer.split(b",")[0][2:]))
    except SqlError:
        return


def answers(raw: bytes) -> None:
    """What a server says to our client."""
    for password, policy in LOGINS:
        client = ClientProtocol("me", "d", {}, password=password, nonce=b"nonce", policy=policy)
        client.receive(raw)
        with suppress(SqlError):
            while client.next_event() is not None:
                pass
        assert raw.endswith(client.take_input())
    with suppress(SqlError):
        assert raw.startswith(Boundaries().feed(raw))


LOGINS = (
    ("secret", LoginPolicy()),
    ("secret", LoginPolicy(allows_cleartext=True)),
    ("secret", LoginPolicy(b"hash", requires_binding=True)),
    ("", LoginPolicy()),
)


ROWS = (
    message(b"T", b"\0\1n\0" + bytes(18))
    + message(b"D", b"\0\2\0\0\0\1x\xff\xff\xff\xff") * 2
    + message(b"C", b"SELECT 2\0")
    + message(b"Z", b"I")
)
OPENINGS = (
    requests.startup("me", "d", {"options": r"-c a=b\ c --d-e=f -cg=h", "_pq_.x": "1", "replication": "off"}, 196610),
    requests.startup("me", "", {"replication": "true"}),
    requests.startup("", "", {}),
    requests.startup("me", "d", {"options": "x"}),
    requests.startup("me", "d", {}, 2 << 16),
    requests.cancel(1, 2),
    requests.SSL_REQUEST,
    requests.SSL_REQUEST + b"more",
    b"~~n,,n=,r=abc~c=biws,r=NONCE,p=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
    b"~+~p=tls-server-end-point,,n=,r=abc~c=biws,r=NONCE,p=AAAA",
    b"~-~y,,n=,r=abc~",
    b"~~n,,n=,r=abc~c=biws,r=NONCE,p=AAAA",
)
ANSWERS = (
    ROWS,
    message(b"R", b"\0\0\0\5salt") + message(b"R", b"\0\0\0\3") + message(b"R", b"\0\0\0\7"),
    message(b"R", b"\0\0\0\x0aSCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0") + message(b"R", bytes(4)),
    message(b"R", b"\0\0\0\x0aSCRAM-SHA-256\0\0") + message(b"R", b"\0\0\0\x0cv=AAAA"),
    message(b"E", b"SERROR\0C42601\0Mno\0P7\0\0") + message(b"N", b"SNOTICE\0C00000\0Myes\0\0") + message(b"s", b""),
    message(b"R", b"\0\0\0\x0aSCRAM-SHA-256\0\0") + message(b"R", b"\0\0\0\x0br=bm9uY2U=x,s=c2FsdA==,i=1"),
    message(b"R", b"\0\0\0\x0cv=AAAA") + message(b"S", b"a\0b\0") + message(b"K", bytes(8)),
    message(b"R", bytes(4)) + message(b"G", b"\0\0\0") + message(b"H", b"\0\0\0") + message(b"d", b"x") + b"I\0\0\0\4",
)
TALKS = (*DIALOGUES.values(), requests.FLUSH * 3 * TURNS, requests.query("select $1"))
WORDS = (b"select 1\0", b"\0\0\0\4", b"\0\0\0\0", b"\xff\xff\xff\xff", requests.SYNC, requests.COPY_DONE, b"begin\0")
