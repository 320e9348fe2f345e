# Generated from freecloud/_async/streams.py by `make docs`. Do not edit.
"""Streams of log lines, events and progress."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Protocol

from freecloud._cursors import LINES_MAX, EventCursor, LogCursor
from freecloud._request import Request
from freecloud._runtime import sleep
from freecloud._sync.responses import Response, Stream
from freecloud._sync.session import Session
from freecloud.documents.apps import LogLine
from freecloud.documents.system import Event
from freecloud.errors import FreecloudError

RECONNECT_DELAYS_S = (0, 0.25, 1, 2, 4, 8, 15)
STABLE_S = 10.0
"""After a connection that lasted this long, the delays start again."""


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


class _Cursor[T](Protocol):
    def rewind(self, cause: str) -> T: ...
    def take(self, item: T, /) -> list[T]: ...


class _Followed[T](Stream[T]):
    """A stream that continues at another node if it is followed. `replay` has the query for the earlier items."""

    def __init__(self, session: Session, response: Response, cursor: _Cursor[T], **replay: object) -> None:
        super().__init__(response)
        self._session, self._cursor = session, cursor
        self._replay = replace(response.request, query={**response.request.query, **replay})
        self._items: deque[T] = deque()
        self._failures, self._opened_at = 0, time.monotonic()

    def _next(self) -> T | None:
        if not self._replay.query["follow"]:
            item: T | None = self._response.line()
            return item
        while not self._items:
            try:
                if (item := self._response.line()) is None:
                    raise self._response.cut("the node closed the stream")
                self._items.extend(self._cursor.take(item))
            except FreecloudError as error:
                self._resume(error)
        return self._items.popleft()

    def _resume(self, failure: FreecloudError) -> None:
        old = self._response
        old.close()
        if time.monotonic() - self._opened_at > STABLE_S:
            self._failures = 0
        while self._replay.may_move_on(failure):
            if self._failures == len(RECONNECT_DELAYS_S):
                raise old.cut(f"no node continued it: {failure}") from failure
            sleep(RECONNECT_DELAYS_S[self._failures])
            self._failures += 1
            self._session.avoid(old.address)
            try:
                self._response = self._session.open(self._replay, opened)
            except FreecloudError as error:
                failure = error
                continue
            self._opened_at = time.monotonic()
            self._items.append(self._cursor.rewind(f"lost {old.address} and continued at {self._response.address}"))
            return
        raise failure


class Events(_Followed[Event]):
    """Followed events. One of the kind `reconnected` marks the change to another node."""

    def __init__(self, session: Session, response: Response) -> None:
        super().__init__(session, response, EventCursor())


class Logs(_Followed[LogLine]):
    """The lines of an app's log. A followed log continues at another node, and says so in a `freecloud` line."""

    def __init__(self, session: Session, response: Response, tail: int) -> None:
        super().__init__(session, response, LogCursor(tail), lines=LINES_MAX)
