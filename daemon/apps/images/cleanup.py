"""The background loops that delete unused images: from the mesh's store on the leader, and from each node's disk."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf

import trio

from daemon.apps.images.building import prune_build_caches
from daemon.apps.images.local import GRACE_S
from daemon.apps.images.retention import current_since_ms, images_of, kept_images
from daemon.apps.images.service import ImageService
from daemon.apps.images.sweeper import Sweeper
from daemon.apps.projects.histories import Histories
from daemon.base.clock import deadline_in
from daemon.base.sizes import format_size
from daemon.cluster.leader_wait import CHANGE_S
from mesh.errors import FreecloudError, UnavailableError
from scheduler.images.manifest import short

SWEEP_EVERY_S = 6 * 3600.0
"""The leader learns of a failed deploy's blobs only by listing the store."""

RETRY_S = 60.0

STORE, NODE = "unused images are not being deleted from the mesh", "unused images are not being deleted from this node"
CACHES = "old build caches are not being deleted from this node"


class Cleanup:
    def __init__(self, images: ImageService) -> None:
        self._images = images
        self._core = images.core
        self._sweeper = Sweeper(
            images.store,
            self._core.ledger,
            self._core.leaders_clock.now_ms,
            Histories(self._core).images,
        )
        self._failures: dict[str, str] = {}  # by `STORE`, `NODE` or `CACHES`
        self._missing: list[str] = []

    def warnings(self) -> list[str]:
        return [*self._failures.values(), *self._missing]

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._repeat, STORE, self._store_inputs, self._sweep)
            nursery.start_soon(self._repeat, NODE, self._node_inputs, self._clean_node)
            nursery.start_soon(self._repeat, CACHES, self._cache_inputs, self._prune_caches)

    async def _repeat(self, what: str, inputs: Callable[[], object], work: Callable[[], Awaitable[float]]) -> None:
        """Call `work` whenever its inputs change, and after the number of seconds that it returned."""
        wait, failures = self._core.change_signal.reader(), 0
        while True:
            seen = inputs()
            try:
                due, failures = deadline_in(await work()), 0
                self._failures.pop(what, None)
            except (FreecloudError, OSError) as error:
                due, failures = deadline_in(RETRY_S), failures + 1
                text = f"{what}: {error}"
                # A single timeout is usual during an election.
                if (failures > 1 or not isinstance(error, UnavailableError)) and self._failures.get(what) != text:
                    self._failures[what] = text
                    self._core.events.add("images.cleanup-failed", text)
            while inputs() == seen and trio.current_time() < due:
                await wait(due)

    def _store_inputs(self) -> object:
        if not self._core.ledger.is_leader:
            return None
        state = self._core.ledger.state
        return {digest: current_since_ms(state, releases) for digest, releases in kept_images(state).items()}

    async def _sweep(self) -> float:
        if not self._core.ledger.is_leader:
            self._missing = []
            return inf
        survey = await self._sweeper.survey()
        self._missing = [
            f"the image {short(digest)} of {release.app} is missing from the mesh's store; deploy the app again"
            for digest in sorted(survey.missing)
            for release in survey.releases[digest]
            if current_since_ms(self._core.ledger.state, [release])
        ]
        if deleted := await self._sweeper.apply(survey.sweep):
            size = format_size(sum(marker.size_bytes for marker in deleted))
            self._core.events.add("images.deleted", f"deleted {size} of images that no release has used for a day")
        if survey.sweep.next_ms is None:
            return SWEEP_EVERY_S
        left_s = (survey.sweep.next_ms - await self._core.leaders_clock.now_ms()) / 1000
        return min(SWEEP_EVERY_S, max(RETRY_S, left_s))

    def _needed_here(self) -> set[str]:
        """Return the images of this node's replicas, and those that a cron job or a rollback may need at any time."""
        state, me = self._core.ledger.state, self._core.identity.node_id
        keys = {(app.name, number) for app in state.apps.values() for number in (app.current, app.previous_stable)}
        keys.update((each.app, each.release) for each in state.assignments.values() if each.node == me)
        return {image.digest for key in keys & state.releases.keys() for image in images_of(state.releases[key])}

    def _cache_inputs(self) -> object:
        return self._images.builds_ended, len(self._core.ledger.state.apps), self._core.headroom.is_disk_full()

    async def _prune_caches(self) -> float:
        if not self._images.build_caches.exists():
            return inf
        apps = None
        with suppress(UnavailableError):  # an outdated cluster state could lack an app
            await self._core.ledger.read_barrier(deadline=deadline_in(CHANGE_S))
            apps = set(self._core.ledger.state.apps)
        return await prune_build_caches(self._images, apps)

    def _node_inputs(self) -> object:
        return self._images.local.unpacks, self._needed_here()

    async def _clean_node(self) -> float:
        if not self._images.unpacked.exists():
            return inf
        needed = None
        with suppress(UnavailableError):  # an outdated cluster state could lack a replica's release
            await self._core.ledger.read_barrier(deadline=deadline_in(CHANGE_S))
            needed = self._needed_here()
        return GRACE_S if await self._images.local.clean(needed) or needed is None else inf
