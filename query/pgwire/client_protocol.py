"""The client's state machine for the wire protocol, which turns the server's bytes into events.

Values stay in text form, and the caller converts them.

Source: PostgreSQL 15, sections 55.2 and 55.7.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import md5
from struct import Struct, unpack_from
from struct import error as struct_error

from mesh.dataclass import dataclass
from query.backend import Notice, TransactionStatus
from query.errors import SqlError, SqlUnavailable
from query.pgwire import requests
from query.pgwire.framing import MessageReader, broken
from query.pgwire.scram import ITERATIONS_MAX, PLAIN, PLUS, ScramClient
from query.prepared import ResultColumn

UNAVAILABLE = ("57P01", "57P03", "08006", "08007")
"""The node stops; no leader is reached; the outcome is unknown."""

MESSAGE_BYTES_MAX = 256 * 1024 * 1024
COLUMN = Struct("!IhIhih")
INT32 = Struct("!i")

TextRow = tuple[str | None, ...]


@dataclass(frozen=True, slots=True)
class Columns:
    """The columns of the rows that follow (RowDescription)."""

    columns: tuple[ResultColumn, ...]


@dataclass(frozen=True, slots=True)
class TextRows:
    rows: tuple[TextRow, ...]


@dataclass(frozen=True, slots=True)
class Done:
    """A statement has completed, or has reached its row limit if `has_more` is set."""

    tag: str
    has_more: bool = False  # rows beyond the limit that was asked for


@dataclass(frozen=True, slots=True)
class Failed:
    error: SqlError


@dataclass(frozen=True, slots=True)
class ServerNotice:
    notice: Notice


@dataclass(frozen=True, slots=True)
class Ready:
    """The server has answered all requests (ReadyForQuery)."""

    standing: TransactionStatus


@dataclass(frozen=True, slots=True)
class CopyBegins:
    """A COPY has started. If `into` is set the server expects rows, and otherwise it sends them."""

    into: bool


@dataclass(frozen=True, slots=True)
class CopiedRow:
    payload: bytes


Event = Columns | TextRows | Done | Failed | ServerNotice | Ready | CopyBegins | CopiedRow


@dataclass(frozen=True, slots=True)
class LoginPolicy:
    """The password authentication methods that the client accepts."""

    binding: bytes = b""  # the hash of the server's certificate, for SCRAM-SHA-256-PLUS
    requires_binding: bool = False
    allows_cleartext: bool = False
    iterations_max: int = ITERATIONS_MAX  # of SCRAM


DEFAULT_POLICY = LoginPolicy()


class ClientProtocol:
    """The client-side protocol state of one connection, starting with the login.

    Args:
        password: Used if the server requests authentication.
        nonce: Random bytes for SCRAM.
    """

    def __init__(
        self,
        user: str,
        database: str,
        options: dict[str, str],
        *,
        password: str = "",
        nonce: bytes = b"",
        policy: LoginPolicy = DEFAULT_POLICY,
    ) -> None:
        self._reader = MessageReader(dict.fromkeys((*_READERS, ord("D")), MESSAGE_BYTES_MAX))
        self._output = requests.startup(user, database, options)
        self._user, self._password, self._nonce, self._policy = user, password, nonce, policy
        self._scram: ScramClient | None = None
        self._is_server_verified = self.is_authenticated = False
        self.parameters: dict[str, str] = {}
        """What the server has told of its settings."""
        self.parameter_types: tuple[int, ...] = ()
        """The OIDs of the parameters of the statement that was described last."""
        self.process = 0
        self.key = 0
        """These two are for who wants to cancel what this connection does."""

    def ask(self, block: bytes) -> None:
        """Have something sent that `requests` has made."""
        self._output += block

    def take_output(self) -> bytes:
        output, self._output = self._output, b""
        return output

    def receive(self, piece: bytes) -> None:
        self._reader.receive(piece)

    def next_event(self) -> Event | None:
        """None: more has to come first. Rows that have come together are one event.

        Raises:
            FatalError: This is no PostgreSQL, or it wants a login that is not known here.
        """
        rows: list[TextRow] = []
        while True:
            if rows and not self._reader.has_another(b"D"):
                return TextRows(tuple(rows))
            found = self._reader.next()
            if found is None:
                return None
            kind, body = found
            try:
                if kind == ord("D"):
                    rows.append(_row(body))
                    continue
                event = _READERS[kind](self, body)
            except struct_error, ValueError, IndexError:
                raise broken(f"unexpected message type {chr(kind)} from the server") from None
            if event is not None:
                return event

    def take_input(self) -> bytes:
        """Return the received bytes that have not been parsed, and forget them."""
        return self._reader.take_rest()

    def _authenticate(self, body: bytes) -> None:
        (code,) = INT32.unpack_from(body)
        is_bindable = code == 10 and bool(self._policy.binding) and PLUS.encode() in body[4:].split(b"\0")
        if self._policy.requires_binding and self._scram is None and not is_bindable:
            raise SqlError("28000", "channel_binding is require, but the server does not offer channel binding")
        if code == 0:
            if self._scram is not None and not self._is_server_verified:
                raise SqlError("28000", "the server did not finish SCRAM authentication")
            self.is_authenticated = True
        elif not self._password:
            raise SqlError("28000", "the server requires a password, but none was given")
        elif self._scram is None:
            self.ask(requests.password(self._first_proof(code, body[4:], is_bindable)))
        elif code == 11:
            self.ask(requests.password(self._scram.last(body[4:])))
        else:
            self._scram.check(body[4:])
            self._is_server_verified = True

    def _first_proof(self, code: int, challenge: bytes, is_bindable: bool) -> bytes:
        if is_bindable or (code == 10 and PLAIN.encode() in challenge.split(b"\0")):
            binding = self._policy.binding if is_bindable else b""
            self._scram = ScramClient(
                self._password, nonce=self._nonce, binding=binding, iterations_max=self._policy.iterations_max
            )
            first = self._scram.first()
            return (PLUS if is_bindable else PLAIN).encode() + b"\0" + INT32.pack(len(first)) + first
        if code == 5:
            stored = md5((self._password + self._user).encode(), usedforsecurity=False).hexdigest()
            return b"md5" + md5(stored.encode() + challenge, usedforsecurity=False).hexdigest().encode() + b"\0"
        if code != 3:
            raise SqlError("28000", "the server requires an authentication method other than SCRAM, MD5 or a password")
        if not self._policy.allows_cleartext:
            raise SqlError("28000", "the server asks for the password in clear text on an unencrypted connection")
        return self._password.encode() + b"\0"

    def _set_parameter(self, body: bytes) -> None:
        name, value = _texts(body)[:2]
        self.parameters[name] = value

    def _take_parameter_types(self, body: bytes) -> None:
        self.parameter_types = unpack_from(f"!{int.from_bytes(body[:2])}I", body, 2)

    def _take_key(self, body: bytes) -> None:
        self.process, self.key = Struct("!iI").unpack(body)


def _texts(body: bytes) -> list[str]:
    return body.decode(errors="replace").split("\0")


def _row(body: bytes) -> TextRow:
    (count,) = unpack_from("!H", body)
    at = 2
    row: list[str | None] = []
    for _ in range(count):
        (length,) = INT32.unpack_from(body, at)
        at += 4
        if length < 0:
            row.append(None)
        else:
            row.append(body[at : at + length].decode())
            at += length
    return tuple(row)


def _columns(_: ClientProtocol, body: bytes) -> Columns:
    (count,) = unpack_from("!H", body)
    at = 2
    columns = []
    for _number in range(count):
        end = body.index(0, at)
        table, number, type_, _size, typmod, _format = COLUMN.unpack_from(body, end + 1)
        columns.append(ResultColumn(body[at:end].decode(), type_, typmod, table, number))
        at = end + 1 + COLUMN.size
    return Columns(tuple(columns))


def _fields(body: bytes) -> dict[str, str]:
    return {field[0]: field[1:] for field in _texts(body) if field}


def _failed(_: ClientProtocol, body: bytes) -> Failed:
    fields = _fields(body)
    known = {letter: fields.pop(letter, "") for letter in "SVCMDHP"}
    error = (SqlUnavailable if known["C"] in UNAVAILABLE else SqlError)(
        known["C"],
        known["M"],
        detail=known["D"],
        hint=known["H"],
        position=int(known["P"] or 0),
        fields=fields,
    )
    return Failed(error)


def _told(_: ClientProtocol, body: bytes) -> ServerNotice:
    fields = _fields(body)
    severity, sqlstate, text, detail, hint = (fields.get(letter, "") for letter in "SCMDH")
    return ServerNotice(Notice(severity, sqlstate, text, detail, hint, int(fields.get("P", 0))))


def _pass_over(_: ClientProtocol, body: bytes) -> None:
    """It says what is known anyway."""


_READERS: dict[int, Callable[[ClientProtocol, bytes], Event | None]] = {
    ord("R"): ClientProtocol._authenticate,
    ord("S"): ClientProtocol._set_parameter,
    ord("K"): ClientProtocol._take_key,
    ord("t"): ClientProtocol._take_parameter_types,
    ord("T"): _columns,
    ord("C"): lambda protocol, body: Done(_texts(body)[0]),
    ord("I"): lambda protocol, body: Done(""),
    ord("s"): lambda protocol, body: Done("", has_more=True),
    ord("E"): _failed,
    ord("N"): _told,
    ord("Z"): lambda protocol, body: Ready(TransactionStatus(body.decode())),
    ord("G"): lambda protocol, body: CopyBegins(into=True),
    ord("H"): lambda protocol, body: CopyBegins(into=False),
    ord("d"): lambda protocol, body: CopiedRow(body),
    **dict.fromkeys(b"123ncAv", _pass_over),
}
