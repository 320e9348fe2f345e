"""An acknowledged chunk is always on at least two disks, wherever it is moved.

One disk is enough for a mesh that has removed all other nodes, as after a lost majority.

Disks lose nothing here, so a missing copy was wrongly deleted.
"""

from __future__ import annotations

from collections import defaultdict

from storage.replication.placement import WRITE_QUORUM
from tests.sim.checkers.violation import Violation


class Pieces:
    """What lies on every node's disk for pieces, which outlives its processes."""

    def __init__(self) -> None:
        self.on: defaultdict[str, dict[bytes, int]] = defaultdict(dict)
        """By the node's name: pieces, each with its generation."""
        self.kept: dict[bytes, int] = {}
        """Those that somebody was told to be safe, in that order, each with the least number of its disks."""

    def put(self, node: str, piece: bytes) -> None:
        """It is durable there; one that is there already counts as new."""
        self.on[node][piece] = self.on[node].get(piece, -1) + 1

    def called_kept(self, piece: bytes, nodes: int) -> None:
        """By somebody whose mesh has so many nodes that it has not given up."""
        self.kept[piece] = max(1, min(WRITE_QUORUM, nodes))
        self._check(piece, "was called kept")

    def drop(self, node: str, piece: bytes) -> None:
        """This node throws it away."""
        del self.on[node][piece]
        if piece in self.kept:
            self._check(piece, f"was thrown away by {node}")

    def _check(self, piece: bytes, what: str) -> None:
        holders = [node for node, held in self.on.items() if piece in held]
        if len(holders) < self.kept[piece]:
            raise Violation("pieces", f"{piece.hex()[:8]} {what}, and lies on {holders or 'no disk'}")
