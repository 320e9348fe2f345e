"""Tracks whether the write of one chunk has reached its quorum."""

from __future__ import annotations

from dataclasses import dataclass, field

import trio

from mesh.errors import UnavailableError
from mesh.names import NodeId
from storage.replication.placement import ChunkPlacement


class StoreFullError(UnavailableError):
    """Too few nodes stored a chunk, and at least one of the others had no disk space for it."""


@dataclass(slots=True)
class WriteQuorum:
    """Counts the stored and pending copies of one chunk write, and signals when its outcome is decided."""

    name: bytes
    placement: ChunkPlacement
    pending: int  # copies that may still be stored
    required: int  # the least number of copies
    stored: int = 0
    is_safe: bool = False
    late_bytes: int = 0  # its share of `late_bytes`, from the decision until the last copy is stored
    filled: set[NodeId | None] = field(default_factory=set)
    reasons: list[str] = field(default_factory=list)
    is_any_disk_full: bool = False
    is_outdated: bool = False  # a node has a newer layout
    decided: trio.Event = field(default_factory=trio.Event)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)  # cancels all its transfers

    @property
    def may_succeed_soon(self) -> bool:
        """Whether a failed write is worth repeating, because a node is starting or a main node will go on alone."""
        return self.placement.has_newcomers or (self.placement.may_go_alone and not self.is_any_disk_full)

    def end(self, slot: NodeId | None, *, is_stored: bool) -> None:
        self.pending -= 1
        self.stored += is_stored
        self.filled.add(slot)  # even without a copy, if no node was left to try; the other copies must suffice
        if not self.is_safe and self.stored >= self.required:
            self.is_safe = self.placement.is_safe(self.name, self.filled, self.stored)
        if self.is_safe or not self.pending:
            self.decided.set()

    async def wait_until(self, deadline: float) -> None:
        """Wait until the outcome is decided, or until the deadline."""
        if not self.decided.is_set():
            with trio.move_on_at(deadline):
                await self.decided.wait()

    def mark_outdated(self) -> None:
        self.is_outdated = True
        self.decided.set()
