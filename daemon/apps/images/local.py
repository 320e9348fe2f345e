"""Unpacks images from the mesh's store into this node's buildah storage, and deletes them again.

An image counts as unpacked once it has a record: a file that is named by its manifest's digest and holds its
configuration. The record is written after the layers have reached the disk. Whatever the storage holds beyond the
recorded images is left from a failure or a crash, and is deleted before the next unpack.
"""

from __future__ import annotations

import re
import shutil
from collections import deque
from collections.abc import Awaitable, Callable, Collection
from contextlib import aclosing, suppress
from pathlib import Path
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

import trio

from consensus.log.disk import NoSpace
from daemon.apps.images.layers import Inventory, read_inventory, write_holder
from daemon.apps.images.store import ImageStore, Progress, reported
from daemon.base.clock import deadline_in
from daemon.base.sizes import format_size
from daemon.config.home import write_atomically
from mesh.errors import DamagedError, DiskError, FailedError, FreecloudError
from mesh.loop.linux_calls import sync_file_system
from scheduler.images.config import LocalImage, parse_config
from scheduler.images.manifest import (
    CONFIG_BYTES_MAX,
    MANIFEST_BYTES_MAX,
    ImageManifest,
    blob_of,
    check_digest,
    parse_manifest,
    short,
)
from scheduler.manifest.container_spec import Image

if TYPE_CHECKING:
    from scheduler.containers.host import ContainerHost

FETCHES_MAX = 2
TOOL_S = 3600.0

GRACE_S = 600.0
"""An image stays this long after it was last asked for, because its container may not have started yet."""

ROOM_FACTOR = 3
"""An unpack needs room for a layer's blob, for buildah's copy of it, and for at least as much again in files."""

RESERVE_BYTES, WATCH_S = 64 << 20, 0.1
"""An unpack is stopped when less than this is free, so that the node can still write its own logs."""

NO_SPACE = re.compile("no space left on device|disk quota exceeded", re.IGNORECASE)


class LocalImages:
    """The images that are unpacked on this node.

    Args:
        records: The folder of the records.
        host: Returns the node's container host.
        on_change: Is called after each unpack, because `clean` may then have work.
    """

    def __init__(
        self,
        records: Path,
        store: ImageStore,
        host: Callable[[], Awaitable[ContainerHost]],
        on_change: Callable[[], object] = lambda: None,
    ) -> None:
        self._records = records
        self._store = store
        self._host = host
        self._on_change = on_change
        self._providing: WeakValueDictionary[str, trio.Semaphore] = WeakValueDictionary()  # by digest
        self._fetching = trio.Semaphore(FETCHES_MAX)
        self._storage = trio.Lock()  # held while buildah changes the storage
        self._asked_at: dict[str, float] = {}  # by digest
        self._started_at = trio.current_time()
        self.unpacks = 0
        """The number of unpacks that have ended, in any way."""

    async def provide(self, image: Image, on_progress: Progress) -> LocalImage:
        """Return an image, after unpacking it if this node lacks it. Only that needs the mesh's store.

        Raises:
            MissingError: The store does not have it.
            UnavailableError: The store cannot be read now.
            FailedError: A layer is damaged, the disk is full, or buildah failed.
        """
        digest, host = check_digest(image.digest), await self._host()
        async with self._providing.setdefault(digest, trio.Semaphore(1)):
            self._asked_at[digest] = trio.current_time()
            if (found := await trio.to_thread.run_sync(self._find, host, digest)) is not None:
                return found
            try:
                async with self._fetching:
                    return await self._unpack(host, digest, on_progress)
            except (OSError, FreecloudError) as error:
                if isinstance(error, NoSpace) or NO_SPACE.search(str(error)):
                    raise _no_space(digest, "the node's disk is full") from error
                if isinstance(error, OSError | DiskError | DamagedError):  # the last two would stop the node
                    raise FailedError(_failure(digest), why=str(error), code="image.unpack") from error
                raise
            finally:
                self._asked_at[digest] = trio.current_time()
                self.unpacks += 1
                self._on_change()

    async def clean(self, needed: Collection[str] | None) -> bool:
        """Delete leftovers, and the images that are neither in `needed`, nor in use, nor recently asked for.

        With None, keep all images. Return whether an image stays only for now.
        """
        host, has_more = await self._host(), False
        async with self._storage:
            now = trio.current_time()
            for digest, image_id in self._recorded().items():
                if needed is None or digest in needed:
                    continue
                is_recent = now < self._asked_at.get(digest, self._started_at) + GRACE_S
                if is_recent or digest in self._providing or host.is_in_use(image_id):
                    has_more = True
                else:
                    self._record(digest).unlink()
                    self._asked_at.pop(digest, None)
            await self._delete_unrecorded(host)
        return has_more

    def _record(self, digest: str) -> Path:
        return self._records / digest.removeprefix("sha256:")

    def _recorded(self) -> dict[str, str]:
        """Return the image id for the digest of each recorded image."""
        paths = self._records.glob("?" * 64)
        return {f"sha256:{path.name}": blob_of(path.read_bytes()).name for path in paths}

    def _find(self, host: ContainerHost, digest: str) -> LocalImage | None:
        with suppress(FileNotFoundError):
            config = self._record(digest).read_bytes()
            if (image_id := blob_of(config).name) in read_inventory(host.storage).images:
                return LocalImage(image_id, parse_config(config))
        return None

    async def _unpack(self, host: ContainerHost, digest: str, on_progress: Progress) -> LocalImage:
        content = await self._store.read(digest, MANIFEST_BYTES_MAX)
        manifest = parse_manifest(content)
        config = await self._store.read(manifest.config.digest, CONFIG_BYTES_MAX)
        self._records.mkdir(0o700, parents=True, exist_ok=True)
        try:
            async with host.scratch() as folder:
                (folder / "manifest.json").write_bytes(content)
                (folder / manifest.config.name).write_bytes(config)
                await self._fetch(host, manifest, folder, on_progress)
                async with self._storage:
                    await self._delete_unrecorded(host)
                    await self._fetch(host, manifest, folder, on_progress)  # the layers that were deleted meanwhile
                    on_progress(f"unpacking image {short(digest)}")
                    await self._pull(host, folder, digest)
                    await trio.to_thread.run_sync(sync_file_system, host.storage)
                    await trio.to_thread.run_sync(write_atomically, self._record(digest), config)
        except FreecloudError, OSError:
            async with self._storage:
                with suppress(FreecloudError, OSError):  # the caller needs the first error; `clean` reports this one
                    await self._delete_unrecorded(host)
            raise
        return LocalImage(manifest.config.name, parse_config(config))

    async def _fetch(self, host: ContainerHost, manifest: ImageManifest, folder: Path, on_progress: Progress) -> None:
        """Download the layers that are neither in the storage nor in the folder."""
        known = (await _inventory(host)).blobs()
        layers = [each for each in dict.fromkeys(manifest.layers) if each.digest not in known]
        layers = [each for each in layers if not (folder / each.name).exists()]
        needed = ROOM_FACTOR * sum(layer.size_bytes for layer in layers) + RESERVE_BYTES
        if layers and (free := shutil.disk_usage(folder).free) < needed:
            why = f"the node's disk is too full: at least {format_size(needed)} are needed"
            why += f", and {format_size(free)} are free"
            raise _no_space(manifest.own.digest, why)
        for number, layer in enumerate(layers, 1):
            action = f"fetching layer {number} of {len(layers)}"
            with (folder / layer.name).open("wb") as file:
                async with (
                    aclosing(self._store.chunks(layer.digest)) as chunks,
                    aclosing(reported(chunks, layer, action, on_progress)) as counted,
                ):
                    async for chunk in counted:
                        await trio.to_thread.run_sync(file.write, chunk)

    async def _pull(self, host: ContainerHost, folder: Path, digest: str) -> None:
        """Unpack a layout, unless that would fill the disk."""
        failure: FreecloudError | OSError | None = None

        async def watch() -> None:
            nonlocal failure
            while shutil.disk_usage(folder).free >= RESERVE_BYTES:  # noqa: ASYNC110  # there is no event for it
                await trio.sleep(WATCH_S)
            failure = _no_space(digest, "the node's disk is full")
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            try:
                await _pull_layout(host, folder, _failure(digest))
            except (FreecloudError, OSError) as error:
                failure = error
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    async def _delete_unrecorded(self, host: ContainerHost) -> None:
        """Delete the images without a record, and the layers without an image. The caller holds the storage's lock."""
        what, held = "cannot delete an unused image", await _inventory(host)
        recorded = set(self._recorded().values())
        unrecorded = [each for each in held.images if each not in recorded and not host.is_in_use(each)]
        if unrecorded or held.has_partial_layer:
            await _buildah(host, what, *(("rmi", *unrecorded) if unrecorded else ("images", "--quiet")))
            held = await _inventory(host)
        for stack in held.orphans():
            async with host.scratch() as folder:
                holder = write_holder(folder, stack)
                await _pull_layout(host, folder, what)
            await _buildah(host, what, "rmi", holder)


async def _inventory(host: ContainerHost) -> Inventory:
    return await trio.to_thread.run_sync(read_inventory, host.storage)


async def _pull_layout(host: ContainerHost, folder: Path, what: str) -> None:
    (folder / "tmp").mkdir()  # buildah copies each layer there, and the default is in memory
    await host.give(folder)
    await _buildah(host, what, "pull", "--quiet", f"dir:{folder}", folder=folder)


async def _buildah(host: ContainerHost, what: str, *words: str, folder: Path | None = None) -> None:
    """Run buildah on the node's storage. Raise FailedError with `what` and the tool's last line if it fails."""
    lines: deque[str] = deque(maxlen=1)
    ended = await host.run_tool(
        host.buildah(*words),
        storage=True,
        writable=(folder,) if folder else (),
        environment={"TMPDIR": str(folder / "tmp")} if folder else {},
        on_line=lines.append,
        deadline=deadline_in(TOOL_S),
    )
    if ended.status:
        said = "".join(each if each.isprintable() else " " for each in "".join(lines)).removeprefix("Error: ")[-400:]
        raise FailedError(what, why=ended.explanation or said or f"buildah failed with {ended}", code="image.unpack")


def _failure(digest: str) -> str:
    return f"cannot unpack image {short(digest)}"


def _no_space(digest: str, why: str) -> FailedError:
    hint = "free some space on that node; see `freecloud disk`"
    return FailedError(_failure(digest), why=why, hint=hint, code="image.disk-full")
