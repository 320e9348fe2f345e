"""A loopback port at which a hosted node's apps reach a service of the trusted nodes."""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable
from pathlib import Path

import trio

from daemon.config.home import NameListFile
from mesh.errors import FailedError
from mesh.faults import Isolation
from mesh.http.streams import ByteStream, SocketByteStream

CONNECTIONS_MAX = 256
"""Further connections wait in the kernel's queue."""


class LoopbackPort:
    """Listens on 127.0.0.1. App replicas outlive the daemon, so a restarted daemon binds the same port.

    Args:
        file: Remembers the port.
        usual: The port to try if the remembered one is taken; after that, any port does.
    """

    def __init__(self, file: Path, usual: int, purpose: str) -> None:
        kept = NameListFile(file)
        earlier = [int(word) for word in kept.read() if word.isascii() and word.isdigit()]
        self._listener = _listen([*earlier, usual, 0], purpose)
        self.port: int = self._listener.getsockname()[1]
        kept.write([str(self.port)])

    async def run(self, serve: Callable[[ByteStream], Awaitable[None]]) -> None:
        """Accept connections until cancelled. `serve` closes its stream."""
        room = trio.Semaphore(CONNECTIONS_MAX)

        async def serve_one(stream: trio.SocketStream) -> None:
            try:
                with Isolation("a connection of an app"):
                    await serve(SocketByteStream.over(stream))
            finally:
                stream.socket.close()
                room.release()

        listener = trio.SocketListener(trio.socket.from_stdlib_socket(self._listener))
        async with listener, trio.open_nursery() as nursery:
            while True:
                await room.acquire()
                try:
                    nursery.start_soon(serve_one, await listener.accept())
                except OSError:  # out of file descriptors
                    room.release()
                    await trio.sleep(0.1)


def _listen(ports: list[int], purpose: str) -> socket.socket:
    error: Exception | None = None
    for port in ports:
        try:
            return socket.create_server(("127.0.0.1", port), backlog=CONNECTIONS_MAX)
        except (OSError, OverflowError) as failure:
            error = failure
    raise FailedError(f"cannot listen on a loopback port for {purpose}", why=str(error))
