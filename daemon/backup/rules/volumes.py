"""Refuses a restore over existing volumes. The command saves and restores their files through the volume routes."""

from __future__ import annotations

from collections.abc import Iterable

from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules


async def _contents(context: BackupContext) -> dict[str, Iterable[str]]:
    return {"volumes of apps": context.core.ledger.state.volumes.apps}


RULES = BackupRules(contents=_contents)
