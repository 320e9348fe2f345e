"""Writing messages: what an application or an upstream says becomes bytes that mean one thing only.

`ResponseWriter` chooses how the body's end is told and holds the application to it; hop-by-hop fields are the
engine's alone. Nothing that comes out can hold a line that nobody meant (no CR, LF or NUL survives a header).

Source: RFC 9112 §6, RFC 9110 §7.6.1.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from functools import lru_cache
from http import HTTPStatus

from mesh.errors import FailedError
from mesh.http.head import REMEMBERED_BYTES_MAX, field_name
from mesh.http.messages import AnswerFields, AnswerHeaders, Framing, Headers, HttpRefused, RequestHead, tokens_of

HOP_BY_HOP = frozenset(
    (b"connection", b"keep-alive", b"proxy-connection", b"te", b"trailer", b"transfer-encoding", b"upgrade")
)
"""Fields that speak of one connection (RFC 9110 7.6.1); they are never taken over from an application or a peer."""

_STATUS_LINES = {status.value: f"HTTP/1.1 {status.value} {status.phrase}\r\n".encode() for status in HTTPStatus}


class BadAnswer(FailedError):
    """The application's answer can't be put into HTTP: its fault, not the client's."""


class ResponseWriter:
    """The answer to one request: `head`, then `data` as often as need be, then `end`; `keep_alive` when all is said.

    Args:
        request: What is answered; None for a request that couldn't be read.
        keep_alive: Whether the connection may go on afterwards, if the answer allows it.
    """

    __slots__ = ("_framing", "_http_1_0", "_left", "_method", "keep_alive", "started")

    def __init__(self, request: RequestHead | None, *, keep_alive: bool) -> None:
        self._method = request.method if request is not None else "GET"
        self._http_1_0 = request.http_1_0 if request is not None else False
        self.keep_alive = keep_alive
        self.started = False
        self._framing = Framing.NONE
        self._left = 0

    def whole(self, status: int, headers: AnswerHeaders, body: bytes, *, date: bytes) -> bytes:
        """All of an answer; raises as `head`, `data` and `end` do, which are the long way to the same bytes."""
        fields = headers if isinstance(headers, AnswerFields) else fields_of(headers)
        plain = self._method == "GET" and status >= 200 and status not in (204, 304)
        if plain and self.keep_alive and not fields.close and fields.length in (None, len(body)):
            self.started = True
            return whole_answer(status, fields, date, body)
        return self.head(status, fields, date=date, whole=len(body)) + self.data(body) + self.end()

    def head(self, status: int, headers: AnswerHeaders, *, date: bytes, whole: int | None) -> bytes:
        """The status line and the fields.

        Args:
            date: The value of the Date field.
            whole: The body's size, when it is known to be all there; else None.

        Raises:
            BadAnswer: Fields that no response can have.
        """
        assert not self.started, "one response a request"
        fields = headers if isinstance(headers, AnswerFields) else fields_of(headers)
        lines, length = fields.lines, fields.length
        if fields.close:
            self.keep_alive = False
        if status < 200 or status in (204, 304) or self._method == "HEAD":
            self._framing = Framing.NONE
            if status == 204:
                length = None
        elif length is not None or whole is not None:
            length = whole if length is None else length
            self._framing, self._left = Framing.LENGTH, length or 0
        elif self._http_1_0:
            self._framing, self.keep_alive = Framing.UNTIL_CLOSE, False
        else:
            self._framing = Framing.CHUNKED
            lines += b"transfer-encoding: chunked\r\n"
        if length is not None:
            lines += b"content-length: %d\r\n" % length
        if not fields.dated:
            lines += b"date: %b\r\n" % date
        if not self.keep_alive:
            lines += b"connection: close\r\n"
        self.started = True
        return (_STATUS_LINES.get(status) or f"HTTP/1.1 {status:03d} \r\n".encode()) + lines + b"\r\n"

    def data(self, piece: bytes) -> bytes:
        """A piece of the body, framed; b"" when this response has none (HEAD, 204, 304).

        Raises:
            BadAnswer: More than the Content-Length says.
        """
        match self._framing:
            case Framing.NONE:
                return b""
            case Framing.LENGTH:
                if len(piece) > self._left:
                    raise BadAnswer("the response is longer than its Content-Length")
                self._left -= len(piece)
                return piece
            case Framing.CHUNKED:
                return b"%x\r\n%b\r\n" % (len(piece), piece) if piece else b""
            case Framing.UNTIL_CLOSE:
                return piece

    def end(self) -> bytes:
        """What tells the body's end.

        Raises:
            BadAnswer: Less than the Content-Length says: the connection must be closed, so that the client notices.
        """
        if self._framing is Framing.CHUNKED:
            return b"0\r\n\r\n"
        if self._left:
            raise BadAnswer("the response is shorter than its Content-Length")
        return b""


def whole_answer(status: int, fields: AnswerFields, date: bytes, body: bytes) -> bytes:
    """An answer to GET with a body, on a connection that goes on: what a `ResponseWriter` comes to."""
    line = _STATUS_LINES.get(status) or f"HTTP/1.1 {status:03d} \r\n".encode()
    dated = b"" if fields.dated else b"date: %b\r\n" % date
    return b"%b%bcontent-length: %d\r\n%b\r\n%b" % (line, fields.lines, len(body), dated, body)


def fields_of(headers: Iterable[tuple[bytes, bytes]]) -> AnswerFields:
    """An application's headers, without hop-by-hop ones. It says the same again and again: the last ones are kept.

    Raises:
        BadAnswer: Fields that no response can have.
    """
    pairs, size = [], 0
    for name, value in headers:  # ASGI allows lists for pairs, and those are no keys
        pairs.append((name, value))
        size += len(value)
    read = _read_fields if size <= REMEMBERED_BYTES_MAX else _read_fields.__wrapped__
    return read(tuple(pairs))


@lru_cache(maxsize=256)
def _read_fields(headers: tuple[tuple[bytes, bytes], ...]) -> AnswerFields:
    fields: list[tuple[bytes, bytes]] = []
    length: int | None = None
    close = False
    for raw_name, value in headers:
        try:
            name = field_name(raw_name)
        except HttpRefused as error:
            raise BadAnswer("the response has a malformed header name") from error
        if name == b"content-length":
            if not value.isdigit() or length not in (None, int(value)):
                raise BadAnswer("the response's Content-Length is not a single number")
            length = int(value)
        elif name not in HOP_BY_HOP:
            fields.append((name, value))
        elif name == b"connection":
            close = close or b"close" in tokens_of([(name, value)], name)
    return AnswerFields(encode_lines(fields), length, close, any(name == b"date" for name, _ in fields))


def encode_lines(fields: Headers) -> bytes:
    """Field lines.

    Raises:
        BadAnswer: A value holds CR, LF or NUL: it would end its line and begin another (response splitting).
    """
    lines = b"".join([b"%b: %b\r\n" % field for field in fields])
    if lines.count(b"\n") != len(fields) or lines.count(b"\r") != len(fields) or b"\0" in lines:
        raise BadAnswer("a response header contains a line break or NUL character")
    return lines


def encode_fields(fields: Headers) -> bytes:
    """Field lines and the empty line; raises as `encode_lines`."""
    return encode_lines(fields) + b"\r\n"


def problem(status: int, title: str, *, code: str, detail: str = "", hint: str = "") -> tuple[Headers, bytes]:
    """An RFC 9457 document for errors that the engine and the ingress tell themselves: its headers and its body."""
    document = {"type": "about:blank", "title": title, "status": status, "code": code}
    if detail:
        document["detail"] = detail
    if hint:
        document["hint"] = hint
    headers = [(b"content-type", b"application/problem+json"), (b"x-content-type-options", b"nosniff")]
    return headers, json.dumps(document).encode()


def refusal(error: HttpRefused) -> tuple[int, Headers, bytes]:
    """How a refused request is answered: status, headers, body."""
    headers, body = problem(error.status, error.what, code=error.stable_code, detail=error.why)
    return error.status, headers, body


def encode_request(method: str, target: bytes, host: bytes, headers: Headers, framing: Framing, length: int) -> bytes:
    """A request's head for an upstream; framing fields are written here and taken over from nowhere.

    Args:
        headers: Without Host, hop-by-hop and framing fields.
    """
    fields: list[tuple[bytes, bytes]] = [(b"host", host)] if host else []
    fields += headers
    if framing is Framing.CHUNKED:
        fields.append((b"transfer-encoding", b"chunked"))
    elif framing is Framing.LENGTH or method in ("POST", "PUT", "PATCH"):
        fields.append((b"content-length", b"%d" % length))
    return b"%b %b HTTP/1.1\r\n" % (method.encode(), target) + encode_fields(fields)
