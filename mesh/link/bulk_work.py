"""What all who work on large messages share in one loop: its time, and memory to seal and to receive them in."""

from __future__ import annotations

import weakref

import trio

from mesh.loop.allocator import unfilled
from mesh.loop.clock import NodeClock

ROOMS_MAX = 2
"""That are kept for the next message, of about a MiB each."""

ROOM_STEP_BYTES = 4096
"""Messages about full chunks differ by some bytes, and are to fit into each other's room."""

_TURNS = trio.lowlevel.RunVar["_Turns | None"]("turns for bulk", None)
_ROOMS = trio.lowlevel.RunVar["weakref.ref[Rooms] | None"]("rooms for bulk", None)


class _Turns:
    def __init__(self) -> None:
        self.queue = trio.Lock()
        self.taken_in = -1  # which turn of the loop


async def bulk_turn() -> None:
    """Wait for the right to work on one message, until the next `await`.

    It is handed on with a turn of trio's loop, in which all else that is ready has its time: so a heartbeat waits for
    one message each turn, half a millisecond, and not for one of each line. Who is alone waits for nothing.
    """
    turns = _TURNS.get()
    if turns is None:
        _TURNS.set(turns := _Turns())
    if turns.queue.locked() or _turn() == turns.taken_in:
        await turns.queue.acquire()
        turns.queue.release()
    turns.taken_in = _turn()


def _turn() -> int:
    """With another clock than a node's it seems to be always the same one."""
    clock = trio.lowlevel.current_clock()
    return clock.turns if isinstance(clock, NodeClock) else -1


class Rooms:
    """Memory that need not be cleared before each message."""

    def __init__(self) -> None:
        self._free: list[memoryview] = []

    def take(self, size_bytes: int) -> memoryview:
        """So much, with anything in it."""
        while self._free:
            if len(room := self._free.pop()) >= size_bytes:
                return room[:size_bytes]
        return memoryview(unfilled(size_bytes + -size_bytes % ROOM_STEP_BYTES))[:size_bytes]

    def give_back(self, room: memoryview) -> None:
        """What `take` gave, and nobody looks at any more. Who fails need not."""
        if len(self._free) < ROOMS_MAX:
            self._free.append(memoryview(room.obj))


def shared_rooms() -> Rooms:
    """Those of this loop; they go with the last who holds them."""
    known = _ROOMS.get()
    rooms = None if known is None else known()
    if rooms is None:
        _ROOMS.set(weakref.ref(rooms := Rooms()))
    return rooms
