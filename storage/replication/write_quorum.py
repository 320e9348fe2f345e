"""Tracks whether the write of one chunk has reached its quorum."""

from __future__ import annotations

from dataclasses import dataclass, field

import trio

from mesh.errors import UnavailableError
from mesh.names import NodeId
from storage.replication.placement import ChunkPlacement


class StoreFullError(UnavailableError):
    """Too few nodes stored a chunk, and at least one of the others had no disk space for it."""

    has_one_copy = False
    """Whether the write would have succeeded in a bucket that allows one copy."""


NO_ROOM = "limit.room"
"""The code of a `StoreFullError` whose only cause is disk space."""

ROOM_ADVICE = "remove files, or add a node or disk space"


def advice_for_one_copy(bucket: str) -> str:
    command = f"freecloud storage min-copies {bucket} 1"
    return f"{ROOM_ADVICE}; to allow one copy, which is lost if its disk fails, run `{command}`"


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
    stored_on: set[NodeId] = field(default_factory=set)
    full: set[NodeId] = field(default_factory=set)  # nodes that had no room; `reasons` are those of the others
    is_outdated: bool = False  # a node has a newer layout
    decided: trio.Event = field(default_factory=trio.Event)
    urgent: trio.Event = field(default_factory=trio.Event)  # the remaining copies should wait no longer
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)  # cancels all its transfers

    @property
    def may_succeed_soon(self) -> bool:
        """Whether a failed write is worth repeating, because a node is starting or a main node will go on alone."""
        return self.placement.has_newcomers or (self.placement.may_go_alone and not self.full)

    def end(self, slot: NodeId | None, *, is_stored: bool) -> None:
        self.pending -= 1
        self.stored += is_stored
        self.filled.add(slot)  # even without a copy, if no node was left to try; the other copies must suffice
        if not self.is_safe and self.stored >= self.required:
            self.is_safe = self.placement.is_safe(self.name, self.filled, self.stored)
        if self.is_safe or not self.pending:
            self.decided.set()
            self.urgent.set()

    def note_full(self, node_id: NodeId) -> None:
        self.full.add(node_id)
        self.urgent.set()

    async def wait_until(self, deadline: float) -> None:
        """Wait until the outcome is decided, or until the deadline."""
        if not self.decided.is_set():
            with trio.move_on_at(deadline):
                await self.decided.wait()

    async def hold_back(self, deadline: float) -> None:
        """Delay a further copy until the outcome is decided or a node has no room, or until the deadline."""
        if not self.urgent.is_set():
            with trio.move_on_at(deadline):
                await self.urgent.wait()

    def mark_outdated(self) -> None:
        self.is_outdated = True
        self.decided.set()
        self.urgent.set()

    def error(self) -> UnavailableError:
        """Describe why the write failed. `Redundancy.explain` replaces the nodes' ids by their names."""
        reasons = list(dict.fromkeys(self.reasons))
        if self.full:
            reasons.append(f"no disk space is left for files on {', '.join(sorted(self.full))}")
        why = "; ".join(reasons) or "no node responded in time"
        if self.full and not self.reasons and not self.pending:
            what = "not enough space for a second copy" if self.stored else "not enough space"
            error = StoreFullError(what, why=why, hint=ROOM_ADVICE, code=NO_ROOM)
            error.has_one_copy = bool(self.stored)
            return error
        what = f"only {self.stored} of {self.required} nodes stored a copy"
        if self.stored >= self.required:
            what = "too few of the nodes responsible for a chunk stored a copy"
        kind = StoreFullError if self.full else UnavailableError
        return kind(what, why=why, hint="start or add a node, or run `freecloud nodes replace` for a lost one")
