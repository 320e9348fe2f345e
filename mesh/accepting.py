"""Connections as they come in by listeners, whatever may go wrong with one of them."""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable, Sequence
from typing import TypeVar

import trio

OUT_OF_RESOURCES = frozenset((errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM))
ACCEPT_RETRY_S = 0.1
"""Nothing signals that descriptors are free again; trio's own server waits as long."""

CONNECTION_ERRORS = frozenset(
    getattr(errno, name)
    for name in (
        *("ECONNABORTED", "EPROTO", "EPERM", "ENETDOWN", "ENETUNREACH", "EHOSTDOWN", "EHOSTUNREACH"),
        *("ENOPROTOOPT", "EOPNOTSUPP", "ENONET", "ENOSR", "ETIMEDOUT", "ECONNRESET"),
    )
    if hasattr(errno, name)
)
"""What accept(2) tells of one connection that is already gone; the next is another one."""

IN_A_ROW, REST_S = 8, 0.003
"""A flood leaves most of the time to others, and a full queue of the kernel's is still gone through in two seconds."""

T = TypeVar("T")
Admit = Callable[[trio.SocketListener, trio.SocketStream], None]


async def accept_all(listeners: Sequence[trio.SocketListener], admit: Admit) -> None:
    """Hand on every connection until cancelled.

    Raises:
        OSError: A listener itself is broken.
    """
    async with trio.open_nursery() as nursery:
        for listener in listeners:
            nursery.start_soon(_accept, listener, admit)


async def _accept(listener: trio.SocketListener, admit: Admit) -> None:
    while True:
        try:
            stream = await listener.accept()
        except OSError as error:
            if error.errno in OUT_OF_RESOURCES:
                await trio.sleep(ACCEPT_RETRY_S)
            elif error.errno not in CONNECTION_ERRORS:
                raise
            continue
        admit(listener, stream)


async def accept_chosen(
    listener: trio.SocketListener, choose: Callable[[str], T | None], admit: Callable[[trio.socket.SocketType, T], None]
) -> None:
    """Hand on the connections that are chosen by their address, until cancelled; the listener is closed at the end.

    The others cost two system calls: no task, and no turn of the loop.

    Raises:
        OSError: The listener itself is broken.
    """
    with socket.socket(fileno=listener.socket.detach()) as plain:
        plain.setblocking(False)
        while True:
            for _ in range(IN_A_ROW):
                sock, host = await _next(plain)
                if (chosen := choose(host)) is None:
                    sock.close()
                else:
                    admit(trio.socket.from_stdlib_socket(sock), chosen)
                    await trio.lowlevel.checkpoint()
            await trio.sleep(REST_S)


async def _next(listener: socket.socket) -> tuple[socket.socket, str]:
    while True:
        try:
            sock, address = listener.accept()
        except BlockingIOError:
            await trio.lowlevel.wait_readable(listener)
        except OSError as error:
            if error.errno not in OUT_OF_RESOURCES | CONNECTION_ERRORS:
                raise
            await trio.sleep(ACCEPT_RETRY_S if error.errno in OUT_OF_RESOURCES else 0)
        else:
            return sock, address[0]
