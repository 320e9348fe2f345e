"""Decides which copies of chunks a node has room for.

A node stops taking the less important copies while it still has room, and evicts them as that room shrinks
(`storage.maintenance.eviction`). The limits are multiples of a *step*, which grows with the node's capacity:

    room, in steps    takes                 evicts
    above 4           all copies
    2 to 4            all but third copies  third copies, below 3
    0 to 2            required copies       also optional second copies, below 1

A kind of copy is evicted only well below the room at which it is taken, so repair and eviction never undo each other.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum

import trio

from consensus.log.disk import NoSpace
from mesh.errors import FreecloudError
from storage.chunks.chunks import CIPHERTEXT_BYTES_MAX

STEPS_IN_CAPACITY = 16
STEP_BYTES_MIN, STEP_BYTES_MAX = 8 << 20, 256 << 20

EVICTION_WAIT_S = 5.0
"""How long a copy waits for an eviction that frees nothing. It is below the sender's time limit."""

NO_ROOM_CODES = (NoSpace.code, "limit.disk-mark")


class CopyKind(Enum):
    """How much a chunk needs one more copy. A lower value is more important."""

    REQUIRED = 0  # the first copy, or the second in a bucket that needs two
    SECOND = 1  # the second copy in a bucket that allows one
    THIRD = 2

    def is_covered_by(self, refused: CopyKind | None) -> bool:
        """Return whether a node that refuses that kind of copy also refuses this kind."""
        return refused is not None and self.value >= refused.value


_TAKEN_ABOVE_STEPS = {CopyKind.REQUIRED: 0, CopyKind.SECOND: 2, CopyKind.THIRD: 4}
_EVICTED_BELOW_STEPS = {CopyKind.SECOND: 1, CopyKind.THIRD: 3}


def is_no_room(error: FreecloudError) -> bool:
    """Return whether a node refused a copy for lack of disk space."""
    return error.stable_code in NO_ROOM_CODES


class Room:
    """This node's disk space for chunks.

    Args:
        room_bytes: Measures the space that is left for chunks. It is negative if other data has taken some of theirs.
        stored_bytes: Returns the size of the chunks on this node.
    """

    def __init__(self, room_bytes: Callable[[], int], stored_bytes: Callable[[], int]) -> None:
        self._room_bytes = room_bytes
        self._stored_bytes = stored_bytes
        self.make_room: Callable[[], trio.Event | None] = lambda: None
        """Starts an eviction. Returns an event for its next progress, or None if waiting for it is useless."""

    def _steps(self) -> tuple[int, int]:
        """Return the room and the size of a step, in bytes."""
        room_bytes = self._room_bytes()
        step_bytes = (self._stored_bytes() + room_bytes) // STEPS_IN_CAPACITY
        return room_bytes, max(STEP_BYTES_MIN, min(step_bytes, STEP_BYTES_MAX))

    def refused(self) -> CopyKind | None:
        """Return the most important kind of copy that does not fit, or None if all kinds fit."""
        room_bytes, step_bytes = self._steps()
        for kind, steps in _TAKEN_ABOVE_STEPS.items():
            if room_bytes < steps * step_bytes + CIPHERTEXT_BYTES_MAX:
                return kind
        return None

    def fits(self, size_bytes: int) -> bool:
        return self._room_bytes() >= size_bytes + CIPHERTEXT_BYTES_MAX

    def lacking_bytes(self) -> int:
        """Return how much more room this node needs to take all kinds of copies."""
        room_bytes, step_bytes = self._steps()
        return max(0, _TAKEN_ABOVE_STEPS[CopyKind.THIRD] * step_bytes + CIPHERTEXT_BYTES_MAX - room_bytes)

    def takes(self, kind: CopyKind) -> bool:
        return not kind.is_covered_by(self.refused())

    def excess_bytes(self, kind: CopyKind) -> int:
        """Return how many bytes of this kind of copy to evict. That includes half a step, so that it is done rarely."""
        room_bytes, step_bytes = self._steps()
        lacking_bytes = _EVICTED_BELOW_STEPS[kind] * step_bytes - room_bytes
        return lacking_bytes + step_bytes // 2 if lacking_bytes > 0 else 0

    async def admit(self, kind: CopyKind) -> None:
        """Wait until a copy fits, if less important ones can be evicted for it. Raises NoSpace otherwise."""
        with trio.move_on_after(EVICTION_WAIT_S):
            while not self.takes(kind):
                if kind is CopyKind.THIRD or (progress := self.make_room()) is None:
                    break
                await progress.wait()
            else:
                return
        raise NoSpace(
            "this node has no disk space for more chunks",
            why="the rest of its disk is reserved for its own data and for more important copies",
            hint="free some disk space or remove stored files; see `freecloud disk` and `freecloud storage status`",
        )


def unlimited_room() -> Room:
    """Return a `Room` that leaves all refusals to the chunk store."""
    return Room(lambda: 1 << 60, int)
