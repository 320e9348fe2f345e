"""Deletes the stores that the cluster state has given up, and reports those that it does not know."""

from __future__ import annotations

import re
from collections.abc import Callable
from math import inf

import trio

from consensus.ledger.features.replica_sets import Keep
from consensus.ledger.features.volume_records import ID, RetiredStore, TidiedStores
from daemon.apps.volumes.context import VolumeContext
from mesh.backoff import Backoff
from mesh.errors import FailedError, FreecloudError, UnavailableError
from scheduler.agent.closed_folders import remove_tree
from scheduler.volumes.folders import AppFolders, apps_in
from scheduler.volumes.member.client import kill_holder


class StoreTidier:
    """Keeps this node's `stores` directories in step with the cluster state.

    Args:
        is_in_use: Returns whether a driver still looks after the member with this id.
    """

    def __init__(self, context: VolumeContext, is_in_use: Callable[[str], bool]) -> None:
        self._context, self._is_in_use = context, is_in_use

    async def run(self) -> None:
        wait, backoff, is_checked, problem = self._context.waiter(), Backoff(1.0, 300.0), False, ""
        while True:
            try:
                if not is_checked:
                    await self._report_unknown()
                    is_checked = True
                for retired in self._deletable():
                    await self._delete(retired)
            except (FreecloudError, OSError) as error:
                if not isinstance(error, UnavailableError) and str(error) != problem:
                    problem = str(error)
                    self._context.core.events.add("volume.failed", f"cannot delete a former copy of a volume: {error}")
                await trio.sleep(backoff.failed())
            else:
                backoff.reset()
                await wait(inf)

    async def _report_unknown(self) -> None:
        """End the processes of stores without a member, and set aside unknown ones, as after a recovery of the mesh."""
        context = self._context
        for app in await trio.to_thread.run_sync(apps_in, context.core.home.volumes):
            folders = context.attachments.folders(app)
            async with context.attachments.jobs[app]:
                present = await trio.to_thread.run_sync(stores_in, folders)
                await context.read_barrier()
                known = context.core.ledger.state.volumes.stores_on(context.me)
                for member_id in present:
                    if context.replication_with(app, member_id) is None and not self._is_in_use(member_id):
                        await kill_holder(folders.stores / member_id)
                if found := tuple(each for each in present if (app, each) not in known):
                    await context.propose(TidiedStores(app, found=found))

    def _deletable(self) -> list[RetiredStore]:
        context = self._context
        here = (each for each in context.core.ledger.state.volumes.retired if each.copy.node == context.me)
        return [each for each in here if each.copy.keep is Keep.NO and not self._is_in_use(each.copy.id)]

    async def _delete(self, retired: RetiredStore) -> None:
        context, attachments, app = self._context, self._context.attachments, retired.app
        folders, state = attachments.folders(app), context.core.ledger.state
        async with attachments.jobs[app]:
            await kill_holder(folders.stores / retired.copy.id)
            await trio.to_thread.run_sync(_remove_store, folders, retired.copy.id)
            await context.propose(TidiedStores(app, deleted=(retired.copy.id,)))
            async with attachments.locks[app]:
                known = (*state.volumes.folders_on(context.me), *state.volumes.stores_on(context.me))
                if not await attachments.live(app) and not any(each[0] == app for each in known):
                    await trio.to_thread.run_sync(folders.delete_if_unused)


def stores_in(folders: AppFolders) -> list[str]:
    """Return the member ids of an app's stores on this node."""
    return sorted(path.name for path in folders.stores.glob("*") if re.fullmatch(ID, path.name))


def _remove_store(folders: AppFolders, member_id: str) -> None:
    """Delete a store, and what an interrupted creation has left beside it."""
    for path in list(folders.stores.glob(f"{member_id}*")):
        remove_tree(path)
        if path.exists():
            raise FailedError(f"cannot delete {path}")
