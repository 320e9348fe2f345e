"""Accept loops for listening sockets, which survive per-connection errors and resource exhaustion."""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable, Sequence
from typing import Protocol

import trio

OUT_OF_RESOURCES = frozenset((errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM))
ACCEPT_RETRY_S = 0.1
"""The delay before retrying accept(2) when descriptors run out, as in trio. No event signals that some are free."""

CONNECTION_ERRORS = frozenset(
    getattr(errno, name)
    for name in (
        *("ECONNABORTED", "EPROTO", "EPERM", "ENETDOWN", "ENETUNREACH", "EHOSTDOWN", "EHOSTUNREACH"),
        *("ENOPROTOOPT", "EOPNOTSUPP", "ENONET", "ENOSR", "ETIMEDOUT", "ECONNRESET"),
    )
    if hasattr(errno, name)
)
"""Errors of accept(2) that concern only one failed connection, so that the listener can continue."""

ACCEPT_BURST, BURST_PAUSE_S = 8, 0.003
"""Connections accepted per burst, and the pause between bursts.

A flood then leaves most CPU time to other tasks, and a full accept queue still drains in two seconds.
"""

SHED_BURST = 64
"""Connections shed without yielding, at three system calls each. Yielding for each would never drain the queue."""

Admit = Callable[[trio.SocketListener, trio.SocketStream], None]


class Shedder(Protocol):
    """A load-shedding policy for the connections accepted from one listener."""

    def should_shed(self, sock: socket.socket) -> bool:
        """Return whether to close this connection unread."""

    def caught_up(self) -> None:
        """Record that the accept queue is empty."""


async def accept_all(
    listeners: Sequence[trio.SocketListener], admit: Admit, shedder: Callable[[], Shedder | None] = lambda: None
) -> None:
    """Pass each accepted connection that is not shed to `admit`, until cancelled.

    Args:
        shedder: Creates the load-shedding policy for each listener.

    Raises:
        OSError: A listener itself is broken.
    """
    async with trio.open_nursery() as nursery:
        for listener in listeners:
            nursery.start_soon(_accept, listener, admit, shedder())


async def _accept(listener: trio.SocketListener, admit: Admit, shedder: Shedder | None) -> None:
    plain = socket.socket(fileno=listener.socket.fileno())  # borrowed, because trio's accept yields on every call
    try:
        plain.setblocking(False)
        while True:
            await trio.lowlevel.checkpoint()
            for _ in range(SHED_BURST):
                sock, _ = await _accept_next(plain, shedder)
                if shedder is None or not shedder.should_shed(sock):
                    admit(listener, trio.SocketStream(trio.socket.from_stdlib_socket(sock)))
                    break
                sock.close()
    finally:
        plain.detach()


async def accept_filtered[T](
    listener: trio.SocketListener, choose: Callable[[str], T | None], admit: Callable[[trio.socket.SocketType, T], None]
) -> None:
    """Pass connections whose address `choose` accepts to `admit`, until cancelled. Close the listener at the end.

    A rejected connection costs two system calls, and no task or event-loop iteration.

    Raises:
        OSError: The listener itself is broken.
    """
    with socket.socket(fileno=listener.socket.detach()) as plain:
        plain.setblocking(False)
        while True:
            for _ in range(ACCEPT_BURST):
                sock, host = await _accept_next(plain)
                if (chosen := choose(host)) is None:
                    sock.close()
                else:
                    admit(trio.socket.from_stdlib_socket(sock), chosen)
                    await trio.lowlevel.checkpoint()
            await trio.sleep(BURST_PAUSE_S)


async def _accept_next(listener: socket.socket, shedder: Shedder | None = None) -> tuple[socket.socket, str]:
    while True:
        try:
            sock, address = listener.accept()
        except BlockingIOError:
            if shedder is not None:
                shedder.caught_up()
            await trio.lowlevel.wait_readable(listener)
            # If woken and cancelled in the same iteration, leave the connection queued for the listener's next owner.
            await trio.lowlevel.checkpoint_if_cancelled()
        except OSError as error:
            if error.errno not in OUT_OF_RESOURCES | CONNECTION_ERRORS:
                raise
            await trio.sleep(ACCEPT_RETRY_S if error.errno in OUT_OF_RESOURCES else 0)
        else:
            return sock, address[0] if address else ""
