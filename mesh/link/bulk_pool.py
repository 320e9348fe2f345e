"""A small pool of bulk connections (`mesh.link.bulk_conn`) to one peer, opened for large RPCs and closed when idle.

The connections end with the peer's main link. A call falls back to that link if no bulk connection is available, as
when the peer runs an older version, cannot be dialled, or is reached through a relay.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from math import inf
from typing import Any

import trio

from mesh.errors import ExhaustedError, FreecloudError, OutcomeUnknown
from mesh.link.bulk_conn import BulkConnection, call_head
from mesh.link.carrier import Carrier
from mesh.link.methods import FAILURE_BYTES_MAX, MAYBE, Method, remaining_ms
from mesh.link.unary import QUESTION_BYTES_MAX
from mesh.loop.future import OneShotFuture

LINES_MAX = 8
"""The most bulk connections to one peer: enough for the in-flight chunks of two transfers, which wait for its disk."""

PATIENCE_S = 2.0
"""How long a call waits for a free bulk connection before it falls back to the link. Waiting pays, because a slow
disk or network would usually delay the link too.
"""

OPEN_S = 1.0

AGAIN_S_MIN, AGAIN_S_MAX = 5.0, 300.0
"""The bounds of the exponential back-off after a bulk connection fails to open."""

IDLE_S = 10.0
"""The idle time after which a bulk connection is closed, because it holds half a MiB at each end."""

OpenLine = Callable[[], Awaitable[BulkConnection]]


class BulkPool:
    """The pool of outbound connections for large RPCs to one peer.

    Args:
        link: The main link to that peer. The connections end with it.
    """

    def __init__(self, link: Carrier) -> None:
        self._link = link
        self.open_line: OpenLine | None = None  # raises `FreecloudError`; None disables bulk connections
        self._places = trio.Semaphore(LINES_MAX)
        self._idle: list[_PooledConnection] = []
        self._failures = 0
        self._not_before = -inf
        self.open = 0

    async def ask(self, method: Method[Any, Any], request: Sequence[bytes], deadline: float) -> memoryview | None:
        """Send a large request, given as a list of buffers, over a bulk connection and return the reply.

        Return None if the call is not large or no connection is usable. The peer has then not received the request.

        Raises:
            OutcomeUnknown: The connection was lost before the reply.
            ExhaustedError: The reply exceeds the method's size limit.
        """
        size = sum(map(len, request))
        is_large = method.answers_at_length or size > QUESTION_BYTES_MAX
        if self.open_line is None or not is_large or size > method.message_bytes_max:
            return None
        try:
            self._places.acquire_nowait()
        except trio.WouldBlock:
            with trio.move_on_after(PATIENCE_S) as waiting:
                await self._places.acquire()
            if waiting.cancelled_caught:
                return None
        try:
            return await self._ask(method, request, deadline) if self._link.open else None
        finally:
            self._places.release()

    async def _ask(self, method: Method[Any, Any], request: Sequence[bytes], deadline: float) -> memoryview | None:
        mux = self._link.mux
        mux.calls += 1  # a draining link closes after its last call
        mux.beside += 1
        try:
            line = self._take() or await self._open(self.open_line)
            return None if line is None else await line.ask(method, request, deadline)
        finally:
            mux.calls -= 1
            mux.beside -= 1
            if mux.retiring:
                self._link.wake()

    def _take(self) -> _PooledConnection | None:
        while self._idle:
            line = self._idle.pop()
            if not line.scope.cancel_called:
                return line
        return None

    async def _open(self, open_line: OpenLine | None) -> _PooledConnection | None:
        if open_line is None or trio.current_time() < self._not_before:
            return None
        found: BulkConnection | None = None
        with trio.move_on_after(OPEN_S + self._link.mux.time.allowance_s()), suppress(FreecloudError):
            found = await open_line()
        if found is None:
            self._not_before = trio.current_time() + min(AGAIN_S_MAX, AGAIN_S_MIN * 2.0 ** min(self._failures, 16))
            self._failures += 1
            return None
        self._failures = 0
        if not self._link.open:
            await found.aclose()
            return None
        line = _PooledConnection(found, self._idle)
        self._link.spawn(self._keep, line)
        return line

    async def _keep(self, line: _PooledConnection) -> None:
        self.open += 1
        try:
            await line.run()
        finally:
            self.open -= 1


class _PooledConnection:
    """A pooled connection for large RPCs. A task always reads it, so that a close is detected even while it is idle.

    Args:
        idle: The pool's idle list, to which the connection returns after each call.
    """

    def __init__(self, line: BulkConnection, idle: list[_PooledConnection]) -> None:
        self._line = line
        self._idle = idle
        self.scope = trio.CancelScope()
        self._waiting: OneShotFuture[memoryview | FreecloudError] | None = None
        self._reply_bytes_max = 0
        self._over: FreecloudError = OutcomeUnknown(
            "the bulk connection was lost before the response arrived", why=MAYBE
        )

    async def run(self) -> None:
        """Read replies until the connection closes or has been idle for `IDLE_S`."""
        try:
            with self.scope, suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                while (length := await self._line.next_length()) is not None:
                    if length > self._reply_bytes_max:
                        self._over = ExhaustedError(
                            f"response too large ({length} bytes)", why=f"the limit is {self._reply_bytes_max}"
                        )
                        break
                    reply = await self._line.message(length)
                    if reply is None or self._waiting is None:
                        break
                    self._waiting.give(reply)
                    self._waiting, self._reply_bytes_max = None, 0
        finally:
            self.scope.cancel()
            if self in self._idle:
                self._idle.remove(self)
            if self._waiting is not None:
                self._waiting.give(self._over)
            with trio.move_on_after(1.0, shield=True):
                await self._line.aclose()

    async def ask(self, method: Method[Any, Any], request: Sequence[bytes], deadline: float) -> memoryview | None:
        """Send one RPC on this connection and return the encoded reply, or None if the request was not fully sent.

        Cancellation closes the connection.
        """
        self.scope.deadline = inf
        self._reply_bytes_max = max(method.message_bytes_max, FAILURE_BYTES_MAX)
        waiting: OneShotFuture[memoryview | FreecloudError] = OneShotFuture()
        self._waiting = waiting
        try:
            await self._line.send(call_head(method.name_on_the_wire, remaining_ms(deadline)), *request)
            reply = await waiting.wait()
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            self.scope.cancel()
            return None
        except BaseException:
            self.scope.cancel()
            raise
        if isinstance(reply, FreecloudError):
            raise reply
        self.scope.deadline = trio.current_time() + IDLE_S
        self._idle.append(self)
        return reply
