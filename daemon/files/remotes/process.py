"""Runs the child process that contacts one remote (an outside storage bucket), only while there are requests."""

from __future__ import annotations

import json
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count

import trio

from daemon.base.children import Message
from daemon.cluster.core import NodeCore
from daemon.files.remotes import frames
from daemon.providers.keeper.process import start_child
from mesh.errors import FailedError, FreecloudError
from storage.backends import base
from storage.maintenance.remote_copies import OnPage

IDLE_S = 60.0
START_S = 60.0
SILENT_S = base.TIMEOUT_S + 30.0
"""The child is killed if it sends nothing for this long while a request is open."""

LIST_S = 3600.0

ERRORS = {
    error.code: error
    for error in (
        base.CredentialRefused,
        base.BucketMissing,
        base.Throttled,
        base.RemoteFull,
        base.RemotePaused,
        base.RemoteUnreachable,
    )
}


@dataclass(slots=True)
class _Request:
    operation: int
    parts: tuple[bytes, ...]
    on_page: OnPage | None
    done: trio.Event = field(default_factory=trio.Event)
    content: bytes | None = None
    error: FreecloudError | None = None


class RemoteProcess:
    """A client for an external storage bucket that forwards its chunk requests to a child process.

    A caller may be cancelled at any time: its request counts against the in-flight limit until the child responds.
    """

    def __init__(self, core: NodeCore, job: Message) -> None:
        self._core = core
        self._job = job
        self._numbers = count()
        self._slots = trio.Semaphore(frames.REQUESTS_MAX)
        self._open: dict[int, _Request] = {}
        self._unsent: deque[int] = deque()
        self._arrived = trio.Event()
        self._watchdog = trio.CancelScope()
        self._is_closed = False

    async def put(self, name: bytes, sealed: bytes) -> None:
        await self._call(frames.PUT, (name, sealed))

    async def get(self, name: bytes) -> bytes | None:
        return await self._call(frames.GET, (name,))

    async def delete(self, name: bytes) -> None:
        await self._call(frames.DELETE, (name,))

    async def list(self, on_page: OnPage) -> None:
        await self._list(frames.LIST, (), on_page)

    async def put_in(self, folder: str, name: bytes, content: bytes) -> None:
        await self._call(frames.PUT | frames.IN_FOLDER, (bytes.fromhex(folder), name, content))

    async def delete_in(self, folder: str, name: bytes) -> None:
        await self._call(frames.DELETE | frames.IN_FOLDER, (bytes.fromhex(folder), name))

    async def list_in(self, folder: str) -> dict[bytes, int]:
        sizes: dict[bytes, int] = {}
        await self._list(frames.LIST | frames.IN_FOLDER, (bytes.fromhex(folder),), sizes.update)
        return sizes

    async def _list(self, operation: int, parts: tuple[bytes, ...], on_page: OnPage) -> None:
        with trio.move_on_after(LIST_S):
            await self._call(operation, parts, on_page)
            return
        self._watchdog.cancel()
        raise base.RemoteUnreachable("cannot list the remote", why=f"it took longer than {LIST_S:.0f} s")

    async def run(self) -> None:
        """Start a child whenever there is a request, until cancelled."""
        self._is_closed = False
        try:
            while True:
                await self._wait_for_request()
                try:
                    await self._run_child()
                except FreecloudError as error:
                    self._fail_all(error)
        finally:
            self._is_closed = True
            self._fail_all(_closed())

    async def _call(self, operation: int, parts: tuple[bytes, ...], on_page: OnPage | None = None) -> bytes | None:
        await self._slots.acquire()
        if self._is_closed:
            self._slots.release()
            raise _closed()
        if not self._open:
            self._watchdog.deadline = trio.current_time() + SILENT_S
        number, request = next(self._numbers), _Request(operation, parts, on_page)
        self._open[number] = request
        self._unsent.append(number)
        self._arrived.set()
        try:
            await request.done.wait()
        finally:
            request.on_page = None
        if request.error is not None:
            raise request.error
        return request.content

    async def _wait_for_request(self) -> None:
        while not self._unsent:
            self._arrived = trio.Event()
            await self._arrived.wait()

    async def _run_child(self) -> None:
        """Run a child until it is idle. A request that arrives while it ends is left for the next child."""
        failure: FreecloudError | None = None
        is_ready = False
        with trio.CancelScope(deadline=trio.current_time() + START_S) as self._watchdog:
            async with start_child(self._core, self._job, as_keeper=True) as child:
                await child.wait_ready()
                is_ready = True
                self._watchdog.deadline = trio.current_time() + SILENT_S
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._send, child.pipes)
                    failure = await self._receive(child.pipes)
                    nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure
        if not is_ready:
            raise _crashed("it did not start in time")
        if len(self._open) > len(self._unsent):
            raise base.RemoteUnreachable("the remote did not respond in time")

    async def _send(self, pipes: trio.abc.Stream) -> None:
        with suppress(trio.BrokenResourceError):  # `_receive` reports that the child has ended
            while True:
                await self._wait_for_request()
                number = self._unsent.popleft()
                request = self._open[number]
                await pipes.send_all(frames.HEAD.pack(number, request.operation, sum(map(len, request.parts))))
                for part in request.parts:
                    await pipes.send_all(part)

    async def _receive(self, pipes: trio.abc.Stream) -> FreecloudError:
        """Pass on responses until the child fails, and return the reason."""
        while (head := await _read(pipes, frames.HEAD.size)) is not None:
            number, status, length = frames.HEAD.unpack(head)
            if number not in self._open or length > frames.BODY_BYTES_MAX:
                return _crashed("its output is not valid")
            if (body := await _read(pipes, length)) is None:
                break
            request = self._open[number]
            if status != frames.PAGE:
                request.content = body if status == frames.DONE else None
                self._finish(number, _error_in(body) if status == frames.FAILED else None)
            elif request.on_page is not None:
                request.on_page(frames.LISTED.iter_unpack(body))
            self._watchdog.deadline = trio.current_time() + (SILENT_S if self._open else IDLE_S)
        return _crashed("it has ended")

    def _finish(self, number: int, error: FreecloudError | None) -> None:
        request = self._open.pop(number)
        request.error = error
        request.done.set()
        self._slots.release()

    def _fail_all(self, error: FreecloudError) -> None:
        self._unsent.clear()
        for number in tuple(self._open):
            self._finish(number, error)


async def _read(pipes: trio.abc.Stream, length: int) -> bytes | None:
    """Read exactly so many bytes, or return None at the end of the stream."""
    pieces = []
    while length:
        if not (piece := await pipes.receive_some(length)):
            return None
        pieces.append(piece)
        length -= len(piece)
    return b"".join(pieces)


def _error_in(body: bytes) -> FreecloudError:
    found = json.loads(body)
    kind = ERRORS.get(found["code"], base.BackendError)
    error = kind(found["what"], why=found["why"], hint=found["hint"], code=found["code"])
    if isinstance(error, base.Throttled):
        error.retry_after_s = found["retry_after_s"]
    return error


def _crashed(why: str) -> FreecloudError:
    return FailedError("the process that calls the remote failed", why=why, code="keeper.crashed")


def _closed() -> FreecloudError:
    return base.RemoteUnreachable("the request to the remote was cancelled", why="its credential or keepers changed")
