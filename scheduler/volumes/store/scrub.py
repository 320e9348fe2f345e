"""Finds damage in bounded steps: a store's own by its checksums, and differences between members by comparisons."""

from __future__ import annotations

from scheduler.volumes.store import digests, tables
from scheduler.volumes.store.changes import Comparison
from scheduler.volumes.store.checksums import CHUNK_BYTES
from scheduler.volumes.store.store import Store
from scheduler.volumes.store.tables import Row, Table


class _Cursor:
    """A place in a cycle of tables."""

    def __init__(self, cycle: tuple[Table, ...]) -> None:
        self._cycle = cycle
        self._index = 0
        self.after: Row = ()

    @property
    def table(self) -> Table:
        return self._cycle[self._index]

    def advance(self, last_key: Row | None) -> bool:
        """Move behind a key, or with None to the next table. Return whether the cycle begins again."""
        self.after = last_key or ()
        if last_key is None:
            self._index = (self._index + 1) % len(self._cycle)
        return last_key is None and self._index == 0


class Scrub:
    """Checks all rows and chunks of a store against their checksums, again and again."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._cursor = _Cursor(tuple(tables.TABLES.values()))

    def step(self) -> bool:
        """Check about 1 MiB, and return whether a pass has ended. Do nothing while the store is not exact.

        Damaged chunks are added to `store.content.damaged`.

        Raises:
            DamagedError: meta.db is damaged.
        """
        if not self._store.is_exact:
            return False
        content, table = self._store.content, self._cursor.table
        content.save_checksums()
        rows = self._store.meta.rows(table, self._cursor.after, table.rows_per_step)
        checked_bytes = 0
        for row in map(self._store.meta.check, rows):
            if table is tables.CHUNKS:
                inode, chunk, sums = row[:3]
                data = content.read_chunk(inode, chunk)
                content.check_chunk(inode, chunk, sums, data)
                content.files.evict(inode, chunk * CHUNK_BYTES, CHUNK_BYTES)
                checked_bytes += max(len(data), CHUNK_BYTES // 4)
                if checked_bytes >= tables.STEP_BYTES:
                    return self._cursor.advance(row[:2])
        return self._cursor.advance(rows[-1][: len(table.key)] if rows else None)


class Comparer:
    """Makes the comparisons that a primary sends through its log, which cover the whole store in turn."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._cursor = _Cursor(digests.COMPARED)
        self.passes = 0

    def next(self) -> Comparison:
        """Return the only change of the next frame. As for a checkpoint, the store must hold no uncommitted change.

        Raises:
            DamagedError: meta.db is damaged.
        """
        store, table, after = self._store, self._cursor.table, self._cursor.after
        assert store.is_exact and store.applied == store.ring.last
        store.content.save_checksums()
        digest, last_key = digests.of_rows(store.meta, table.name, after, table.rows_per_step)
        if self._cursor.advance(last_key):
            self.passes += 1
        return Comparison(store.applied.position, table.name, after, table.rows_per_step, digest)
