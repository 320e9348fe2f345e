"""Finds out whether a mesh has data and a backup of it. It reads only this node's state, and starts no SQL process."""

from __future__ import annotations

from contextlib import closing

from consensus.fsm.sqlite_part import SqlitePart
from daemon.backup.schedule.store import read_record
from daemon.base.clock import when
from daemon.cluster.core import NodeCore
from daemon.documents.backup_schedule import BackupCoverage
from query.catalog.definitions import CATALOG, Table
from query.store.tables import StoreTables
from storage.index.index_rules import is_system_bucket
from storage.objects.service import Files

RELATIONS = "SELECT definition FROM names JOIN objects USING (oid) WHERE space GLOB 'relations *'"


def describe_coverage(core: NodeCore, files: Files, store: SqlitePart[StoreTables]) -> BackupCoverage:
    state, record = core.ledger.state, read_record(core)
    coverage: BackupCoverage = {
        "data": [],
        "scheduled": record is not None,
        "last_success_at": when(record.success.started_ms) if record and record.success else None,
    }
    if _has_tables(store):
        coverage["data"].append("tables")
    if has_objects(files):
        coverage["data"].append("objects")
    if state.volumes.apps:
        coverage["data"].append("volumes")
    if state.postgres.databases:
        coverage["data"].append("postgres")
    return coverage


def _has_tables(store: SqlitePart[StoreTables]) -> bool:
    if not store.applied:  # a read would create the file
        return False
    with store.reading() as tables, closing(tables.connection.execute(RELATIONS)) as rows:
        return any(isinstance(each, bytes) and isinstance(CATALOG.decode(each), Table) for (each,) in rows)


def has_objects(files: Files) -> bool:
    buckets = files.indexes.available_buckets()
    return any(each.objects or each.old_versions for each in buckets if not is_system_bucket(each.name))
