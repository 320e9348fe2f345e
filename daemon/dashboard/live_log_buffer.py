"""Buffers app log lines until they can be sent to the dashboard that subscribed to them."""

from __future__ import annotations

import heapq
from collections import deque

from mesh.dataclass import dataclass

LINES_MAX = 12_000
BYTES_MAX = 5 * 1024 * 1024
BATCH_BYTES = 96 * 1024
LINE_OVERHEAD_BYTES = 100


@dataclass(frozen=True, slots=True)
class Line:
    """One log line and its source."""

    at_ms: int
    node: str
    replica: str | None
    stream: str
    text: str

    @property
    def size_bytes(self) -> int:
        return LINE_OVERHEAD_BYTES + (len(self.text) if self.text.isascii() else 4 * len(self.text))


class LogBuffer:
    """A bounded buffer of app log lines for a dashboard.

    While past lines load, it keeps the newest `tail_lines` by timestamp. After `end_tail` is called, it is a queue that
    drops its oldest lines when full.
    """

    def __init__(self, tail_lines: int) -> None:
        self._tail_lines = tail_lines
        self._tail: list[tuple[int, int, Line]] | None = []
        self._added = 0
        self._queue: deque[Line] = deque()
        self._size_bytes = 0
        self._dropped = 0
        self.tail_start_ms = 0
        """The time of the tail's first line if older lines were left out, otherwise 0."""

    def __len__(self) -> int:
        return len(self._queue)

    def add(self, line: Line) -> None:
        self._added += 1
        self._size_bytes += line.size_bytes
        if self._tail is not None:
            heapq.heappush(self._tail, (line.at_ms, self._added, line))
            while len(self._tail) > self._tail_lines or self._size_bytes > BYTES_MAX:
                self._size_bytes -= heapq.heappop(self._tail)[2].size_bytes
            return
        self._queue.append(line)
        while len(self._queue) > LINES_MAX or self._size_bytes > BYTES_MAX:
            self._size_bytes -= self._queue.popleft().size_bytes
            self._dropped += 1

    def end_tail(self) -> None:
        """Queue the lines so far in the order of their times."""
        self._queue.extend(line for _, _, line in sorted(self._tail or ()))
        self._tail = None
        if self._queue and (self._added > len(self._queue) or len(self._queue) == self._tail_lines):
            self.tail_start_ms = self._queue[0].at_ms

    def take(self) -> tuple[list[Line], int]:
        """Remove one batch, and return it with the number of lines that were dropped just before it."""
        lines: list[Line] = []
        until_bytes = self._size_bytes - BATCH_BYTES
        while self._queue and self._size_bytes > until_bytes:
            lines.append(self._queue.popleft())
            self._size_bytes -= lines[-1].size_bytes
        dropped, self._dropped = self._dropped, 0
        return lines, dropped
