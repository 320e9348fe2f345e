"""Paces the encryption of large RPC messages and reuses their buffers, across all connections of an event loop."""

from __future__ import annotations

import weakref

import trio

from mesh.loop.clock import NodeClock

FREE_BUFFERS_MAX = 2
"""The most free buffers that are kept for reuse. Each has about one MiB."""

BUFFER_STEP_BYTES = 4096
"""Buffer sizes are rounded up to a multiple of this, so that chunk messages of nearly equal size can share buffers."""

_PACER = trio.lowlevel.RunVar["_Pacer | None"]("bulk pacer", None)
_BUFFER_POOL = trio.lowlevel.RunVar["weakref.ref[BufferPool] | None"]("bulk buffer pool", None)


class _Pacer:
    def __init__(self) -> None:
        self.queue = trio.Lock()
        self.last_iteration = -1  # the event-loop iteration in which the last message was processed


async def pace_bulk_work() -> None:
    """Wait for a turn to encrypt or decrypt one large message, so that this work does not hold up heartbeats.

    All connections together get one turn per event-loop iteration, which takes about half a millisecond. The turn ends
    at the caller's next `await`. Without contention this returns immediately.
    """
    pacer = _PACER.get()
    if pacer is None:
        _PACER.set(pacer := _Pacer())
    if pacer.queue.locked() or _current_iteration() == pacer.last_iteration:
        await pacer.queue.acquire()
        pacer.queue.release()
    pacer.last_iteration = _current_iteration()


def _current_iteration() -> int:
    """Return the number of the current event-loop iteration, or always -1 if the clock is not a `NodeClock`."""
    clock = trio.lowlevel.current_clock()
    return clock.iterations if isinstance(clock, NodeClock) else -1


class BufferPool:
    """A pool of reusable buffers, which avoids allocating and zeroing memory for each large message."""

    def __init__(self) -> None:
        self._free: list[memoryview] = []

    def acquire(self, size_bytes: int) -> memoryview:
        """Return a buffer of this size. It may hold an earlier message."""
        while self._free:
            if len(buffer := self._free.pop()) >= size_bytes:
                return buffer[:size_bytes]
        return memoryview(bytearray(size_bytes + -size_bytes % BUFFER_STEP_BYTES))[:size_bytes]

    def release(self, buffer: memoryview) -> None:
        """Release a buffer from `acquire` that is no longer in use. Error paths may skip this."""
        if len(self._free) < FREE_BUFFERS_MAX:
            self._free.append(memoryview(buffer.obj))


def shared_buffer_pool() -> BufferPool:
    """Return this event loop's buffer pool, which is freed when its last user drops it."""
    reference = _BUFFER_POOL.get()
    pool = None if reference is None else reference()
    if pool is None:
        _BUFFER_POOL.set(weakref.ref(pool := BufferPool()))
    return pool
