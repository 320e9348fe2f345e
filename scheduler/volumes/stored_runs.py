"""Decides which runs get a folder in the store, and has that made and collected; see `stored_folder`.

The caller holds the app's lock.
"""

from __future__ import annotations

import secrets
import time
from collections import defaultdict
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
from scheduler.volumes.folders import STORED_PREFIX, AppFolders, Place, spent_name
from scheduler.volumes.run_files import VolumeRun

LEDGER_S = 5.0

SPARE_S = 90.0
"""The time for which a collected folder is kept for the next run."""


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


class StoredFolders:
    """Makes the runs' folders in stores, and collects those whose runs have ended, here or on a former primary's node.

    Args:
        note: Adds an event, given its kind and text.
    """

    def __init__(self, me: NodeId, ledger: Ledger, note: Callable[[str, str], None]) -> None:
        self._me, self._ledger, self._note = me, ledger, note
        self._clean: dict[str, PrivateMount] = {}  # by app, a mount that is known to have none
        self._spent: defaultdict[str, set[str]] = defaultdict(set)  # by app, the names of collected folders
        self._spares: dict[str, tuple[str, PrivateMount, float]] = {}  # one of those, and the time until it goes too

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
        if ended := sorted(name for name in unused if name.startswith(STORED_PREFIX)):
            from scheduler.volumes import stored_folder

            for id_ in await call(mount, stored_folder.leave, folders.path, ended):
                await self._report(app, stored_folder.UNKEPT, id_)
            self._spares[app] = spent_name(ended[0]), mount, trio.current_time() + SPARE_S
        self._clean[app] = mount
        self._spent[app] |= {*unused.difference(ended), *map(spent_name, ended)}

    async def enter(self, run: VolumeRun, folders: AppFolders) -> VolumeRun:
        """Make the folder for the first run in a folder of this node."""
        from scheduler.volumes import stored_folder

        app, mount = folders.app, run.mount(folders)
        self.expect(app)
        spare = self._spare(app, mount)
        self._spares.pop(app, None)
        self._spent[app].discard(spare)  # a deletion that went on in the new folder would count as the app's
        try:
            run = replace(run, in_store=STORED_PREFIX + secrets.token_hex(8))
            return await call(mount, stored_folder.enter, run, folders.path, spare)
        finally:
            self._spent[app].update(filter(None, [spare]))

    def _spare(self, app: str, mount: PrivateMount) -> str:
        """Return the name of the collected folder that the next run may reuse, or ""."""
        name, its_mount, until = self._spares.get(app, ("", mount, 0.0))
        return name if its_mount == mount and trio.current_time() < until else ""

    async def delete_collected(self, app: str, mount: PrivateMount) -> None:
        """Delete the folders that have been collected, apart from the spare one. This needs no lock."""
        if names := self._spent[app] - {self._spare(app, mount)}:
            self._spent[app] -= names
            await call(mount, place_checks.delete_spent, Path(mount.path), names)

    async def _report(self, app: str, name: str, id_: str) -> None:
        expires_ms = int(1000 * (time.time() + KEEP_S))
        leftover = Leftover(app, self._me, name, id_, is_kept=True, expires_ms=expires_ms, is_replicated=True)
        try:
            await self._ledger.propose(for_volumes(Tidied(found=(leftover,))), deadline=trio.current_time() + LEDGER_S)
        except FreecloudError as error:  # the next mount finds the folder
            self._note("volume.failed", f"cannot record the set-aside files of {app} yet: {error}")
