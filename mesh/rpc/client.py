"""The client side of RPC over one link: unary calls, streaming calls and tunnels.

Callers must handle each kind of failure differently. After `UnreachableError` nothing was sent, so a retry is safe.
After `OutcomeUnknown` (the link was lost) or `DeadlineError`, the call may have taken effect. An error of the remote
handler is raised again locally.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, NoReturn

import trio

from mesh.errors import (
    DeadlineError,
    ExhaustedError,
    FailedError,
    FreecloudError,
    OutcomeUnknown,
    ProtocolError,
    UnreachableError,
)
from mesh.link.link import Link
from mesh.link.link_streams import MuxStream, StreamBroken
from mesh.link.methods import (
    FAILURE,
    FAILURE_BYTES_MAX,
    OUTCOME_UNKNOWN,
    RPC,
    SUCCESS,
    Call,
    Method,
    OpenTunnel,
    rebuilt,
    remaining_ms,
)
from mesh.link.mux_events import ResetReason
from mesh.link.priorities import Priority
from mesh.link.unary import SMALL_REQUEST_BYTES_MAX, ResponseLost
from mesh.rpc.tunnel import RemoteTunnel


class LinkClosedError(Exception):
    """The link closed before the request was queued, so nothing was sent."""


async def call_on[RequestT, ResponseT](
    link: Link, method: Method[RequestT, ResponseT], request: RequestT, deadline: float
) -> ResponseT:
    """Make a unary call on this link and return the response.

    Raises:
        LinkClosedError: Nothing was sent, so the call can be retried on another link.
        DeadlineError: No response arrived in time.
        OutcomeUnknown: The link was lost after the request was sent.
        FreecloudError: The remote handler raised this error.
    """
    is_bulk = method.priority is Priority.BULK
    parts = method.codec.encode_parts(request) if is_bulk else [method.codec.encode(request)]
    if trio.current_time() >= deadline:
        raise DeadlineError(f"{method.name} timed out before it was sent")
    with trio.move_on_at(deadline):
        await link.acquire(method.priority)
        try:
            reply: bytes | memoryview | None = None
            if is_bulk:
                reply = await link.bulk_pool.call(method, parts, deadline)
            if reply is None:
                size = sum(map(len, parts))
                limiter = link.large_calls.semaphore_for(
                    method.priority, size, has_large_response=method.has_large_response
                )
                if limiter is None:
                    reply = await _send_request(link, method, b"".join(parts), deadline)
                else:
                    async with limiter:
                        reply = await _send_request(link, method, b"".join(parts), deadline)
            return _decode_reply(method, reply)
        finally:
            link.release(method.priority)
    raise DeadlineError(f"{method.name} timed out waiting for a response")


async def _send_request(link: Link, method: Method[Any, Any], payload: bytes, deadline: float) -> bytes:
    if not link.open:
        raise LinkClosedError
    reply = await _send_small(link, method, payload, deadline) if len(payload) <= SMALL_REQUEST_BYTES_MAX else None
    return await _send_large(link, method, payload, deadline) if reply is None else reply


async def _send_small(link: Link, method: Method[Any, Any], payload: bytes, deadline: float) -> bytes | None:
    """Send a small request as a single frame and return the reply, or None if the send queue is full."""
    try:
        reply = await link.unary_calls.call(method.priority, method.wire_name, payload, remaining_ms(deadline))
    except ResponseLost as lost:
        raise _call_error(StreamBroken(None, lost.why), lost.was_sent, method.name) from lost
    return await _read_reply(reply, method) if isinstance(reply, MuxStream) else reply


async def _send_large(link: Link, method: Method[Any, Any], payload: bytes, deadline: float) -> bytes:
    """Send a request on a new stream and return the reply."""
    stream = link.open_stream(method.priority, RPC.encode(Call(method.name, remaining_ms(deadline))))
    return await _read_reply(stream, method, payload)


async def _read_reply(stream: MuxStream, method: Method[Any, Any], payload: bytes | None = None) -> bytes:
    """Send `payload` on the stream if it is given, read the single reply, and close the stream."""
    try:
        if payload is not None:
            await stream.send(payload, end=True)
        reply = await stream.receive(max(method.message_bytes_max, FAILURE_BYTES_MAX))
    except StreamBroken as broken:
        _raise_call_error(broken, stream, method.name)
    except BaseException:
        stream.reset(ResetReason.CANCELLED)
        raise
    finally:
        stream.close()
    if reply is None:
        raise ProtocolError(f"{method.name} ended without a response")
    return reply


class ResponseStream[ResponseT]:
    """An async iterator over the responses of a streaming call. It raises the same errors as a unary call."""

    def __init__(self, stream: MuxStream, method: Method[Any, ResponseT], deadline: float) -> None:
        self._stream = stream
        self._method = method
        self._deadline = deadline

    def __aiter__(self) -> ResponseStream[ResponseT]:
        return self

    async def __anext__(self) -> ResponseT:
        with trio.move_on_at(self._deadline):
            try:
                reply = await self._stream.receive(max(self._method.message_bytes_max, FAILURE_BYTES_MAX))
            except StreamBroken as broken:
                _raise_call_error(broken, self._stream, self._method.name)
            if reply is None:
                raise StopAsyncIteration
            return _decode_reply(self._method, reply)
        raise DeadlineError(f"{self._method.name} did not finish in time")


@asynccontextmanager
async def stream_on[RequestT, ResponseT](
    link: Link, method: Method[RequestT, ResponseT], request: RequestT, deadline: float
) -> AsyncIterator[ResponseStream[ResponseT]]:
    """Start a streaming call and yield an iterator over its responses. Leaving the block cancels the call.

    Raises:
        LinkClosedError: Nothing was sent, so the call can be retried on another link.
    """
    payload = method.codec.encode(request)
    header = RPC.encode(Call(method.name, remaining_ms(deadline)))
    async with _stream(link, method.priority, header, deadline) as stream:
        try:
            await stream.send(payload, end=True)
        except StreamBroken as broken:
            _raise_call_error(broken, stream, method.name)
        yield ResponseStream(stream, method, deadline)


async def tunnel_on(link: Link, kind: str, header: bytes, deadline: float) -> RemoteTunnel:
    """Open a byte tunnel to the peer's handler for `kind`. The deadline applies only to opening it.

    Raises:
        LinkClosedError: Nothing was sent, so the tunnel can be opened on another link.
        DeadlineError: The peer did not accept in time.
        FreecloudError: The peer refused with this error.
    """
    opening = RPC.encode(OpenTunnel(kind, header, remaining_ms(deadline)))
    with trio.move_on_at(deadline):
        await link.acquire(Priority.BULK)
        try:
            if not link.open:
                raise LinkClosedError
            stream = link.open_stream(Priority.BULK, opening)
        except BaseException:
            link.release(Priority.BULK)
            raise
        stream.on_closed = lambda: link.release(Priority.BULK)
        try:
            reply = await stream.receive(FAILURE_BYTES_MAX)
            if reply is None or reply[:1] not in (SUCCESS, FAILURE):
                raise ProtocolError(f"invalid response when opening tunnel {kind!r}")
            if reply[:1] == FAILURE:
                raise rebuilt(reply[1:])
        except StreamBroken as broken:
            stream.reset(ResetReason.CANCELLED)
            _raise_call_error(broken, stream, f"tunnel {kind!r}")
        except BaseException:
            stream.reset(ResetReason.CANCELLED)
            raise
        return RemoteTunnel(stream)
    raise DeadlineError(f"timed out opening tunnel {kind!r}")


@asynccontextmanager
async def _stream(
    link: Link, priority: Priority, header: bytes, deadline: float = float("inf")
) -> AsyncIterator[MuxStream]:
    with trio.move_on_at(deadline) as waiting:
        await link.acquire(priority)
    if waiting.cancelled_caught:
        raise DeadlineError("timed out behind other requests to this peer")
    try:
        if not link.open:
            raise LinkClosedError
        stream = link.open_stream(priority, header)
        try:
            yield stream
        except BaseException:
            stream.reset(ResetReason.CANCELLED)
            raise
        finally:
            stream.close()
    finally:
        link.release(priority)


def _decode_reply[ResponseT](method: Method[Any, ResponseT], reply: bytes | memoryview) -> ResponseT:
    match reply[:1]:
        case b"\0":
            return method.decode_response(reply[1:])
        case b"\1":
            raise rebuilt(reply[1:])
        case _:
            raise ProtocolError(f"invalid response to {method.name}")


def _raise_call_error(broken: StreamBroken, stream: MuxStream, what: str) -> NoReturn:
    raise _call_error(broken, stream.was_sent(), what) from broken


def _call_error(broken: StreamBroken, was_sent: bool, what: str) -> FreecloudError:
    match broken.reason:
        case None if was_sent:
            return OutcomeUnknown(f"{what} was sent but got no response: {broken.why}", why=OUTCOME_UNKNOWN)
        case None:
            return UnreachableError(f"{what} was not sent", why=broken.why)
        case ResetReason.LIMIT:
            return ExhaustedError(
                f"{what} exceeded a connection limit",
                why="too many concurrent requests, or a message that is too large",
            )
        case ResetReason.CANCELLED:
            return OutcomeUnknown(f"the peer cancelled {what}", why=OUTCOME_UNKNOWN)
        case ResetReason.FAILED:
            return FailedError(f"{what} failed on the peer")
        case _:
            return ProtocolError(f"protocol error in {what}", why=broken.why)
