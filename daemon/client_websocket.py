"""The client's side of a WebSocket to the daemon, on a blocking socket. Any thread may send; one thread receives."""

from __future__ import annotations

import base64
import os
import select
import socket
import ssl
import threading
from collections import deque
from contextlib import suppress

from wsproto.connection import Connection, ConnectionState, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Event, Ping, TextMessage

from daemon.client import Client
from mesh.errors import ProtocolError, UnreachableError

READ_BYTES = 256 * 1024
MESSAGE_BYTES_MAX = 1024 * 1024
SILENT_S_MAX = 30.0
"""After this long without a byte the daemon is pinged, and after as long again it is given up."""


def open_websocket(client: Client, path: str) -> WebSocket:
    """Open a WebSocket on which the client speaks first. Raises like `Client.call`."""
    key = base64.b64encode(os.urandom(16)).decode()
    headers = {"Upgrade": "websocket", "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": key}
    return WebSocket(client.upgrade(path, headers))


class WebSocket:
    """An open WebSocket. Its methods raise UnreachableError once the connection is lost."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._lock = threading.Lock()  # neither a TLS socket nor wsproto may be used by two threads at once
        self._frames = Connection(ConnectionType.CLIENT)
        self._events: deque[Event] = deque()
        if sock.family in (socket.AF_INET, socket.AF_INET6):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def send(self, content: str | bytes) -> None:
        self._send(TextMessage(content) if isinstance(content, str) else BytesMessage(content))

    def receive(self) -> str | bytes:
        """Return the next message, answering pings meanwhile."""
        whole = bytearray()
        while True:
            while not self._events:
                self._read()
            match event := self._events.popleft():
                case Ping():
                    self._send(event.response())
                case CloseConnection():
                    raise _lost(event.reason or "")
                case TextMessage() | BytesMessage():
                    whole += event.data.encode() if isinstance(event.data, str) else event.data
                    if len(whole) > MESSAGE_BYTES_MAX:
                        raise ProtocolError(f"the daemon sent a message of more than {MESSAGE_BYTES_MAX} bytes")
                    if event.message_finished:
                        return whole.decode() if isinstance(event, TextMessage) else bytes(whole)

    def close(self) -> None:
        """Hang up without waiting for the daemon. Other threads that use the connection get an error."""
        with suppress(OSError):  # the daemon hung up first
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # below TLS, which another thread may be inside
        with self._lock:
            self._socket.close()

    def _send(self, event: Event) -> None:
        with self._lock:
            if self._frames.state is not ConnectionState.OPEN:
                raise _lost("")
            try:
                self._socket.settimeout(2 * SILENT_S_MAX)
                self._socket.sendall(self._frames.send(event))
            except OSError as error:
                raise _lost(error.strerror or str(error)) from error

    def _read(self) -> None:
        try:
            if not self._is_readable():
                self._send(Ping())
                if not self._is_readable():
                    raise _lost(f"it has not responded for {2 * SILENT_S_MAX:g} s")
            with self._lock:
                self._socket.setblocking(False)
                piece = self._socket.recv(READ_BYTES)  # more than a TLS record, so that none is left half read
                if not piece:
                    raise _lost("")
                self._frames.receive_data(piece)
                self._events.extend(self._frames.events())
        except BlockingIOError, ssl.SSLWantReadError:
            return
        except (OSError, ValueError) as error:  # ValueError: another thread closed the socket
            raise _lost(getattr(error, "strerror", None) or str(error)) from error

    def _is_readable(self) -> bool:
        return bool(select.select([self._socket], [], [], SILENT_S_MAX)[0])


def _lost(why: str) -> UnreachableError:
    return UnreachableError("lost the connection to the daemon", why=why, hint="check `freecloud status`")
