"""Counts the copies that repair cannot make for lack of room, and names them in a node's gossip record."""

from __future__ import annotations

from collections.abc import Collection

from mesh.dataclass import dataclass
from storage.replication.room import CopyKind

ONE_COPY = "files-one-copy"
"""The condition of a node that has the only copy of some chunks."""

TWO_COPIES = "files-two-copies"
"""The condition of a node that has found no room for the third copy of some chunks."""

_NO_ROOM = {kind: f"files-no-room:{kind.name.lower()}" for kind in CopyKind}


@dataclass(frozen=True, slots=True)
class Shortfall:
    """Numbers of chunks. Each chunk is counted by the node that would send its missing copies."""

    one_copy: int = 0
    two_copies: int = 0

    def with_chunk(self, copies: int) -> Shortfall:
        return Shortfall(self.one_copy + (copies == 1), self.two_copies + (copies == 2))

    def at_least(self, other: Shortfall) -> Shortfall:
        return Shortfall(max(self.one_copy, other.one_copy), max(self.two_copies, other.two_copies))


def conditions_of(shortfall: Shortfall, refused: CopyKind | None) -> list[str]:
    """Return the conditions that a node publishes. `refused` is the result of its `Room.refused`."""
    holds = {ONE_COPY: shortfall.one_copy, TWO_COPIES: shortfall.two_copies}
    conditions = [condition for condition, chunks in holds.items() if chunks]
    if refused is not None:
        conditions.append(_NO_ROOM[refused])
    return conditions


def refused_in(conditions: Collection[str]) -> CopyKind | None:
    """Return the most important kind of copy that a node with these conditions has no room for."""
    if not conditions:
        return None
    return next((kind for kind, condition in _NO_ROOM.items() if condition in conditions), None)
