"""Saves and restores the locks of the packages that releases use."""

from __future__ import annotations

import base64
from collections.abc import Iterator

from consensus.ledger.features.packages import (
    LOCKS,
    DependencyLock,
    PackageLock,
    PutDependencies,
    PutLock,
    for_packages,
)
from daemon.apps.packages.dependency_locks import used_dependency_locks
from daemon.apps.packages.locks import used_locks
from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step, as_text, required
from daemon.backup.target import commit


def _read(context: BackupContext) -> Iterator[Record]:
    for lock in used_locks(context.core.ledger.state):
        yield "package_lock", {"lock": as_text(LOCKS.encode(lock))}
    for dependencies in used_dependency_locks(context.core.ledger.state):
        yield "dependency_lock", {"lock": as_text(LOCKS.encode(dependencies))}


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    lock = LOCKS.decode(base64.b64decode(fields["lock"], validate=True), PackageLock)
    await commit(context.core, for_packages(PutLock(lock)))
    return []


async def _restore_dependencies(context: BackupContext, fields: Fields) -> list[str]:
    lock = LOCKS.decode(base64.b64decode(fields["lock"], validate=True), DependencyLock)
    await commit(context.core, for_packages(PutDependencies(lock)))
    return []


RULES = BackupRules(
    read={Stage.BEFORE_APPS: _read},
    steps={
        "package_lock": Step(_restore, required(lock="string")),
        "dependency_lock": Step(_restore_dependencies, required(lock="string")),
    },
)
