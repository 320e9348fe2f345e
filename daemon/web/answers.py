"""The API's three kinds of HTTP response: one JSON document, streamed JSON lines, or a stored object's bytes."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any

import trio
from starlette.responses import Response

from daemon.documents.problem import BrokenOff
from daemon.web.problems import MEDIA_TYPE, problem
from mesh.errors import FreecloudError
from mesh.http.asgi import Receive, Scope, Send
from mesh.http.limits import BATCHED_WRITE_BYTES_MAX
from mesh.http.messages import BROKEN_OFF, PeerGone
from mesh.rpc.failures import sole_error

JSON = "application/json"
LINES = "application/x-ndjson"
CONTENT = "application/octet-stream"
"""Bytes as somebody has put them; the answer itself names their type."""

CHECK_TOKEN_EVERY_S = 2.0

"""A type of `daemon.documents`."""


_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False)


def document(value: Any, status: int = 200) -> Response:
    """One JSON document; never cached, never sniffed."""
    headers = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}
    return Response(_encoded(value) + b"\n", status, headers, media_type=JSON)


def _encoded(value: Any) -> bytes:
    """What every JSON reader takes: an infinite number is nobody's answer."""
    return _ENCODER.encode(value).encode()


type Emit[D] = Callable[[D], Awaitable[None]]
"""Sends one document of a streamed answer; raises when the caller is gone, or may not have it any more."""

Allow = Callable[[], Awaitable[None]]
"""Raises RefusedError when the caller may not go on."""


class Lines[D](Response):
    """An HTTP response that streams one JSON document per line, as the callback `produce` emits them.

    `produce` is not an async generator, because it may hold nurseries and cancel scopes, which must not span a yield.
    It is cancelled when the client disconnects. An error after the first byte becomes a last line {"problem": …}. Pass
    it as a lambda, so that mypy checks its documents against D; mypy does not check a `functools.partial`.

    `allow` is called before each line, and at intervals, and raises if the client is no longer authorized, because a
    stream can outlast its token. `failed` is called with the error that ended the stream.
    """

    media_type = LINES
    allow: Allow | None = None
    failed: Callable[[FreecloudError], None] | None = None

    def __init__(self, produce: Callable[[Emit[D]], Awaitable[None]]) -> None:
        super().__init__(headers={"Cache-Control": "no-store"})
        del self.headers["content-length"]
        self.produce = produce

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers})
        producing, sending = trio.CancelScope(), 0
        refusal: FreecloudError | None = None

        async def tell(value: D | BrokenOff) -> None:
            nonlocal sending
            line = _encoded(value) + b"\n"
            sending += 1
            try:
                await send({"type": "http.response.body", "body": line, "more_body": True})
            finally:
                sending -= 1

        async def until_refused(allow: Allow) -> None:
            nonlocal refusal
            while refusal is None or sending:  # nothing can follow a line that was cut short
                await trio.sleep(CHECK_TOKEN_EVERY_S)
                try:
                    await allow()
                except FreecloudError as error:
                    refusal = error
            producing.cancel()

        async def emit(value: D) -> None:
            if self.allow is not None:
                await self.allow()
            await tell(value)

        async def until_gone() -> None:
            while (await receive())["type"] != "http.disconnect":
                continue
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(until_gone)
            if self.allow is not None:
                nursery.start_soon(until_refused, self.allow)
            with suppress(PeerGone):  # who left needs no answer
                try:
                    with producing:
                        await self.produce(emit)
                    if refusal is not None and producing.cancelled_caught:
                        raise refusal
                except (FreecloudError, BaseExceptionGroup) as failure:
                    error = failure if isinstance(failure, FreecloudError) else _told(failure)
                    if self.failed is not None:
                        self.failed(error)
                    await tell({"problem": problem(error)})
                await send({"type": "http.response.body", "body": b"", "more_body": False})
            nursery.cancel_scope.cancel()


Give = Callable[[bytes | memoryview], Awaitable[None]]
"""Sends a piece of an object."""


class Content(Response):
    """An HTTP response that streams a stored object's bytes, as the callback `read` emits them.

    It has no body for HEAD, or without `read`. Without a Content-Length header, it ends when `read` returns.

    The status is sent with the first bytes, so an unreadable object gets a normal error response. A later failure
    aborts the connection, so that the client does not mistake a partial body for the whole object.

    `allow` is called before each write and raises if the client is no longer authorized. `failed` is called with the
    error that ended the response.
    """

    allow: Allow | None = None
    failed: Callable[[FreecloudError], None] | None = None

    def __init__(
        self,
        status: int,
        headers: Mapping[str, str],
        media_type: str,
        read: Callable[[Give], Awaitable[None]] | None = None,
    ) -> None:
        # Not by Starlette, who says that all text is in UTF-8, and would count bytes that are still to come.
        self.status_code, self.body, self.background = status, b"", None
        told = {"content-type": media_type, "cache-control": "private, no-cache"}
        told.update([(name.lower(), value) for name, value in headers.items()])
        self._is_open = read is not None and "content-length" not in told
        if not self._is_open and status != 304:
            told.setdefault("content-length", "0")
        self.raw_headers = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in told.items()]
        self._left = int(told.get("content-length", "0"))
        self._read = read
        self.is_large = self._is_open or self._left > BATCHED_WRITE_BYTES_MAX
        """Whether it leaves at its reader's pace."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        begun = False
        left = self._left  # a small answer leaves as a whole

        async def begin() -> None:
            nonlocal begun
            begun = True
            await send({"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers})

        async def emit(piece: bytes | memoryview) -> None:
            nonlocal left
            if self.allow is not None:
                await self.allow()
            if not begun:
                await begin()
            left -= len(piece)
            await send({"type": "http.response.body", "body": piece, "more_body": left > 0 or self._is_open})

        try:
            if self._read is not None and scope["method"] != "HEAD":
                await self._read(emit)
        except FreecloudError as error:
            if self.failed is not None:
                self.failed(error)
            if begun:
                scope[BROKEN_OFF] = True
                return
            told = problem(error)
            refusal = document(told, told["status"])
            refusal.headers["Content-Type"] = MEDIA_TYPE
            await refusal(scope, receive, send)
            return
        if not begun or self._is_open:
            if not begun:
                await begin()
            await send({"type": "http.response.body", "body": b"", "more_body": False})


def _told(group: BaseExceptionGroup[BaseException]) -> FreecloudError:
    """The error that a producer's own nursery wrapped; a client that left comes out as that, a bug as it is."""
    rest = group
    if (gone := group.subgroup(PeerGone)) is not None:
        _, without = group.split(PeerGone)
        if without is None:
            raise PeerGone("the client disconnected") from gone
        rest = without
    return sole_error(rest)
