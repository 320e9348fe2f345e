"""Collects the records of a backup from the rules of all features."""

from __future__ import annotations

from daemon.backup.context import BackupContext
from daemon.backup.records import Record, Stage
from daemon.cluster.leader_wait import change_deadline
from mesh.errors import UsageError

SECTIONS = {
    "settings": (Stage.SETTINGS,),
    "postgres": (Stage.POSTGRES,),
    "postgres-apps": (Stage.POSTGRES_APPS,),
    "apps": (
        Stage.IMAGES,
        Stage.SECRETS,
        Stage.BEFORE_APPS,
        Stage.APPS,
        Stage.LATE_SECRETS,
        Stage.AFTER_APPS,
        Stage.LAST,
    ),
}


async def read_section(context: BackupContext, section: str) -> list[Record]:
    """Return a section's records, in the order of restoring."""
    if section not in SECTIONS:
        raise UsageError(f"parameter 'section' must be one of {', '.join(SECTIONS)}")
    await context.core.ledger.read_barrier(deadline=change_deadline(context.core))
    stages = {
        stage: [record for rules in context.rules if stage in rules.read for record in rules.read[stage](context)]
        for stage in SECTIONS[section]
    }
    for stage, records in stages.items():
        for rules in context.rules:
            if stage in rules.fetch:
                records.extend(await rules.fetch[stage](context))
    return [record for records in stages.values() for record in records]
