"""The entry point to images and containers for the replica runner and the API. It loads the rest at first use."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from math import inf
from typing import TYPE_CHECKING

import trio

from daemon.apps.images import BUCKET
from daemon.apps.packages.channel import Channel
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from mesh.errors import DiskError, MissingError, RefusedError, UnavailableError
from mesh.rpc.server import RpcServer
from scheduler.agent.runner import Runner
from scheduler.containers.requirements import why_no_containers
from scheduler.images.config import LocalImage
from scheduler.manifest.container_spec import Image
from scheduler.manifest.manifest import decode_manifest
from storage.objects.service import Files

if TYPE_CHECKING:
    from daemon.apps.images.cleanup import Cleanup
    from daemon.apps.images.local import LocalImages
    from daemon.apps.images.store import ImageStore, Progress
    from scheduler.containers.host import ContainerHost

RETRIAL_S = 120.0
BUCKET_CHECK_S = 60.0
"""A new bucket exists this long after its key was stored as a secret."""


class ImageService:
    """Gives access to the mesh's images, and to this node's means of running them."""

    def __init__(self, core: NodeCore, runner: Runner, files: Files, channel: Channel, server: RpcServer) -> None:
        self.core = core
        self.runner = runner
        self.files = files
        self.channel = channel
        self.unpacked = core.home.containers / "unpacked"
        self.build_caches = core.home.containers / "builds"
        self.building = trio.Lock()  # held by a build, and while the caches are pruned
        self.builds_ended = 0
        self._opening = trio.Lock()
        self._cleanup: Cleanup | None = None
        self._host: ContainerHost | None = None
        self.trial_failure = ""
        """Why the last trial of the tools failed; empty if it succeeded, or there has been none."""
        self._tried = trio.Event()

    async def host(self) -> ContainerHost:
        """Return the node's container tools, after checking once that they work. A failed check is repeated.

        Raises:
            RefusedError: The node cannot run containers.
        """
        from scheduler.containers.host import ContainerHost

        async with self._opening:
            if self._host is None:
                context = self.runner.context
                try:
                    self._host = await ContainerHost.open(self.core.home.containers, context.runtime, context.sandbox)
                    self.trial_failure = ""
                except RefusedError as error:
                    # A missing requirement is published without a trial, and only as long as it is missing.
                    self.trial_failure = "" if why_no_containers(context.sandbox) else f"its trial failed: {error.why}"
                    raise
                finally:
                    self._tried.set()
            return self._host

    async def watch_trials(self, publish: Callable[[], None]) -> None:
        """Publish the result of each trial. Repeat a failed one, because no deploy comes to this node any more."""
        while True:
            with trio.move_on_after(RETRIAL_S if self.trial_failure else inf) as waiting:
                await self._tried.wait()
            if waiting.cancelled_caught:
                with suppress(RefusedError, DiskError):  # `trial_failure` keeps the reason
                    await self.host()
            self._tried = trio.Event()
            publish()

    @cached_property
    def store(self) -> ImageStore:
        from daemon.apps.images.store import ImageStore

        return ImageStore(self.files, self.core.ledger, self.core.headroom.check_data_addition)

    @cached_property
    def local(self) -> LocalImages:
        from daemon.apps.images.local import LocalImages

        return LocalImages(self.unpacked, self.store, self.host, self.core.change_signal.notify)

    async def provide(self, image: Image, on_progress: Progress) -> LocalImage:
        """Return an image that is unpacked on this node; see `LocalImages.provide`."""
        return await self.local.provide(image, on_progress)

    async def run(self) -> None:
        """Wait until this node has unpacked or built an image, or leads a mesh with one; then delete unused ones."""
        if not self.unpacked.exists() and not self.build_caches.exists():
            await self._wait_for_images()
        from daemon.apps.images.cleanup import Cleanup

        self._cleanup = Cleanup(self)
        await self._cleanup.run()

    def warnings(self) -> list[str]:
        return [] if self._cleanup is None else self._cleanup.warnings()

    async def _wait_for_images(self) -> None:
        ledger, wait, secrets, check_at = self.core.ledger, self.core.change_signal.reader(), -1, inf
        while "local" not in vars(self) and not self.builds_ended:
            if ledger.is_leader:
                if any(decode_manifest(each.manifest).container for each in ledger.state.releases.values()):
                    return
                if len(ledger.state.secrets) != secrets:
                    secrets, check_at = len(ledger.state.secrets), deadline_in(BUCKET_CHECK_S)
                if trio.current_time() >= check_at:  # for the blobs of removed apps and failed deploys
                    with suppress(MissingError, UnavailableError):
                        self.files.with_system_buckets().bucket(BUCKET)
                        return
                    check_at = inf
            else:
                secrets, check_at = -1, inf
            await wait(check_at)
