"""Errors of reads from sharded tables that the session handles."""

from __future__ import annotations

from query.errors import SqlError


class SnapshotTooOld(SqlError):
    """Raised when a shard's replicas have changes newer than the reader's snapshot, so it must retry (40001)."""

    def __init__(self) -> None:
        detail = "The holders of a sharded table have moved past the state that this transaction sees."
        super().__init__("40001", "snapshot too old", detail=detail, hint="Retry the transaction.")
