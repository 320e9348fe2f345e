"""Conversations as data: what clients say, a line each, and below it, indented, what they hear.

    # a savepoint is where a failed transaction goes on from
    begin
        BEGIN | T
    b: select 1
        [?column? int4] | (1) | SELECT 1 | I

What ours says instead, where it refuses something by name, stands below that, behind `instead: `.

A line is a simple query of client `a`, or of another one whose letter stands before it. Lines in front of the first
conversation of a file are said silently at the beginning of each. Further forms:

    \\ parse s: select $1::int | bind p=s 5 | execute p 2 | sync      messages of the protocol, sent at once
    b~ update t set n = 1                                            it has to wait: the next line is somebody else's
    b.                                                               what b hears now
    b!                                                               b is sent away
    cancel b                                                         by a connection of its own, as psql does
"""

from __future__ import annotations

import re
import shlex
import socket
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from struct import unpack

import trio

from query import types
from query.pgwire import replies, requests

CONVERSATIONS = sorted((Path(__file__).parent / "conversations").glob("*.txt"))

INDENT = "    "
INSTEAD = "instead: "

TYPE_NAMES = {value: name.lower() for name, value in vars(types).items() if name.isupper() and isinstance(value, int)}

FIELDS = {
    "D": "DETAIL",
    "H": "HINT",
    "P": "AT",
    "s": "schema",
    "t": "table",
    "c": "column",
    "d": "type",
    "n": "constraint",
}
"""Of errors and notices, beyond severity, code and text; the others tell of the server's own source."""

PLAIN = {"1": "parsed", "2": "bound", "3": "closed", "n": "no data", "s": "suspended", "I": "empty", "c": "copy done"}

WAITS = "waits"
NOTHING = "nothing"
"""Where no answer is owed any more."""

DEADLOCK = "40P01"

SECONDS_MAX = 20
"""For one conversation, on a machine that has much else to do."""


@dataclass
class Said:
    """A line, and what was heard behind it."""

    text: str
    heard: str = ""
    instead: str = ""  # by ours, which cannot do it


@dataclass
class Conversation:
    name: str
    lines: list[Said] = field(default_factory=list)


@dataclass
class Script:
    """A file of them."""

    setup: list[str] = field(default_factory=list)
    conversations: list[Conversation] = field(default_factory=list)

    @classmethod
    def read(cls, text: str) -> Script:
        found = cls()
        for line in text.splitlines():
            if line.startswith("# "):
                found.conversations.append(Conversation(line[2:]))
            elif line.startswith(INDENT + INSTEAD):
                found.conversations[-1].lines[-1].instead = line.strip().removeprefix(INSTEAD)
            elif line.startswith(INDENT):
                found.conversations[-1].lines[-1].heard = line.strip()
            elif line and found.conversations:
                found.conversations[-1].lines.append(Said(line))
            elif line:
                found.setup.append(line)
        return found

    def written(self) -> str:
        blocks = ["".join(f"{line}\n" for line in self.setup)] if self.setup else []
        for each in self.conversations:
            blocks.append(f"# {each.name}\n{''.join(map(_written, each.lines))}")
        return "\n".join(blocks)


def _written(line: Said) -> str:
    instead = f"{INDENT}{INSTEAD}{line.instead}\n" if line.instead else ""
    return f"{line.text}\n{INDENT}{line.heard}\n{instead}"


@dataclass(frozen=True, slots=True)
class Server:
    """Where to find one."""

    path: Path  # of its socket
    user: str
    database: str


class Talker:
    """One client's connection."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._socket = socket.socket(socket.AF_UNIX)
        self._received = b""
        self.process = self.key = 0
        self.owed = 0
        """Answers that were not heard yet."""

    async def open(self) -> None:
        self._socket.connect(str(self._server.path))
        self._socket.setblocking(False)
        self.say(requests.startup(self._server.user, self._server.database, {}), 1)
        await self.hear()

    def say(self, said: bytes, owed: int) -> None:
        self._socket.sendall(said)
        self.owed += owed

    def close(self) -> None:
        self._socket.close()

    def receive(self) -> bool:
        """Take what has come; whether the answer is whole."""
        try:
            piece = self._socket.recv(1 << 20)
        except BlockingIOError:
            return False
        self._received += piece
        return not piece or self._ends() >= self.owed

    def _ends(self) -> int:
        return sum(kind == "Z" for kind, _ in self._messages())

    def _messages(self) -> Iterator[tuple[str, bytes]]:
        at = 0
        while at + 5 <= len(self._received):
            length = int.from_bytes(self._received[at + 1 : at + 5], "big")
            yield chr(self._received[at]), self._received[at + 5 : at + 1 + length]
            at += 1 + length

    async def hear(self) -> str:
        """All that is said up to the end of what was asked, or of the connection."""
        while self.owed > self._ends() and not self.receive():
            await trio.lowlevel.wait_readable(self._socket)
        told, ends, later = [], 0, b""
        for kind, body in self._messages():
            if ends == self.owed > 0 and body.startswith(b"SFATAL\0"):
                later = replies.message(b"E", body)  # who reads late finds an idle timeout right behind the answer
                break
            ends += kind == "Z"
            if kind == "K":
                self.process, self.key = unpack("!iI", body)
            elif text := shown(kind, body):
                told.append(text)
        is_over = self._ends() < self.owed
        self._received, self.owed = later, 0
        if not told:
            return NOTHING
        return " | ".join([*told, "closed"] if is_over else told).replace("\n", "\\n")


def _texts(body: bytes) -> list[str]:
    return body.decode(errors="replace").rstrip("\0").split("\0")


def _type(number: int) -> str:
    return TYPE_NAMES.get(number, str(number))


def _columns(body: bytes) -> str:
    found, at = [], 2
    while at < len(body):
        end = body.index(b"\0", at)
        type_, _, typmod, code = unpack("!Ihih", body[end + 7 : end + 19])
        modifier = f"({typmod})" if typmod != -1 else ""
        found.append(f"{body[at:end].decode()} {_type(type_)}{modifier}{' binary' * code}")
        at = end + 19
    return f"[{', '.join(found)}]"


def _row(body: bytes) -> str:
    found, at = [], 2
    while at < len(body):
        size = unpack("!i", body[at : at + 4])[0]
        at += 4
        cell = body[at : at + max(size, 0)]
        found.append("null" if size < 0 else cell.hex() if b"\0" in cell else cell.decode())
        at += max(size, 0)
    return f"({', '.join(found)})"


def _complaint(body: bytes) -> str:
    told = {text[0]: text[1:] for text in _texts(body) if text}
    if told["C"] == DEADLOCK:
        told.pop("D", None)  # processes and transactions by their numbers
    more = [f"{name}: {told[letter]}" for letter, name in FIELDS.items() if letter in told]
    return " / ".join([f"{told['V']} {told['C']} {told['M']}", *more])


SHOWN: dict[str, Callable[[bytes], str]] = {
    "T": _columns,
    "D": _row,
    "E": _complaint,
    "N": _complaint,
    "t": lambda body: f"{{{', '.join(_type(each) for each in unpack(f'!{len(body) // 4}I', body[2:]))}}}",
    "S": lambda body: "=".join(_texts(body)),
    "G": lambda body: f"copy in {len(body) // 2 - 1}",
    "H": lambda body: f"copy out {len(body) // 2 - 1}",
    "d": lambda body: f"data {body.decode(errors='replace')!r}",
}


def shown(kind: str, body: bytes) -> str:
    """A message as a person reads it; "" for those of the login."""
    if kind in PLAIN:
        return PLAIN[kind]
    return SHOWN[kind](body) if kind in SHOWN else _texts(body)[0] if kind in "CZ" else ""


# --- what is said -------------------------------------------------------------------------------------------------


def _bind(words: str) -> bytes:
    portal, _, statement = words.partition(" ")[0].partition("=")
    values = [None if word == "null" else word.encode() for word in shlex.split(words.partition(" ")[2])]
    return requests.bind(portal, statement, values)


MESSAGES: dict[str, Callable[[str], bytes]] = {
    "parse": lambda words: requests.parse(*(part.strip() for part in words.split(":", 1))),  # type: ignore[arg-type]
    "bind": _bind,
    "describe": lambda words: requests.describe(words[0], words[2:]),
    "execute": lambda words: requests.execute(words.partition(" ")[0], int(words.partition(" ")[2] or 0)),
    "close": lambda words: requests.close(words[0], words[2:]),
    "data": lambda words: requests.copy_data(words.encode().decode("unicode_escape").encode()),
    "done": lambda _: requests.COPY_DONE,
    "fail": requests.copy_fail,
    "sync": lambda _: requests.SYNC,
    "flush": lambda _: requests.FLUSH,
    "query": requests.query,
}


PART = re.compile(r"(\w+)(?: (.*?))??(?: \| |$)")

ASKS = ("sync", "query")
"""Messages that an answer ends for."""


def said(text: str) -> tuple[bytes, int]:
    """A line as bytes, and how many answers it asks for."""
    if not text.startswith("\\ "):
        return requests.query(text), 1
    parts = PART.findall(text[2:])
    return b"".join(MESSAGES[kind](words) for kind, words in parts), sum(kind in ASKS for kind, _ in parts)


WAITING = "select wait_event_type from pg_stat_activity where pid = {} and wait_event_type in ('Lock', 'Timeout')"

ADDRESSED = re.compile(r"(?:([a-z]?)([:~.!])\s?)?(.*)", re.DOTALL)


class Room:
    """The clients of one conversation."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._talkers: dict[str, Talker] = {}

    async def _talker(self, name: str) -> Talker:
        if name not in self._talkers:
            self._talkers[name] = Talker(self._server)
            await self._talkers[name].open()
        return self._talkers[name]

    async def line(self, text: str) -> str:
        """Have a line said; returns what is heard."""
        if text.startswith("cancel "):
            return await self._cancel(self._talkers[text.split()[1]])
        addressed = ADDRESSED.fullmatch(text)
        assert addressed is not None, "it matches everything"
        name, how, rest = addressed.groups()
        talker = await self._talker(name or "a")
        if rest:
            talker.say(*said(rest))
        if how == "!":
            talker.owed += 1  # it will not come
        if how == "~":
            return await self._wait(talker)
        return await talker.hear()

    async def _wait(self, talker: Talker) -> str:
        """Until it has to wait, or is answered after all."""
        observer = await self._talker("?")
        while not talker.receive():
            observer.say(requests.query(WAITING.format(talker.process)), 1)
            if "SELECT 1" in await observer.hear():
                return WAITS
        return await talker.hear()

    async def _cancel(self, talker: Talker) -> str:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(self._server.path))
            connection.sendall(requests.cancel(talker.process, talker.key))
            connection.setblocking(False)
            await trio.lowlevel.wait_readable(connection)  # it is closed when the request was taken
        return await talker.hear()

    def close(self) -> None:
        for talker in self._talkers.values():
            talker.close()


async def held(server: Server, setup: list[str], conversation: Conversation) -> Conversation:
    """The same conversation, with what this server answers."""
    room = Room(server)
    try:
        with trio.fail_after(SECONDS_MAX):
            return await _held(room, setup, conversation)
    finally:
        room.close()


async def _held(room: Room, setup: list[str], conversation: Conversation) -> Conversation:
    for text in setup:
        heard = await room.line(text)
        assert "ERROR" not in heard, heard
    lines = [Said(line.text, await room.line(line.text), line.instead) for line in conversation.lines]
    return Conversation(conversation.name, lines)
