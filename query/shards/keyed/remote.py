"""Request the rows of a key from another holder without a thread, while the read barrier is in progress.

There is one attempt. After any failure the general path asks again, fails over and reports errors.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import closing, suppress

import apsw
import msgpack
import trio

from query.shards.keyed.lookups import ROWS_MAX, Fetched, KeyLookups
from query.shards.keyed.scans import KeyedScan
from query.shards.messages import Holders, Page, Scan
from query.shards.reading import routing
from query.shards.reading.pruning import Condition, comparisons_of
from query.shards.snapshot import read_table
from query.types import Value

SKIPPED_REQUESTS = 32
"""After a late answer or too many rows, this many executions of the statement go straight to the general path."""

_PIN = "SELECT trimmed FROM store.shard_tables WHERE oid = ? UNION ALL VALUES (0), (0)"
"""Its unread rows keep the connection on one snapshot."""


class KeyRequest:
    """A request in flight. The constructor sends it."""

    def __init__(self, holders: Holders, holder: str, scan: KeyedScan, request: Scan, map_version: int) -> None:
        self.fetched: Fetched | None = None
        self._holder, self._scan, self._scope, self._map_version = holder, scan, request.scope, map_version
        self._deadline = trio.current_time() + routing.HEDGE_S
        self._answered, self._token = trio.Event(), trio.lowlevel.current_trio_token()
        self._future = holders.ask(holder, request, routing.TIMEOUT_S)
        self._future.add_done_callback(self._wake)

    def _wake(self, _future: Future[object]) -> None:
        with suppress(trio.RunFinishedError):  # the process is stopping
            self._token.run_sync_soon(self._answered.set)

    async def wait(self) -> None:
        """Set `fetched` if the holder sends all rows in time."""
        if not self._future.done():
            with trio.move_on_at(self._deadline):
                await self._answered.wait()
        if not self._future.done() or self._future.exception() is not None:
            routing.avoid(self._holder)
            self._scan.skipped_requests = SKIPPED_REQUESTS
        elif isinstance(page := self._future.result(), Page):
            if page.is_last:
                self.fetched = Fetched(self._scope, self._map_version, list(msgpack.unpackb(page.rows, use_list=False)))
            else:
                self._scan.skipped_requests = SKIPPED_REQUESTS


def request_key(lookups: KeyLookups, scan: KeyedScan, inputs: Sequence[Value]) -> KeyRequest | None:
    """Send a request if this execution reads one shard, of which the node has no copy."""
    key, shard = scan.key(inputs) or ((), None)
    if shard is None or not lookups.is_elsewhere(shard):
        return None
    if scan.skipped_requests:
        scan.skipped_requests -= 1
        return None
    sqlite, holders, lookup = lookups.sqlite, lookups.holders, scan.lookup
    try:
        with closing(sqlite.execute(_PIN, (lookup.table.oid,))) as pinned:
            if pinned.fetchone() != (1,):
                return None
            snapshot = read_table(sqlite, lookup.table.oid)
    except apsw.InterruptError:  # the fast path's time limit
        return None
    for holder in routing.Router(holders).cover(snapshot, [shard]):
        conditions = (Condition(number, "in", (value,)) for number, value in zip(lookup.key, key, strict=True))
        request = Scan(snapshot.scope([shard]), lookup.search.columns, comparisons_of(conditions), (0, 0), ROWS_MAX)
        return KeyRequest(holders, holder, scan, request, snapshot.map.version)
    return None
