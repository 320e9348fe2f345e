"""Decides which runs get a folder in the store, and has that made and collected; see `stored_folder`.

The caller holds the app's lock.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from pathlib import Path

import trio

from consensus.ledger.features.volume_records import Leftover, Tidied, for_volumes
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.agent.assignments import Ledger
from scheduler.agent.kept.model import KEEP_S
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.private_mount import PrivateMount
from scheduler.volumes import place_checks
from scheduler.volumes.calls import call
from scheduler.volumes.folders import STORED_PREFIX, AppFolders, Place
from scheduler.volumes.run_files import VolumeRun

LEDGER_S = 5.0


async def needs_folder(plan: ReplicaPlan, places: Mapping[str, Place]) -> bool:
    """Return whether a run writes replicated data beside its release. SQLite writes beside the target of its link."""
    specs = [spec for spec in plan.volumes if places[spec.name].mount is not None]
    if any(spec.is_merged for spec in specs):
        return True
    for spec in (each for each in specs if each.is_file):
        place = places[spec.name]
        if not await call(place.mount, place_checks.holds_sqlite, spec.path, place.content):
            return True
    return False


async def enter(run: VolumeRun, folders: AppFolders) -> VolumeRun:
    """Make the folder for the first run in a folder of this node."""
    from scheduler.volumes import stored_folder

    run = replace(run, in_store=STORED_PREFIX + secrets.token_hex(8))
    return await call(run.mount(folders), stored_folder.enter, run, folders.path)


def sharing(run: VolumeRun, others: Collection[VolumeRun]) -> VolumeRun | None:
    """Return a run in the folder in the store that another run of its replica has, or None if there is none."""
    for other in others:
        if other.in_store and other.primary == run.primary and _replica_of(other) == _replica_of(run):
            return replace(run, in_store=other.in_store, outside=other.outside, uncovered=other.uncovered)
    return None


def _replica_of(run: VolumeRun) -> Path:
    return Path(run.run_folder).parent


def joined_by(run: VolumeRun, folders: AppFolders) -> PrivateMount | None:
    """Return the mount that a run joins, with its folder in the store if it has one."""
    if not run.primary:
        return None
    if not run.in_store:
        return run.mount(folders)
    stored, own = folders.mount_point / run.in_store / "work", _replica_of(run) / "work"
    return replace(run.mount(folders), cover=(str(stored), str(own), *run.outside))


class EndedFolders:
    """Collects the folders in a store whose runs have ended, here or on a former primary's node.

    Args:
        note: Adds an event, given its kind and text.
    """

    def __init__(self, me: NodeId, ledger: Ledger, note: Callable[[str, str], None]) -> None:
        self._me, self._ledger, self._note = me, ledger, note
        self._clean: dict[str, PrivateMount] = {}  # by app, a mount that is known to have none
        self._with_spent: set[str] = set()

    def expect(self, app: str) -> None:
        """Note that a folder may be left without a run."""
        self._clean.pop(app, None)

    async def collect(self, folders: AppFolders, runs: Collection[VolumeRun]) -> None:
        """Collect the folders that none of these runs can still write to."""
        app, mount = folders.app, folders.mount
        assert mount is not None, "the folders are those in the store"
        if self._clean.get(app) == mount:
            return
        used = {run.in_store for run in runs if not run.has_lost_mount()}
        unused = set(await call(mount, place_checks.stored_folders, folders.mount_point)) - used
        if ended := [name for name in unused if name.startswith(STORED_PREFIX)]:
            from scheduler.volumes import stored_folder

            for id_ in await call(mount, stored_folder.leave, folders.path, ended):
                await self._report(app, stored_folder.UNKEPT, id_)
        self._clean[app] = mount
        if unused:
            self._with_spent.add(app)

    async def delete_collected(self, app: str, mount: PrivateMount) -> None:
        """Delete the folders that have been collected. This needs no lock."""
        if app in self._with_spent:
            self._with_spent.remove(app)
            await call(mount, place_checks.delete_spent, Path(mount.path))

    async def _report(self, app: str, name: str, id_: str) -> None:
        expires_ms = int(1000 * (time.time() + KEEP_S))
        leftover = Leftover(app, self._me, name, id_, is_kept=True, expires_ms=expires_ms, is_replicated=True)
        try:
            await self._ledger.propose(for_volumes(Tidied(found=(leftover,))), deadline=trio.current_time() + LEDGER_S)
        except FreecloudError as error:  # the next mount finds the folder
            self._note("volume.failed", f"cannot record the set-aside files of {app} yet: {error}")
