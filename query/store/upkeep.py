"""What the stored tables need besides entries: indexes get their rows, equal rows are found, and what goes, goes.

All is done a few rows at a time, with as long a pause after them as they took: whatever else the node does goes on, and
so do entries about these tables. Each node does it when it likes, for no answer depends on it.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from consensus.fsm.sqlite_part import SqlitePart
from consensus.fsm.sqlite_state import SETTLE_PAGES
from consensus.log.disk import NoSpace
from mesh.errors import DamagedError
from query.store.duplicates import Duplicates
from query.store.filling import FIRST, Unfilled
from query.store.tables import StoreTables

ROWS_AT_ONCE = 500
"""Of an index: some milliseconds."""

PAUSE_S_MIN = 0.002

BUSY_S = 0.05
"""Between two looks whether an entry that takes long is done."""

WATCH_S = 0.1
"""Between two looks at the rows that were written where a unique index is to come."""

WATCH_S_MAX = 3600.0
"""If it has not come by then, and nothing else was to be done either, its session is taken to be gone."""

FULL_RETRY_S = 10.0
"""Nothing tells when a disk has room again."""


class Upkeep:
    """One for a store."""

    def __init__(self, store: SqlitePart[StoreTables]) -> None:
        self._store = store
        self._settled_pages = 0  # of the write-ahead log
        self._wanted = trio.Event()
        self._wanted.set()  # by an earlier life, perhaps

    async def run(self) -> None:
        """Until cancelled, or the store turns out to be damaged, which ends the node."""
        with suppress(DamagedError), self._store.reading() as tables:
            tables.filling.on_begun = tables.leaving.on_begun = lambda: self._wanted.set()
            while True:
                await self._wanted.wait()
                self._wanted = trio.Event()
                try:
                    while self._store.applied and await self._do_next(tables):
                        pass
                    await self._watch(tables.duplicates)
                except NoSpace:
                    await trio.sleep(FULL_RETRY_S)
                    self._wanted.set()

    async def _do_next(self, tables: StoreTables) -> bool:
        """False: nothing is left."""
        await self._keep_up(tables.duplicates)
        if (index := tables.filling.first()) is not None:
            await self._fill(tables, index)
        elif (table := tables.leaving.first()) is not None:
            await self._do(partial(tables.leaving.remove_some, table))
        else:
            tables.filling.rest()
            return False
        return True

    async def _fill(self, tables: StoreTables, index: Unfilled) -> None:
        """All of one; or some of it, if it has gone, or was begun anew."""
        filling, duplicates = tables.filling, tables.duplicates

        def unwatched(act: Callable[[], None]) -> None:
            with duplicates.unwatched():
                act()

        async def may_go_on() -> bool:
            await self._keep_up(duplicates)
            return filling.is_there(index)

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
        """Until the unique indexes have come, or there is something else to do."""
        deadline = trio.current_time() + WATCH_S_MAX
        while duplicates.is_watching and not self._wanted.is_set():
            await trio.sleep(WATCH_S)
            await self._keep_up(duplicates)
            if trio.current_time() >= deadline:
                duplicates.forget()

    async def _keep_up(self, duplicates: Duplicates) -> None:
        """Look for equal rows, if any are to be looked for; ends as `_wait_turn` does."""
        await self._wait_turn()
        if (search := duplicates.search()) is not None:
            await trio.to_thread.run_sync(search)
            await self._wait_turn()
        while duplicates.look_at_some():
            await trio.sleep(PAUSE_S_MIN)
            await self._wait_turn()

    async def _wait_turn(self) -> None:
        """Until all that can be read is committed, and a batch can be begun without the loop's waiting for the disk;
        nobody begins another one before the caller waits again."""
        is_settled = False
        while True:
            if self._store.is_changing:  # the state is no task, and tells nobody
                await trio.sleep(BUSY_S)
                continue
            pages = self._store.flush()
            if pages < self._settled_pages:  # it was begun anew
                self._settled_pages = 0
            # Not `is_grown`: beside a writer who never pauses that stays true, and each step would wait for the disk.
            if not self._store.is_overdue and (is_settled or pages < self._settled_pages + SETTLE_PAGES):
                return
            await trio.to_thread.run_sync(self._store.settle)
            self._settled_pages, is_settled = pages, True

    async def _do(self, act: Callable[[], None]) -> None:
        began_at = trio.current_time()
        with self._store.batch():
            act()
        await trio.sleep(max(PAUSE_S_MIN, trio.current_time() - began_at))
