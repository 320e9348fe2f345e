"""The CLI's SQL client: it sends one query at a time over the local owner's unix socket.

It uses blocking sockets, like `daemon.client`. `query.pgwire.client_protocol` implements the protocol.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from mesh.errors import UnreachableError
from query.errors import SqlError
from query.pgwire import requests
from query.pgwire.client_protocol import (
    ClientProtocol,
    Columns,
    CopiedRow,
    CopyBegins,
    Done,
    Event,
    Failed,
    Ready,
    ServerNotice,
    TextRow,
    TextRows,
)

RECEIVED_BYTES_MAX = 64 * 1024

Said = Columns | TextRows | CopiedRow | ServerNotice | Done | SqlError
"""A piece of an answer. An error is one, too: what came before it, and what follows, counts all the same."""


class SqlSession:
    """A blocking session with the local SQL database. The constructor connects and logs in.

    Args:
        path: The database's unix socket.

    Raises:
        SqlError: There is no such role or database.
        UnreachableError: No daemon listens on the socket.
    """

    def __init__(self, path: Path, role: str, database: str) -> None:
        self._path = path
        self._protocol = ClientProtocol(role, database, {"application_name": "freecloud"})
        self._socket = self._connected()
        self.standing = "I"
        """Of the transaction: I none, T open, E failed."""
        for said in self._answer():
            if isinstance(said, SqlError):
                raise said

    def ask(self, script: str, rows: Iterable[bytes] | None = None) -> Iterator[Said]:
        """What the statements give. To be used up before the next question.

        Args:
            rows: For a COPY … FROM STDIN among them, cut anywhere.
        """
        self._protocol.ask(requests.query(script))
        return self._answer(rows)

    def rows(self, statement: str) -> Iterator[TextRow]:
        """The rows of one statement.

        Raises:
            SqlError: It has failed.
        """
        for said in (answer := self.ask(statement)):
            if isinstance(said, SqlError):
                with suppress(UnreachableError):  # the error may have been its last word
                    list(answer)
                raise said
            if isinstance(said, TextRows):
                yield from said.rows

    def cancel(self) -> None:
        """Have what is under way end soon; its answer goes on to tell so."""
        with self._connected() as other:
            other.sendall(requests.cancel(self._protocol.process, self._protocol.key))

    def close(self) -> None:
        """Say farewell."""
        with self._socket, suppress(ConnectionError):  # it may have gone first
            self._socket.sendall(requests.TERMINATE)

    def _connected(self) -> socket.socket:
        connection = socket.socket(socket.AF_UNIX)
        try:
            connection.connect(str(self._path))
        except OSError as error:
            connection.close()
            home, hint = (
                self._path.parent.parent,
                "start it with `freecloud up`, or select another state directory with --home",
            )
            raise UnreachableError(f"no daemon is running in {home}", hint=hint, code="daemon.absent") from error
        return connection

    def _answer(self, rows: Iterable[bytes] | None = None) -> Iterator[Said]:
        while True:
            event = self._next_event()
            match event:
                case Ready(standing=standing):
                    self.standing = standing.value
                    return
                case Failed(error=error):
                    yield error
                case CopyBegins(into=True) if rows is not None:
                    for piece in rows:
                        if not self._send(requests.copy_data(piece)):
                            break
                    self._protocol.ask(requests.COPY_DONE)
                case CopyBegins(into=into):
                    if into:
                        self._protocol.ask(
                            requests.copy_fail("COPY FROM STDIN is not supported here; use \\copy in psql")
                        )
                case _:
                    yield event

    def _send(self, message: bytes) -> bool:
        """False if the database has hung up: its last word, which says why, is still to be read."""
        try:
            self._socket.sendall(message)
        except ConnectionError:
            return False
        return True

    def _next_event(self) -> Event:
        while (event := self._protocol.next_event()) is None:
            try:
                if output := self._protocol.take_output():
                    self._send(output)
                received = self._socket.recv(RECEIVED_BYTES_MAX)
            except OSError as error:
                raise UnreachableError(
                    "lost the connection to the database", why=error.strerror or str(error)
                ) from error
            if not received:
                raise UnreachableError("lost the connection to the database", hint="see `freecloud events`")
            self._protocol.receive(received)
        return event
