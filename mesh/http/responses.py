"""Serialises HTTP messages with unambiguous framing.

`ResponseWriter` chooses the body's framing and enforces it. Only the engine writes hop-by-hop headers. Headers that
contain CR, LF or NUL are rejected, which prevents response splitting.

Source: RFC 9112 §6, RFC 9110 §7.6.1.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from functools import lru_cache
from http import HTTPStatus

from mesh.errors import FailedError
from mesh.http.head import CACHED_BYTES_MAX, field_name
from mesh.http.messages import Framing, Headers, HttpRefused, RequestHead, ResponseFields, ResponseHeaders, tokens_of

HOP_BY_HOP = frozenset(
    (b"connection", b"keep-alive", b"proxy-connection", b"te", b"trailer", b"transfer-encoding", b"upgrade")
)
"""Headers that apply to a single connection (RFC 9110 7.6.1). They are never copied from an application or a peer."""

_STATUS_LINES = {status.value: f"HTTP/1.1 {status.value} {status.phrase}\r\n".encode() for status in HTTPStatus}


class BadResponse(FailedError):
    """The application produced a response that is not valid HTTP."""


class ResponseWriter:
    """Serialises one response. Call `head`, `data` any number of times, and `end`; then check `keep_alive`.

    Args:
        request: The request being answered, or None if it could not be parsed.
        keep_alive: Whether the connection may be reused, provided that the response allows it.
    """

    __slots__ = ("_framing", "_http_1_0", "_left", "_method", "keep_alive", "started")

    def __init__(self, request: RequestHead | None, *, keep_alive: bool) -> None:
        self._method = request.method if request is not None else "GET"
        self._http_1_0 = request.http_1_0 if request is not None else False
        self.keep_alive = keep_alive
        self.started = False
        self._framing = Framing.NONE
        self._left = 0

    def encode(self, status: int, headers: ResponseHeaders, body: bytes, *, date: bytes) -> bytes:
        """Serialise a complete response. Equivalent to `head`, `data` and `end`, including their errors, but faster."""
        fields = headers if isinstance(headers, ResponseFields) else fields_of(headers)
        plain = self._method == "GET" and status >= 200 and status not in (204, 304)
        if plain and self.keep_alive and not fields.close and fields.length in (None, len(body)):
            self.started = True
            return encode_response(status, fields, date, body)
        return self.head(status, fields, date=date, body_bytes=len(body)) + self.data(body) + self.end()

    def head(self, status: int, headers: ResponseHeaders, *, date: bytes, body_bytes: int | None) -> bytes:
        """Serialise the status line and headers, and choose the body's framing.

        Args:
            date: The value of the Date header.
            body_bytes: The body's size if the whole body is available, otherwise None.

        Raises:
            BadResponse: A header is invalid.
        """
        assert not self.started, "a request gets only one response"
        fields = headers if isinstance(headers, ResponseFields) else fields_of(headers)
        lines, length = fields.lines, fields.length
        if fields.close:
            self.keep_alive = False
        if status < 200 or status in (204, 304) or self._method == "HEAD":
            self._framing = Framing.NONE
            if status == 204:
                length = None
        elif length is not None or body_bytes is not None:
            length = body_bytes if length is None else length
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

    def data(self, data: bytes) -> bytes:
        """Frame part of the body. Return b"" if the response has no body (HEAD, 204, 304).

        Raises:
            BadResponse: The body exceeds its Content-Length.
        """
        match self._framing:
            case Framing.NONE:
                return b""
            case Framing.LENGTH:
                if len(data) > self._left:
                    raise BadResponse("the response is longer than its Content-Length")
                self._left -= len(data)
                return data
            case Framing.CHUNKED:
                return b"%x\r\n%b\r\n" % (len(data), data) if data else b""
            case Framing.UNTIL_CLOSE:
                return data

    def end(self) -> bytes:
        """Return the bytes that terminate the body, if its framing needs any.

        Raises:
            BadResponse: The body is shorter than its Content-Length. Close the connection so that the client notices.
        """
        if self._framing is Framing.CHUNKED:
            return b"0\r\n\r\n"
        if self._left:
            raise BadResponse("the response is shorter than its Content-Length")
        return b""


def encode_response(status: int, fields: ResponseFields, date: bytes, body: bytes) -> bytes:
    """Serialise a complete keep-alive response that has a body, giving the same bytes as `ResponseWriter`."""
    line = _STATUS_LINES.get(status) or f"HTTP/1.1 {status:03d} \r\n".encode()
    dated = b"" if fields.dated else b"date: %b\r\n" % date
    return b"%b%bcontent-length: %d\r\n%b\r\n%b" % (line, fields.lines, len(body), dated, body)


def fields_of(headers: Iterable[tuple[bytes, bytes]]) -> ResponseFields:
    """Encode an application's response headers, dropping hop-by-hop ones. Recent results are cached.

    Raises:
        BadResponse: A header is invalid.
    """
    pairs, size = [], 0
    for name, value in headers:  # ASGI allows lists as pairs, and lists cannot be cache keys
        pairs.append((name, value))
        size += len(value)
    read = _read_fields if size <= CACHED_BYTES_MAX else _read_fields.__wrapped__
    return read(tuple(pairs))


@lru_cache(maxsize=256)
def _read_fields(headers: tuple[tuple[bytes, bytes], ...]) -> ResponseFields:
    fields: list[tuple[bytes, bytes]] = []
    length: int | None = None
    close = False
    for raw_name, value in headers:
        try:
            name = field_name(raw_name)
        except HttpRefused as error:
            raise BadResponse("the response has a malformed header name") from error
        if name == b"content-length":
            if not value.isdigit() or length not in (None, int(value)):
                raise BadResponse("the response's Content-Length is not a single number")
            length = int(value)
        elif name not in HOP_BY_HOP:
            fields.append((name, value))
        elif name == b"connection":
            close = close or b"close" in tokens_of([(name, value)], name)
    return ResponseFields(encode_lines(fields), length, close, any(name == b"date" for name, _ in fields))


def encode_lines(fields: Headers) -> bytes:
    """Encode headers as CRLF-terminated lines.

    Raises:
        BadResponse: A value contains CR, LF or NUL, which would allow response splitting.
    """
    lines = b"".join([b"%b: %b\r\n" % field for field in fields])
    if lines.count(b"\n") != len(fields) or lines.count(b"\r") != len(fields) or b"\0" in lines:
        raise BadResponse("a response header contains a line break or NUL character")
    return lines


def encode_fields(fields: Headers) -> bytes:
    """Encode headers and the empty line that ends them. Raises as `encode_lines`."""
    return encode_lines(fields) + b"\r\n"


def problem(status: int, title: str, *, code: str, detail: str = "", hint: str = "") -> tuple[Headers, bytes]:
    """Return the headers and body of an RFC 9457 problem response, for errors of the engine or the ingress."""
    document = {"type": "about:blank", "title": title, "status": status, "code": code}
    if detail:
        document["detail"] = detail
    if hint:
        document["hint"] = hint
    headers = [(b"content-type", b"application/problem+json"), (b"x-content-type-options", b"nosniff")]
    return headers, json.dumps(document).encode()


def refusal(error: HttpRefused) -> tuple[int, Headers, bytes]:
    """Return the status, headers and body of the error response to a rejected request."""
    headers, body = problem(error.status, error.what, code=error.stable_code, detail=error.why, hint=error.hint)
    return error.status, headers, body


def encode_request(method: str, target: bytes, host: bytes, headers: Headers, framing: Framing, length: int) -> bytes:
    """Serialise a request head for an upstream. Framing headers are always generated here, never copied.

    Args:
        headers: Must not contain Host, hop-by-hop or framing headers.
    """
    fields: list[tuple[bytes, bytes]] = [(b"host", host)] if host else []
    fields += headers
    if framing is Framing.CHUNKED:
        fields.append((b"transfer-encoding", b"chunked"))
    elif framing is Framing.LENGTH or method in ("POST", "PUT", "PATCH"):
        fields.append((b"content-length", b"%d" % length))
    return b"%b %b HTTP/1.1\r\n" % (method.encode(), target) + encode_fields(fields)
