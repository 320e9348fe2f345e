"""Holds the folders of this node's ended replicas until a successor takes one over, or its files are set aside.

    apps/REPLICA ──end──▶ apps/.kept.* ──no successor──▶ apps/.spent.* ──▶ volumes/APP/replica-N.ID, for seven days

An untrusted node cannot record set-aside folders. It leaves a folder with changes where it is for the same time.
"""

from __future__ import annotations

import logging
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from math import inf

import trio

from gossip.record import KeptFolderReport
from mesh.backoff import Backoff
from mesh.errors import FreecloudError, UnavailableError, UpgradeNeeded
from mesh.faults import Isolation
from mesh.names import NodeId
from scheduler.agent import replica_files
from scheduler.agent.assignments import AssignmentSource, Ledger
from scheduler.agent.context import ReplicaContext, remove_folder
from scheduler.agent.disk_watch import is_disk_low
from scheduler.agent.kept import model
from scheduler.agent.kept.model import KEEP_S, KeptFolder, SetAside
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.runtimes.messages import ReplicaPlan

logger = logging.getLogger(__name__)

BARRIER_S = 5.0
CHECK_EVERY_S = 60.0
REPORTED_MAX = 32


class KeptFolders:
    """The folders of the replicas that have ended on this node.

    Args:
        newcomers: Returns the plans of the assigned replicas that have not got their files yet.
        on_change: Called after every change of `reports()`.
    """

    def __init__(
        self,
        me: NodeId,
        around: ReplicaContext,
        source: AssignmentSource,
        ledger: Ledger | None,
        newcomers: Callable[[], Sequence[ReplicaPlan]],
        on_change: Callable[[], None],
    ) -> None:
        self._me, self._around, self._source, self._ledger = me, around, source, ledger
        self._newcomers, self._on_change = newcomers, on_change
        self._folders: dict[str, KeptFolder] = {}  # by id
        self._sizes: dict[str, int] = {}  # of those with changes that an untrusted node holds on to
        self._lock = trio.Lock()  # held while a folder that is not spent is moved or read
        self._wanted = trio.Event()
        self.is_paused = False  # the node is shutting down

    def load(self) -> None:
        """Find the folders that an earlier daemon kept. Blocks."""
        for path in self._around.folders.apps.glob(".*"):
            if (kept := model.parse_name(path)) is not None:
                record = replica_files.read_record(ReplicaFolder(path), kept.replica_id)
                self._folders[kept.id] = _settled(replace(kept, plan=None if record is None else record.plan))

    def reports(self) -> tuple[KeptFolderReport, ...]:
        reports = [
            KeptFolderReport(each.app, each.plan.release, each.plan.assignment_index, each.is_spent)
            for each in self._folders.values()
            if each.plan is not None
        ]
        return tuple(reports[:REPORTED_MAX])

    async def put(self, folder: ReplicaFolder, plan: ReplicaPlan | None, *, has_run: bool = True) -> None:
        """Take the folder of a replica whose processes have ended."""
        if not model.is_replica_id(folder.path.name) or not (folder.work.exists() or folder.changes.exists()):
            await remove_folder(self._around, folder)
            return
        kept = KeptFolder(
            folder.path.parent, folder.path.name, secrets.token_hex(8), int(time.time()), not has_run, plan
        )
        with trio.CancelScope(shield=True):
            await self._note_volumes(folder, plan)
            await trio.to_thread.run_sync(folder.path.rename, kept.folder.path)
            self._folders[kept.id] = kept
        self.look_again()

    async def _note_volumes(self, folder: ReplicaFolder, plan: ReplicaPlan | None) -> None:
        if plan is None or plan.container is not None or self._ledger is None:
            return
        if folders := model.volume_folders(self._ledger.state, plan):
            try:
                await trio.Path(folder.path / model.VOLUMES_NOTE).write_bytes(folders)
            except OSError as error:  # its successor then copies the release
                logger.warning("cannot note the volumes of %s: %s", plan.replica_id, error)

    def find(self, plan: ReplicaPlan) -> KeptFolder | None:
        """Return the folder that a replica would take over now."""
        if not any(model.suits(each, plan) for each in self._folders.values()):
            return None
        claimed = {name for each in self._newcomers() for name in (each.replica_id, each.replaces)}
        return model.choose(self._folders.values(), plan, claimed)

    @asynccontextmanager
    async def awaited(self, app: str) -> AsyncIterator[list[KeptFolder]]:
        """Yield an app's folders that a replica may still take over. None of them moves during the block."""
        async with self._lock:
            yield [each for each in self._folders.values() if each.app == app and self._is_awaited(each)]

    async def hand_over(
        self, plan: ReplicaPlan, folder: ReplicaFolder, commit: Callable[[str], Awaitable[None]]
    ) -> None:
        """Give a replica that has never run the files of an ended one, if one suits it.

        A process that has its build, but no copy of it yet, gets them only if it then needs no copy.

        Args:
            commit: Records that the replica has its files, given the id of the ended one. Until then, this repeats.
        """
        if self.find(plan) is None:
            return
        from scheduler.agent.kept import takeover

        async with self._lock:
            if (kept := self.find(plan)) is None:
                return
            sides = kept.folder, kept.plan or plan, self._around, folder, plan
            if plan.container is None and not folder.work.exists() and not await takeover.spares_copy(*sides):
                return
            with trio.CancelScope(shield=True):
                await takeover.take_over(*sides)
                await commit(kept.replica_id)
                await self._spend(kept)
        self.look_again()
        if plan.container is None:
            user = replica_files.user_of(plan)
            await trio.to_thread.run_sync(replica_files.make_folder, folder, self._around.sandbox, user)

    def look_again(self) -> None:
        """Have the folders judged again, because the assignments or the replicas have changed."""
        if self._folders:
            self._wanted.set()

    async def run(self) -> None:
        """Dispose of the folders that no replica will take over, until cancelled."""
        backoff = Backoff(1.0, 300.0)
        while True:
            self._wanted, is_done = trio.Event(), False
            with Isolation("removing the folders of ended replicas"):
                is_done = self.is_paused or await self._tidy()
            if is_done:
                backoff = Backoff(1.0, 300.0)
                with trio.move_on_after(CHECK_EVERY_S if self._sizes else inf):
                    await self._wanted.wait()
            else:
                with trio.move_on_after(backoff.failed(0.0)):
                    await trio.sleep(1.0)
                    await self._wanted.wait()

    async def _tidy(self) -> bool:
        """Return False if a folder must be tried again."""
        is_done = True
        for folder_id in list(self._folders):
            try:
                await self._judge(folder_id)
            except (UnavailableError, UpgradeNeeded) as error:  # the folder waits for a quorum, or for the upgrade
                logger.info("cannot set aside the files of an ended replica yet: %s", error)
                is_done = False
            except (FreecloudError, OSError) as error:
                logger.warning("cannot set aside the files of an ended replica: %s", error)
                is_done = False
        return await self._expire() and is_done

    def _is_awaited(self, kept: KeptFolder) -> bool:
        if kept.is_spent:
            return False
        if self._source.applied() < (1 if kept.plan is None else kept.plan.assignment_index):
            return True
        if any(model.suits(kept, plan) for plan in self._newcomers()):
            return True
        if self._ledger is None or kept.plan is None:
            return False
        return model.expects_successor(self._ledger.state, self._me, kept.plan)

    async def _judge(self, folder_id: str) -> None:
        kept = self._folders.get(folder_id)
        if kept is None or self._is_awaited(kept):
            return
        if self._ledger is not None and not kept.is_spent:
            await self._ledger.read_barrier(deadline=trio.current_time() + BARRIER_S)
        async with self._lock:
            if self._is_awaited(kept := self._folders[folder_id]):
                return
            if self._around.volumes is None and await self._holds_on(kept):
                return
            kept = await self._spend(kept)
        if self._around.volumes is not None and not self._may_discard(kept):
            from scheduler.agent.kept import changes

            await changes.extract(kept.plan, self._around, kept.folder)
            if kept.folder.changes.exists():
                await self._around.volumes().set_aside(kept)
        await self._delete(kept)

    def _may_discard(self, kept: KeptFolder) -> bool:
        if kept.plan is not None and kept.plan.discards_files:
            return True
        manifest = None if self._ledger is None else model.current_manifest(self._ledger.state, kept.app)
        return manifest is not None and manifest.discards_files

    async def _holds_on(self, kept: KeptFolder) -> bool:
        """Return whether a node without volumes keeps a folder in place, because it has changes."""
        if kept.id not in self._sizes and not self._may_discard(kept):
            from scheduler.agent.kept import changes

            if (size_bytes := await changes.size_of(kept.plan, self._around, kept.folder)) is not None:
                self._sizes[kept.id] = size_bytes
                logger.warning("%s wrote files, which stay for a limited time in %s", kept.replica_id, kept.folder.path)
        return kept.id in self._sizes

    async def _expire(self) -> bool:
        """Apply the limits to the folders that could not be set aside. Return False if there may be more to delete."""
        async with self._lock:
            waiting = [each for each in self._folders.values() if not self._is_awaited(each)]
            held = [each for each in waiting if each.is_spent or each.id in self._sizes]
            if not held:
                return True
            files = [SetAside(each.id, each.app, each.since_s + KEEP_S, self._sizes.get(each.id, 0)) for each in held]
            due = model.due_to_go(files, time.time(), is_disk_low=is_disk_low(self._around.folders.apps))
            for folder_id, reason in due.items():
                logger.warning("deleting the files of %s, because %s", self._folders[folder_id].replica_id, reason)
                await self._delete(await self._spend(self._folders[folder_id]))
        return not due

    async def _spend(self, kept: KeptFolder) -> KeptFolder:
        if kept.is_spent:
            return kept
        spent = replace(kept, is_spent=True, since_s=int(time.time()))
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(kept.folder.path.rename, spent.folder.path)
            self._folders[kept.id] = spent
        self._sizes.pop(kept.id, None)
        self._on_change()
        return spent

    async def _delete(self, kept: KeptFolder) -> None:
        # After an interruption, the release's files must not be left without their inventory.
        await trio.to_thread.run_sync(replica_files.remove_work, kept.folder)
        await remove_folder(self._around, kept.folder)
        del self._folders[kept.id]
        self._sizes.pop(kept.id, None)
        self._on_change()


def _settled(kept: KeptFolder) -> KeptFolder:
    """Complete or undo a takeover that a crash has interrupted. Blocks."""
    if kept.is_spent or not any(kept.folder.path.glob(f"*{model.TAKEN}")):
        return kept
    from scheduler.agent.kept import takeover

    try:
        if takeover.settle(kept.folder):
            spent = replace(kept, is_spent=True, since_s=int(time.time()))
            kept.folder.path.rename(spent.folder.path)
            return spent
    except OSError as error:  # the node must start even if its disk is full
        logger.warning("cannot undo the takeover of %s: %s", kept.folder.path, error)
    return kept
