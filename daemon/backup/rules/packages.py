"""Saves and restores the locks of the conda-forge packages that releases use."""

from __future__ import annotations

import base64
from collections.abc import Iterator

from consensus.ledger.features.packages import LOCKS, PackageLock, PutLock, for_packages
from daemon.apps.packages.locks import used_locks
from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step, as_text, required
from daemon.backup.target import commit


def _read(context: BackupContext) -> Iterator[Record]:
    for lock in used_locks(context.core.ledger.state):
        yield "package_lock", {"lock": as_text(LOCKS.encode(lock))}


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    lock = LOCKS.decode(base64.b64decode(fields["lock"], validate=True), PackageLock)
    await commit(context.core, for_packages(PutLock(lock)))
    return []


RULES = BackupRules(
    read={Stage.BEFORE_APPS: _read},
    steps={"package_lock": Step(_restore, required(lock="string"))},
)
