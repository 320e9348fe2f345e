"""HTTP/1.1 for the static file server: request heads, Accept-Encoding, validators and ranges. No I/O.

Source: RFC 9110 (sections 12.5.3, 13 and 14) and RFC 9112.
"""

from __future__ import annotations

import re
from typing import NamedTuple
from urllib.parse import unquote

_REQUEST_LINE = re.compile(r"([!#-'*+.0-9A-Z^-z|~-]+) (?:https?://[^/ ]+)?(/[!-~\x80-\xff]*) HTTP/1\.([01])")
_HEADER_LINE = re.compile(r"([!#-'*+.0-9A-Z^-z|~-]+):([^\r\n\0]*)")
_RANGE = re.compile(r"bytes=([0-9]{0,18})-([0-9]{0,18})", re.IGNORECASE)
_ZERO_QUALITY = re.compile(r"q=0(\.0*)?")


class RequestError(Exception):
    """A request that is answered with an error status, after which the connection is closed."""

    def __init__(self, status: int) -> None:
        super().__init__(status)
        self.status = status


class Request(NamedTuple):
    method: str
    target: str  # as sent, decoded as Latin-1
    path: str  # percent-decoded, without the query
    headers: dict[str, str]  # names in lower case; repeated fields are joined by commas
    keep_alive: bool


def parse_request(head: bytes) -> Request:
    """Parse a request head without its final empty line.

    Raises:
        RequestError: The head is malformed.
    """
    first, *lines = head.decode("latin-1").lstrip("\r\n").split("\r\n")
    request_line = _REQUEST_LINE.fullmatch(first)
    if request_line is None:
        raise RequestError(400)
    headers: dict[str, str] = {}
    for line in lines:
        header = _HEADER_LINE.fullmatch(line)
        if header is None:
            raise RequestError(400)
        name, value = header[1].lower(), header[2].strip(" \t")
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    method, target, minor_version = request_line.groups()
    sent_path = target.partition("?")[0].encode("latin-1").decode(errors="surrogateescape")
    path = unquote(sent_path, errors="surrogateescape")
    if "\0" in path:
        raise RequestError(400)
    # The server reads no bodies, so it cannot find the request that follows one.
    has_body = "transfer-encoding" in headers or headers.get("content-length", "0") != "0"
    keep_alive = minor_version == "1" and not has_body and "close" not in headers.get("connection", "").lower()
    return Request(method, target, path, headers, keep_alive)


def accepts_encoding(request: Request, coding: str) -> bool:
    accepted = {}
    for item in request.headers.get("accept-encoding", "").lower().replace(" ", "").split(","):
        name, _, parameter = item.partition(";")
        accepted[name] = not _ZERO_QUALITY.fullmatch(parameter)
    return accepted.get(coding, accepted.get("*", False))


def failed_precondition(request: Request, etag: str) -> int | None:
    """Return 412 or 304 if a condition of the request calls for it."""
    if "if-match" in request.headers:
        tags = _tags(request.headers["if-match"])
        if "*" not in tags and (etag not in tags or etag.startswith("W/")):
            return 412
    opaque = etag[etag.index('"') :]
    return 304 if _tags(request.headers.get("if-none-match", "")) & {"*", opaque, f"W/{opaque}"} else None


def requested_range(request: Request, etag: str, size: int) -> range | None:
    """Return the bytes to send: None for the whole file, an empty range if the request cannot be satisfied.

    A request for several ranges gets the whole file, which the RFC allows.
    """
    found = _RANGE.fullmatch(request.headers.get("range", ""))
    if found is None or request.method != "GET" or request.headers.get("if-range", etag) != etag:
        return None
    first, last = found.groups()
    if not first:
        return range(max(0, size - int(last)), size) if last else None
    if last and int(last) < int(first):
        return None
    return range(int(first), min(int(last) + 1, size) if last else size)


def _tags(field: str) -> set[str]:
    return {tag.strip() for tag in field.split(",")}
