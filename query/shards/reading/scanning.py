"""Stream a sharded table's rows from the servers that store its shards, in row id order.

Each server's stream keeps about two pages in memory: the one that is being read, and the one that is read ahead.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Any

import msgpack

from query.shards.messages import Comparison, Page, Scan, Scope
from query.shards.reading.routing import Call, Router, held
from query.shards.snapshot import TableSnapshot

StoredRow = tuple[Any, ...]
"""`_id`, shard, `_stamp`, and the values of the columns that were asked for."""

Batch = list[StoredRow]

FIRST_PAGE_ROWS = 1000
"""The first page is small and has no read-ahead, because many statements stop after a few rows."""

ROW_ID = itemgetter(0)


class _Stream:
    """A scan's current page of rows from a group of shards on one server, and the pending request for the next page."""

    def __init__(self, shards: tuple[int, ...], page: Page) -> None:
        self.shards, self.is_last = shards, page.is_last
        self.rows: Batch = list(msgpack.unpackb(page.rows, use_list=False))
        assert self.rows or self.is_last, "a page that is not the last one has a row"
        self.after: tuple[int, int] = self.rows[-1][:2] if self.rows else (0, 0)
        self.next_page: Call | None = None

    def take(self, last_id: int | None) -> Batch:
        end = len(self.rows) if last_id is None else bisect_right(self.rows, last_id, key=ROW_ID)
        taken, self.rows = self.rows[:end], self.rows[end:]
        return taken


class Scanning:
    """A running scan of a table's shards, which yields batches of rows in row id order.

    The constructor sends the first requests, so several scans can run in parallel.

    Args:
        reads_all: The first page is as large as the others.
        work_s: The time that a healthy holder may need to fill a page, because it has to skip many rows.
    """

    def __init__(
        self,
        router: Router,
        snapshot: TableSnapshot,
        shards: Iterable[int],
        columns: Sequence[int],
        comparisons: Sequence[Comparison] = (),
        without: Collection[str] = (),
        *,
        reads_all: bool = False,
        work_s: float = 0.0,
    ) -> None:
        self._router, self._snapshot, self._without = router, snapshot, without
        self._columns, self._comparisons = tuple(columns), tuple(comparisons)
        self._work_s = work_s
        self._first = self._request(held(snapshot, shards), (0, 0), 0 if reads_all else FIRST_PAGE_ROWS)

    def __iter__(self) -> Iterator[Batch]:
        streams = self._receive([self._first])
        is_first = True
        while streams:
            if not is_first:
                self._read_ahead(streams)
            # A stream's next page has no lower `_id` than its last row, so the rows up to the least of these are final.
            last_id = min((each.after[0] for each in streams if not each.is_last), default=None)
            batch = [row for each in streams for row in each.take(last_id)]
            if len(streams) > 1:
                batch.sort(key=ROW_ID)
            if batch:
                yield batch
            is_first = False
            self._read_ahead(streams)
            due = [each.next_page for each in streams if not each.rows and each.next_page is not None]
            streams = [each for each in streams if each.rows] + self._receive(due)

    def _read_ahead(self, streams: Iterable[_Stream]) -> None:
        for each in streams:
            if not each.is_last and each.next_page is None:
                each.next_page = self._request(each.shards, each.after, 0)

    def _request(self, shards: Sequence[int], after: tuple[int, int], rows_max: int) -> Call:
        columns, comparisons = self._columns, self._comparisons

        def request(_holder: str, scope: Scope) -> Scan:
            return Scan(scope, columns, comparisons, after, rows_max)

        return Call(self._router, self._snapshot, shards, request, without=self._without, work_s=self._work_s)

    def _receive(self, calls: Sequence[Call]) -> list[_Stream]:
        """Wait for pages. After a failover one call may have pages from several holders, which become streams."""
        self._router.wait(calls)
        streams = []
        for call in calls:
            self._snapshot = call.snapshot
            for answer in call.answers:
                assert isinstance(answer.response, Page), "a holder answers a scan with a page"
                streams.append(_Stream(answer.scope.shards, answer.response))
        return streams


def scan(
    router: Router,
    snapshot: TableSnapshot,
    shards: Iterable[int],
    columns: Sequence[int],
    comparisons: Sequence[Comparison] = (),
    without: Collection[str] = (),
) -> Iterator[Batch]:
    """Return the holders' rows in batches, marked rows included. Raises like `Router.ask_shards`."""
    return iter(Scanning(router, snapshot, shards, columns, comparisons, without))
