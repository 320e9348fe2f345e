"""Reads which images the store holds and the releases name, and deletes the unused ones."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from consensus.ledger.ledger import Ledger
from consensus.ledger.records import Release
from daemon.apps.images.retention import Marker, Sweep, Use, current_since_ms, images_of, kept_images, plan_sweep
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import CHANGE_S
from mesh.dataclass import dataclass
from mesh.errors import MissingError

if TYPE_CHECKING:
    from daemon.apps.images.store import ImageStore


@dataclass(frozen=True, slots=True)
class Survey:
    markers: dict[str, Marker]  # by digest
    releases: dict[str, list[Release]]  # those that keep an image, by its digest
    missing: frozenset[str]  # those of these images that the store lacks, in whole or in part
    sweep: Sweep


class Sweeper:
    """Plans and makes cleanup runs. Several nodes may do so at once.

    Args:
        now_ms: Returns the leader's wall clock.
        pinned: Returns the digests of the images that checkpoints need.
    """

    def __init__(
        self,
        store: ImageStore,
        ledger: Ledger,
        now_ms: Callable[[], Awaitable[int]],
        pinned: Callable[[], Collection[str]],
    ) -> None:
        self._pinned = pinned
        self._store = store
        self._ledger = ledger
        self._now_ms = now_ms
        self._blobs_of: dict[str, frozenset[str]] = {}  # of the kept images

    async def survey(self, *, prune: bool = False) -> Survey:
        """Plan a run, and change nothing. Raises if a kept image's manifest exists but cannot be read."""
        blobs = self._store.blobs
        contents, markers, claims = await blobs.contents(), await blobs.markers(), await blobs.claims()
        await self._ledger.read_barrier(deadline=deadline_in(CHANGE_S))
        releases = kept_images(self._ledger.state)
        since = {digest: current_since_ms(self._ledger.state, each) for digest, each in releases.items()}
        kept = {*releases, *self._pinned()}
        self._blobs_of = known = {digest: each for digest, each in self._blobs_of.items() if digest in kept}
        for digest in kept - known.keys():
            with suppress(MissingError):
                known[digest] = frozenset(blob.digest for blob in (await self._store.manifest(digest)).blobs)
        uses = {digest: Use(known.get(digest, frozenset({digest})), since.get(digest, 0)) for digest in kept}
        sweep = plan_sweep(contents, markers, claims, uses.values(), await self._now_ms(), prune=prune)
        by_digest = {marker.digest: marker for marker in markers}
        missing = {
            digest
            for digest, use in uses.items()
            if digest in releases
            and not all([await blobs.find(each) for each in use.digests - by_digest.keys()])  # it may be new
        }
        return Survey(by_digest, releases, frozenset(missing), sweep)

    async def spare_releases(self, sweep: Sweep) -> Sweep:
        """Take the blobs of every release in the cluster state out of a plan, so that no rollback loses its image."""
        doomed, spared = {marker.digest for marker in sweep.delete}, set()
        named = {image.digest for release in self._ledger.state.releases.values() for image in images_of(release)}
        for digest in named & doomed:
            with suppress(MissingError):  # another run has deleted it
                spared |= {digest, *(blob.digest for blob in (await self._store.manifest(digest)).blobs)}
        return replace(sweep, delete=tuple(marker for marker in sweep.delete if marker.digest not in spared))

    async def apply(self, sweep: Sweep) -> list[Marker]:
        """Make the planned changes, and return the blobs that were deleted."""
        blobs = self._store.blobs
        for claim in sweep.ended:
            await blobs.delete_claim(claim)
        for marker in (*sweep.unmark, *sweep.mark):
            await blobs.rewrite(marker, is_unused=not marker.is_unused)
        deleted = [marker for marker in sweep.delete if await blobs.delete(marker)]
        for name in sweep.orphans:
            await blobs.delete_content(name)
        return deleted
