"""A small blocking client for external PostgreSQL servers. Every wait has a deadline; no error has the password."""

from __future__ import annotations

import secrets
import select
import socket
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from mesh.dataclass import dataclass
from query.attached.address import Address
from query.attached.transport import cannot_connect, channel_binding, is_private, open_socket
from query.backend import Notice, TransactionStatus
from query.errors import SqlError, SqlUnavailable
from query.pgwire import requests
from query.pgwire.client_protocol import (
    ClientProtocol,
    CopyBegins,
    Done,
    Event,
    Failed,
    LoginPolicy,
    Ready,
    ServerNotice,
    TextRow,
    TextRows,
)
from query.pgwire.scram import NONCE_BYTES

TIMEOUT_S = 30.0
CANCEL_S = 5.0
CHUNK_BYTES = 64 * 1024
LOGIN_BYTES_MAX = 64 * 1024
ANSWER_BYTES_MAX = 256 * 1024 * 1024

DEFAULT_SETTINGS = {"application_name": "freecloud", "client_encoding": "UTF8"}

Parameter = str | int | bytes | None
"""`bytes` is sent in binary format, which suits `bytea`. Other values are sent as text."""

Statement = tuple[str, Sequence[Parameter]]


@dataclass(frozen=True, slots=True)
class Result:
    """The command tag and text rows that an external PostgreSQL server returned for one statement."""

    tag: str
    rows: list[TextRow]


class InstanceClient:
    """A blocking connection to an external PostgreSQL server, which the constructor opens.

    One thread uses it at a time, but any thread may call `cancel`.

    Every method raises `SqlError`. After 08006 (the connection broke or timed out) the client is closed, and a commit
    that was sent may or may not have happened. After an error from the server, the session goes on.

    Args:
        settings: Startup parameters.
        timeout_s: For the whole login; by default the URL's `connect_timeout`.
    """

    def __init__(
        self, address: Address, settings: Mapping[str, str] = DEFAULT_SETTINGS, *, timeout_s: float | None = None
    ) -> None:
        self._address = address
        self._deadline = time.monotonic() + (address.connect_s if timeout_s is None else timeout_s)
        self._unsent = memoryview(b"")
        self._bytes_left = LOGIN_BYTES_MAX
        self._is_logged_in = self.is_closed = self.is_in_transaction = False
        self.notices: list[Notice] = []
        """Those of the login."""
        self.socket: socket.socket = open_socket(address, self._deadline)
        try:
            self._log_in(settings)
        except OSError:
            self._abort()
            raise cannot_connect(address, "the server closed the connection") from None
        except SqlError:
            self._abort()
            raise

    def _log_in(self, settings: Mapping[str, str]) -> None:
        address = self._address
        self.peer: tuple[str, int] = self.socket.getpeername()[:2]
        policy = LoginPolicy(
            channel_binding(self.socket) if address.channel_binding != "disable" else b"",
            requires_binding=address.channel_binding == "require",
            allows_cleartext=address.sslmode == "disable" or is_private(self.socket),
        )
        own = {"options": address.options, "application_name": address.application_name}
        startup = {name: value for name, value in own.items() if value} | dict(settings)
        nonce = secrets.token_bytes(NONCE_BYTES)
        self.protocol = ClientProtocol(
            address.user, address.database, startup, password=address.password, nonce=nonce, policy=policy
        )
        while not isinstance(event := self._next_event(), Ready):
            if isinstance(event, Failed):
                raise self._redacted(event.error)
            if isinstance(event, ServerNotice):
                self.notices.append(event.notice)
        if not self.protocol.is_authenticated:
            raise cannot_connect(address, "the server skipped authentication")
        self._is_logged_in = True

    def query(self, text: str, parameters: Sequence[Parameter] = (), *, timeout_s: float = TIMEOUT_S) -> Result:
        """Run one statement with $1, $2 … and return its rows as text."""
        return self.batch([(text, parameters)], timeout_s=timeout_s)[0]

    def batch(self, statements: Iterable[Statement], *, timeout_s: float = TIMEOUT_S) -> list[Result]:
        """Run statements in one round trip. Outside a transaction block they are one transaction."""
        messages, parsed = [], None
        for text, parameters in statements:
            if text != parsed:
                messages.append(requests.parse("", parsed := text))
            values = [value if isinstance(value, bytes | None) else str(value).encode() for value in parameters]
            formats = [int(isinstance(value, bytes)) for value in parameters]
            messages += (requests.bind("", "", values, formats), requests.execute(""))
        return self._exchange(b"".join((*messages, requests.SYNC)), timeout_s)

    def script(self, text: str, *, timeout_s: float = TIMEOUT_S) -> list[Result]:
        """Run any number of statements without parameters."""
        return self._exchange(requests.query(text), timeout_s)

    def copy_in(self, text: str, payload: bytes, *, timeout_s: float = TIMEOUT_S) -> Result:
        """Run one `COPY … FROM STDIN` with all of its data."""
        chunks = (requests.copy_data(payload[at : at + CHUNK_BYTES]) for at in range(0, len(payload), CHUNK_BYTES))
        return self._exchange(requests.query(text), timeout_s, b"".join((*chunks, requests.COPY_DONE)))[0]

    def cancel(self, timeout_s: float = CANCEL_S) -> bool:
        """Ask the server to cancel the running statement. Return whether the request was delivered."""
        deadline = time.monotonic() + timeout_s
        try:
            with open_socket(self._address, deadline, self.peer) as other:
                other.settimeout(max(deadline - time.monotonic(), 0.001))
                other.sendall(requests.cancel(self.protocol.process, self.protocol.key))
                with suppress(ConnectionError):
                    other.recv(1)  # the server closes the connection once it has acted
        except OSError, SqlError:
            return False
        return True

    def close(self) -> None:
        if not self.is_closed:
            with suppress(OSError):  # the server may have closed first
                self.socket.send(requests.TERMINATE)
            self._abort()

    def _abort(self) -> None:
        self.is_closed = True
        self.socket.close()

    def _exchange(self, request: bytes, timeout_s: float, copy: bytes = b"") -> list[Result]:
        if self.is_closed:
            raise self._broken("the connection is closed")
        self._deadline, self._bytes_left = time.monotonic() + timeout_s, ANSWER_BYTES_MAX
        self.protocol.ask(request)
        results: list[Result] = []
        rows: list[TextRow] = []
        failure: SqlError | None = None
        try:
            while not isinstance(event := self._next_event(), Ready):
                if isinstance(event, TextRows):
                    rows += event.rows
                elif isinstance(event, Done):
                    results.append(Result(event.tag, rows))
                    rows = []
                elif isinstance(event, Failed):
                    failure = self._redacted(event.error)
                elif isinstance(event, CopyBegins) and event.into:
                    self.protocol.ask(copy or requests.copy_fail("no data was given"))
        except SqlError as error:
            self._abort()
            if failure is None and error.sqlstate == "08006":
                raise
            raise self._broken((failure or error).what) from None
        self.is_in_transaction = event.standing is not TransactionStatus.IDLE
        if failure is not None:
            raise failure
        return results

    def _next_event(self) -> Event:
        while (event := self.protocol.next_event()) is None:
            try:
                self._transfer()
            except OSError as error:
                raise self._broken((error.strerror or type(error).__name__).lower()) from None
        return event

    def _transfer(self) -> None:
        """Send and receive what is possible, or wait. Doing both keeps a long batch from deadlocking."""
        if output := self.protocol.take_output():
            self._unsent = memoryview(bytes(self._unsent) + output)
        remaining = self._deadline - time.monotonic()
        if remaining <= 0:
            raise self._broken("the server did not answer in time")
        with suppress(BlockingIOError):
            received = self.socket.recv(CHUNK_BYTES)
            self._bytes_left -= len(received)
            if not received or self._bytes_left < 0:
                raise self._broken(
                    "the server's answer is too large" if received else "the server closed the connection"
                )
            self.protocol.receive(received)
            return
        if self._unsent:
            with suppress(BlockingIOError):
                self._unsent = self._unsent[self.socket.send(self._unsent[:CHUNK_BYTES]) :]
                return
        poll = select.poll()
        poll.register(self.socket, select.POLLIN | (select.POLLOUT if self._unsent else 0))
        poll.poll(1000 * min(remaining, TIMEOUT_S))

    def _broken(self, why: str) -> SqlError:
        if not self._is_logged_in:
            return cannot_connect(self._address, why)
        return SqlUnavailable("08006", f"lost the connection to {self._address.place}: {why}")

    def _redacted(self, error: SqlError) -> SqlError:
        """Remove the password from a server's error, unless it equals a name that is shown anyway."""
        address = self._address
        if not address.password or address.password in (address.user, address.database):
            return error
        what, detail, hint = (text.replace(address.password, "***") for text in (error.what, error.detail, error.hint))
        return type(error)(error.sqlstate, what, detail=detail, hint=hint)
