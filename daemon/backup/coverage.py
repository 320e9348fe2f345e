"""Finds out whether a mesh has data and a backup of it. It reads only this node's state, and starts no SQL process."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from consensus.fsm.sqlite_part import SqlitePart
from daemon.backup import MANUAL, MANUAL_LEVEL
from daemon.backup.schedule.messages import RECORD
from daemon.base.clock import wall_ms, when
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.backup_schedule import BackupCoverage, DataKind
from daemon.documents.status import MissingBackup
from daemon.secrets.records import change_secret, read_secret
from mesh.errors import UnavailableError
from mesh.levels import GATE
from query.catalog.definitions import CATALOG, Table
from query.store.tables import StoreTables
from storage.index.index_rules import is_system_bucket
from storage.objects.service import Files

if TYPE_CHECKING:
    from daemon.backup.schedule.records import Record
    from storage.index.indexes import Opened

MANUAL_LASTS_MS = 7 * 86_400_000

RELATIONS = "SELECT definition FROM names JOIN objects USING (oid) WHERE space GLOB 'relations *'"

DATA_NAMES: dict[DataKind, str] = {
    "tables": "SQL tables",
    "objects": "files",
    "volumes": "volumes",
    "postgres": "PostgreSQL databases",
}
SET_ONE = "run `freecloud backup schedule set FOLDER --every 24h --incremental` with a folder on another disk"


class Coverage:
    """Remembers what each SQLite file held until it changes, so that `status` does not keep idle files open."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self._known: WeakKeyDictionary[SqlitePart[Any], tuple[int, bool]] = WeakKeyDictionary()

    def describe(self, files: Files, store: SqlitePart[StoreTables]) -> BackupCoverage:
        state, record, manual_ms = self._core.ledger.state, self._record(), self._manual_ms()
        coverage: BackupCoverage = {
            "data": [],
            "scheduled": record is not None,
            "last_success_at": when(record.success.started_ms) if record and record.success else None,
            "last_manual_at": when(manual_ms) or None,
        }
        if self._has_data(store, partial(_has_tables, store)):
            coverage["data"].append("tables")
        indexes = files.indexes.parts().items()
        if any(self._has_data(part, partial(_index_has_objects, opened)) for part, opened in indexes):
            coverage["data"].append("objects")
        if state.volumes.apps:
            coverage["data"].append("volumes")
        if state.postgres.databases:
            coverage["data"].append("postgres")
        return coverage

    def missing_backup(self, files: Files, store: SqlitePart[StoreTables]) -> MissingBackup | None:
        return find_missing_backup(self.describe(files, store), wall_ms())

    async def record_manual(self) -> None:
        """Record that `backup create` has just written a complete backup."""
        core = self._core
        GATE.require(MANUAL_LEVEL)
        content = str(await core.leaders_clock.now_ms()).encode()
        await change_secret(core.ledger, core.keys, MANUAL, lambda old: content, deadline=change_deadline(core))

    def _record(self) -> Record | None:
        if RECORD not in self._core.ledger.state.secrets:
            return None
        from daemon.backup.schedule.store import read_record

        return read_record(self._core)

    def _manual_ms(self) -> int:
        return int(read_secret(self._core.ledger, self._core.keys, MANUAL) or 0)

    def _has_data(self, part: SqlitePart[Any], read: Callable[[], bool]) -> bool:
        if not part.applied:  # a read would create the file
            return False
        applied, has_data = self._known.get(part, (0, False))
        if applied != part.applied:
            with suppress(UnavailableError):  # the node is still fetching this file, so the last answer stands
                has_data = read()
                self._known[part] = part.applied, has_data
        return has_data


def find_missing_backup(coverage: BackupCoverage, now_ms: int) -> MissingBackup | None:
    """Warn of data unless the schedule has succeeded, or a manual backup is recent. A schedule reports its failures."""
    manual_at = coverage["last_manual_at"]
    if not coverage["data"] or coverage["last_success_at"]:
        return None
    if manual_at and manual_at > when(now_ms - MANUAL_LASTS_MS):  # ISO times in UTC sort as text
        return None
    *others, last = (DATA_NAMES[kind] for kind in coverage["data"])
    kinds = f"{', '.join(others)} and {last}" if others else last
    if coverage["scheduled"]:
        lack, hint = "its first scheduled backup has not been made yet", "see `freecloud backup schedule show`"
    else:
        lack, hint = "no backup is scheduled", SET_ONE
    if manual_at:
        lack += f", and the last manual one is from {manual_at[:10]}"
    return {"summary": f"this mesh has {kinds}, but {lack}", "hint": hint, "scheduled": coverage["scheduled"]}


def _has_tables(store: SqlitePart[StoreTables]) -> bool:
    with store.reading() as tables, closing(tables.connection.execute(RELATIONS)) as rows:
        return any(isinstance(each, bytes) and isinstance(CATALOG.decode(each), Table) for (each,) in rows)


def _index_has_objects(opened: Opened) -> bool:
    with opened() as index:
        buckets = list(index.buckets())
    return any(each.objects or each.old_versions for each in buckets if not is_system_bucket(each.name))


def has_objects(files: Files) -> bool:
    for opened in files.indexes.each():
        with suppress(UnavailableError):
            if _index_has_objects(opened):
                return True
    return False
