"""One round of the leader's work on checkpoints."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from functools import partial

from daemon.apps.projects import LOCK_PREFIX
from daemon.apps.projects.checkpoints import (
    CHANGES,
    DAY_MS,
    LEVEL,
    Checkpoint,
    Reason,
    is_daily_due,
    unexpired,
)
from daemon.apps.projects.members import all_projects
from daemon.apps.projects.ownership import all_groups, outermost_groups, owned_data
from daemon.backup import MARKER as RESTORE_MARKER
from daemon.base.clock import wall_ms
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.history import change_history, named_objects, objects_of
from daemon.deploys.checkpoints.pending import pending_groups, read_pending, write_pending
from daemon.deploys.components import AppComponents
from daemon.deploys.removed import PREFIX as REMOVED_PREFIX
from mesh.errors import FreecloudError
from mesh.levels import GATE

logger = logging.getLogger(__name__)

SETTLED_MS = 10 * 60 * 1000
"""A daily checkpoint waits this long after a deploy, so that a new app has created its data."""

STARTED_MS = 3 * 60 * 1000
"""It also waits this long after an election, because the nodes may be starting their apps after a power cut."""

BUSY_MS = 6 * 3600 * 1000
"""The longest wait for an app that is deployed all the time."""

EMPTY_GROUPS_MAX = 50
"""Of removed groups without data. Each takes one of the mesh's secrets for a week."""


class Duties:
    """The work of one term."""

    def __init__(self, services: AppComponents, began_ms: int) -> None:
        self._services = services
        self._began_ms = began_ms
        self._locks: dict[str, bytes] = {}  # the marks at the last look
        self._stale: set[str] = set()  # the groups whose lock nobody has renewed since then
        self._busy: set[str] = set()
        self._due_since_ms: dict[str, int] = {}
        self._swept_ms = 0

    async def look(self) -> None:
        state = self._services.ledger.state
        if RESTORE_MARKER in state.secrets:
            return
        locks = {name: each.mark for name, each in state.secrets.items() if name.startswith(LOCK_PREFIX)}
        self._stale = {name for name, mark in locks.items() if self._locks.get(name) == mark}
        self._locks = locks
        for duty in (self._finish_restores, self._take_daily, self._expire, self._sweep):
            try:
                await duty()
            except FreecloudError as error:
                logger.info("cannot look after the checkpoints yet: %s", error)

    def _is_free(self, group: str) -> bool:
        return LOCK_PREFIX + group not in self._locks or LOCK_PREFIX + group in self._stale

    def _start(self, key: str, work: Callable[[], Awaitable[None]]) -> None:
        """Do long work in a task of its own, unless that of this key is still running."""

        async def run() -> None:
            try:
                await work()
            except FreecloudError as error:
                self._services.events.add("checkpoint.failed", str(error))
            finally:
                self._busy.discard(key)

        if key not in self._busy:
            self._busy.add(key)
            self._services.tasks.start("checkpoints", run, restarts=False)

    async def _finish_restores(self) -> None:
        services, state = self._services, self._services.ledger.state
        for group in filter(self._is_free, pending_groups(services)):
            if (pending := read_pending(services, group)) is None:
                continue
            if not pending.error:
                from daemon.deploys.checkpoints.resuming import finish_restore

                self._start(group, partial(finish_restore, services, group))
                continue
            apps = all_groups(state).get(group, ())
            if not apps or not all(map(state.runs.is_stopped, apps)):  # its owner has gone on
                await write_pending(services, group, None)

    async def _take_daily(self) -> None:
        services, state, now_ms = self._services, self._services.ledger.state, wall_ms()
        if not GATE.allows(LEVEL) or abs(now_ms - self._began_ms) < STARTED_MS:
            return
        histories, restoring, due = services.checkpoints.all(), pending_groups(services), []
        since, self._due_since_ms = self._due_since_ms, {}
        for group, members in outermost_groups(state).items():
            if not owned_data(state, members, members) or not is_daily_due(histories.get(group, ()), now_ms):
                continue
            self._due_since_ms[group] = since.get(group, now_ms)
            is_settled = all(abs(now_ms - state.apps[app].changed_ms) > SETTLED_MS for app in members)
            is_overdue = now_ms - self._due_since_ms[group] > BUSY_MS
            if (is_settled or is_overdue) and self._is_free(group) and group not in restoring:
                due.append(group)
        if due:
            self._start("", partial(self._take_in_turn, due))

    async def _take_in_turn(self, groups: list[str]) -> None:
        from daemon.deploys.checkpoints.saving import take_checkpoint

        services = self._services
        for group in groups:
            if services.ledger.is_leader and group not in pending_groups(services):
                saved = await take_checkpoint(services, group, "daily")
                for warning in saved.warnings.values():
                    services.events.add(
                        "checkpoint.failed", f"the daily checkpoint of {group} is incomplete: {warning}"
                    )

    async def _expire(self) -> None:
        services, state, now_ms = self._services, self._services.ledger.state, wall_ms()
        groups, projects, restoring = all_groups(state), all_projects(state), pending_groups(services)
        with_data = {
            name.split(":")[1] for name in state.secrets if name.startswith(REMOVED_PREFIX)
        } - state.apps.keys()
        histories = {group: each for group, each in services.checkpoints.all().items() if group not in restoring}
        empty = [group for group in histories if group not in groups and not _names_any(histories[group], with_data)]
        empty.sort(key=lambda group: max((each.created_ms for each in histories[group]), default=0))
        for group in empty[:-EMPTY_GROUPS_MAX]:
            await change_history(services, group, lambda _: [])
        for group, history in histories.items():
            lasting: list[Reason] = ["daily"] if group in groups else []
            if group in projects:
                lasting += CHANGES
            expire = partial(unexpired, now_ms=now_ms, lasting=lasting, with_data=with_data)
            if expire(history) != history:
                await change_history(services, group, expire)

    async def _sweep(self) -> None:
        """Once a day, delete the objects whose checkpoint was never stored."""
        services, now_ms = self._services, wall_ms()
        if abs(now_ms - self._swept_ms) < DAY_MS:
            return
        objects = objects_of(services, "")
        async for page in objects.objects(""):
            await services.ledger.read_barrier(deadline=change_deadline(services))
            histories = services.checkpoints.all()
            for path, stored in page:
                group, _, object_id = path.partition("/")
                is_named = object_id in named_objects(histories.get(group, ())) or group in services.checkpoints.damaged
                if not is_named and now_ms - stored.modified_ms > DAY_MS:
                    await objects.delete(path)
        self._swept_ms = now_ms


def _names_any(history: list[Checkpoint], apps: set[str]) -> bool:
    return any(not apps.isdisjoint(each.apps) for each in history)
