"""Measures one app's volumes on their node, and reports their size and problems to the cluster state."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path

import trio

from consensus.ledger.features.volume_records import AppVolumes, ReportVolumes
from consensus.ledger.features.volumes import TEXT_CHARACTERS_MAX
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.snapshots import Snapshots
from mesh.errors import ConflictError, FreecloudError, OutcomeUnknown, UnavailableError
from mesh.loop.sleep import sleep_on_grid
from mesh.sizes import manifest_size
from scheduler.agent.disk_watch import NOISE_BYTES, WALK_SHARE_MAX
from scheduler.agent.replica_files import read_mounts
from scheduler.volumes import run_files
from scheduler.volumes.calls import NotMountedError, call
from scheduler.volumes.place_checks import missing_folder
from scheduler.volumes.run_files import VolumeRun
from scheduler.volumes.steps import UNNAMED

MEASURE_EVERY_S = 5.0
STEADY_SHARE_MAX = 0.001
"""Of one core."""

LOOK_SHARE_MAX, LOOK_EVERY_S_MAX = 0.02, 60.0
"""The limits of the look for files that are outside the store, as a share of one core and as an interval."""

CHANGE_SHARE = 0.05
"""A smaller change of a volume's size is not worth a Raft entry."""


class Usage:
    """Watches the size of an app's volumes. It blocks an app that is over its `size` while the disk is nearly full."""

    def __init__(self, context: VolumeContext, app: str, snapshots: Snapshots) -> None:
        self._context = context
        self._app = app
        self._snapshots = snapshots
        self._used: dict[str, int] = {}
        self._problems: list[str] = []
        self._unreplicated: list[str] = []
        self._looks_at = -inf
        self._walked_at, self._walk_s, self._free_bytes = -inf, 0.0, 0

    async def run(self) -> None:
        context, epoch = self._context, 0
        while True:
            record = context.record(self._app)
            if record is None or record.node != context.me:
                context.attachments.blocked.pop(self._app, None)
            else:
                if record.epoch != epoch and epoch:
                    self._snapshots.forget_failures()
                if record.epoch != epoch or self._is_due():
                    runs = list(context.attachments.runs.get(self._app, {}).values())
                    began, self._free_bytes, epoch = trio.current_time(), self._free(), record.epoch
                    self._used, self._problems = await self._measure(record, runs)
                    self._walked_at, self._walk_s = began, trio.current_time() - began
                if (began := trio.current_time()) >= self._looks_at:
                    await self._replicate_outside_files()
                    self._looks_at = began + min((trio.current_time() - began) / LOOK_SHARE_MAX, LOOK_EVERY_S_MAX)
                self._block_if_full()
                await self._report(record)
            await sleep_on_grid()

    async def _replicate_outside_files(self) -> None:
        """Copy the files of replicated volumes that a replica has outside the store into that."""
        attachments, self._unreplicated = self._context.attachments, []
        for run in [each for each in attachments.runs.get(self._app, {}).values() if each.role == "replica"]:
            if run.linked and (path := attachments.unlinked_files.get(self._app)):
                self._unreplicated.append(
                    f"{path} is in the container's layer until it restarts, so a failover can lose its last changes"
                    " (use a volume for its folder instead)"
                )
            if not run.replicated or not (run.files or run.uncovered):
                continue
            try:
                if await trio.to_thread.run_sync(partial(run_files.uncollected, run, is_news_needed=True)):
                    await attachments.collect(self._app)
            except NotMountedError:
                continue  # the run is about to be stopped
            except (FreecloudError, OSError) as error:
                self._unreplicated.append(f"cannot replicate a file that the app has outside the store: {error}")

    def _free(self) -> int:
        return self._context.core.headroom.data_use().free_bytes

    def _is_due(self) -> bool:
        """Check whether to walk the folders again. A large volume is walked rarely while the free space is steady."""
        is_steady = abs(self._free() - self._free_bytes) < NOISE_BYTES
        least_s = 0.0 if self._context.core.headroom.is_data_disk_full() and not is_steady else MEASURE_EVERY_S
        share = STEADY_SHARE_MAX if is_steady else WALK_SHARE_MAX
        return trio.current_time() - self._walked_at >= max(least_s, self._walk_s / share)

    async def _measure(self, record: AppVolumes, runs: list[VolumeRun]) -> tuple[dict[str, int], list[str]]:
        used, problems = {}, []
        for volume in (each for each in record.volumes if not each.is_stranded):
            try:
                place = self._context.attachments.place(self._app, volume)
                if await call(place.mount, place.exists):
                    used[volume.name] = await self._context.contents.measure(place)
                else:
                    problems.append(str(missing_folder(self._app, volume.name)))
            except NotMountedError:
                continue  # the state of the members tells why
            except (FreecloudError, OSError) as error:
                problems.append(f"cannot measure volume {volume.name}: {error}")
        return used, problems + await trio.to_thread.run_sync(self._replaced_links, runs)

    def _replaced_links(self, runs: list[VolumeRun]) -> list[str]:
        problems = []
        for run in (each for each in runs if each.role == "replica"):
            with suppress(OSError):  # the replica has ended
                problems += [_outside_store(run, path) for path in run_files.uncollected(run)]
        for run, path in ((each, path) for each in runs if each.role == "replica" for path in each.paths):
            with suppress(OSError):  # the replica has ended
                if path in run.files or path in run.merged or path in read_mounts(Path(run.work)):
                    continue
                if not (link := Path(run.work, path)).is_symlink() and link.exists():
                    problems.append(
                        f"the app replaced the link {path}, so its data is not kept (use `writes: {path}` instead)"
                    )
        return problems

    def _block_if_full(self) -> None:
        blocked = self._context.attachments.blocked
        named = self._context.specs(self._app) if self._context.core.headroom.is_data_disk_full() else {}
        over = [name for name, used in self._used.items() if name in named and used > named[name].size_bytes]
        if not over:
            blocked.pop(self._app, None)
        elif self._app not in blocked:
            size = manifest_size(named[over[0]].size_bytes)
            blocked[self._app] = (
                f"stopped: volume {over[0]} exceeds its size of {size}, and the node's disk is nearly full"
            )
            self._context.core.change_signal.notify()

    async def _report(self, record: AppVolumes) -> None:
        blocked = self._context.attachments.blocked.get(self._app, "")
        problem = "; ".join(
            filter(None, (blocked, *self._unreplicated, *(self._problems or [self._snapshots.problem])))
        )
        if problem[:TEXT_CHARACTERS_MAX] != record.problem or any(
            self._differs(each.name, each.used_bytes) for each in record.volumes
        ):
            with suppress(ConflictError, UnavailableError, OutcomeUnknown):  # the next round reports it
                await self._context.propose(ReportVolumes(self._app, record.epoch, tuple(self._used.items()), problem))

    def _differs(self, name: str, reported: int) -> bool:
        used = self._used.get(name, reported)
        if used == reported:
            return False
        size_bytes = self._context.specs(self._app).get(name, UNNAMED).size_bytes
        return abs(used - reported) > CHANGE_SHARE * reported or (used > size_bytes) != (reported > size_bytes)


def _outside_store(run: VolumeRun, path: str) -> str:
    effect = "so a failover can lose its last writes"
    if path in run.files:
        return f"the app replaced the link {path}, {effect} (use a `path` volume for its folder instead)"
    large = ", ".join(run.uncovered[:3])
    return f"the app writes in a large part of its release ({large}), {effect} until it restarts"
