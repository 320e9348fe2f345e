"""Tells from gossip records which nodes hold a bundle. No I/O.

A record names only a node's newest bundles. For the others it has a bitmap, with one bit for each bundle that the apps
need, in the order of their names. The bitmap begins with a digest of those names, because a reader whose cluster state
is ahead or behind has another list. Such a reader keeps what the node's last matching bitmap said.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Container, Mapping, Sequence

from consensus.ledger.records import Release
from gossip.members import MemberState
from gossip.record import NodeRecord
from gossip.view import MemberView
from mesh.names import NodeId
from scheduler.bundles.bundles import SHORT_HEX

DIGEST_BYTES = 8


def encode_bitmap(needed: Collection[str], held: Container[str]) -> bytes:
    names = sorted(needed)
    bits = sum(1 << position for position, name in enumerate(names) if name in held)
    return _digest(names) + bits.to_bytes((len(names) + 7) // 8, "little") if bits else b""


def _digest(names: Sequence[str]) -> bytes:
    return hashlib.sha256("".join(names).encode()).digest()[:DIGEST_BYTES]


class Holdings:
    """The bundles that other nodes say they hold."""

    def __init__(self) -> None:
        self._names: list[str] = []
        self._digest = b""
        self._decoded: dict[NodeId, tuple[bytes, frozenset[str]]] = {}  # the last matching bitmap, and its bundles

    def set_needed(self, needed: Collection[str]) -> None:
        self._names = sorted(needed)
        self._digest = _digest(self._names)

    def holds(self, record: NodeRecord, bundle: str) -> bool:
        return bundle in self._in_bitmap(record) or bundle[:SHORT_HEX] in record.bundles

    def _in_bitmap(self, record: NodeRecord) -> frozenset[str]:
        bitmap = record.bundle_bitmap
        if not bitmap:
            self._decoded.pop(record.node_id, None)
        known, held = self._decoded.get(record.node_id, (b"", frozenset()))
        if bitmap != known and bitmap[:DIGEST_BYTES] == self._digest:
            bits = int.from_bytes(bitmap[DIGEST_BYTES:], "little")
            held = frozenset(name for position, name in enumerate(self._names) if bits >> position & 1)
            self._decoded[record.node_id] = bitmap, held
        return held


def holders_first(
    me: NodeId,
    bundle: str,
    releases: Mapping[tuple[str, int], Release],
    views: Mapping[NodeId, MemberView],
    part_time: Container[NodeId] = (),
) -> list[NodeId]:
    """Who may give this bundle: those who say so now, then those who had it when it was deployed, then whoever lives:
    a record tells of so many bundles only. Part-time nodes and those that are not known to live come last, because each
    may cost a wait."""
    saying = [
        node_id
        for node_id, view in sorted(views.items())
        if view.record is not None and bundle[:SHORT_HEX] in view.record.bundles
    ]
    had = [node_id for release in releases.values() if release.bundle == bundle for node_id in release.holders]
    living = [node_id for node_id, view in sorted(views.items()) if view.state is MemberState.ALIVE]
    others = [node_id for node_id in dict.fromkeys((*saying, *had, *living)) if node_id != me]
    return sorted(others, key=lambda node_id: (node_id not in living, node_id in part_time))
