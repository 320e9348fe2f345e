"""Saves and restores which system buckets allow one copy. It comes first, or their data might not fit."""

from __future__ import annotations

from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step, required
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.system_objects import SYSTEM_BUCKETS, set_min_copies
from daemon.files.room import one_copy_buckets


async def _fetch(context: BackupContext) -> list[Record]:
    for name in SYSTEM_BUCKETS:
        await context.files.indexes.refresh(name, allow_stale=True)
    names = [name for name in one_copy_buckets(context.files) if name in SYSTEM_BUCKETS]
    return [("system_bucket", {"name": name, "min_copies": 1}) for name in names]


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    await set_min_copies(context.files, fields["name"], fields["min_copies"], deadline=change_deadline(context.core))
    return []


RULES = BackupRules(
    fetch={Stage.SETTINGS: _fetch},
    steps={"system_bucket": Step(_restore, required(name="string", min_copies="integer"))},
)
