"""The process's end of the control socket: it accepts connections, and sends each answer when it is ready."""

from __future__ import annotations

import _socket
import os
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import Any

from scheduler.volumes.member import control
from scheduler.volumes.member.control import Failure, Status
from scheduler.volumes.member.polling import Poller

CONNECTIONS_MAX = 64
WATCH_CHECK_S = 0.02
WATCH_INTERVAL_S = 1.0
DESCRIPTOR_BYTES = 4

type Condition = Callable[[], bool]
type Handler = Callable[[Connection, dict[str, Any], _socket.socket | None], Condition | None]
"""Carries out a request, which may pass a socket. The answer waits for the condition that it returns."""


class Connection:
    def __init__(self, channel: _socket.socket) -> None:
        self.channel = channel
        self.condition: Condition | None = None
        self.is_watching = False
        self.watched: Status | None = None
        self.watched_at = -inf

    def send(self, **fields: Any) -> None:
        with suppress(OSError):  # the daemon has given up the request, and the next read closes the connection
            self.channel.send(control.pack(**fields), _socket.MSG_NOSIGNAL | _socket.MSG_DONTWAIT)


class ControlSocket:
    def __init__(self, store: str, poller: Poller, handle: Handler, status: Callable[[], Status]) -> None:
        self._poller, self._handle, self._status = poller, handle, status
        self._connections: list[Connection] = []
        self._checked_at = -inf
        self.deadline = inf
        self.owner: Connection | None = None
        self._listener = _listen(store)
        poller.add(self._listener.fileno(), self._accept)

    def add(self, channel: _socket.socket) -> Connection:
        connection = Connection(channel)
        channel.setblocking(False)
        self._connections.append(connection)
        self._poller.add(channel.fileno(), lambda events: self._read(connection))
        return connection

    def answer(self, now: float) -> None:
        """Answer the requests whose conditions hold, and the watchers for which there is news."""
        is_watched = False
        for connection in self._connections:
            is_watched = is_watched or connection.is_watching
            if connection.condition is not None and connection.condition():
                connection.condition = None
                connection.send(status=self._status())
        if not is_watched:
            self.deadline = inf
        elif now < self._checked_at + WATCH_CHECK_S:
            self.deadline = self._checked_at + WATCH_CHECK_S
        else:
            self._answer_watchers(now)

    def _answer_watchers(self, now: float) -> None:
        status = self._status()
        flags = _flags(status)
        self._checked_at, self.deadline = now, inf
        for connection in self._connections:
            if not connection.is_watching:
                continue
            if flags != connection.watched or now >= connection.watched_at + WATCH_INTERVAL_S:
                connection.is_watching, connection.watched, connection.watched_at = False, flags, now
                connection.send(status=status)
            else:
                self.deadline = min(self.deadline, connection.watched_at + WATCH_INTERVAL_S)

    def _accept(self, events: int) -> None:
        try:
            descriptor, _ = self._listener._accept()  # type: ignore[attr-defined]  # `socket` would cost 1 MB
        except BlockingIOError, ConnectionError:
            return
        channel = _socket.socket(fileno=descriptor)
        if len(self._connections) < CONNECTIONS_MAX:
            self.add(channel)
        else:
            channel.close()

    def _read(self, connection: Connection) -> None:
        try:
            room = _socket.CMSG_LEN(DESCRIPTOR_BYTES)
            packet, ancillary, _, _ = connection.channel.recvmsg(control.MESSAGE_BYTES_MAX, room)
        except BlockingIOError:
            return
        except OSError:
            packet, ancillary = b"", []
        passed = None
        for _, _, data in ancillary:
            passed = _socket.socket(fileno=memoryview(data).cast("i")[0])
        if not packet:
            self._close(connection)
            return
        try:
            connection.condition = self._handle(connection, control.unpack(packet), passed)
        except Failure as failure:
            connection.send(cause=failure.cause, why=failure.why)
            if passed is not None:
                passed.close()

    def _close(self, connection: Connection) -> None:
        self._poller.remove(connection.channel.fileno())
        connection.channel.close()
        self._connections.remove(connection)
        if connection is self.owner:
            self.owner = None


def _listen(store: str) -> _socket.socket:
    listener = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    folder = os.open(store, os.O_PATH)  # the full path may be too long for a socket's address
    try:
        with suppress(FileNotFoundError):
            os.unlink(control.SOCKET_NAME, dir_fd=folder)
        listener.bind(f"/proc/self/fd/{folder}/{control.SOCKET_NAME}")
    finally:
        os.close(folder)
    listener.listen(CONNECTIONS_MAX)
    listener.setblocking(False)
    return listener


def _flags(status: Status) -> Status:
    """Clear the fields that change all the time."""
    followers = [each._replace(synced=0, copied_bytes=0, round_trip_s=0, silent_s=0) for each in status.followers]
    return status._replace(last=(0, 0), committed=0, stalled_s=0, waiting_s=0, followers=tuple(followers))
