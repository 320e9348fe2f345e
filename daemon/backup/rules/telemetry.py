"""Refuses a restore over existing telemetry destinations. They are saved and restored as a secret."""

from __future__ import annotations

from collections.abc import Iterable

from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules
from daemon.monitoring.export.store import DestinationStore


async def _contents(context: BackupContext) -> dict[str, Iterable[str]]:
    return {"telemetry destinations": DestinationStore(context.core.ledger, context.core.keys).read()}


RULES = BackupRules(contents=_contents)
