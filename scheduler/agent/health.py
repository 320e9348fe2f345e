"""Health checks of a replica: an HTTP request or a connection to loopback, within a timeout. Follows no redirect."""

from __future__ import annotations

import os
import socket
from collections.abc import Sequence
from contextlib import suppress
from typing import Protocol

import trio

from mesh.dataclass import dataclass
from scheduler.agent.diagnosis import HTTP2_SETTINGS
from scheduler.ports import LocalPort, socket_for

STATUS_LINE_BYTES_MAX = 8192

GOOD_STATUSES = range(200, 400)
"""As everywhere (Kubernetes, Nomad): a redirect to a login page is a healthy answer; it is not followed."""

HOST_REJECTED = (400, 403, 404, 421)
"""The responses to an unknown Host: Django's, that of Rails and Vite, and those of servers with virtual hosts."""


@dataclass(frozen=True, slots=True)
class Failure:
    """The result of a failed health check of an app: a message, and the HTTP status if it responded."""

    text: str
    status: int = 0  # of the response, if there was one
    refused: bool = False  # nothing listens on the port
    is_front_page: bool = False  # the health check passed, but the front page failed
    is_http2: bool = False  # the app answered with HTTP/2, as a gRPC server does
    cannot_run: bool = False  # the container lacks what its health command needs, so the check says nothing


class Probe(Protocol):
    async def check(self, *, must_accept: bool = False) -> Failure | None:
        """Check once, and return None if the app is well."""


class HealthProbe:
    """Checks the health of one app process, with an HTTP request or a TCP connection.

    A request has the headers that the ingress sends for a visitor. Some apps serve their health path to local clients
    only, so until a check has passed, a failed request is repeated as a plain request to 127.0.0.1.

    Args:
        port: The app's port on this node.
        path: Target of a GET; "" means that a connection is enough.
        host: The name by which visitors reach the app.
        timeout_s: The time limit of each request.
        other_hosts: The app's other names, which are tried next if it seems to reject `host`.
    """

    def __init__(
        self, port: LocalPort, path: str, host: str, timeout_s: float, other_hosts: Sequence[str] = ()
    ) -> None:
        self._port, self._path, self._timeout_s = port, path, timeout_s
        self._headers = [as_visitor(host), f"Host: 127.0.0.1:{port}\r\n", *map(as_visitor, other_hosts)]

    async def check(self, *, must_accept: bool = False) -> Failure | None:
        """Check once, and return None if the app is well.

        Args:
            must_accept: Without a path, wait until the app has accepted the connection, not only the kernel.
        """
        failures = []
        for headers in self._headers:
            failure = await self._attempt(headers, must_accept)
            if failure is None:
                self._headers = [headers]
                return None
            failures.append(failure)
            if failure.refused or not self._path:
                break
            if len(failures) > 1 and not (failures[0].status in HOST_REJECTED and failure.status):
                break
        # An app that rejects one host and fails for another in a different way has that other problem.
        return next((each for each in failures if each.status != 400), failures[0])

    async def _attempt(self, headers: str, must_accept: bool) -> Failure | None:
        # Plain socket calls, not trio's: each of those runs the whole event loop once, for every replica each second.
        is_connected = False
        with trio.move_on_after(self._timeout_s):
            try:
                sock, address = await socket_for(self._port)
                with sock:
                    await connect(sock, address)
                    is_connected = True
                    if self._path:
                        return await _get(sock, self._path, headers)
                    if must_accept:
                        await _wait_accepted(sock)
                    return None
            except OSError as error:
                if is_connected:
                    return Failure("the app closed the connection without responding")
                text = f"cannot connect to port {self._port}: {error.strerror or error}"
                return Failure(text, refused=isinstance(error, ConnectionRefusedError | FileNotFoundError))
        if is_connected and not self._path:
            return Failure("the app listens but does not accept connections yet")
        return Failure(f"no response within {self._timeout_s:g} s")


def as_visitor(host: str) -> str:
    return f"Host: {host}\r\nX-Forwarded-For: 127.0.0.1\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Host: {host}\r\n"


async def _wait_accepted(sock: socket.socket) -> None:
    """Half-close and wait for the app to close too, which it can only do after accepting. Sends no request."""
    sock.shutdown(socket.SHUT_WR)
    await trio.lowlevel.wait_readable(sock)
    sock.recv(1)  # raises if the listening socket was closed with the connection still queued


async def connect(sock: socket.socket, address: tuple[str, int]) -> None:
    sock.setblocking(False)
    with suppress(BlockingIOError):
        sock.connect(address)
    try:
        sock.getpeername()  # on loopback it is connected by now, unless too many wait to be accepted
    except OSError:
        await trio.lowlevel.wait_writable(sock)
    if failure := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(failure, os.strerror(failure))


async def _get(sock: socket.socket, path: str, headers: str) -> Failure | None:
    request = (
        f"GET {path} HTTP/1.1\r\n{headers}User-Agent: freecloud-health\r\nAccept: */*\r\nConnection: close\r\n\r\n"
    )
    sock.send(request.encode("ascii", errors="replace"))  # the first bytes of a connection: there is room for them
    received = b""
    while b"\r\n" not in received:
        await trio.lowlevel.wait_readable(sock)
        chunk = sock.recv(STATUS_LINE_BYTES_MAX)
        received += chunk
        if received.startswith(HTTP2_SETTINGS, 3):
            return Failure("the response is HTTP/2, and the check uses HTTP/1.1", is_http2=True)
        if not chunk or len(received) > STATUS_LINE_BYTES_MAX:
            return Failure("the response is not valid HTTP")
    words = received.partition(b"\r\n")[0].split(b" ", 2)
    if len(words) < 2 or not words[0].startswith(b"HTTP/1.") or not words[1].isdigit():
        return Failure("the response is not valid HTTP")
    status = int(words[1])
    return None if status in GOOD_STATUSES else Failure(f"GET {path} returned {status}", status)
