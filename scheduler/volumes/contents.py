"""Keeps each volume's folder in the form that its user needs: with one owner for a process, or many for a container.

A daemon that is not root cannot read a container's files, so a worker in the containers' user namespace does that.
"""

from __future__ import annotations

import json
import os
import platform
import posixpath
import sys
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from mesh.errors import FailedError, UsageError
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.replica_files import volume_user
from scheduler.agent.tree_size import measure
from scheduler.containers.layers import layer_folders
from scheduler.containers.requirements import ID_COUNT
from scheduler.manifest.container_spec import ARCHITECTURES, Image, SharedMount
from scheduler.manifest.folder_spec import is_within
from scheduler.runtimes.messages import BUILD_FAILED, ReplicaPlan
from scheduler.runtimes.private_mount import PrivateMount
from scheduler.runtimes.sandbox import Sandbox
from scheduler.volumes import linked_files, links, place_checks, seen_files
from scheduler.volumes.calls import call
from scheduler.volumes.folders import AppFolders, Pending, Place, sync_path
from scheduler.volumes.layer_data import Layer
from scheduler.volumes.mounted import mount_of
from scheduler.volumes.seen_files import Written
from scheduler.volumes.tools.model import FirstMount, Job, SeenFolder
from scheduler.volumes.tools.tools import VolumeTools
from scheduler.volumes.tools.worker.settling import sync_file_system

if TYPE_CHECKING:
    from scheduler.containers.host import ContainerHost
    from scheduler.images.config import LocalImage
    from scheduler.volumes.member.control import Mount


def mounts_of(plan: ReplicaPlan) -> list[SharedMount]:
    """Return where a container has volumes: first its `volumes`, then its writable `mounts`, then the others."""
    assert plan.container is not None
    own = [SharedMount(spec.path, plan.app, spec.name) for spec in plan.volumes if spec.path]
    return [*own, *sorted(plan.container.mounts, key=lambda mount: mount.read_only)]


def other_mounts(plan: ReplicaPlan) -> list[str]:
    """Return the paths at which a container has something that is neither in its layer nor in a volume."""
    assert plan.container is not None
    pairs = (*plan.container.tmpfs, *plan.container.files, *plan.container.secret_files)
    return [*(path for path, _ in pairs), *(folder.path for folder in plan.folders)]


async def describe_layer(
    plan: ReplicaPlan, work: Path, host: ContainerHost, image: LocalImage, ignored: Collection[str] = ()
) -> str:
    """Return a container's `Layer` as an argument for a child process, which does not look at the ignored paths."""
    assert plan.container is not None
    roots = await trio.to_thread.run_sync(layer_folders, host.storage, image.image_id)
    workdir = posixpath.normpath(plan.container.workdir or image.config.workdir or "/").strip("/")
    mounted = [*other_mounts(plan), *(each.path for each in mounts_of(plan)), *ignored]
    return json.dumps(Layer(str(work), [str(each) for each in roots], workdir, [each.strip("/") for each in mounted]))


class Contents:
    """Creates, converts, measures and deletes the folders of volumes. The caller holds the app's lock for jobs.

    Args:
        host: Returns the node's means of running containers, or raises with what it lacks.
        provide: Unpacks an image on this node, unless it is there.
    """

    def __init__(
        self,
        tools: VolumeTools,
        sandbox: Sandbox,
        host: Callable[[], Awaitable[ContainerHost]],
        provide: Callable[[Image], Awaitable[LocalImage]],
    ) -> None:
        self._tools, self._sandbox, self._host, self._provide = tools, sandbox, host, provide

    async def job(self, folders: AppFolders, *, has_owners: bool, name: str = "work") -> Job:
        """Return the job that can read and write an app's folders of one form."""
        job = Job(volume_user(folders.app), folders.jobs / name, joins=folders.mount)
        return replace(job, host=await self._host()) if has_owners else job

    async def mount_settings(
        self, folders: AppFolders, program: Sequence[str], *, has_owners: bool
    ) -> tuple[list[str], Mount]:
        """Return the command that starts a primary's program in the right user namespace, and how it mounts."""
        from scheduler.volumes.member.control import Mount

        await trio.to_thread.run_sync(folders.prepare_stores)
        point = str(folders.mount_point)
        if not has_owners:
            owner = self._sandbox.owner_of(volume_user(folders.app))
            uid, gid = (os.geteuid(), os.getegid()) if owner is None else (owner, owner)
            return list(program), Mount(point, uid, 1, gid)
        host = await self._host()
        if os.geteuid() == 0:
            return list(program), Mount(point, host.root_id, ID_COUNT, host.root_group)
        return await trio.to_thread.run_sync(host.as_root, program), Mount(point, 0, ID_COUNT, 0)

    async def make_empty(self, place: Place, *, has_owners: bool) -> None:
        """Create an empty folder, in place of one that an interrupted operation has left."""
        await self.delete(place)
        owner = (await self._host()).root_id if has_owners else self._owner(place)
        await call(place.mount, place.create, owner, has_owners=has_owners)

    async def prepare(self, place: Place, plan: ReplicaPlan, *, is_mounted: bool) -> None:
        """Convert a folder for a run, and give it an image's files or owner if the app mounts it for the first time.

        Args:
            is_mounted: A running container has the folder.
        """
        if plan.container is None:
            await self._give_to_process(place)
            return
        if not place.has_owners:
            await self._give_to_containers(place)
        mount = next(each for each in mounts_of(plan) if each.volume == place.name)
        if mount.path in dict(plan.container.files):  # `choose_copy` fills it
            await call(place.mount, place.set_pending, None)
            return
        local, pending = await self._image(plan), await call(place.mount, place.pending) or Pending()
        user = plan.container.user or local.config.user
        first = FirstMount(local.image_id, mount.path, user, not mount.read_only, pending.is_foreign, is_mounted)
        job, staging = await self.job(place.folders, has_owners=True), place.folders.staging(place.name, place.folder)
        try:
            has_files = await self._tools.prepare(job, place.name, place.content, staging, first)
        except UsageError as error:
            raise FailedError(error.what, why=error.why, hint=error.hint, code=BUILD_FAILED) from error
        is_foreign = pending.is_foreign and has_files and mount.read_only  # a writer decides the owner
        left = None if has_files and not is_foreign else Pending(is_foreign, (*pending.apps, plan.app))
        await call(place.mount, place.set_pending, left)

    async def find_seen(
        self, plan: ReplicaPlan, work: Path, path: str, volumes: Mapping[str, Place]
    ) -> SeenFolder | None:
        """Return where a container has the folder at a path, or None if that is a mount or has never been written.

        Args:
            volumes: The folders of those of its volumes that exist, by name.
        """
        around = [each for each in mounts_of(plan) if each.volume in volumes and is_within(path, each.path)]
        nearest = max(around, key=lambda each: len(each.path), default=None)
        top = "/" if nearest is None else nearest.path
        if path == top or any(is_within(path, each) and is_within(each, top) for each in other_mounts(plan)):
            return None
        if nearest is not None:
            place = volumes[nearest.volume]
            return SeenFolder(place.content, path.removeprefix(top), mount=place.mount)
        if not await trio.Path(work / "upper").exists():
            return None
        return SeenFolder(work / "upper", path, (await self._image(plan)).image_id)

    async def look(self, plan: ReplicaPlan, seen: SeenFolder) -> Written:
        """Say what a container, which may be running, has written in a folder."""
        return Written((await self._in_seen("look", plan, seen)).decode())

    async def carry(self, place: Place, seen: SeenFolder) -> None:
        """Fill an empty volume with a stopped container's folder. No image will add to it."""
        job = await self.job(place.folders, has_owners=True, name="carry")
        job = replace(job, joins=place.mount or seen.mount)
        await self._tools.carry(job, place.name, place.content, place.folders.staging(place.name, place.folder), seen)
        await call(place.mount, place.set_pending, None)

    async def remove_carried(self, plan: ReplicaPlan, seen: SeenFolder) -> None:
        """Delete the originals in a layer. Those in another volume stay, because other apps may mount that."""
        if seen.image_id:
            await self._in_seen("remove", plan, seen)

    async def _in_seen(self, task: str, plan: ReplicaPlan, seen: SeenFolder) -> bytes:
        host, roots = await self._host(), [seen.root]
        if seen.image_id:
            roots += await trio.to_thread.run_sync(layer_folders, host.storage, seen.image_id)
        mounted = json.dumps([*other_mounts(plan), *(each.path for each in mounts_of(plan))])
        what = f"cannot {'read' if task == 'look' else 'delete'} the files of {plan.replica_id} in {seen.path}"
        return await host.run_module(
            what, seen_files.__name__, task, seen.path, mounted, *map(str, roots), joins=seen.mount
        )

    async def link_files(
        self, task: str, plan: ReplicaPlan, work: Path, place: Place, volumes: Mapping[str, Place]
    ) -> None:
        """Exchange the linked files with a container that does not run; see `linked_files.main` for the tasks.

        Args:
            volumes: The folders of the container's volumes, by name.
        """
        mounts = [each for each in mounts_of(plan) if each.volume in volumes and not each.read_only]
        others = json.dumps({each.path.strip("/"): str(volumes[each.volume].content) for each in mounts})
        host = await self._host()
        layer = await describe_layer(plan, work, host, await self._image(plan))
        root_id = 0 if os.geteuid() else host.root_id
        what = f"cannot keep the files that {plan.app} has beside those of its image"
        arguments = (task, str(place.content), str(work), layer, str(root_id), others)
        await host.run_module(what, linked_files.__name__, *arguments, joins=mount_of((place, *volumes.values())))

    async def collect_linked(self, work: Path, content: Path, mount: PrivateMount | None, *, has_ended: bool) -> None:
        """Bring the volume of a container's linked files up to date."""
        task, what = "ended" if has_ended else "running", f"cannot copy the container's files into {content.name}"
        await (await self._host()).run_module(what, linked_files.__name__, task, str(content), str(work), joins=mount)

    async def choose_copy(
        self, place: Place, plan: ReplicaPlan, path: str, shipped: Path, *, is_mounted: bool
    ) -> tuple[Path, str]:
        """Return a volume's copy of one of a container's `files`, and the name of a changed copy that it replaces."""
        assert plan.container is not None
        local = await self._image(plan)
        user = plan.container.user or local.config.user
        mount = FirstMount(local.image_id, path, user, is_writable=True, is_foreign=False, is_mounted=is_mounted)
        job = await self.job(place.folders, has_owners=True, name="files")
        try:
            name, replaced = await self._tools.choose_copy(job, place.content, shipped, mount)
        except UsageError as error:
            raise FailedError(error.what, why=error.why, hint=error.hint, code=BUILD_FAILED) from error
        return place.content / Path(name).name, replaced

    async def _image(self, plan: ReplicaPlan) -> LocalImage:
        assert plan.container is not None
        image = plan.container.image_for(ARCHITECTURES.get(platform.machine(), ""))
        if image is None:
            raise FailedError(f"release {plan.release} of {plan.app} has no image for this node's architecture")
        return await self._provide(image)

    async def leave_form(self, place: Place, *, is_used: bool) -> None:
        """Ready a folder in a store that is about to be mounted for a process instead of containers, or the reverse.

        Args:
            is_used: The app that needs the other form has this volume.
        """
        await call(place.mount, place.set_pending, Pending(is_foreign=True))
        await self.delete_mirror(place.folders, place.name, place.folder)
        if place.has_owners and is_used:
            await self._tools.flatten(await self.job(place.folders, has_owners=True), place.content)

    async def _give_to_containers(self, place: Place) -> None:
        host, content = await self._host(), place.content

        def begin() -> None:
            place.set_pending(Pending(is_foreign=True))
            remove_tree(place.folders.state(place.name, place.folder))
            if content.lstat().st_uid != host.root_id:  # first, so that `give_volume` undoes an interrupted change
                os.chown(content, host.root_id, host.root_id)

        await trio.to_thread.run_sync(begin)
        await host.give(content)
        await trio.to_thread.run_sync(lambda: _move(content, place.folders.prepare_owned(host.root_id)))

    async def _give_to_process(self, place: Place) -> None:
        """Make a container's folder the root's. `links.give_volume` then passes it on to the app's user."""
        job, state = await self.job(place.folders, has_owners=True), place.folders.state(place.name, place.folder)
        await trio.to_thread.run_sync(place.set_pending, Pending(is_foreign=True))
        await self._remove(state)
        await self._tools.flatten(job, place.content)
        await trio.to_thread.run_sync(_move, place.content, place.folders.path)

    def give(self, place: Place) -> None:
        """Give a process app's plain folder to its user, which changes with the sandbox level. Blocks."""
        if place.mount is None and not place.has_owners:
            links.give_volume(place.content, self._owner(place))

    def _owner(self, place: Place) -> int | None:
        return self._sandbox.owner_of(volume_user(place.folders.app))

    async def measure(self, place: Place) -> int:
        """Return the disk space that a folder takes."""
        if place.mount is not None:
            return (await call(place.mount, measure, (place.content,), sys.maxsize))[0]
        if os.geteuid() and await trio.to_thread.run_sync(lambda: place.has_owners):
            return await (await self._host()).measure(place.content)
        return await trio.to_thread.run_sync(lambda: measure((place.content,), sys.maxsize)[0])

    async def delete(self, place: Place) -> None:
        """Delete a folder with its mirror and its notes.

        Raises:
            FreecloudError: Some of it remains.
        """
        folders, key = place.folders, (place.name, place.folder)
        await trio.to_thread.run_sync(folders.forget_filling, *key)
        await self.delete_mirror(folders, *key)
        if place.mount is not None:
            await call(place.mount, place_checks.delete_in_store, place)
        else:
            await self.delete_plain(place)

    async def delete_plain(self, place: Place) -> None:
        """Delete a plain folder, and leave its mirror."""
        for path in (place.folders.staging(place.name, place.folder), place.content):
            await self._remove(path, may_have_owners=place.folders.owned.exists())
        await trio.to_thread.run_sync(place.set_pending, None)

    async def delete_mirror(self, folders: AppFolders, name: str, folder: str) -> None:
        state = folders.state(name, folder)
        await trio.to_thread.run_sync(remove_tree, state)
        if await trio.Path(state).exists():  # it has the owners of containers
            await self._remove(state)

    async def _remove(self, path: Path, *, may_have_owners: bool = True) -> None:
        if may_have_owners and os.geteuid() and await trio.Path(path).exists():
            await (await self._host()).remove_tree(path)
        await trio.to_thread.run_sync(remove_tree, path)
        if await trio.Path(path).exists():
            raise FailedError(f"cannot delete {path}")


def _move(content: Path, parent: Path) -> None:
    """Move a folder to the other form's directory, once its new owners are on disk."""
    sync_file_system(str(content))
    content.rename(parent / content.name)
    sync_path(parent)
    sync_path(content.parent)
