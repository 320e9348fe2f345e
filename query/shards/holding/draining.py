"""Update the shards that one node or external server stores, from a snapshot of the Raft-replicated SQL state.

A pass releases shards that are no longer assigned, applies schema changes, and copies in the recently changed rows.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any

import msgpack

from query.catalog.catalog import Catalog
from query.shards.holding.backend import PURGE_ROWS, Backend, Change, Delete, Purge, Put, Row
from query.shards.holding.state import CopyState, HeldTable, Incoming
from query.shards.holding.store_view import StoreView, wanted_indexes

logger = logging.getLogger(__name__)

BATCH_BYTES = 2 * 1024 * 1024
ROW_OVERHEAD_BYTES = 64

COMPACTED_SHARE = 10
COMPACTED_BYTES_MIN = 256 * 1024
"""A copy of at least this size is compacted once a tenth of its rows have been purged."""


class Round:
    """One pass that updates the shards of one node or external server from the Raft-replicated SQL state.

    The progress record `state` and the queued row changes must agree whenever `save`, which commits both, can be
    called.

    Args:
        check_running: Raises if the holder is stopping.
    """

    def __init__(
        self, holder: str, backend: Backend, view: StoreView, catalog: Catalog, check_running: Callable[[], None]
    ) -> None:
        self.holder, self.view, self.check_running = holder, view, check_running
        self._backend, self._catalog = backend, catalog
        self._saved = self.state = backend.state()
        self._pending: list[Change] = []
        self._pending_bytes = 0
        self.wanted = set(view.map.assigned(holder))

    def begin(self, keeps_extra: bool | None = None) -> bool:
        """Act on the shard map and the catalog. Return False if there is nothing to do, or the store is too old.

        Args:
            keeps_extra: Whether to keep extra copies from now on; None: as before.
        """
        view, state = self.view, self.state
        keeps_extra = state.keeps_extra if keeps_extra is None else keeps_extra
        if (view.epoch, view.index) < (state.epoch, state.seen):
            return False
        is_recovered = state.changes > 0 and state.epoch != view.epoch
        is_ahead = is_recovered and state.ceiling > view.survived(state.epoch)
        if is_ahead or (self._was_replaced(is_recovered) and not self._backend.keep_copy(state)):
            logger.warning("the shards of holder %s have changes that recovery lost; they are set aside", self.holder)
            self._backend.set_aside(state)
            self._saved = self.state = state = CopyState()
            is_recovered = False
        if not (state.changes or self.wanted or keeps_extra):
            return False
        as_of = min(state.as_of, view.survived(state.epoch)) if is_recovered else state.as_of
        self._release(as_of, is_recovered)
        if keeps_extra or state.keeps_extra:
            self._sort_extra(state, as_of, keeps=keeps_extra, is_recovered=is_recovered)
        self.update(tables=view.followed(self._catalog, state.tables))
        if is_recovered:  # a drain skips rows that changed again, and those later changes may have been lost
            self.replay(sorted(self.state.followed_shards()), 0, view.map.horizon)
            self.update(as_of=view.map.horizon)
        self.update(epoch=view.epoch, version=view.map.version)
        self.save()
        return True

    def _was_replaced(self, is_recovered: bool) -> bool:
        """Check whether the mesh has continued from an older copy of shards that this holder is about to delete."""
        state = self.state
        known = self.view.survived(state.epoch) if is_recovered else state.version
        return self.view.map.reverted_at > known and not self.wanted.issuperset(state.complete)

    def _release(self, as_of: int, is_recovered: bool) -> None:
        """Give up the shards that the map has taken away, and those whose missing changes have left the buffer.

        After a recovery it also gives up the shards that it was still receiving, as far as the surviving history knows.
        """
        shard_map = self.view.map
        floors = {
            shard: place.floor
            for shard, place in shard_map.all_places().items()
            if shard in self.wanted and (not is_recovered or self.holder in shard_map.ids(place.holders))
        }
        complete = tuple(shard for shard in self.state.complete if shard in floors and floors[shard] <= as_of)
        incoming: list[Incoming] = []
        for group in () if is_recovered else self.state.incoming:
            began = zip(group.shards, group.floors, strict=True)
            if kept := {shard: floor for shard, floor in began if floors.get(shard) == floor}:
                incoming.append(replace(group, shards=tuple(kept), floors=tuple(kept.values())))
        leaving = self.state.stored_shards().difference(complete, *(group.shards for group in incoming))
        self.update(complete=complete, incoming=tuple(incoming), leaving=tuple(sorted(leaving)))

    def _sort_extra(self, before: CopyState, as_of: int, *, keeps: bool, is_recovered: bool) -> None:
        """Take the extra copies out of the shards that `_release` has given up, or give up the unassigned ones too."""
        from query.shards.holding.extra_copies import keep_extra, promote

        keep_extra(self, before, as_of, is_recovered=is_recovered)
        promote(self)
        self.update(keeps_extra=keeps)
        if not keeps:
            state = self.state
            leaving = before.stored_shards().intersection(state.leaving + state.extra + state.older)
            self.update(extra=(), older=(), comparing=(), leaving=tuple(sorted(leaving)))

    def drain(self) -> None:
        """Copy the changes up to the horizon."""
        horizon = self.view.map.horizon
        if horizon > self.state.as_of:
            self.replay(sorted(self.state.followed_shards()), self.state.as_of, horizon)
            self.update(as_of=horizon)
            self.save()

    def replay(self, shards: Sequence[int], above: int, up_to: int) -> None:
        """Apply the marks of these shards between two log indexes. The last batch is left pending."""
        tables = [table for table in self.state.tables if shards and not table.dropped_at]
        for table in tables:
            for rows, sizes, entry in _batches(self.view.deleted(table, shards, above, up_to)):
                self.add(Delete(table, rows), sizes, entry)
        if any(isinstance(change, Delete) for change in self._pending):
            self.save()  # a full holder gets its room back this way
        for table in tables:
            for rows, sizes, entry in _batches(self.view.written(table, shards, above, up_to)):
                self.add(Put(table, rows, sizes), sizes, entry)

    def purge(self) -> bool:
        """Delete a part of the rows that no reader needs. Return whether there are more."""
        horizon = self.view.map.horizon
        for table in self.state.tables:
            if 0 < table.dropped_at <= horizon:
                tables = tuple(other for other in self.state.tables if other.oid != table.oid)
                self.update(tables=tables, ceiling=max(self.state.ceiling, table.dropped_at))
            elif table.truncated_id and table.truncated_at <= horizon:
                self.update(ceiling=max(self.state.ceiling, table.truncated_at))
                if self._purged(Purge(table, below=table.truncated_id)) == PURGE_ROWS:
                    return True
                self.alter(replace(table, first_id=table.truncated_id, truncated_id=0, truncated_at=0))
        if leaving := self.state.leaving:
            if self._purged(*(Purge(table, leaving) for table in self.state.tables)) >= PURGE_ROWS:
                return True
            self.update(leaving=())
        self.save()
        return False

    def _purged(self, *changes: Purge) -> int:
        self._pending += changes
        count = self.save()
        self.update(purged=self.state.purged + count)
        self.save()
        return count

    def build_indexes(self) -> None:
        for table in self.state.tables:
            if not table.dropped_at and table.indexes != (wanted := wanted_indexes(self._catalog, table.oid)):
                self.alter(replace(table, indexes=wanted))
                self.save()

    def reclaim(self, *, is_settled: bool) -> None:
        """Give unused space back. Compaction waits until no rows are arriving or leaving."""
        self._backend.tidy()
        state = self.state
        if not (is_settled and state.purged) or self._backend.used_bytes() < COMPACTED_BYTES_MIN:
            return
        remaining = sum(rows for table in state.tables for _, rows, _ in self._backend.sizes(table))
        if state.purged * COMPACTED_SHARE >= remaining:
            self._backend.compact(state)
            self.update(purged=0)
            self.save()

    def update(self, **fields: Any) -> None:
        self.state = replace(self.state, **fields)

    def alter(self, table: HeldTable) -> None:
        self.update(tables=tuple(table if other.oid == table.oid else other for other in self.state.tables))

    def add(self, change: Put | Delete, sizes: Sequence[int], entry: int) -> None:
        """Queue a change whose rows are from this log index or earlier, and save the queue if it is large."""
        self.update(ceiling=max(self.state.ceiling, entry))
        self._pending.append(change)
        self._pending_bytes += sum(sizes) + ROW_OVERHEAD_BYTES * len(sizes)
        if self._pending_bytes >= BATCH_BYTES:
            self.save()

    def save(self) -> int:
        """Commit the state and the pending changes, and return the number of purged rows. A failure discards both."""
        changes, self._pending, self._pending_bytes = self._pending, [], 0
        if not changes and self.state == self._saved:
            return 0
        seen = self.view.index if self.state.epoch == self.view.epoch else self.state.seen
        new, self.state = replace(self.state, changes=self._saved.changes + 1, seen=seen), self._saved
        self.check_running()
        purged = self._backend.write(self._saved, new, changes)
        self._saved = self.state = new
        return purged


def _batches(marked: Iterator[Row]) -> Iterator[tuple[list[Row], list[int], int]]:
    """Split rows that begin with their mark's entry. Yield the rows without it, their sizes and the highest entry."""
    pack = msgpack.Packer().pack
    rows: list[Row] = []
    sizes: list[int] = []
    total = highest = 0
    for marked_row in marked:
        rows.append(marked_row[1:])
        sizes.append(len(pack(rows[-1])))
        total, highest = total + sizes[-1] + ROW_OVERHEAD_BYTES, max(highest, marked_row[0])
        if total >= BATCH_BYTES:
            yield rows, sizes, highest
            rows, sizes, total = [], [], 0
    if rows:
        yield rows, sizes, highest
