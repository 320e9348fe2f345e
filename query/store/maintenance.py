"""Background maintenance of the SQL store: index backfills, duplicate scans, and deletion of dropped tables.

Each step handles a few rows and is followed by an equally long pause, so that Raft entries and the node's other work
continue. Each node runs at its own pace, because no result depends on its progress.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from consensus.fsm.sqlite_part import SqlitePart
from consensus.fsm.sqlite_state import CHECKPOINT_PAGES
from consensus.log.disk import NoSpace
from mesh.errors import DamagedError
from query.store.duplicates import Duplicates
from query.store.index_backfill import FIRST, IncompleteIndex
from query.store.tables import StoreTables

ROWS_AT_ONCE = 500
"""Rows added to an index per backfill step, which takes a few milliseconds."""

PAUSE_S_MIN = 0.002

BUSY_S = 0.05
"""The polling interval while waiting for a long-running Raft entry to finish."""

WATCH_S = 0.1
"""The interval between duplicate checks of newly written rows while a unique index is being prepared."""

WATCH_S_MAX = 3600.0
"""How long an otherwise idle store tracks duplicates for a pending unique index, before assuming its session died."""

FULL_RETRY_S = 10.0
"""The retry interval after the disk was full. No event signals that space is free again."""

ROOM_BYTES = 16 * 1024 * 1024
"""With less free disk space, work that would take more of it waits, so that there is room to drop or delete."""


class StoreMaintenance:
    """The SQL store's background task, which backfills indexes, scans for duplicates and deletes dropped tables."""

    def __init__(self, store: SqlitePart[StoreTables]) -> None:
        self._store = store
        self._settled_pages = 0  # of the write-ahead log
        self._wanted = trio.Event()
        self._wanted.set()  # an earlier run of the node may have left work

    async def run(self) -> None:
        """Run maintenance until cancelled, or until the store is found to be corrupt, which stops the node."""
        with suppress(DamagedError), self._store.maintaining() as tables:
            tables.filling.on_begun = tables.leaving.on_begun = lambda: self._wanted.set()
            while True:
                await self._wanted.wait()
                self._wanted = trio.Event()
                try:
                    while self._store.applied and await self._do_next(tables):
                        pass
                    await self._watch(tables.duplicates)
                except NoSpace:
                    await self._truncate_wal()
                    await trio.sleep(FULL_RETRY_S)
                    self._wanted.set()

    async def _do_next(self, tables: StoreTables) -> bool:
        """Backfill one index or delete part of a dropped table. Return False if no work is left."""
        await self._keep_up(tables.duplicates)
        index, table = tables.filling.first(), tables.leaving.first()
        if index is not None and self._has_room():
            await self._fill(tables, index)
        elif table is not None and (self._has_room() or not self._store.has_long_wal):
            await self._do(partial(tables.leaving.remove_some, table))
        elif index is not None or table is not None:
            raise NoSpace("the disk is full", why="cannot build an index or delete a dropped table")
        else:
            tables.filling.rest()
            return False
        return True

    async def _truncate_wal(self) -> None:
        """Give back the space of the write-ahead log, which otherwise only the next write does."""
        with suppress(NoSpace):  # the next attempt tries again
            await trio.to_thread.run_sync(self._store.checkpoint)
            self._store.schedule_wal_truncation()
            await trio.to_thread.run_sync(self._store.checkpoint)

    def _has_room(self) -> bool:
        return self._store.disk_space()[0] - self._store.growth_bytes() >= ROOM_BYTES

    async def _fill(self, tables: StoreTables, index: IncompleteIndex) -> None:
        """Backfill one index, stopping early if it is dropped or recreated, or if the disk runs short."""
        filling, duplicates = tables.filling, tables.duplicates

        def unwatched(act: Callable[[], None]) -> None:
            with duplicates.unwatched():
                act()

        async def may_go_on() -> bool:
            await self._keep_up(duplicates)
            return filling.is_there(index) and self._has_room()

        after = FIRST
        with filling.wide():
            while await may_go_on() and filling.has_rows_in_gap(index):
                await self._do(partial(unwatched, partial(filling.narrow_gap, index, ROWS_AT_ONCE)))
            while not index.has_gap and await may_go_on():
                if not (rows := await trio.to_thread.run_sync(filling.sort(index, after))):
                    await self._wait_turn()  # a long entry may have begun meanwhile
                    break
                after = max(rows)
                for start in range(0, len(rows), ROWS_AT_ONCE):
                    if not await may_go_on():
                        return
                    await self._do(partial(unwatched, partial(filling.fill, index, rows[start : start + ROWS_AT_ONCE])))
        if await may_go_on():
            with self._store.batch():
                filling.finish(index)
            duplicates.watch(index.table, index.name)

    async def _watch(self, duplicates: Duplicates) -> None:
        """Keep checking written rows for duplicates until the pending unique indexes exist or other work arrives."""
        deadline = trio.current_time() + WATCH_S_MAX
        while duplicates.is_watching and not self._wanted.is_set():
            await trio.sleep(WATCH_S)
            await self._keep_up(duplicates)
            if trio.current_time() >= deadline:
                duplicates.forget()

    async def _keep_up(self, duplicates: Duplicates) -> None:
        """Run duplicate-key checks for pending unique indexes, then wait until a write transaction can begin."""
        await self._wait_turn()
        if (search := duplicates.search()) is not None:
            await trio.to_thread.run_sync(search)
            await self._wait_turn()
        while duplicates.look_at_some():
            await trio.sleep(PAUSE_S_MIN)
            await self._wait_turn()

    async def _wait_turn(self) -> None:
        """Wait until no write transaction is open and a new one would not block the event loop on a checkpoint.

        No other task can begin a transaction before the caller's next await.
        """
        is_settled = False
        while True:
            if self._store.in_transaction:  # poll, because the store sends no notification
                await trio.sleep(BUSY_S)
                continue
            pages = self._store.flush()
            if pages < self._settled_pages:  # the write-ahead log was restarted
                self._settled_pages = 0
            # Not `needs_checkpoint`: under constant writes it stays true, and every step would wait for the disk.
            if not self._store.is_checkpoint_overdue and (is_settled or pages < self._settled_pages + CHECKPOINT_PAGES):
                return
            await trio.to_thread.run_sync(self._store.checkpoint)
            self._settled_pages, is_settled = pages, True

    async def _do(self, act: Callable[[], None]) -> None:
        began_at = trio.current_time()
        with self._store.batch():
            act()
        await trio.sleep(max(PAUSE_S_MIN, trio.current_time() - began_at))
