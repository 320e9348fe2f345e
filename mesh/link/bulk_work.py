"""Paces the encryption of large RPC messages and reuses their buffers, across all connections of an event loop."""

from __future__ import annotations

import weakref

import trio

from mesh.loop.clock import NodeClock

ROOMS_MAX = 2
"""The most free buffers that are kept for reuse. Each has about one MiB."""

ROOM_STEP_BYTES = 4096
"""Buffer sizes are rounded up to a multiple of this, so that chunk messages of nearly equal size can share buffers."""

_TURNS = trio.lowlevel.RunVar["_Pacer | None"]("turns for bulk", None)
_ROOMS = trio.lowlevel.RunVar["weakref.ref[BufferPool] | None"]("rooms for bulk", None)


class _Pacer:
    def __init__(self) -> None:
        self.queue = trio.Lock()
        self.taken_in = -1  # the event-loop iteration in which the last message was processed


async def bulk_turn() -> None:
    """Wait for a turn to encrypt or decrypt one large message, so that this work does not hold up heartbeats.

    All connections together get one turn per event-loop iteration, which takes about half a millisecond. The turn ends
    at the caller's next `await`. Without contention this returns immediately.
    """
    turns = _TURNS.get()
    if turns is None:
        _TURNS.set(turns := _Pacer())
    if turns.queue.locked() or _turn() == turns.taken_in:
        await turns.queue.acquire()
        turns.queue.release()
    turns.taken_in = _turn()


def _turn() -> int:
    """Return the number of the current event-loop iteration, or always -1 if the clock is not a `NodeClock`."""
    clock = trio.lowlevel.current_clock()
    return clock.turns if isinstance(clock, NodeClock) else -1


class BufferPool:
    """A pool of reusable buffers, which avoids allocating and zeroing memory for each large message."""

    def __init__(self) -> None:
        self._free: list[memoryview] = []

    def take(self, size_bytes: int) -> memoryview:
        """Return a buffer of this size. It may hold an earlier message."""
        while self._free:
            if len(room := self._free.pop()) >= size_bytes:
                return room[:size_bytes]
        return memoryview(bytearray(size_bytes + -size_bytes % ROOM_STEP_BYTES))[:size_bytes]

    def give_back(self, room: memoryview) -> None:
        """Release a buffer from `take` that is no longer in use. Error paths may skip this."""
        if len(self._free) < ROOMS_MAX:
            self._free.append(memoryview(room.obj))


def shared_rooms() -> BufferPool:
    """Return this event loop's buffer pool, which is freed when its last user drops it."""
    known = _ROOMS.get()
    rooms = None if known is None else known()
    if rooms is None:
        _ROOMS.set(weakref.ref(rooms := BufferPool()))
    return rooms
