"""One probe of a replica: an HTTP request or a connection, to loopback, within its timeout; no redirect is followed."""

from __future__ import annotations

import os
import socket
from contextlib import suppress

import trio

STATUS_LINE_BYTES_MAX = 8192

GOOD_STATUSES = range(200, 400)
"""As everywhere (Kubernetes, Nomad): a redirect to a login page is a healthy answer; it is not followed."""


async def probe(port: int, path: str, timeout_s: float) -> str | None:
    """Ask once.

    Args:
        port: On 127.0.0.1.
        path: Target of a GET; "" means that a connection is enough.
        timeout_s: For everything together.

    Returns:
        None when it is well, else what is wrong, for people.
    """
    # Plain calls of a socket, not trio's: each of those lets the whole loop turn once, for every replica each second.
    is_connected = False
    with trio.move_on_after(timeout_s):
        try:
            with socket.socket() as sock:
                await _connect(sock, port)
                is_connected = True
                return await _get(sock, port, path) if path else None
        except OSError as error:
            if is_connected:
                return "the app closed the connection without responding"
            return f"cannot connect to port {port}: {error.strerror}"
    return f"no response within {timeout_s:g} s"


async def _connect(sock: socket.socket, port: int) -> None:
    sock.setblocking(False)
    with suppress(BlockingIOError):
        sock.connect(("127.0.0.1", port))
    try:
        sock.getpeername()  # on loopback it is connected by now, unless too many wait to be accepted
    except OSError:
        await trio.lowlevel.wait_writable(sock)
    if failure := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(failure, os.strerror(failure))


async def _get(sock: socket.socket, port: int, path: str) -> str | None:
    request = (
        f"GET {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nUser-Agent: freecloud-health\r\n"
        "Accept: */*\r\nConnection: close\r\n\r\n"
    )
    sock.send(request.encode("ascii", errors="replace"))  # the first bytes of a connection: there is room for them
    received = b""
    while b"\r\n" not in received:
        await trio.lowlevel.wait_readable(sock)
        chunk = sock.recv(STATUS_LINE_BYTES_MAX)
        received += chunk
        if not chunk or len(received) > STATUS_LINE_BYTES_MAX:
            return "the response is not valid HTTP"
    words = received.partition(b"\r\n")[0].split(b" ", 2)
    if len(words) < 2 or not words[0].startswith(b"HTTP/1.") or not words[1].isdigit():
        return "the response is not valid HTTP"
    status = int(words[1])
    return None if status in GOOD_STATUSES else f"GET {path} returned {status}"
