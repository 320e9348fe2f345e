# Generated from freecloud/_async/streams.py by `make docs`. Do not edit.
"""Streams of log lines, events and progress."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from freecloud._log_cursor import LINES_MAX, LogCursor
from freecloud._request import Request
from freecloud._sync.responses import Response, Stream
from freecloud._sync.session import Session
from freecloud.documents.apps import LogLine
from freecloud.documents.system import Event
from freecloud.errors import FreecloudError, StreamCutError

RESUMES_MAX = 5
"""The most breaks in a row, each within `STABLE_S` of the last."""

STABLE_S = 30.0


def opened(response: Response) -> Response:
    return response


def run_operation(
    session: Session, request: Request, on_line: Callable[[Any], object] | None, is_last: Callable[[Any], object]
) -> Any:
    """Send a request whose response streams its progress, and return the last line."""
    with session.open(request, _first_line) as response:
        last = None
        while (line := response.line()) is not None:
            last = line
            if on_line is not None:
                on_line(line)
        if last is None or not is_last(last):
            raise response.cut("the node did not report the outcome")
        return last


def _first_line(response: Response) -> Response:
    response.peek()  # it may be a refusal, after which another node can be tried
    return response


class Events(Stream[Event]):
    """The events of one node. Each node numbers its own, so the stream cannot continue at another."""

    def _next(self) -> Event:
        event: Event | None = self._response.line()
        if event is None or event["kind"] == "lagged":
            raise self._response.cut(event["text"] if event else "the node closed the stream")
        return event


class Logs(Stream[LogLine]):
    """The lines of an app's log. A followed log continues at another node, and says so in a `freecloud` line."""

    def __init__(self, session: Session, response: Response) -> None:
        super().__init__(response)
        self._session = session
        self._cursor = LogCursor()
        self._lines: deque[LogLine] = deque()
        self._breaks: deque[float] = deque(maxlen=RESUMES_MAX)

    def _next(self) -> LogLine | None:
        if not self._response.request.query["follow"]:
            line: LogLine | None = self._response.line()
            return line
        while not self._lines:
            try:
                if (line := self._response.line()) is None:
                    raise self._response.cut("the node closed the stream")
                self._lines.extend(self._cursor.take(line))
            except StreamCutError as cut:
                self._resume(cut)
        return self._lines.popleft()

    def _resume(self, cut: StreamCutError) -> None:
        old, now = self._response, time.monotonic()
        if self._breaks and now - self._breaks[-1] > STABLE_S:
            self._breaks.clear()
        if len(self._breaks) == RESUMES_MAX:
            raise cut
        self._breaks.append(now)
        self._session.avoid(old.address)
        request = replace(old.request, query={**old.request.query, "lines": LINES_MAX})
        try:
            self._response = self._session.open(request, opened)
        except FreecloudError as error:
            raise old.cut(f"{cut.cause}; {error}") from error
        self._cursor.rewind()
        at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        text = f"lost {old.address} and continued at {self._response.address}; nodes that are down send no lines"
        self._lines.append({"at": at, "node": "", "replica": None, "stream": "freecloud", "text": text})
