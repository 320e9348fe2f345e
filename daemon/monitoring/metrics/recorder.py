"""Writes this node's metrics to disk every 10 seconds, and serves their history and current values to other nodes."""

from __future__ import annotations

import struct
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from math import inf, isfinite
from pathlib import Path
from typing import Protocol

import trio

from daemon.monitoring.metrics.downsample import downsample
from daemon.monitoring.metrics.fields import SECONDS, Key, Values, interval, node_key
from daemon.monitoring.metrics.history import KEPT_S, ROW_S, HistoryWriter, Row, read_rows
from daemon.monitoring.metrics.messages import (
    COLUMNS_PER_MESSAGE,
    READ_CURRENT,
    READ_HISTORY,
    STEPS_MAX,
    Columns,
    Selection,
)
from mesh.errors import UsageError
from mesh.loop.sleep import Sleep
from mesh.machine import align_to_grid
from mesh.rpc.server import Caller, RpcServer

WINDOW_S = 5.0
"""Current rates cover this long, which is 500 clock ticks per core. The first of a watch can cover up to 15 s."""

KEEP_EVERY_S = 0.4
"""The least time between the samples that are kept as starts of windows."""

INTERVAL_MIN_S = 1.0
"""A rate over a shorter time is mostly noise."""

SHARED_S = 0.05
"""Watchers poll at the same moments, so requests that arrive within this time get the same values."""

READERS_MAX = 2

CLOCK = node_key(SECONDS)


class Source(Protocol):
    """The interface from which the metrics recorder takes samples of this node's counters and gauges."""

    async def sample(self) -> Values: ...

    def prune(self) -> None: ...


class Recorder:
    """Records this node's metrics on disk periodically, and answers requests for their past and current values.

    Args:
        folder: For the history files.
        server: Receives the requests of other nodes.
        note: Reports an event, given its kind and text.
        wall_s: The wall clock.
    """

    def __init__(
        self,
        source: Source,
        folder: Path,
        server: RpcServer,
        note: Callable[[str, str], None],
        wall_s: Callable[[], float] = time.time,
    ) -> None:
        self.source = source
        self._folder = folder
        self._note = note
        self._wall_s = wall_s
        self._writer = HistoryWriter(folder)
        self._is_failing = False
        self._started = trio.Event()
        self._recorded: Values = {}  # the sample at which the last row ends
        self._recent: deque[Values] = deque()
        self._current: Row = (-inf, (), ())  # its time is that of the monotonic clock
        self._sampling = trio.Lock()
        self._readers = trio.CapacityLimiter(READERS_MAX)
        server.register(READ_HISTORY, self._serve_history)
        server.register(READ_CURRENT, self._serve_current)

    async def run(self) -> None:
        """Append a row at each multiple of 10 seconds on the wall clock, until cancelled."""
        self._recorded = await self._sample()
        self._started.set()
        sleep = Sleep(allow_slack=True)
        while True:
            wait_s = ROW_S - (self._wall_s() + INTERVAL_MIN_S) % ROW_S + INTERVAL_MIN_S
            await sleep.until(align_to_grid(trio.current_time() + wait_s))
            sample = await self._sample()
            values = interval(self._recorded, sample)
            self._recorded = sample
            await self._write(self._wall_s() - values[CLOCK] / 2, values)
            self.source.prune()

    async def _write(self, at_s: float, values: Values) -> None:
        try:
            await trio.to_thread.run_sync(self._writer.append, at_s, values)
        except OSError as error:
            if not self._is_failing:
                self._note("metrics.history", f"cannot write the metrics history in {self._folder}: {error.strerror}")
            self._is_failing = True
        else:
            if self._is_failing:
                self._note("metrics.history", "the metrics history is being written again")
            self._is_failing = False

    async def _sample(self) -> Values:
        """Take a sample, and keep those from which the next windows can start."""
        sample, recent = await self.source.sample(), self._recent
        if not recent or sample[CLOCK] - recent[-1][CLOCK] >= KEEP_EVERY_S:
            recent.append(sample)
        while len(recent) > 1 and sample[CLOCK] - recent[1][CLOCK] >= WINDOW_S:
            recent.popleft()
        return sample

    async def _sample_when_ready(self) -> Values:
        await self._started.wait()
        await trio.sleep_until(self._recent[0][CLOCK] + INTERVAL_MIN_S)  # waits only just after the start
        return await self._sample()

    async def _serve_current(self, caller: Caller, selection: Selection) -> AsyncIterator[Columns]:
        async with self._sampling:
            if trio.current_time() - self._current[0] >= SHARED_S:
                sample = await self._sample_when_ready()
                self._current = _row(sample[CLOCK], interval(self._recent[0], sample))
        for message in _messages(downsample(replace(selection, step_s=0, steps=1), [self._current])):
            yield message

    async def _serve_history(self, caller: Caller, selection: Selection) -> AsyncIterator[Columns]:
        """Read the files in a thread. The time since the last row is added to the last step."""
        is_valid = 0 < selection.steps <= STEPS_MAX and 0 < selection.step_s <= KEPT_S
        if not is_valid or not isfinite(selection.start_s - selection.now_s):
            raise UsageError("invalid time range in a metrics request")
        if abs(skew_s := self._wall_s() - selection.now_s) > ROW_S:
            selection = replace(selection, start_s=selection.start_s + skew_s)
        end_s = selection.start_s + selection.steps * selection.step_s
        sample = await self._sample_when_ready()
        latest = interval(self._recorded, sample)
        rows = chain(
            _until_cancelled(read_rows(self._folder, selection.start_s, end_s + ROW_S, selection.step_s)),
            [_row(end_s, latest)] if latest[CLOCK] > 0 else [],
        )
        columns = await trio.to_thread.run_sync(
            downsample, selection, rows, limiter=self._readers, abandon_on_cancel=True
        )
        for message in _messages(columns):
            yield message


def _row(at_s: float, values: Values) -> Row:
    return at_s, list(values), list(values.values())


def _until_cancelled(rows: Iterator[Row]) -> Iterator[Row]:
    """Stop reading when the caller has gone, and let the event loop's thread run between batches of rows."""
    with suppress(OSError):  # a folder that cannot be listed is a gap
        for count, row in enumerate(rows):
            if count % 32 == 0:
                trio.from_thread.check_cancelled()
                time.sleep(0)
            yield row


def _messages(columns: Mapping[Key, Sequence[float]]) -> Iterator[Columns]:
    keys = list(columns)
    for first in range(0, len(keys), COLUMNS_PER_MESSAGE):
        part = keys[first : first + COLUMNS_PER_MESSAGE]
        yield Columns(tuple((key, struct.pack(f"<{len(columns[key])}d", *columns[key])) for key in part))
