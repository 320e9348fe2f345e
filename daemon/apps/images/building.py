"""Builds an app's Dockerfile on this node, and adds the image to the mesh's store."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from daemon.apps.images.building_cache import WITHOUT_APP_S, BuildCache, unwanted
from daemon.apps.images.service import ImageService
from mesh.errors import UnavailableError
from scheduler.bundles.bundles import BundleStore
from scheduler.manifest.container_spec import Image
from scheduler.manifest.manifest import Manifest

if TYPE_CHECKING:
    from scheduler.containers.host import ContainerHost

QUEUE_S = 3600.0


async def build_image(
    images: ImageService, manifest: Manifest, bundles: BundleStore, bundle: str, on_progress: Callable[[str], None]
) -> Image:
    """Build the manifest's `dockerfile` for this node's architecture. Cancelling stops the build.

    Args:
        bundle: The app's source, which must be in `bundles`.
        on_progress: Receives each line of the build's output. It must not block.

    Raises:
        UsageError: The Dockerfile or its context is missing or not valid.
        FailedError: With the code `build.failed` if a step failed or reached a limit.
        FreecloudError: A base image cannot be pulled, or the node lacks disk space or a recent buildah.
    """
    from daemon.apps.images.building_run import Build

    host = await images.host()
    if images.building.locked():
        on_progress("waiting for another build on this node")
    with trio.move_on_after(QUEUE_S) as waiting:
        await images.building.acquire()
    if waiting.cancelled_caught:
        why = f"other builds have kept the node busy for {QUEUE_S:g} s"
        raise UnavailableError(f"cannot build {manifest.name}", why=why, hint="deploy again later")
    try:
        await _prune(images, host, None)
        cache = await trio.to_thread.run_sync(BuildCache(host, images.build_caches / manifest.name).load)
        async with host.scratch() as folder:
            await bundles.unpack(bundle, folder / "source")
            return await Build(images, host, manifest, cache, folder, on_progress).run()
    finally:
        images.building.release()
        images.builds_ended += 1
        images.core.change_signal.notify()


async def prune_build_caches(images: ImageService, apps: Collection[str] | None, *, everything: bool = False) -> float:
    """Delete old and surplus caches, those of removed apps, and those of builds that a killed daemon left.

    Return the seconds until the next call is due. It does nothing while a build runs; call it again after that.

    Args:
        everything: Delete all caches, as on a full disk.
    """
    if not await trio.to_thread.run_sync(_caches_in, images.build_caches):
        return inf
    host = await images.host()
    if not images.building.locked():
        async with images.building:
            await _prune(images, host, apps, everything)
    return WITHOUT_APP_S


def _caches_in(folder: Path) -> list[Path]:
    return list(folder.iterdir()) if folder.exists() else []


async def _prune(
    images: ImageService, host: ContainerHost, apps: Collection[str] | None, everything: bool = False
) -> None:
    def load() -> dict[str, BuildCache]:
        return {path.name: BuildCache(host, path).load() for path in _caches_in(images.build_caches)}

    caches = await trio.to_thread.run_sync(load)
    states = {app: cache.state for app, cache in caches.items()}
    chosen = unwanted(states, apps, time.time(), is_full=everything or images.core.headroom.is_disk_full())
    for app, cache in caches.items():
        if app in chosen or await cache.is_abandoned():
            await cache.delete()
