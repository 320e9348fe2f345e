"""Run pushed-down subqueries on this node's shards, in separate threads so that other requests are not blocked."""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import AbstractContextManager, closing
from functools import partial

import apsw
import msgpack

from mesh.errors import FreecloudError
from query.context import interrupts
from query.context.settings import Settings, StatementContext
from query.errors import SqlError
from query.execution.connection import Connection
from query.execution.fairness import lower_priority
from query.execution.reading.sqlite_errors import translated
from query.shards.messages import Scope, Unusable
from query.shards.pushdown.fragments import Fragment, decode_fragment
from query.shards.pushdown.messages import (
    WAIT_S,
    CancelFragment,
    ContinueFragment,
    FragmentDeclined,
    FragmentFailed,
    FragmentPage,
    FragmentRunning,
    RunFragment,
    SessionValues,
)
from query.shards.pushdown.partial_aggregates import NotPushable
from query.shards.pushdown.results import packed
from query.types import Value

logger = logging.getLogger(__name__)

THREADS = 4
FRAGMENTS_MAX = 64
"""The most fragments that run, wait for a thread or have unread rows. Further ones are declined."""

UNREAD_BYTES_MAX = 64 * 1024 * 1024
PAGE_BYTES = 768 * 1024

LEASE_S = 10.0
"""A fragment is stopped, and its rows are dropped, if the asking node sends no request for this long."""

OF_THE_HOLDER = ("0A", "53", "54", "58", "XX")
"""SQLSTATE classes that come from this node's version or resources. The asking node may have no such error."""

ValidRows = Callable[[apsw.Connection, Scope, int], AbstractContextManager[str]]
"""`HolderService.valid_rows`."""


class _Job:
    """A pushed-down subquery that this node runs, tracked from the first request until its last result page is sent."""

    def __init__(self) -> None:
        self.outcome: Future[object] = Future()  # the packed rows, or the response that replaces them
        self.deadline = interrupts.Deadline(time.monotonic() + LEASE_S)
        self.size_bytes = 0

    def stop(self) -> None:
        self.outcome.cancel()
        self.deadline.expire()


class FragmentServer:
    """Runs pushed-down query fragments on this node's shards. Thread-safe.

    Args:
        connect: Opens a connection that can spill its sorts.
    """

    def __init__(self, connect: Callable[[], apsw.Connection], valid_rows: ValidRows) -> None:
        self._connect, self._valid_rows = connect, valid_rows
        self._lock = threading.Lock()
        self._jobs: dict[bytes, _Job] = {}
        self._idle: list[Connection] = []
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="fragment")
        self._is_closed = False

    @property
    def is_busy(self) -> bool:
        with self._lock:
            self._drop_expired()
            return bool(self._jobs)

    def answer(self, request: RunFragment | ContinueFragment | CancelFragment) -> object:
        """Respond within `WAIT_S`. Raises what `valid_rows` raises."""
        with self._lock:
            self._drop_expired()
            if isinstance(request, CancelFragment):
                self._drop(request.id)
                return FragmentDeclined("the fragment was canceled")
            if isinstance(request, RunFragment) and request.id not in self._jobs and not self._is_closed:
                if len(self._jobs) >= FRAGMENTS_MAX:
                    return FragmentDeclined(f"the holder already has {FRAGMENTS_MAX} fragments")
                self._jobs[request.id] = new = _Job()
                self._threads.submit(self._complete, new, request)
            if (job := self._jobs.get(request.id)) is None:
                return _stopped()
            job.deadline.at = time.monotonic() + LEASE_S
        if not wait([job.outcome], WAIT_S).done:
            return FragmentRunning()
        response: object = None
        try:
            response = _page(job, request.page if isinstance(request, ContinueFragment) else 0)
            return response
        finally:
            if not isinstance(response, FragmentPage) or response.is_last:
                with self._lock:
                    self._jobs.pop(request.id, None)

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            for key in list(self._jobs):
                self._drop(key)
        self._threads.shutdown()
        while self._idle:
            self._idle.pop().close()

    def _drop(self, key: bytes) -> None:
        if (job := self._jobs.pop(key, None)) is not None:
            job.stop()

    def _drop_expired(self) -> None:
        for key in [key for key, job in self._jobs.items() if job.deadline.is_reached()]:
            self._drop(key)

    def _complete(self, job: _Job, request: RunFragment) -> None:
        if job.outcome.set_running_or_notify_cancel():
            try:
                job.outcome.set_result(self._outcome(job, request))
            except Exception as error:  # `answer` raises it
                job.outcome.set_exception(error)

    def _outcome(self, job: _Job, request: RunFragment) -> object:
        try:
            fragment = decode_fragment(request.fragment)
        except (ValueError, FreecloudError) as error:
            logger.info("Declined a query fragment that this version cannot run: %s", error)
            return FragmentDeclined("the holder's version cannot run the fragment")
        try:
            rows = self._run(job, request, fragment)
        except apsw.InterruptError:
            return _stopped()
        except NotPushable as reason:
            return FragmentDeclined(str(reason))
        except SqlError as error:
            if error.sqlstate.startswith(OF_THE_HOLDER):
                return FragmentDeclined(error.what)
            return FragmentFailed(error.sqlstate, error.what[:4000], error.detail[:4000], error.hint)
        with self._lock:
            if len(rows) + sum(each.size_bytes for each in self._jobs.values()) > UNREAD_BYTES_MAX:
                return FragmentDeclined(f"the holder has more than {UNREAD_BYTES_MAX} bytes of unread results")
            job.size_bytes = len(rows)
        return rows

    def _run(self, job: _Job, request: RunFragment, fragment: Fragment) -> bytes:
        with self._lock:
            idle = self._idle.pop() if self._idle else None
        connection = idle or Connection(self._connect())
        connection.begin(partial(moment_of, request.session))
        interrupts.watch(connection.sqlite)
        lower_priority()
        try:
            with self._valid_rows(connection.sqlite, request.scope, max(fragment.columns, default=0)) as stored:
                run = partial(_rows, connection, fragment, _unmarked(stored, request.marks))
                rows = interrupts.run_until(job.deadline, partial(run, msgpack.unpackb(request.inputs)))
        except BaseException:
            connection.sqlite.close(force=True)  # an interrupted fragment may have left a cursor open
            raise
        with self._lock:
            self._idle.append(connection)
        return rows


def moment_of(values: SessionValues) -> StatementContext:
    dates = values.time_zone, values.date_style, values.date_order, values.interval_style
    settings = Settings(*dates, values.extra_float_digits, values.bytea_output, now_us=values.transaction_us)
    return StatementContext(settings, values.transaction_us, values.statement_us)


def _rows(connection: Connection, fragment: Fragment, stored: str, inputs: Sequence[Value]) -> bytes:
    def run(rows: str) -> bytes:
        with closing(connection.run(fragment.over(rows), inputs)) as cursor:
            return packed(cursor)

    try:
        return translated(partial(run, stored))
    except SqlError as error:
        if error.sqlstate.startswith(OF_THE_HOLDER):
            raise
    # SQLite may have tested the query's conditions on a marked row, or on one of another shard, before it excluded
    # that row. OFFSET forces it to exclude such rows first, at the cost of the indexes.
    return translated(partial(run, f"{stored} LIMIT -1 OFFSET 0"))


def _unmarked(stored: str, marks: bytes) -> str:
    """Return a SELECT of those stored rows that have no mark. Each test spares most rows the next one."""
    pairs = [(int(row), int(shard)) for row, shard in msgpack.unpackb(marks)]
    if not pairs:
        return stored
    ids = f"SELECT value FROM json_each('{json.dumps([row for row, _ in pairs])}')"
    both = f"SELECT value FROM json_each('{json.dumps([f'{row} {shard}' for row, shard in pairs])}')"
    outside = f"+_id NOT BETWEEN {min(pairs)[0]} AND {max(pairs)[0]}"
    return f"SELECT * FROM ({stored}) WHERE {outside} OR _id NOT IN ({ids}) OR _id || ' ' || _shard NOT IN ({both})"


def _page(job: _Job, number: int) -> object:
    outcome = _stopped() if job.outcome.cancelled() else job.outcome.result()
    if not isinstance(outcome, bytes):
        return outcome
    end = (number + 1) * PAGE_BYTES
    return FragmentPage(outcome[end - PAGE_BYTES : end], is_last=end >= len(outcome))


def _stopped() -> Unusable:
    return Unusable("the fragment was canceled or has expired")
