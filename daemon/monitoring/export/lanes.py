"""The sender threads of the telemetry export process: one for each destination and signal (such as logs)."""

from __future__ import annotations

import importlib
import random
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from math import inf
from pathlib import Path
from types import ModuleType
from typing import Any

from daemon.monitoring.export.accounts import Progress
from daemon.monitoring.export.logs import LogTailer
from daemon.monitoring.export.send_queue import SendQueue, outcome
from daemon.monitoring.export.sinks.base import Delivery, Sink

TAIL_S = 1.0
LINE_OVERHEAD_BYTES = 300
"""An estimate of a log line's id, time and labels."""

_importing = threading.Lock()


def sink_module(kind: str) -> ModuleType:
    with _importing:  # concurrent imports of one package can see it half initialized
        return importlib.import_module(f"daemon.monitoring.export.sinks.{kind}")


def describe_bug(error: BaseException) -> str:
    """Describe an unexpected exception by its type and place. Its message may quote a token."""
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return f"internal error: {type(error).__name__} in {Path(frame.filename).name}, line {frame.lineno}"


def send(sink: Sink[Any], batch: Sequence[Any]) -> Delivery:
    """Make one attempt. A bug in the sink costs only this batch."""
    try:
        return sink.send(batch)
    except Exception as error:
        return Delivery(rejected=len(batch), error=describe_bug(error))


def deliver(sink: Sink[Any], items: Sequence[Any], deadline: float) -> Delivery:
    """Send items in order, in as many batches as the sink needs, until one must be retried or the time is up."""
    first, size, rejected, last, error = 0, sink.items_max, 0, Delivery(), ""
    retry: list[int] = []
    while first < len(items) and not retry and time.monotonic() < deadline:
        batch = items[first : first + size]
        last = send(sink, batch)
        if last.is_too_large and len(batch) > 1:
            size = len(batch) // 2
            continue
        _, refused, positions = (0, 1, []) if last.is_too_large else outcome(last, len(batch))
        retry = [first + position for position in positions]
        first, rejected, error = first + len(batch), rejected + refused, last.error or error
    unsent = (*retry, *range(first, len(items)))
    return Delivery(rejected, unsent, last.retry_after_s, False, last.is_misconfigured, error)


class Lane(threading.Thread):
    """A thread that sends one destination its queued telemetry and, for logs, new lines from apps' log files.

    The files are read only while the queue is empty, so their lines wait on disk while the destination is down.
    """

    def __init__(self, sink: Sink[Any], tailer: LogTailer | None, report: Callable[[Progress], None]) -> None:
        super().__init__(daemon=True)
        self._sink = sink
        self._tailer = tailer
        self._report = report
        self._queue = SendQueue[Any](sink.items_max, random.Random())
        self._changed = threading.Condition()
        self._tail_at = -inf if tailer else inf
        self._tailer_error = ""
        self._is_flushing = False
        self._is_removed = False

    def put(self, items: Sequence[Any], size_each: int) -> None:
        with self._changed:
            self._queue.put(((item, size_each) for item in items), time.monotonic())
            self._publish()
            self._changed.notify()

    def replace_sink(self, sink: Sink[Any]) -> None:
        with self._changed:
            self._sink = sink
            self.retry_now()

    def retry_now(self) -> None:
        with self._changed:
            self._queue.retry_now()
            self._changed.notify()

    def flush(self) -> None:
        """Have the thread send what is queued, and end."""
        with self._changed:
            self._queue.flush()
            self._is_flushing = True
            self._tail_at = -inf if self._tailer else inf
            self._changed.notify()

    def remove(self) -> None:
        """Have the thread end without another request."""
        with self._changed:
            self._is_removed = True
            self._changed.notify()

    def run(self) -> None:
        sink = self._sink
        while (batch := self._next_batch()) is not None:
            if sink is not self._sink:
                sink.close()
                sink = self._sink
            if not batch:
                self._tail()
                continue
            delivery = send(sink, batch)
            with self._changed:
                self._queue.settle(delivery, time.monotonic())
                self._publish()
                if sink is not self._sink:
                    self._queue.retry_now()
                if self._is_flushing and delivery.retry:
                    break  # without saving the tailer's position, so that the next process sends these lines
                if self._tailer and not self._queue:
                    self._tail_at = -inf
        sink.close()

    def _next_batch(self) -> list[Any] | None:
        """Wait for a batch. Return an empty one when the tailer is due, and None when the thread is done."""
        with self._changed:
            while not self._is_removed:
                now = time.monotonic()
                if now >= self._tail_at:
                    return []
                batch = self._queue.take_batch(now)
                self._publish()
                if batch:
                    return batch
                if self._is_flushing:
                    break
                wake_at = min(self._queue.next_deadline(), self._tail_at)
                self._changed.wait(None if wake_at == inf else wake_at - now)
        return None

    def _tail(self) -> None:
        """Count the lines lost to rotation. If the queue is empty, also save the position and queue the next lines."""
        assert self._tailer is not None
        with self._changed:
            self._tail_at = inf
            is_settled = not self._queue
        lines = []
        if is_settled:
            self._tailer.commit()
            lines = self._tailer.read(self._sink.items_max)
        lost, error = self._tailer.take_lost(), self._tailer.error
        progress = Progress(len(lines) + lost, len(lines), error="" if error == self._tailer_error else error)
        progress.drop("log-rotated", lost)
        self._tailer_error = error
        sizes = [len(line.text.encode(errors="replace")) + LINE_OVERHEAD_BYTES for line in lines]
        with self._changed:
            now = time.monotonic()
            self._tail_at = min(self._tail_at, now + TAIL_S)
            if progress != Progress():
                self._report(progress)
            self._queue.put(zip(lines, sizes, strict=True), now)

    def _publish(self) -> None:
        if (progress := self._queue.take_output()) != Progress():
            self._report(progress)
