"""Deferred fsync for the last replica of a large chunk, which is not part of the write quorum.

The copy is left to the kernel's writeback, so it does not compete with fsyncs that clients wait for, and can be sent
while the other copies are syncing. It does not count as a replica until it is durable, at most a minute later. The node
syncs it earlier if asked to confirm the copy or to store it again, and verifies its hash after a crash
(docs/design/storage.md).

The hash is not verified on arrival: the bytes come over an authenticated connection from the trusted node that just
hashed them, and another replica verifies the same bytes before the upload is acknowledged.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import trio

from storage.chunks.lazy_store import LazyChunkStore

UNSYNCED_S = 30.0
"""A chunk stays unsynced for one to two times this long. Linux has begun to write it by then, so the sync is cheap."""


class LastCopies:
    """Stores chunks without fsync, and syncs them later in a background task. No timer runs while none is pending.

    Args:
        store: The local chunk store.
        on_disk: Runs a blocking call in a thread.
    """

    def __init__(self, store: LazyChunkStore, on_disk: Callable[[Callable[[], None]], Awaitable[None]]) -> None:
        self._store = store
        self._on_disk = on_disk
        self._has_unsynced = trio.Event()

    async def put(self, name: bytes, ciphertext: bytes) -> None:
        """Store a chunk without fsync. Raises as `LazyChunkStore.put`."""
        await self._on_disk(lambda: self._store.put(name, ciphertext, is_verified=True, defer_sync=True))
        self._has_unsynced.set()

    async def run(self) -> None:
        """Sync the stored chunks until cancelled. Raises DiskError if the process must end."""
        while True:
            await self._has_unsynced.wait()
            self._has_unsynced = trio.Event()
            names = self._store.unsynced()
            await trio.sleep(UNSYNCED_S)
            for name in names:
                await self._on_disk(partial(self._store.sync, name))
