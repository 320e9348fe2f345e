"""Deletes, on the leader, the database dumps that no checkpoint names.

No other code deletes them, so a dropped checkpoint, a removed project and a crash are all the same case.
"""

from __future__ import annotations

import logging
from collections.abc import Collection
from math import inf
from typing import TYPE_CHECKING

import trio

from consensus.ledger.leadership import Term, while_leading
from daemon.apps.projects import CHECKPOINTS_PREFIX, LOCK_PREFIX
from daemon.base.clock import deadline_in, wall_ms
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.system_objects import SystemObjects
from daemon.deploys.components import AppComponents
from mesh.errors import DamagedError, FreecloudError

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState

logger = logging.getLogger(__name__)

BUCKET = "_checkpoints"

UNNAMED_MS = 24 * 3600 * 1000
"""While a project is locked, a dump this young may be waiting for its checkpoint. A crash leaves the lock behind."""

RETRY_S, REPEAT_S = 30.0, 3600.0


def dump_objects(services: AppComponents) -> SystemObjects:
    return SystemObjects(services.files, BUCKET, "", "the dumps of checkpoints")


def is_garbage(dump: str, age_ms: int, named: Collection[str], *, is_locked: bool) -> bool:
    return dump not in named and (not is_locked or age_ms > UNNAMED_MS)


async def keep_dumps_pruned(services: AppComponents) -> None:
    """Prune at the start of a term, and whenever a project's checkpoints or lock have changed, until cancelled."""
    wait = services.change_signal.reader()

    async def lead(term: Term) -> None:
        while term.is_current():
            state = services.ledger.state
            seen, count = _projects_mark(state), state.change_count
            try:
                await _prune(services)
                until = deadline_in(REPEAT_S) if any(name.startswith(LOCK_PREFIX) for name in seen) else inf
            except FreecloudError as error:
                logger.info("cannot delete unused dumps of checkpoints yet: %s", error)
                until = deadline_in(RETRY_S)
            while term.is_current() and trio.current_time() < until:
                if (state := services.ledger.state).change_count != count and _projects_mark(state) != seen:
                    break
                count = state.change_count
                await wait(until)

    await while_leading(services.ledger, wait, lead)


def _projects_mark(state: LedgerState) -> dict[str, bytes]:
    """Return a value that changes with the checkpoints and the set of locks, but not when a lock is renewed."""
    return {
        name: record.mark if name.startswith(CHECKPOINTS_PREFIX) else b""
        for name, record in state.secrets.items()
        if name.startswith((CHECKPOINTS_PREFIX, LOCK_PREFIX))
    }


async def _prune(services: AppComponents) -> None:
    objects = dump_objects(services)
    async for page in objects.objects(""):
        from daemon.deploys.projects.checkpoints import read_checkpoints

        # A listed dump was stored under its project's lock. If that is gone now, its checkpoint is visible or failed.
        await services.ledger.read_barrier(deadline=change_deadline(services))
        for path, stored in page:
            project, _, dump = path.partition("/")
            try:
                named = {
                    saved.dump for each in read_checkpoints(services, project) for saved in each.databases.values()
                }
            except DamagedError as error:
                logger.warning("keeping the dump %s: %s", path, error)
                continue
            is_locked = LOCK_PREFIX + project in services.ledger.state.secrets
            if is_garbage(dump, wall_ms() - stored.modified_ms, named, is_locked=is_locked):
                await objects.delete(path)
                text = f"deleted a database dump of the project {project}, which no checkpoint needs"
                services.events.add("project.dump-deleted", text)
