"""Runs the child process that reads a standalone node's bucket, only while there is something to download."""

from __future__ import annotations

import sys
from collections.abc import AsyncGenerator, Sequence
from contextlib import AsyncExitStack
from math import inf

import trio

from daemon.base.changes import ChangeSignal
from daemon.base.children import Child, spawn
from daemon.edge.standalone.child import FAILED, FOUND, HEAD, REQUEST_S
from mesh.errors import UnavailableError
from storage.backends.base import OBJECT_BYTES_MAX

PROGRAM = (sys.executable, "-P", "-m", "daemon.edge.standalone.child")

IDLE_S = 15.0
"""Starting a child takes seconds on a tenth of a CPU, so one child serves the index, the sources and the builds."""

SILENT_S = REQUEST_S + 30.0


class Downloads:
    """Downloads objects, one request at a time.

    Args:
        variable: The value of FREECLOUD_STANDALONE.
    """

    def __init__(self, variable: str) -> None:
        self._variable = variable
        self._child: Child | None = None
        self._stack = AsyncExitStack()
        self._turn = trio.Lock()
        self._idle_at = inf
        self._changes = ChangeSignal()

    async def run(self) -> None:
        """End the child whenever it is idle, until cancelled."""
        wait = self._changes.reader()
        try:
            while True:
                await wait(self._idle_at)
                async with self._turn:
                    if trio.current_time() >= self._idle_at:
                        await self._stop()
        finally:
            await self._stop()

    async def read(self, names: Sequence[bytes]) -> AsyncGenerator[bytes | None, None]:
        """Yield each object, or None if it is missing. The caller must close the generator.

        Raises:
            FreecloudError: The bucket cannot be read.
        """
        async with self._turn:
            left = len(names)
            try:
                if self._child is None:
                    self._child = await self._stack.enter_async_context(spawn(PROGRAM, "the bucket's reader"))
                    await self._child.send({"location": self._variable})
                child = self._child
                await child.send({"names": [name.hex() for name in names]})
                while left:
                    content = await _next_object(child)
                    left -= 1
                    yield content
            finally:
                self._idle_at = trio.current_time() + IDLE_S
                self._changes.notify()
                if left:  # the child would go on answering this request
                    await self._stop()

    async def _stop(self) -> None:
        self._child, self._idle_at = None, inf
        await self._stack.aclose()


async def _next_object(child: Child) -> bytes | None:
    with trio.move_on_after(SILENT_S):
        status, length = HEAD.unpack(await _receive(child, HEAD.size))
        if length > OBJECT_BYTES_MAX:
            raise _failed("its reader's output is not valid")
        body = await _receive(child, length)
        if status == FAILED:
            raise _failed(body.decode(errors="replace"))
        return body if status == FOUND else None
    raise _failed(f"it did not respond within {SILENT_S:.0f} s")


async def _receive(child: Child, length: int) -> bytes:
    pieces = []
    while length:
        try:
            piece = await child.pipes.receive_some(length)
        except trio.ClosedResourceError:  # the node is stopping
            piece = b""
        if not piece:
            raise _failed("its reader has ended")
        pieces.append(piece)
        length -= len(piece)
    return b"".join(pieces)


def _failed(why: str) -> UnavailableError:
    return UnavailableError("cannot read the bucket", why=why, code="standalone.unreadable")
