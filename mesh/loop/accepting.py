"""Connections as they come in by listeners, whatever may go wrong with one of them."""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable, Sequence
from typing import Protocol, TypeVar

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

SHED_IN_A_ROW = 64
"""They cost three system calls each; with a turn of a busy loop for each, the queue would never get shorter."""

T = TypeVar("T")
Admit = Callable[[trio.SocketListener, trio.SocketStream], None]


class Shedder(Protocol):
    """Judges those who come out of one listener's queue."""

    def sheds(self, sock: socket.socket) -> bool:
        """Whether this one is closed unread."""

    def caught_up(self) -> None:
        """Nobody waits in the queue."""


async def accept_all(
    listeners: Sequence[trio.SocketListener], admit: Admit, shedder: Callable[[], Shedder | None] = lambda: None
) -> None:
    """Hand on every connection until cancelled, but those that are shed; `shedder` is called for each listener.

    Raises:
        OSError: A listener itself is broken.
    """
    async with trio.open_nursery() as nursery:
        for listener in listeners:
            nursery.start_soon(_accept, listener, admit, shedder())


async def _accept(listener: trio.SocketListener, admit: Admit, shedder: Shedder | None) -> None:
    plain = socket.socket(fileno=listener.socket.fileno())  # borrowed: trio's own takes a turn for each
    try:
        plain.setblocking(False)
        while True:
            await trio.lowlevel.checkpoint()
            for _ in range(SHED_IN_A_ROW):
                sock, _ = await _next(plain, shedder)
                if shedder is None or not shedder.sheds(sock):
                    admit(listener, trio.SocketStream(trio.socket.from_stdlib_socket(sock)))
                    break
                sock.close()
    finally:
        plain.detach()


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


async def _next(listener: socket.socket, shedder: Shedder | None = None) -> tuple[socket.socket, str]:
    while True:
        try:
            sock, address = listener.accept()
        except BlockingIOError:
            if shedder is not None:
                shedder.caught_up()
            await trio.lowlevel.wait_readable(listener)
            # Woken and cancelled in one turn: the connection stays in the queue, for whoever has the listener next.
            await trio.lowlevel.checkpoint_if_cancelled()
        except OSError as error:
            if error.errno not in OUT_OF_RESOURCES | CONNECTION_ERRORS:
                raise
            await trio.sleep(ACCEPT_RETRY_S if error.errno in OUT_OF_RESOURCES else 0)
        else:
            return sock, address[0] if address else ""
