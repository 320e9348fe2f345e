"""Group commit for small chunks: chunks that arrive while the disk is busy are written with one fsync."""

from __future__ import annotations

from collections import deque
from dataclasses import field
from functools import partial

import trio

from mesh.dataclass import dataclass
from mesh.errors import DiskError, FreecloudError, UnavailableError
from mesh.loop.dedicated_thread import DedicatedThread
from mesh.loop.future import OneShotFuture
from storage.chunks.chunk_store import PACKED_BYTES_MAX
from storage.chunks.lazy_store import LazyChunkStore

BATCH_MAX = 64
"""The most chunks in one batch (8 MiB), which bounds how long a writer waits for other writers' chunks."""


@dataclass(frozen=True, slots=True)
class _PendingWrite:
    name: bytes
    ciphertext: bytes
    outcome: OneShotFuture[FreecloudError | None] = field(default_factory=OneShotFuture)


class ChunkWriter:
    """The background task that writes small chunks in batches. Its thread starts with the first chunk.

    The queue needs no limit of its own, because each waiting caller already holds its chunk in memory.
    """

    def __init__(self, store: LazyChunkStore) -> None:
        self._store = store
        self._queue: deque[_PendingWrite] = deque()
        self._batch: list[_PendingWrite] = []  # being written
        self._wanted = trio.Event()
        self._thread = DedicatedThread("chunks")
        self._is_idle = False  # the task is waiting and no write is in progress
        self._has_ended = False

    @staticmethod
    def accepts(ciphertext: bytes) -> bool:
        """Return whether a chunk is small. A large one needs its own file and syncs, and would delay the batch."""
        return len(ciphertext) <= PACKED_BYTES_MAX

    async def put(self, name: bytes, ciphertext: bytes) -> None:
        """Store a chunk durably. Raises as `LazyChunkStore.put`, and UnavailableError at shutdown."""
        if self._has_ended:
            raise _shutdown_error()
        pending = _PendingWrite(name, ciphertext)
        self._queue.append(pending)
        if self._is_idle:
            self._begin()
        else:
            self._wanted.set()
        if refused := await pending.outcome.wait():
            raise refused

    async def run(self) -> None:
        """Write batches until cancelled, finishing the current one first.

        Raises:
            DiskError: The process must end.
        """
        ended: FreecloudError = _shutdown_error()
        try:
            await self._wanted.wait()
            async with self._thread:
                while True:
                    await trio.lowlevel.checkpoint_if_cancelled()  # batches may follow each other indefinitely
                    if self._queue:
                        self._begin()
                    else:
                        self._is_idle = True
                    outcomes = await self._thread.wait_result()
                    for pending, refused in zip(self._batch, outcomes, strict=True):
                        pending.outcome.set_result(refused)
        except DiskError as error:
            ended = error
            raise
        finally:
            self._has_ended, self._is_idle = True, False
            for pending in (*self._batch, *self._queue):
                pending.outcome.set_result(ended)

    def _begin(self) -> None:
        self._is_idle = False
        self._batch = [self._queue.popleft() for _ in range(min(BATCH_MAX, len(self._queue)))]
        self._thread.start(partial(self._put, self._batch))

    def _put(self, batch: list[_PendingWrite]) -> list[FreecloudError | None]:
        """Write a batch. This runs in the writer's thread."""
        if len(batch) > 1:
            return self._store.put_many([(pending.name, pending.ciphertext) for pending in batch])
        try:
            self._store.put(batch[0].name, batch[0].ciphertext)
        except DiskError:
            raise
        except FreecloudError as error:
            return [error]
        return [None]


def _shutdown_error() -> UnavailableError:
    return UnavailableError("this node is not accepting chunks", why="it is shutting down")
