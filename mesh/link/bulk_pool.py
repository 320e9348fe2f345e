"""A small pool of bulk connections (`mesh.link.bulk_conn`) to one peer, opened for large RPCs and closed when idle.

The connections end with the peer's main link. A call falls back to that link if no bulk connection is available, as
when the peer cannot be dialled or is reached through a relay.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from math import inf
from typing import Any

import trio

from mesh.errors import ExhaustedError, FreecloudError, OutcomeUnknown
from mesh.link.bulk_conn import BulkConnection, call_header
from mesh.link.carrier import Carrier
from mesh.link.methods import FAILURE_BYTES_MAX, OUTCOME_UNKNOWN, Method, remaining_ms
from mesh.link.unary import SMALL_REQUEST_BYTES_MAX
from mesh.loop.future import OneShotFuture

BULK_CONNECTIONS_MAX = 8
"""The most bulk connections to one peer: enough for the in-flight chunks of two transfers, which wait for its disk."""

POOL_WAIT_S = 2.0
"""How long a call waits for a free bulk connection before it falls back to the link. Waiting pays, because a slow
disk or network would usually delay the link too.
"""

OPEN_S = 1.0

RETRY_S_MIN, RETRY_S_MAX = 5.0, 300.0
"""The bounds of the exponential back-off after a bulk connection fails to open."""

IDLE_S = 10.0
"""The idle time after which a bulk connection is closed, because it holds half a MiB at each end."""

OpenBulk = Callable[[], Awaitable[BulkConnection]]


class BulkPool:
    """The pool of outbound connections for large RPCs to one peer.

    Args:
        link: The main link to that peer. The connections end with it.
    """

    def __init__(self, link: Carrier) -> None:
        self._link = link
        self.open_bulk: OpenBulk | None = None  # raises `FreecloudError`; None disables bulk connections
        self._slots = trio.Semaphore(BULK_CONNECTIONS_MAX)
        self._idle: list[_PooledConnection] = []
        self._failures = 0
        self._not_before = -inf
        self.open_count = 0

    async def call(self, method: Method[Any, Any], request: Sequence[bytes], deadline: float) -> memoryview | None:
        """Send a large request, given as a list of buffers, over a bulk connection and return the reply.

        Return None if the call is not large or no connection is usable. The peer has then not received the request.

        Raises:
            OutcomeUnknown: The connection was lost before the reply.
            ExhaustedError: The reply exceeds the method's size limit.
        """
        size = sum(map(len, request))
        is_large = method.has_large_response or size > SMALL_REQUEST_BYTES_MAX
        if self.open_bulk is None or not is_large or size > method.message_bytes_max:
            return None
        try:
            self._slots.acquire_nowait()
        except trio.WouldBlock:
            with trio.move_on_after(POOL_WAIT_S) as future:
                await self._slots.acquire()
            if future.cancelled_caught:
                return None
        try:
            return await self._call(method, request, deadline) if self._link.open else None
        finally:
            self._slots.release()

    async def _call(self, method: Method[Any, Any], request: Sequence[bytes], deadline: float) -> memoryview | None:
        mux = self._link.mux
        mux.calls += 1  # a draining link closes after its last call
        mux.bulk_calls += 1
        try:
            connection = self._take_idle() or await self._open(self.open_bulk)
            return None if connection is None else await connection.call(method, request, deadline)
        finally:
            mux.calls -= 1
            mux.bulk_calls -= 1
            if mux.draining:
                self._link.wake()

    def _take_idle(self) -> _PooledConnection | None:
        while self._idle:
            connection = self._idle.pop()
            if not connection.scope.cancel_called:
                return connection
        return None

    async def _open(self, open_bulk: OpenBulk | None) -> _PooledConnection | None:
        if open_bulk is None or trio.current_time() < self._not_before:
            return None
        opened: BulkConnection | None = None
        with trio.move_on_after(OPEN_S + self._link.mux.keepalive.allowance_s()), suppress(FreecloudError):
            opened = await open_bulk()
        if opened is None:
            self._not_before = trio.current_time() + min(RETRY_S_MAX, RETRY_S_MIN * 2.0 ** min(self._failures, 16))
            self._failures += 1
            return None
        self._failures = 0
        if not self._link.open:
            await opened.aclose()
            return None
        connection = _PooledConnection(opened, self._idle)
        self._link.spawn(self._run_connection, connection)
        return connection

    async def _run_connection(self, connection: _PooledConnection) -> None:
        self.open_count += 1
        try:
            await connection.run()
        finally:
            self.open_count -= 1


class _PooledConnection:
    """A pooled connection for large RPCs. A task always reads it, so that a close is detected even while it is idle.

    Args:
        idle: The pool's idle list, to which the connection returns after each call.
    """

    def __init__(self, connection: BulkConnection, idle: list[_PooledConnection]) -> None:
        self._connection = connection
        self._idle = idle
        self.scope = trio.CancelScope()
        self._reply_future: OneShotFuture[memoryview | FreecloudError] | None = None
        self._reply_bytes_max = 0
        self._close_error: FreecloudError = OutcomeUnknown(
            "the bulk connection was lost before the response arrived", why=OUTCOME_UNKNOWN
        )

    async def run(self) -> None:
        """Read replies until the connection closes or has been idle for `IDLE_S`."""
        try:
            with self.scope, suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                while (length := await self._connection.next_length()) is not None:
                    if length > self._reply_bytes_max:
                        self._close_error = ExhaustedError(
                            f"response too large ({length} bytes)", why=f"the limit is {self._reply_bytes_max}"
                        )
                        break
                    reply = await self._connection.message(length)
                    if reply is None or self._reply_future is None:
                        break
                    self._reply_future.set_result(reply)
                    self._reply_future, self._reply_bytes_max = None, 0
        finally:
            self.scope.cancel()
            if self in self._idle:
                self._idle.remove(self)
            if self._reply_future is not None:
                self._reply_future.set_result(self._close_error)
            with trio.move_on_after(1.0, shield=True):
                await self._connection.aclose()

    async def call(self, method: Method[Any, Any], request: Sequence[bytes], deadline: float) -> memoryview | None:
        """Send one RPC on this connection and return the encoded reply, or None if the request was not fully sent.

        Cancellation closes the connection.
        """
        self.scope.deadline = inf
        self._reply_bytes_max = max(method.message_bytes_max, FAILURE_BYTES_MAX)
        future: OneShotFuture[memoryview | FreecloudError] = OneShotFuture()
        self._reply_future = future
        try:
            await self._connection.send(call_header(method.wire_name, remaining_ms(deadline)), *request)
            reply = await future.wait()
        except trio.BrokenResourceError, trio.ClosedResourceError:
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
