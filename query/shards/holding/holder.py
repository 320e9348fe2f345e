"""Serve reads of one node's or external server's shards, and update them in a thread when the Raft leader polls."""

from __future__ import annotations

import logging
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import astuple, replace

import apsw
import msgpack

from consensus.log.disk import NoSpace
from mesh.errors import ConflictError, DamagedError, FreecloudError, UnavailableError
from query.access import Access
from query.catalog.catalog_reader import CatalogReader
from query.shards.holding.backend import Backend
from query.shards.holding.draining import Round
from query.shards.holding.state import CopyState, HeldTable, readable_table
from query.shards.holding.store_view import StoreView
from query.shards.holding.transfer import Transfer
from query.shards.messages import ExtraPoll, ExtraReport, Measure, Poll, Report, Scope, Sizes

logger = logging.getLogger(__name__)

CATCH_UP_S = 0.5
"""A poll waits this long for the node's store to reach the leader's shard map."""

CATCH_UP_STEP_S = 0.01

WORK_WAIT_S = 0.4
"""A poll waits this long for its work. The rest is done in the background."""


class StoreReader:
    """A SQLite connection that threads share for short reads of the node's Raft-replicated SQL tables."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._lock = threading.Lock()
        self._connection: apsw.Connection | None = None
        self.catalogs = CatalogReader()

    @contextmanager
    def snapshot(self) -> Iterator[apsw.Connection]:
        with self._lock:
            if self._connection is None:
                self._connection = self._access.connect()
            with self._connection:
                yield self._connection

    def close(self) -> None:
        with self._lock:
            if self._connection is not None:
                self._connection.close()
                self._connection = None


class Holder:
    """Serves reads of the shards on one node or external PostgreSQL server, and keeps them current. Thread-safe."""

    def __init__(self, name: str, backend: Backend, access: Access, store: StoreReader) -> None:
        self.name, self.backend = name, backend
        self._access, self._store = access, store
        self._changed = threading.Condition()
        self._is_running = self._is_due = self._is_closed = False
        self._failure: Exception | None = None
        self._keeps_extra: bool | None = None  # as the last `ExtraPoll` said
        self._accepted: tuple[int, ...] = ()  # for the next round
        self._sizes: tuple[CopyState, dict[int, list[tuple[int, int, int]]]] = CopyState(), {}

    @property
    def is_busy(self) -> bool:
        return self._is_running

    def check(self, state: CopyState, scope: Scope) -> HeldTable | None:
        """Apply `readable_table`. The store is read only if the reader's epoch is not the copy's."""
        survived = None
        if scope.epoch != state.epoch:
            with self._store.snapshot() as connection:
                view = StoreView(connection)
                if scope.epoch not in (0, view.epoch):
                    survived = -1
                elif view.epoch != state.epoch:
                    survived = view.survived(state.epoch)
        return readable_table(state, scope, survived)

    def poll(self, request: Poll) -> None:
        """Start the work that the shard map requires, and give it a moment."""
        self._catch_up(request)
        with self._changed:
            self._check_running()
            if isinstance(request, ExtraPoll):
                self._keeps_extra, self._accepted = request.keeps, request.accepted or self._accepted
            self._is_due = True
            if not self._is_running:
                threading.Thread(target=self._work, name=f"holder {self.name}", daemon=True).start()
                self._is_running = True
        self.wait(WORK_WAIT_S)

    def report(self, since: int) -> Report:
        with self._store.snapshot() as connection:
            view = StoreView(connection)
        is_running, failure, state = self._is_running, self._failure, self.backend.state()
        version, as_of = state.version, state.as_of
        if not state.changes:
            version, as_of = view.map.version, view.map.horizon
        elif state.epoch != view.epoch:
            version = as_of = 0
        waits = (table.dropped_at or table.truncated_at for table in state.tables)
        report = Report(
            version,
            since,
            as_of,
            state.complete,
            self.backend.used_bytes(),
            "" if failure is None else str(failure) or type(failure).__name__,
            is_full=isinstance(failure, NoSpace),
            is_working=is_running or bool(state.incoming or state.leaving or state.older),
            wants_horizon=max(waits, default=0),
        )
        if not state.keeps_extra:
            return report
        return replace(ExtraReport(*astuple(report)), extra=state.extra, older=state.older)

    def measure(self, request: Measure) -> Sizes:
        state = self.backend.state()
        measured, known = self._sizes
        if measured != state:
            self._sizes = state, (known := {})
        complete = set(state.complete)
        by_shard, by_table = (defaultdict[int, list[int]](lambda: [0, 0]) for _ in range(2))
        for table in state.tables:
            if table.dropped_at or request.table not in (0, table.oid):
                continue
            if table.oid not in known:
                known[table.oid] = self.backend.sizes(table)
            for shard, rows, size in known[table.oid]:
                for total in (by_shard[shard], by_table[table.oid]) if shard in complete else ():
                    total[0] += rows
                    total[1] += size
        return Sizes(*(msgpack.packb([[key, *sums[key]] for key in sorted(sums)]) for sums in (by_shard, by_table)))

    def wait(self, timeout_s: float) -> bool:
        """Wait for the background work, and return whether it has ended."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._is_running, timeout_s)

    def stop(self) -> None:
        """Make the background work end after its current transaction."""
        self._is_closed = True

    def _check_running(self) -> None:
        if self._is_closed:
            raise UnavailableError(f"holder {self.name} has stopped")

    def _catch_up(self, request: Poll) -> None:
        deadline = time.monotonic() + CATCH_UP_S
        while True:
            with self._store.snapshot() as connection:
                view = StoreView(connection)
            is_current = view.map.version >= request.version and view.map.horizon >= request.horizon
            if is_current or time.monotonic() > deadline:
                return
            time.sleep(CATCH_UP_STEP_S)

    def _work(self) -> None:
        has_more, skipped = False, set[int]()
        while True:
            with self._changed:
                if self._is_closed or not (has_more or self._is_due):
                    self._is_running = False
                    self._changed.notify_all()
                    return
                if self._is_due and not has_more:
                    skipped.clear()
                self._is_due = False
            try:
                has_more = self._run_round(skipped)
            except (ConflictError, DamagedError) as error:  # the next poll starts from the copy as it is then
                logger.info("holder %s starts over: %s", self.name, error)
                has_more = False
            except Exception as error:
                has_more = False
                if not self._is_closed:
                    self._note(error)

    def _run_round(self, skipped: set[int]) -> bool:
        """Do a part of the work on one snapshot of the store. Return whether more can be done at once."""
        with closing(self._access.connect()) as connection, connection:
            view = StoreView(connection)
            if not view.has_shards:
                return False
            current = Round(self.name, self.backend, view, self._store.catalogs.read(connection), self._check_running)
            if not current.begin(self._keeps_extra):
                self._note(None)
                return False
            has_more, failure = current.purge(), None
            try:
                current.drain()
                if current.wanted.difference(current.state.complete):
                    has_more |= Transfer(current, self._access.holders, skipped).run()
                if current.state.older:
                    has_more |= self._catch_up_extra(current, skipped)
                current.build_indexes()
            except NoSpace as error:  # purging and compaction go on, and may make room
                failure = error
        current.reclaim(is_settled=not has_more)
        self._note(failure)
        return has_more

    def _catch_up_extra(self, current: Round, skipped: set[int]) -> bool:
        from query.shards.holding.extra_copies import CatchUp, accept_older

        with self._changed:
            accepted, self._accepted = self._accepted, ()
        accept_older(current, accepted)
        return CatchUp(current, self.backend, self._access.holders, skipped).run()

    def _note(self, failure: Exception | None) -> None:
        if failure is not None and type(failure) is not type(self._failure):
            trace = None if isinstance(failure, FreecloudError) else failure
            logger.warning("holder %s cannot store its shards: %s", self.name, failure, exc_info=trace)
        self._failure = failure
