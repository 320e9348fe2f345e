"""The responses of the S3 API: empty, an XML document, an object's bytes, or XML that follows slow work."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

import trio

from mesh.errors import FreecloudError
from mesh.http.asgi import Send
from mesh.rpc.failures import leaves_of
from storage.objects.objects import Emit
from storage.s3.errors import S3Error, s3_error
from storage.s3.xml_text import DECLARATION, Children, write_xml

XML = "application/xml"

BLANK_EVERY_S = 10.0
"""Well below the 60 s for which clients and proxies wait for a byte."""


class Response:
    """A response that is complete in memory. `headers` has lower-case names and may be changed until it is sent."""

    def __init__(self, status: int = 200, headers: Mapping[str, str] | None = None, body: bytes = b"") -> None:
        self.status = status
        self.headers = {name.lower(): value for name, value in headers.items()} if headers else {}
        self.body = body
        self.started = False
        """Whether the status has been sent, so that an error can only close the connection."""

    async def send(self, send: Send, *, head_only: bool) -> None:
        """Send the response. The HTTP server drops the body of a response to HEAD."""
        await self._start(send)
        await send({"type": "http.response.body", "body": self.body})

    async def _start(self, send: Send) -> None:
        self.started = True
        headers = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in self.headers.items()]
        await send({"type": "http.response.start", "status": self.status, "headers": headers})


class XmlResponse(Response):
    def __init__(self, root: str, children: Children | str, headers: Mapping[str, str] | None = None) -> None:
        super().__init__(200, headers, DECLARATION + write_xml(root, children))
        self.headers["content-type"] = XML


class ErrorResponse(Response):
    def __init__(self, error: S3Error) -> None:
        super().__init__(error.status, error.headers, DECLARATION + _error_xml(error))
        self.headers["content-type"] = XML
        self.headers.setdefault("cache-control", "no-store")


def _error_xml(error: S3Error) -> bytes:
    children = [("Code", error.code), ("Message", error.message), *error.details.items()]
    return write_xml("Error", children, namespace=False)


class ContentResponse(Response):
    """An S3 response that streams an object's bytes from the `read` callback. `headers` must have Content-Length.

    The status is sent with the first bytes, so an object that cannot be read at all gets an ordinary error response.
    """

    def __init__(self, status: int, headers: Mapping[str, str], read: Callable[[Emit], Awaitable[None]]) -> None:
        super().__init__(status, headers)
        self.read = read

    async def send(self, send: Send, *, head_only: bool) -> None:
        left = int(self.headers["content-length"])
        if head_only or not left:
            await super().send(send, head_only=head_only)
            return

        async def emit(data: bytes | memoryview) -> None:
            nonlocal left
            if not self.started:
                await self._start(send)
            left -= len(data)
            await send({"type": "http.response.body", "body": data, "more_body": left > 0})

        await self.read(emit)


class SlowXmlResponse(Response):
    """The XML response to a slow S3 operation (`work`). It sends whitespace meanwhile, to keep the client waiting.

    Work that ends within `BLANK_EVERY_S` gets an ordinary response, with the right status and with the headers that
    it added to `self.headers`. After that the status is 200, and a failure is an `<Error>` body, as in S3.
    """

    def __init__(
        self, root: str, work: Callable[[], Awaitable[Children]], headers: Mapping[str, str] | None = None
    ) -> None:
        super().__init__(200, headers)
        self.headers["content-type"] = XML
        self._root = root
        self._work = work

    async def send(self, send: Send, *, head_only: bool) -> None:
        done = trio.Event()
        failure: S3Error | FreecloudError | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send_blanks, send, done)
            try:
                document = write_xml(self._root, await self._work())
            except (S3Error, FreecloudError, ExceptionGroup) as error:
                failure = expected_error(error)
                document = _error_xml(s3_error(failure))
            done.set()
        if self.started:
            await send({"type": "http.response.body", "body": document})
        elif failure is None:
            self.body = DECLARATION + document
            await super().send(send, head_only=head_only)
        if failure is not None:
            raise failure

    async def _send_blanks(self, send: Send, done: trio.Event) -> None:
        while True:
            with trio.move_on_after(BLANK_EVERY_S):
                await done.wait()
                return
            blank = b" " if self.started else DECLARATION  # nothing may precede the declaration
            if not self.started:
                await self._start(send)
            await send({"type": "http.response.body", "body": blank, "more_body": True})


def expected_error(error: Exception) -> S3Error | FreecloudError:
    """Unwrap an error from the nurseries that it passed through. Anything unexpected is raised again."""
    leaves = leaves_of(error)
    expected = [leaf for leaf in leaves if isinstance(leaf, S3Error | FreecloudError)]
    if len(expected) < len(leaves):
        raise error
    return expected[0]
