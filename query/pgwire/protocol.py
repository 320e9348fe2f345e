"""The server's I/O-free protocol state machine, which decodes messages and enforces their order.

A connection passes through startup packets (TLS, cancel or login), authentication and queries. After an error in the
extended protocol, messages are skipped until Sync. During COPY FROM, only COPY messages are accepted.

Source: PostgreSQL 15, section 55.2; `SocketBackend` in `src/backend/tcop/postgres.c`, and `copyfromparse.c`.
"""

from __future__ import annotations

from collections import Counter
from struct import Struct

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from query.channel.statement_counts import private_counter
from query.limits import limit_named
from query.pgwire import replies
from query.pgwire.framing import FatalError, MessageReader, broken
from query.pgwire.limits import WireLimits
from query.pgwire.messages import Message, read_message

VERSION = 3 << 16
CODE = Struct("!i")
SSL_CODE = 80877103
GSS_CODE = 80877104
CANCEL_CODE = 80877102

SERIES = frozenset(b"PBDECH")
"""Messages whose errors make all others be passed over until Sync."""

REPEATED = frozenset(b"DEHS")
REPEATED_BYTES_MAX = 100
KNOWN_MAX = 50
"""A client says these again and again, and in the same words: to know them takes a third of the time to read them."""

COPY_DATA = ord("d")
COPYING = frozenset(b"dcf")
SYNC, TERMINATE, FLUSH = b"SXH"


@dataclass(frozen=True, slots=True)
class SslRequest:
    """A request for TLS. The reply is one byte, S or N."""


@dataclass(frozen=True, slots=True)
class GssRequest:
    """A request for GSSAPI (Kerberos) encryption. The reply is one byte."""


@dataclass(frozen=True, slots=True)
class CancelRequest:
    process: int
    key: int


@dataclass(frozen=True, slots=True)
class Startup:
    """The startup message, with the user, the database and the session options."""

    user: str
    database: str
    options: dict[str, str]  # parameters to be set


Opening = SslRequest | GssRequest | CancelRequest | Startup


class ServerProtocol:
    """Decodes one connection's input into messages, and buffers its output until the caller takes it.

    Args:
        met: Counts the limit errors sent to the client, by limit code.
    """

    def __init__(self, limits: WireLimits, met: Counter[str] | None = None) -> None:
        self.executed = private_counter()  # its only element counts the completed statements
        self._met = Counter[str]() if met is None else met
        self._limits = limits
        self._reader = MessageReader({ord("p"): limits.login_bytes_max})
        self._skipping = False
        self._copying = False
        self._kind = 0
        self._has_ended = False  # by a Sync that was read already
        self._known: dict[tuple[int, bytes], Message] = {}
        self._said: list[bytes] = []
        self.said_bytes = 0
        self.urgent = False
        """Does the client wait for what was said?"""

    def receive(self, piece: bytes) -> None:
        self._has_ended = False
        self._reader.receive(piece)

    # --- before queries -----------------------------------------------------------------------------------------------

    def next_opening(self) -> Opening | None:
        """The next packet of those that a connection begins with; None: more has to come first.

        Raises:
            FatalError: It is none, or asks for another protocol.
        """
        body = self._reader.next_opening(self._limits.login_bytes_max)
        if body is None:
            return None
        (code,) = CODE.unpack_from(body)
        if code == CANCEL_CODE:
            if len(body) != 12:
                raise broken("invalid length of startup packet")
            return CancelRequest(*Struct("!iI").unpack_from(body, 4))
        if code in (SSL_CODE, GSS_CODE):
            if not self._reader.is_empty:
                # Whoever sits in between could have put it there; it would be taken for what came encrypted.
                raise broken("received unencrypted data after SSL request")
            return SslRequest() if code == SSL_CODE else GssRequest()
        if code >> 16 != VERSION >> 16:
            raise FatalError(
                "0A000", f"unsupported frontend protocol {code >> 16}.{code & 0xFFFF}: server supports 3.0 to 3.0"
            )
        return self._startup(code, body[4:])

    def _startup(self, version: int, body: bytes) -> Startup:
        try:
            words = body.decode().split("\0")
        except UnicodeDecodeError:
            raise broken("invalid startup packet layout: expected terminator as last byte") from None
        if len(words) % 2 or words[-2:] != ["", ""]:
            raise broken("invalid startup packet layout: expected terminator as last byte")
        options = dict(zip(words[:-2:2], words[1:-2:2], strict=True))
        unknown = [name for name in options if name.startswith("_pq_.")]
        if version != VERSION or unknown:
            self.say(replies.negotiate_version(VERSION, unknown))
        for name in unknown:
            del options[name]
        user = options.pop("user", "")
        if not user:
            raise FatalError("28000", "no PostgreSQL user name specified in startup packet")
        database = options.pop("database", "") or user
        if options.pop("replication", "false").lower() not in ("false", "off", "no", "0"):
            raise FatalError("0A000", "replication is not supported")
        return Startup(user, database, parameters_of(options.pop("options", "")) | options)

    def begin_queries(self) -> None:
        """The login is over: all messages may come now."""
        small, large = self._limits.small_bytes_max, self._limits.message_bytes_max
        self._reader.expect({**dict.fromkeys(b"CDEHSXcf", small), **dict.fromkeys(b"QPBFd", large)})

    def take_input(self) -> bytes:
        """Return the received bytes that have not been parsed, and forget them."""
        return self._reader.take_rest()

    # --- queries ------------------------------------------------------------------------------------------------------

    def next_message(self) -> Message | None:
        """The next one that counts; None: more has to come first.

        Raises:
            SqlError: Its body makes no sense.
            FatalError: It is none at all.
        """
        while (found := self._reader.next()) is not None:
            if found in self._known and not self._skipping and not self._copying:
                self._kind = found[0]
                return self._known[found]
            kind, body = found
            if self._skipping:
                if kind not in (SYNC, TERMINATE):
                    continue
                self._skipping = False
            if self._copying:
                if kind in (SYNC, FLUSH):
                    continue
                if kind not in COPYING:
                    raise broken(f"unexpected message type 0x{kind:02X} during COPY from stdin")
                if kind == COPY_DATA:
                    body = self._with_following(body)
                return read_message(kind, body)  # what began the COPY still counts as the last message
            if kind in COPYING:
                continue  # the client was still sending when COPY failed
            self._kind = kind
            message = read_message(kind, body)
            if kind in REPEATED and len(body) <= REPEATED_BYTES_MAX and len(self._known) < KNOWN_MAX:
                self._known[found] = message
            return message
        return None

    def _with_following(self, payload: bytes) -> bytes:
        """All data of a COPY that has come, as one: some clients send each row in a message of its own."""
        payloads = [payload]
        while self._reader.has_another(b"d") and (found := self._reader.next()) is not None:
            payloads.append(found[1])
        return b"".join(payloads)

    @property
    def is_at_rest(self) -> bool:
        """Has all been read, and all been taken that was said? Then what comes is a series by itself."""
        return self._reader.is_empty and not (self._skipping or self._copying or self._said)

    def take_series(self) -> None:
        """A whole one was read by others: nothing of it is left to be passed over."""
        self._kind, self._has_ended = SYNC, True

    @property
    def ends_next(self) -> bool:
        """Is Sync here already, as the next message?"""
        return self._has_ended or self._reader.has_another(b"S")

    def take(self, expected: bytes) -> bool:
        """Are these the next messages? Then they are done with; they count as part of the one before."""
        return self._reader.take(expected)

    @property
    def is_copying(self) -> bool:
        return self._copying

    def copy(self, begins: bool) -> None:
        """COPY takes rows from now on, or no more."""
        self._copying = begins

    def skip_series(self) -> bool:
        """After an error: does the last message belong to a series, which ends with Sync? Then pass the rest over."""
        self._skipping = self._kind in SERIES
        return self._skipping

    # --- answers ------------------------------------------------------------------------------------------------------

    def say(self, block: bytes) -> None:
        self._said.append(block)
        self.said_bytes += len(block)

    def say_error(self, error: FreecloudError, severity: str = "ERROR", offset: int = 0) -> None:
        """See `replies.error_response`."""
        if (limit := limit_named(error.hint)) is not None:
            self._met[limit.code] += 1
        self.say(replies.error_response(error, severity, offset))

    def take_output(self) -> bytes:
        """What was said since the last call."""
        output = b"".join(self._said)
        self._said.clear()
        self.said_bytes = 0
        self.urgent = False
        return output


def parameters_of(options: str) -> dict[str, str]:
    """What `options=-c name=value --other=value` sets; blanks within a value have a backslash."""
    words = [""]
    quoted = False
    for letter in options:
        if quoted or letter not in " \t\n\\":
            words[-1] += letter
            quoted = False
        elif letter == "\\":
            quoted = True
        else:
            words.append("")
    found = {}
    waiting = iter([word for word in words if word])
    for word in waiting:
        setting = word[2:] or next(waiting, "") if word.startswith("-c") else word[2:]
        name, equals, value = setting.partition("=")
        if not word.startswith(("-c", "--")) or not equals:
            raise FatalError("42601", f"invalid command-line argument for server process: {word}")
        found[name.replace("-", "_")] = value
    return found
