"""Reads and writes the sentences in which versions before feature level 30 stored scheduling decisions.

Those versions match these exact texts, and their assignments outlive an upgrade. Never change them. They are copies, so
that the messages which users see can be reworded.
"""

from __future__ import annotations

import re
from dataclasses import replace

from consensus.ledger.ledger_entries import Assign
from gossip.record import ReplicaStage

TYPED_LEVEL = 30

_LEASE = "; it has a lease, because the volumes that it mounts fail over"
_MOVE = re.compile(r"replaces (\S+) on ")

_CANNOT_START = "cannot start: "
_STAGES = {
    "fetching its source": ReplicaStage.PREPARING,
    "fetching its image": ReplicaStage.PREPARING,
    "installing dependencies": ReplicaStage.PREPARING,
    "waiting for its volumes": ReplicaStage.WAITING_FOR_VOLUMES,
}


def has_lease(reason: str) -> bool:
    return reason.endswith(_LEASE)


def moved_from(reason: str) -> str:
    match = _MOVE.match(reason)
    return match[1] if match else ""


def assign_at_level(entry: Assign, level: int) -> Assign:
    """Return the entry as the mesh can read it: below level 30, with its decisions in the reason."""
    if level >= TYPED_LEVEL:
        return entry
    reason = entry.reason
    if entry.moved_from and moved_from(reason) != entry.moved_from:
        reason = f"replaces {entry.moved_from} on another node: {reason}"
    if entry.has_lease and not has_lease(reason):
        reason += _LEASE
    return replace(entry, reason=reason, has_lease=False, moved_from="")


def stage(detail: str) -> ReplicaStage:
    return ReplicaStage.CANNOT_START if detail.startswith(_CANNOT_START) else _STAGES.get(detail, ReplicaStage.NONE)
