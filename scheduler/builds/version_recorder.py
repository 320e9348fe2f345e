"""Records the package versions of builds that are older than their locks, such as those from before an upgrade.

The code that reads a build is imported on first use.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, closing, suppress
from math import inf
from pathlib import Path

import trio

from mesh.errors import FreecloudError, OutcomeUnknown, UnavailableError
from mesh.faults import Isolation
from scheduler.agent.replica_files import Built, RunnerFolders, read_built
from scheduler.builds.lock_source import LockSource
from scheduler.runtimes.logs import log_path
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.runtime import NodeAppLimits

RETRY_S = 2.0
"""The interval while the mesh is being upgraded or has no quorum. An attempt then only reads a small file."""

COMPARE_S = 30.0

Fetch = Callable[[Path], Awaitable[None]]


class VersionRecorder:
    """Proposes the versions that this node's replicas run with, and compares older results with the locks.

    Args:
        locks: None on a node that records nothing.
        using: Keeps an app's build directories from being pruned.
    """

    def __init__(
        self,
        folders: RunnerFolders,
        allowance: NodeAppLimits,
        locks: Callable[[], LockSource] | None,
        using: Callable[[str], AbstractAsyncContextManager[None]],
    ) -> None:
        self._folders = folders
        self._allowance = allowance
        self._locks = locks
        self._using = using
        self._waiting: dict[str, tuple[ReplicaPlan, Fetch]] = {}  # by replica
        self._added = trio.Event()

    def record_soon(self, plan: ReplicaPlan, fetch: Fetch) -> None:
        if self._locks is not None and (plan.install or plan.also_install or plan.build):
            self._waiting[plan.replica_id] = plan, fetch
            self._added.set()

    def forget(self, replica_id: str) -> None:
        self._waiting.pop(replica_id, None)

    async def run(self) -> None:
        """Record each waiting replica's versions as soon as the mesh can."""
        while True:
            with trio.move_on_after(RETRY_S if self._waiting else inf):
                await self._added.wait()
            self._added = trio.Event()
            for replica_id, (plan, fetch) in list(self._waiting.items()):
                must_retry = False
                with Isolation(f"recording the package versions of {plan.app}"):
                    must_retry = await self._record(plan, fetch)
                if not must_retry:
                    self.forget(replica_id)

    async def _record(self, plan: ReplicaPlan, fetch: Fetch) -> bool:
        """Propose a replica's versions, and return whether to try again later."""
        try:
            built = await trio.to_thread.run_sync(read_built, self._folders.apps / plan.replica_id)
            if built is None:
                return False
            is_agreed = await self._is_agreed(plan, built, fetch)
        except UnavailableError, OutcomeUnknown:
            return True
        except (FreecloudError, OSError) as error:
            self._note(plan, f"cannot record the versions of this replica's packages: {error}")
            return False
        if is_agreed is False:
            self._note(
                plan, "the mesh has recorded other package versions than this replica's; its successor gets those"
            )
        return is_agreed is None

    async def contradicts(self, plan: ReplicaPlan, built: Built, fetch: Fetch) -> bool:
        """Check whether a result has other versions than the recorded ones.

        A result that cannot be compared, as without a quorum, is used. `run` then retries or reports the cause.
        """
        with trio.move_on_after(COMPARE_S), suppress(FreecloudError):
            return await self._is_agreed(plan, built, fetch) is False
        return False

    async def _is_agreed(self, plan: ReplicaPlan, built: Built, fetch: Fetch) -> bool | None:
        """Propose a build's versions, and return whether the mesh has them then; None if it cannot record them yet."""
        if self._locks is None or not (plan.install or plan.also_install or plan.build):
            return True
        from scheduler.builds import result_locks

        installed = await trio.to_thread.run_sync(result_locks.read_installed, self._folders, built)
        if installed is None:
            async with self._using(built.app):
                installed = await result_locks.survey(self._folders, plan, built, fetch)
        is_agreed = True
        for own in installed:
            recorded = await self._locks().record(own)
            if recorded is None:
                return None
            if recorded.conflicts(own.versions):
                is_agreed = False
        return is_agreed

    def _note(self, plan: ReplicaPlan, text: str) -> None:
        from scheduler.builds.output import BuildLog

        with closing(BuildLog(log_path(self._folders.logs, plan.app, plan.replica_id), self._allowance)) as log:
            log.note(text)
