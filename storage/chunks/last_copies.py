"""The last copy of a large chunk, which nobody waits for: the system writes it when it likes, as with any file.

So it takes no sync from those who wait for the same disk, and it can be sent while the others are being synced. It
counts for nothing until it is durable, a minute later at most: whoever vouches for it, or is given it once more, makes
it so first, and after a crash it is compared with its name (docs/design/storage.md).

It is not compared when it comes: the connection has proved that these are the bytes that a trusted node has just named,
and another holder compares the same ones before anybody is told that they are safe.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import trio

from storage.chunks.lazy_store import Shelf

UNSYNCED_S = 30.0
"""At least, and less than twice that. Linux begins to write what is so old; to sync it costs little then."""


class LastCopies:
    """Those on this node; one task for the life of the daemon, which has no timer while there are none.

    Args:
        store: Its chunks.
        on_disk: Has something done in a thread.
    """

    def __init__(self, store: Shelf, on_disk: Callable[[Callable[[], None]], Awaitable[None]]) -> None:
        self._store = store
        self._on_disk = on_disk
        self._came = trio.Event()

    async def put(self, name: bytes, sealed: bytes) -> None:
        """Raises as `Shelf.put`."""
        await self._on_disk(lambda: self._store.put(name, sealed, is_compared=True, may_wait=True))
        self._came.set()

    async def run(self) -> None:
        """Make them durable, until cancelled. Raises DiskError if the process must end."""
        while True:
            await self._came.wait()
            self._came = trio.Event()
            names = self._store.unsynced()
            await trio.sleep(UNSYNCED_S)
            for name in names:
                await self._on_disk(partial(self._store.settle, name))
