"""Runs the child process that reads a standalone node's bucket, only while there is something to download."""

from __future__ import annotations

import sys
from collections.abc import AsyncGenerator, Sequence
from contextlib import AsyncExitStack
from math import inf

import trio

from daemon.base.changes import ChangeSignal
from daemon.base.children import Child, spawn
from mesh.errors import FreecloudError, UnavailableError
from storage.backends.base import OBJECT_BYTES_MAX

PROGRAM = (sys.executable, "-P", "-m", "daemon.edge.standalone.child")

IDLE_S = 15.0
"""Starting a child takes seconds on a tenth of a CPU, so one child serves the index, the sources and the builds."""

REQUEST_S = 30.0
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

    async def read(self, names: Sequence[bytes]) -> AsyncGenerator[bytes | None]:
        """Yield each object, or None if it is missing. The caller must close the generator.

        Raises:
            FreecloudError: The bucket cannot be read.
        """
        async with self._turn:
            left = len(names)
            try:
                if self._child is None:
                    self._child = await self._stack.enter_async_context(spawn(PROGRAM, "the bucket's reader"))
                    await self._child.send({"location": self._variable, "request_s": REQUEST_S})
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
        try:
            reply = await child.receive()
            if "missing" in reply:
                return None
            if reply["bytes"] <= OBJECT_BYTES_MAX:
                return await child.receive_bytes(reply["bytes"])
        except FreecloudError as error:
            raise _failed(error.why or error.what) from error
        except trio.ClosedResourceError as error:
            raise _failed("this node is stopping") from error
        raise _failed(f"an object has more than {OBJECT_BYTES_MAX} bytes")
    raise _failed(f"it did not respond within {SILENT_S:.0f} s")


def _failed(why: str) -> UnavailableError:
    return UnavailableError("cannot read the bucket", why=why, code="standalone.unreadable")
