"""Keeps the serving and the rolling releases prepared on the nodes that have a standby of their volumes.

    apps/.standby/APP.DIGEST/    work/, its inventory and build.json, as in a replica's folder before its first start

A replica that is assigned after a promotion takes work/ by a rename. The build record keeps the build from being
pruned. A container needs only its image, which a node keeps for every serving release.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

import trio

from consensus.ledger.records import Assignment
from gossip.record import StandbyBuildReport
from mesh.backoff import Backoff
from mesh.errors import FreecloudError
from mesh.faults import Isolation
from mesh.names import NodeId
from scheduler.agent import replica_files
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.context import ReplicaContext, fetch_source
from scheduler.agent.replica_files import STANDBY, ReplicaFolder
from scheduler.agent.written_files import INVENTORY
from scheduler.builds.store import digest
from scheduler.planning.cluster_view import look
from scheduler.planning.standbys import may_fail_over, releases_to_build
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.volumes.folders import sync_path

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState

logger = logging.getLogger(__name__)

RETRY_FIRST_S, RETRY_S_MAX = 5.0, 1800.0
PROBLEM_CHARACTERS_MAX = 100


@dataclass(slots=True)
class _Preparation:
    """The work for one release, which ends when that is replaced or its secrets change."""

    plan: ReplicaPlan
    inputs: object
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    is_ready: bool = False
    problem: str = ""


class StandbyBuilds:
    """Starts and cancels the preparations as the cluster state changes.

    Args:
        on_change: Called after every change of `reports()`.
    """

    def __init__(
        self,
        me: NodeId,
        around: ReplicaContext,
        plan_for: Callable[[Assignment], ReplicaPlan],
        on_change: Callable[[], None],
    ) -> None:
        self._me, self._around, self._plan_for, self._on_change = me, around, plan_for, on_change
        self._root = around.folders.apps / STANDBY
        self._preparations: dict[tuple[str, int], _Preparation] = {}  # by app and release
        self._turn = trio.Lock()  # one at a time, because the node's replicas matter more
        self._folder_locks: defaultdict[str, trio.Lock] = defaultdict(trio.Lock)  # by app
        self._is_tidy = False

    def reports(self) -> tuple[StandbyBuildReport, ...]:
        ended = (each for _, each in sorted(self._preparations.items()) if each.is_ready or each.problem)
        return tuple(StandbyBuildReport(each.plan.app, each.plan.release, each.problem) for each in ended)

    def compare(self, nursery: trio.Nursery, state: LedgerState) -> None:
        """Follow the cluster state. A primary's node keeps what is ready for its next replica, and prepares nothing."""
        wanted, before = self._wanted(state), self.reports()
        for key, known in list(self._preparations.items()):
            plan, is_primary = wanted.get(key, (None, False))
            if plan is None or _inputs(state, plan) != known.inputs or (is_primary and known.problem):
                self._preparations.pop(key).scope.cancel()
                self._is_tidy = False
        for key, (plan, is_primary) in wanted.items():
            if key not in self._preparations and not is_primary:
                preparation = self._preparations[key] = _Preparation(plan, _inputs(state, plan))
                nursery.start_soon(self._keep_trying, preparation)
        if not self._is_tidy:
            self._is_tidy = True
            nursery.start_soon(self._tidy)
        if self.reports() != before:
            self._on_change()

    def cancel_all(self) -> None:
        for preparation in self._preparations.values():
            preparation.scope.cancel()

    async def give(self, plan: ReplicaPlan, folder: ReplicaFolder) -> None:
        """Give a replica without a copy of its release the prepared one, if that is ready and has the same build."""
        key = plan.app, plan.release
        known = self._preparations.get(key)
        if known is None or not known.is_ready or plan.container is not None:
            return
        if self._folder(plan) != self._folder(known.plan):
            return
        async with self._folder_locks[plan.app]:
            if self._preparations.get(key) is not known:
                return
            del self._preparations[key]
            self._is_tidy = False
            self._on_change()
            await trio.to_thread.run_sync(self._move, plan, folder)

    def _move(self, plan: ReplicaPlan, folder: ReplicaFolder) -> None:
        source = self._folder(plan)
        has_same_build = replica_files.read_built(source.path) == replica_files.read_built(folder.path)
        if folder.work.exists() or not source.work.exists() or not has_same_build:
            return
        # After a crash, neither folder may have work/ without its inventory.
        (folder.path / INVENTORY).unlink(missing_ok=True)
        (folder.path / INVENTORY).hardlink_to(source.path / INVENTORY)
        sync_path(folder.path)
        source.work.rename(folder.work)
        sync_path(source.path)
        replica_files.make_folder(folder, self._around.sandbox, replica_files.user_of(plan))

    def _wanted(self, state: LedgerState) -> dict[tuple[str, int], tuple[ReplicaPlan, bool]]:
        """Return the plan of each release to prepare, and whether this node has the primary of its volumes."""
        view, wanted = look(trio.current_time(), state, {}), {}
        for record in view.volumes.values():
            if record.replication is None or record.replication.member_on(self._me) is None:
                continue
            if not may_fail_over(view, record):
                continue
            for app, release in releases_to_build(view, record.app):
                with Isolation(f"planning the standby of {app}"):
                    plan = self._plan_for(Assignment(f"{app}-0", app, release, self._me, 0, 0, ""))
                    wanted[app, release] = plan, record.node == self._me
        return wanted

    def _folder(self, plan: ReplicaPlan) -> ReplicaFolder:
        """Name the folder by what decides the content of work/, apart from the build's own key."""
        name = digest(plan.release, plan.bundle, plan.runtime, plan.root, plan.has_build)
        return ReplicaFolder(self._root / f"{plan.app}.{name}")

    async def _keep_trying(self, preparation: _Preparation) -> None:
        plan, backoff = preparation.plan, Backoff(RETRY_FIRST_S, RETRY_S_MAX)
        with preparation.scope:
            while problem := await self._try(plan):
                logger.warning("cannot prepare release %d of %s for its standby: %s", plan.release, plan.app, problem)
                preparation.problem = problem[:PROBLEM_CHARACTERS_MAX]
                self._on_change()
                await trio.sleep(backoff.failed())
            preparation.is_ready, preparation.problem = True, ""
            self._on_change()

    async def _try(self, plan: ReplicaPlan) -> str:
        """Prepare a release, and return the cause of a failure or ""."""
        with Isolation(f"preparing the standby of {plan.app}") as isolation:
            try:
                async with self._turn, self._folder_locks[plan.app]:
                    await self._prepare(plan)
            except (FreecloudError, OSError) as error:
                return str(error) or type(error).__name__
        return f"internal error: {isolation.failure}" if isolation.failure else ""

    async def _prepare(self, plan: ReplicaPlan) -> None:
        around, folder = self._around, self._folder(plan)
        if plan.container is not None:
            from scheduler.agent.container_launch import find_image

            await find_image(plan, around)
            if plan.container.files:  # a start copies them from the source, which is then on this node
                await self._unpack(plan, folder)
        elif plan.has_build:
            await self._make(folder)
            await around.builder.provide_ahead(plan, folder, partial(fetch_source, plan, around))
        else:
            await self._unpack(plan, folder)

    async def _make(self, folder: ReplicaFolder) -> None:
        for path in (self._root, folder.path):
            await trio.Path(path).mkdir(mode=0o700, exist_ok=True)

    async def _unpack(self, plan: ReplicaPlan, folder: ReplicaFolder) -> None:
        await self._make(folder)
        if await trio.to_thread.run_sync(replica_files.clear_unfinished, folder):
            await fetch_source(plan, self._around, folder.unpacking)
            await trio.to_thread.run_sync(replica_files.finish_unpacking, folder, self._around.sandbox, plan)

    async def _tidy(self) -> None:
        """Delete the folders that no preparation has, including those of an earlier daemon."""
        with Isolation("removing the prepared releases of former standbys"):
            for path in await trio.to_thread.run_sync(lambda: list(self._root.glob("*"))):
                async with self._folder_locks[path.stem]:
                    if all(self._folder(each.plan).path != path for each in self._preparations.values()):
                        await trio.to_thread.run_sync(_remove, ReplicaFolder(path))
                        self._around.builder.prune_soon()


def _remove(folder: ReplicaFolder) -> None:
    """Delete a folder so that an interruption leaves no part of work/ under that name."""
    try:
        replica_files.remove_work(folder)
        remove_tree(folder.path)
    except OSError as error:  # the next change of the preparations tries again
        logger.warning("cannot delete %s: %s", folder.path, error)


def _inputs(state: LedgerState, plan: ReplicaPlan) -> object:
    """Return what a preparation depends on. A build's key includes the app's secrets."""
    secrets = [state.secrets.get(name) for name in plan.secrets] if plan.has_build else []
    return plan.release, plan.bundle, plan.packages, plan.container, secrets
