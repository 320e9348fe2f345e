# Generated from freecloud/_async/responses.py by `make docs`. Do not edit.
"""Reads responses in bounded memory, and never takes a part of one for the whole."""

from __future__ import annotations

import json
from abc import ABC, abstractmethod
from collections import deque
from typing import Any, Self

import httpx

from freecloud._addresses import Address
from freecloud._request import Request, reason
from freecloud._shared.client import ANSWER_BYTES_MAX, LINE_BYTES_MAX, UNPERFORMED
from freecloud.errors import (
    FreecloudError,
    LimitError,
    OutcomeUnknownError,
    ProtocolError,
    StreamCutError,
    UnreachableError,
    UsageError,
    WriteCutError,
    from_problem,
)

PROBLEM_BYTES_MAX = 1024 * 1024
LINES = "application/x-ndjson"


class Response:
    """An open response. It closes itself at its end, and when the connection fails."""

    def __init__(self, request: Request, address: Address, raw: httpx.Response) -> None:
        self.request, self.address, self.raw = request, address, raw
        self.received_bytes, self._has_progressed = 0, False
        self.is_lines = raw.headers.get("Content-Type", "").startswith(LINES)
        self._chunks = raw.iter_raw()
        self._lines: deque[bytes] = deque()
        self._rest = bytearray()
        self._peeked: Any = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *details: object) -> None:
        self.close()

    def close(self) -> None:
        self.raw.close()

    def cut(self, why: str) -> StreamCutError:
        what = f"the response of {self.address} to {self.request} ended early"
        if self.request.is_read:
            return StreamCutError(what, why=why)
        return WriteCutError(what, why=why, hint="it may have taken effect; check before you repeat it")

    def chunk(self) -> bytes:
        """Return the next bytes, or none at the end."""
        try:
            chunk = next(self._chunks, b"")
        except httpx.TransportError as error:
            self.close()
            raise self.cut(reason(error)) from error
        self.received_bytes += len(chunk)
        return chunk

    def check_size(self, bytes_max: int = ANSWER_BYTES_MAX) -> None:
        if self.received_bytes > bytes_max:
            hint = "stream it instead" + ("" if self.request.is_read else "; the request may have taken effect")
            what = f"the response to {self.request} is larger than {bytes_max} bytes"
            raise LimitError(what, hint=hint, code="limit.response")

    def read(self, bytes_max: int = ANSWER_BYTES_MAX) -> bytes:
        chunks = []
        while chunk := self.chunk():
            self.check_size(bytes_max)
            chunks.append(chunk)
        return b"".join(chunks)

    def document(self, bytes_max: int = ANSWER_BYTES_MAX) -> Any:
        return self._parse(self.read(bytes_max))

    def whole(self) -> Any:
        """Return a JSON response as a dict, a stream as a list of them, and anything else as bytes."""
        if not self.is_lines:
            content = self.read()
            return self._parse(content) if content and "json" in self.raw.headers.get("Content-Type", "") else content
        lines = []
        while (line := self.line()) is not None:
            self.check_size()
            lines.append(line)
        return lines

    def peek(self) -> Any:
        """Wait for the next document of a stream, and leave it for `line`."""
        self._peeked = self.line()
        return self._peeked

    def line(self) -> Any:
        """Return the next document of a stream, or None at its end. Raises the error with which the node ended it."""
        if self._peeked is not None:
            document, self._peeked = self._peeked, None
            return document
        while not self._lines:
            if not (chunk := self.chunk()):
                if self._rest:
                    raise self.cut("its last line is incomplete")
                return None
            self._rest += chunk
            if b"\n" in chunk:
                *lines, rest = bytes(self._rest).split(b"\n")
                self._lines, self._rest = deque(lines), bytearray(rest)
            if len(self._rest) > LINE_BYTES_MAX:
                raise ProtocolError(f"a line of the response to {self.request} exceeds {LINE_BYTES_MAX} bytes")
        document = self._parse(self._lines.popleft())
        if "problem" in document:
            error = from_problem(document["problem"])
            if self._has_progressed and not self.request.is_read and error.code in UNPERFORMED:
                hint = "its earlier steps may have taken effect; check before you repeat it"
                raise OutcomeUnknownError(f"{self.request} was interrupted", why=str(error), hint=hint) from error
            raise error
        self._has_progressed = True
        return document

    def error(self) -> FreecloudError:
        """Read the error of a response whose status is not a success."""
        try:
            problem = self.document(PROBLEM_BYTES_MAX)
        except ProtocolError, LimitError:
            problem = {}
        if str(problem.get("code")).startswith("ingress."):
            return UnreachableError(f"cannot reach {self.address}", why="this address serves apps, not the API")
        if "code" in problem:
            return from_problem(problem)
        why = f"HTTP {self.raw.status_code}"
        is_gateway = self.raw.status_code in (502, 503, 504)  # a proxy may have passed the request on
        error = self.cut(why) if is_gateway else ProtocolError(f"{self.request} failed at {self.address}", why=why)
        error.status = self.raw.status_code
        return error

    def _parse(self, content: bytes) -> dict[str, Any]:
        try:
            document = json.loads(content)
        except (ValueError, RecursionError) as error:
            raise ProtocolError(f"the response of {self.address} is not valid JSON", why=str(error)) from error
        if not isinstance(document, dict):
            raise ProtocolError(f"the response of {self.address} is not a JSON object")
        return document


class Stream[T](ABC):
    """An iterator over an open response. Use it as a context manager if you may stop before its end."""

    def __init__(self, response: Response) -> None:
        self._response = response
        self._has_ended = False
        self._failure: FreecloudError | None = None

    @abstractmethod
    def _next(self) -> T | None:
        """Return the next item, or None at the end."""

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        if self._has_ended:
            raise StopIteration
        if self._failure is not None:  # a second loop must not see an ordinary end
            raise self._failure
        try:
            item = self._next()
        except BaseException as error:
            self._failure = error if isinstance(error, FreecloudError) else self._response.cut("it was interrupted")
            self._response.close()
            raise
        if item is None:
            self._has_ended = True
            self._response.close()
            raise StopIteration
        return item

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *details: object) -> None:
        self.close()

    def close(self) -> None:
        self._failure = self._failure or UsageError("the stream is closed")
        self._response.close()
