"""Taking connections out of a listener's queue."""

from __future__ import annotations

import socket

import trio
import trio.testing

from mesh.loop.accepting import accept_all

TRIES = 64
"""trio runs the tasks of one turn in either order."""


async def taken_after_the_end() -> bool:
    """A client comes in the very turn of the loop in which accepting ends."""
    late = False

    def admit(_: trio.SocketListener, stream: trio.SocketStream) -> None:
        nonlocal late
        late = nursery.cancel_scope.cancel_called
        stream.socket.close()

    with trio.socket.from_stdlib_socket(socket.create_server(("127.0.0.1", 0))) as listening:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept_all, [trio.SocketListener(listening)], admit)
            await trio.testing.wait_all_tasks_blocked()
            with socket.create_connection(listening.getsockname()):
                await trio.lowlevel.checkpoint()
                nursery.cancel_scope.cancel()
    return late


async def test_who_comes_as_accepting_ends_stays_in_the_queue() -> None:
    """The database's process ends when it is idle, and the next one inherits its listeners."""
    assert not any([await taken_after_the_end() for _ in range(TRIES)])
