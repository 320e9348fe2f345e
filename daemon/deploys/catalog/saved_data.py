"""Lists the data of an installed program that the checkpoint before an update saves, and the rest. No I/O."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.features.volume_records import Reason
from consensus.ledger.ledger_state import LedgerState
from daemon.apps.projects.ownership import outside_users, project_databases
from scheduler.manifest.manifest import Manifest
from scheduler.shared_databases import BUILT_IN, database_name
from scheduler.volumes.steps import volumes_to_save


def data_of(state: LedgerState, members: Mapping[str, Manifest]) -> tuple[list[str], list[str]]:
    """Describe the data that a rollback would bring back, and the data that it would leave as it is."""
    saved, others = list[str](), list[str]()
    for app, manifest in members.items():
        if (record := state.volumes.apps.get(app)) is not None:
            included = volumes_to_save(record, {each.name: each for each in manifest.volumes}, Reason.DEPLOY)
            excluded = [each for each in record.volumes if each not in included]
            saved += [f"the volume {app}/{each.name}" for each in included]
            others += [f"the volume {app}/{each.name} (snapshots are off)" for each in excluded]
        others += [f"the shared folder {each.source}" for each in manifest.folders if not each.read_only]
    own = [name for name in project_databases(state, members) if not outside_users(state, name, members)]
    saved += [f"the PostgreSQL database {name}" for name in own]
    for name in sorted({database_name(state, each) for each in members.values()} - {"", *own}):
        if name in state.postgres.databases:
            others.append(f"the PostgreSQL database {name} (shared with another app)")
        elif name == BUILT_IN:
            saved.append("its tables in the built-in engine")
        else:
            others.append(f"the attached database {name}")
    saved += [f"the bucket {name}" for name in sorted({each.bucket for each in members.values()} - {""})]
    return saved, others
