"""Tidies up after replicated volumes: folders in a store that no volume has, and mirrors on a former primary's node."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import trio

from consensus.ledger.features.volume_records import Leftover, Tidied
from daemon.apps.volumes.context import VolumeContext
from scheduler.runtimes.private_mount import PrivateMount
from scheduler.volumes.calls import NotMountedError, call
from scheduler.volumes.folders import AppFolders, apps_in

Folder = tuple[str, str, str]
"""An app, a volume's name and a folder's id."""


class StoreRemains:
    """Looks into each store once after it is mounted, and at the mirrors once after a store's folder has left."""

    def __init__(self, context: VolumeContext) -> None:
        self._context = context
        self._checked: dict[str, PrivateMount] = {}
        self._in_stores: set[Folder] | None = None  # at the last call

    async def tidy(self) -> None:
        context, now = self._context, self._known(in_store=True)
        if self._in_stores is None:
            apps = await trio.to_thread.run_sync(_apps_with_stores, context.core.home.volumes)
        else:
            apps = sorted({app for app, _, _ in self._in_stores - now})
        for app in apps:
            await self._delete_mirrors(app)
        self._in_stores, served = now, {app for app, _, _ in now}
        self._checked = {app: mount for app, mount in self._checked.items() if app in served}
        for app in sorted(served):
            if (mount := context.attachments.mounts.get(app)) is None:
                continue
            with suppress(NotMountedError):  # the next mount is checked
                if mount != self._checked.get(app):
                    await self._report_unknown(app)
                    self._checked[app] = mount
                await context.attachments.stored_folders.delete_collected(app, mount)

    def _known(self, *, in_store: bool) -> set[Folder]:
        return self._context.core.ledger.state.volumes.folders_on(self._context.me, in_store=in_store)

    async def _delete_mirrors(self, app: str) -> None:
        """Delete the mirrors whose folder is not on this node."""
        if not await self._unused_mirrors(app):
            return
        async with self._context.attachments.jobs[app]:
            for name, folder in await self._unused_mirrors(app):
                await self._context.contents.delete_mirror(self._context.attachments.folders(app), name, folder)

    async def _unused_mirrors(self, app: str) -> list[tuple[str, str]]:
        folders = self._context.attachments.folders(app)
        mirrors, plain = await trio.to_thread.run_sync(lambda: (folders.mirrors(), folders.contents()))
        known = self._known(in_store=True) | self._known(in_store=False)
        return [each for each in mirrors if each not in plain and (app, *each) not in known]

    async def _report_unknown(self, app: str) -> None:
        """Set aside the folders that the cluster state does not know, as after a crash while one was created."""
        context = self._context
        if not await self._unknown(app):
            return
        async with context.attachments.locks[app]:  # so no run is creating one
            await context.latest_record(app)
            found = await self._unknown(app)
        if found:
            await context.propose(Tidied(found=tuple(found)))

    async def _unknown(self, app: str) -> list[Leftover]:
        folders = self._context.attachments.folders(app, in_store=True)
        present, known = await call(folders.mount, folders.contents), self._known(in_store=True)
        unknown = (each for each in present if (app, *each) not in known)
        return [Leftover(app, self._context.me, *each, is_kept=True, is_replicated=True) for each in unknown]


def _apps_with_stores(root: Path) -> list[str]:
    return [app for app in apps_in(root) if AppFolders(root, app).stores.exists()]
