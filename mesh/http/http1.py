"""I/O-free HTTP/1.1 pull parsers: `RequestReader` for servers and `ResponseReader` for clients.

The caller requests the next event, and on NEED_DATA feeds more bytes and tries again. Nothing is parsed before it is
requested, which bounds pipelining and preserves the first bytes of an upgraded connection. To prevent request
smuggling, errors are final: every later call raises the same error, and the connection must be closed.

Source: RFC 9112; the pull interface follows h11's `next_event`.
"""

from __future__ import annotations

from mesh.http.body import NO_BODY, Body, ChunkedBody, Inbox, LengthBody, body_of
from mesh.http.head import LENGTH_MAX, body_too_large, check_partial_head, parse_request_head, parse_response_head
from mesh.http.limits import HttpLimits
from mesh.http.messages import Framing, HttpRefused, PeerGone, RequestHead, ResponseHead, Signal


class _Reader:
    """The base of the request and response parsers: buffers input, finds the end of a head, and decodes the body."""

    def __init__(self, limits: HttpLimits) -> None:
        self._limits = limits
        self._inbox = Inbox()
        self._in_body = False
        self.complete = False
        """Whether the current message has been read to its end. A server responds before it parses the next one."""
        self.failed = False
        """Whether parsing has failed. `failure` holds the error."""
        self._body: Body = NO_BODY
        self._checked = 0
        self._skipped_empty_line = False  # whether the one empty line allowed before a head was skipped
        self.failure: HttpRefused | PeerGone | None = None

    def receive(self, data: bytes) -> None:
        """Buffer bytes from the peer; b"" means EOF."""
        self._inbox.feed(data)

    def receive_body(self, data: bytes) -> bytes:
        """Accept bytes from the peer, and skip the parser's buffer if possible to save a copy.

        If they all belong to a fixed-length body, return them as body data. Otherwise buffer them and return b"".
        """
        body, count = self._body, len(data)
        if type(body) is not LengthBody or not self._in_body or self._inbox.buffer:
            self._inbox.feed(data)
            return b""
        if not 0 < count <= body.remaining:
            self._inbox.feed(data)
            return b""
        body.remaining -= count
        if not body.remaining:
            self._in_body, self.complete = False, True
        return data

    @property
    def remaining(self) -> int | None:
        """The number of unread bytes in the current body, or None if its length is unknown."""
        return self._body.remaining

    @property
    def unread(self) -> int:
        """The number of buffered bytes that have not been consumed."""
        return len(self._inbox.buffer)

    @property
    def ended(self) -> bool:
        """Whether the peer has closed its side."""
        return self._inbox.ended

    def next_body(self) -> bytes | Signal:
        """Return the next bytes of the current body, NEED_DATA, or END after the last byte. Errors are final.

        Raises:
            HttpRefused: The framing is invalid or a limit was exceeded.
            PeerGone: The peer closed before the end.
        """
        if self.failure is not None:
            raise self.failure
        if self.complete:
            return Signal.END
        assert self._in_body, "a body follows a head"
        try:
            data = self._body.next(self._inbox)
        except (HttpRefused, PeerGone) as error:
            raise self.fail(error) from None
        if data is Signal.END or self._body.remaining == 0:
            self._in_body, self.complete = False, True
        return data

    def fail(self, error: HttpRefused | PeerGone) -> HttpRefused | PeerGone:
        """Make every later parse raise `error`, and return it. The I/O layer also uses this for timeouts."""
        self.failure = error
        self._in_body, self.complete, self.failed = False, False, True
        return error

    def take_rest(self) -> bytes:
        """Remove and return the bytes buffered after the current message: the start of an upgraded connection."""
        return self._inbox.take(len(self._inbox.buffer))

    def _cut_head(self) -> bytes | Signal:
        """Remove and return the next head from the buffer, skipping one leading empty line (RFC 9112 2.2)."""
        buffer = self._inbox.buffer
        if self._checked == 0 and not self._skipped_empty_line and buffer.startswith(b"\r\n"):
            self._skipped_empty_line = True
            del buffer[:2]
        end = buffer.find(b"\r\n\r\n", max(0, self._checked - 3))
        if end >= 0:
            self._checked = 0
            self._skipped_empty_line = False
            return self._inbox.take(end + 4)
        if buffer != b"\r":  # a lone CR may begin the empty line that is skipped
            check_partial_head(buffer, self._checked, self._limits)
            self._checked = len(buffer)
        if not self._inbox.ended:
            return Signal.NEED_DATA
        if buffer:
            raise PeerGone("the connection closed before the headers were complete")
        return Signal.CLOSED


class RequestReader(_Reader):
    """Parses the requests that a server receives on one connection."""

    def next_request(self) -> RequestHead | Signal:
        """Return the next request's head, NEED_DATA, or CLOSED if the client has closed. Errors are final.

        Raises:
            HttpRefused: The head is invalid. Respond with the error's status.
            PeerGone: The client closed in the middle of a head.
        """
        if self.failure is not None:
            raise self.failure
        assert not self._in_body, "the current request has not been read to its end"
        self.complete = False
        try:
            head = self._cut_head()
            if isinstance(head, Signal):
                return head
            request = parse_request_head(head, self._limits)
        except (HttpRefused, PeerGone) as error:
            raise self.fail(error) from None
        self._body = body_of(request.framing, request.content_length, self._limits, self._limits.body_bytes_max)
        self.complete = self._body is NO_BODY
        self._in_body = not self.complete
        return request

    def limit_body(self, bytes_max: int, hint: str) -> None:
        """Limit the size of the current request's body, before any of it is read. Errors are final.

        Raises:
            HttpRefused: Its Content-Length is larger. A chunked body is refused when it outgrows the limit.
        """
        if isinstance(self._body, ChunkedBody):
            self._body.limit(bytes_max, hint)
        elif (self._body.remaining or 0) > bytes_max:
            raise self.fail(body_too_large(bytes_max, hint))

    def read_whole(self, data: bytes) -> RequestHead | None:
        """Parse received bytes without buffering them, if they are exactly one HTTP request without a body.

        Otherwise return None, and the caller must buffer them with `receive`.
        """
        inbox = self._inbox
        if not self.complete or inbox.buffer or inbox.ended or data.find(b"\r\n\r\n") != len(data) - 4:
            return None
        try:
            request = parse_request_head(data, self._limits)
        except HttpRefused:
            return None
        return request if request.framing is Framing.NONE else None

    def peek_with_body(self, data: bytes) -> tuple[RequestHead, bytes] | None:
        """Return the head and body if received bytes are exactly one request with a Content-Length, or else None.

        The reader does not change, so the same bytes can still be passed to `receive`.
        """
        end, inbox = data.find(b"\r\n\r\n") + 4, self._inbox
        if end < 4 or not self.complete or inbox.buffer or inbox.ended:
            return None
        try:
            request = parse_request_head(data[:end], self._limits)
        except HttpRefused:
            return None
        if request.framing is not Framing.LENGTH or request.content_length != len(data) - end:
            return None
        return None if request.expects_continue else (request, data[end:])


class ResponseReader(_Reader):
    """Parses the responses that a client receives on one connection."""

    def next_response(self, method: str) -> ResponseHead | Signal:
        """Return the next response head, NEED_DATA or CLOSED. Each 1xx response takes one call. Errors are final.

        Args:
            method: The request's method.

        Raises:
            HttpRefused: The server's response is invalid.
            PeerGone: The server closed in the middle of a head.
        """
        if self.failure is not None:
            raise self.failure
        assert not self._in_body, "the current response has not been read to its end"
        self.complete = False
        try:
            head = self._cut_head()
            if isinstance(head, Signal):
                return head
            response = parse_response_head(head, method, self._limits)
        except (HttpRefused, PeerGone) as error:
            raise self.fail(error) from None
        self._body = body_of(response.framing, response.content_length, self._limits, LENGTH_MAX)
        self.complete = self._body is NO_BODY
        self._in_body = not self.complete
        return response

    def read_whole(self, data: bytes) -> tuple[ResponseHead, bytes] | None:
        """Parse received bytes without buffering them, if they are exactly one response. Return its head and body.

        This handles only a final response that has a Content-Length or no body, and not one to HEAD. For anything
        else return None, and the caller must buffer the bytes with `receive`.
        """
        end, inbox = data.find(b"\r\n\r\n") + 4, self._inbox
        if end < 4 or self._in_body or self.failed or inbox.buffer or inbox.ended:
            return None
        try:
            head = parse_response_head(data[:end], "GET", self._limits)
        except HttpRefused:
            return None
        if head.framing is Framing.LENGTH:
            return (head, data[end:]) if head.content_length == len(data) - end else None
        return (head, b"") if head.framing is Framing.NONE and head.status >= 200 and end == len(data) else None
