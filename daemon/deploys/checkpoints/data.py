"""Saves the data of a checkpoint at one moment.

The apps with volumes are paused together. Meanwhile the positions of the databases are read, and then those of the
buckets, so that a file that a saved row names is saved too. All slow work comes before or after that pause.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import asdict, replace
from typing import TYPE_CHECKING

import trio

from consensus.ledger.features.volume_records import Reason
from daemon.apps.projects.checkpoints import (
    LEVEL,
    Checkpoint,
    SavedBucket,
    SavedDatabase,
    SavedTables,
    SavedVolumes,
)
from daemon.apps.projects.ownership import OwnedData
from daemon.apps.volumes.shared_pause import SAVES_AT_ONCE, snapshot_together
from daemon.base.clock import deadline_in, wall_ms
from daemon.cluster.remote_errors import by_name
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.snapshots import (
    RELEASE_SNAPSHOT_S,
    REQUIRED_SNAPSHOT_S,
    needs_snapshot,
    require_volume_node,
    snapshot_warning,
    take_snapshot,
)
from daemon.files.s3.management import has_bucket
from mesh.errors import DeadlineError, FreecloudError
from mesh.levels import GATE
from mesh.rpc.failures import sole_error
from storage.objects.history import BucketHistory

if TYPE_CHECKING:
    from daemon.sql.history.operations import PreparedPoint

Say = Callable[[str], Awaitable[None]]

SNAPSHOT_REASONS = {"daily": Reason.CHECKPOINT, "manual": Reason.MANUAL}
"""A manual snapshot also has the volumes with `snapshots: off`, which a clone and a rename need."""

POSITION_S = 3.0
"""The longest that one position may prolong the pause."""


class Warnings(list[tuple[str, str]]):
    """The parts that could not be saved, each with the app or the group that it concerns."""

    def add(self, name: str, text: str) -> None:
        self.append((name, text))

    def by_name(self) -> dict[str, str]:
        return {name: "; ".join(text for each, text in self if each == name) for name, _ in self}


def cause_of(error: FreecloudError) -> str:
    return f"{error.what}: {error.why}" if error.why else error.what


async def save_data(
    services: AppComponents,
    group: str,
    checkpoint: Checkpoint,
    data: OwnedData,
    say: Say,
    warnings: Warnings,
    *,
    is_required: bool = False,
) -> Checkpoint:
    """Add this data to a checkpoint. A part that fails gets a warning, and does not hold up the others.

    Args:
        is_required: No deploy waits for it, or the caller stops if a part fails. The parts then get more time.
    """
    if not GATE.allows(LEVEL):
        data = OwnedData(data.volumes, data.databases)
    saving = _Saving(services, group, data, say, warnings, is_required)
    async with AsyncExitStack() as stack:
        await saving.prepare(stack, checkpoint.reason)
        await saving.snapshot(SNAPSHOT_REASONS.get(checkpoint.reason, Reason.DEPLOY))
        await saving.finish()
    return replace(
        checkpoint,
        created_ms=saving.moment_ms,
        volumes=saving.volumes,
        databases=saving.databases,
        tables=saving.tables,
        buckets=saving.buckets,
    )


class _Saving:
    def __init__(
        self, services: AppComponents, group: str, data: OwnedData, say: Say, warnings: Warnings, is_required: bool
    ) -> None:
        self._services = services
        self._group = group
        self._data = data
        self._say = say
        self._warnings = warnings
        self._is_required = is_required
        self._limit_s = REQUIRED_SNAPSHOT_S if is_required else RELEASE_SNAPSHOT_S
        self._archived: list[str] = []  # the databases for which a position is enough
        self._point: PreparedPoint | None = None
        self.moment_ms = wall_ms()
        self.volumes: dict[str, SavedVolumes] = {}
        self.databases: dict[str, SavedDatabase] = {}
        self.tables: dict[str, SavedTables] = {}
        self.buckets: dict[str, SavedBucket] = {}

    async def prepare(self, stack: AsyncExitStack, reason: str) -> None:
        services = self._services
        if self._is_required:
            for app in self._data.volumes:
                await services.volumes.wait_for_conversion(app)
        if self._data.databases and GATE.allows(LEVEL):
            from daemon.deploys.checkpoints.databases import archived_databases

            self._archived = await archived_databases(services, self._data.databases)
        if self._data.tables:
            try:
                point = services.sql_history.prepare_point(f"{reason} checkpoint of {self._group}")
                self._point = await stack.enter_async_context(point)
            except FreecloudError as error:
                self._warnings.add(self._group, f"cannot save the tables in the built-in engine: {cause_of(error)}")

    async def snapshot(self, reason: Reason) -> None:
        """Take the snapshots, and read the positions while the apps are paused."""
        services, results = self._services, dict[str, int | FreecloudError]()
        records = {app: each for app, each in services.ledger.state.volumes.apps.items() if app in self._data.volumes}
        nodes = {}
        for app in (app for app in sorted(records) if reason is Reason.MANUAL or needs_snapshot(services, app)):
            try:
                require_volume_node(services, records[app])
                nodes[app] = records[app].node
            except FreecloudError as error:
                results[app] = error
        if nodes:
            await self._say(f"taking a snapshot of the volumes of {', '.join(nodes)}")
        has_positions = bool(self._archived or self._point or self._data.buckets)
        if GATE.allows(LEVEL) and (has_positions or len(nodes) > 1):
            results |= await snapshot_together(services.peers, nodes, reason, self._read_positions, self._limit_s)
        else:
            results |= await self._snapshot_apart(nodes, reason)
        for app, record in records.items():
            if isinstance(result := results.get(app, 0), FreecloudError):
                self._warnings.add(app, snapshot_warning(app, by_name(services, result), is_required=self._is_required))
                result = 0
            self.volumes[app] = SavedVolumes(record.repository, result)

    async def _snapshot_apart(self, apps: Collection[str], reason: Reason) -> dict[str, int | FreecloudError]:
        services, limiter = self._services, trio.CapacityLimiter(SAVES_AT_ONCE)
        records, results = dict(services.ledger.state.volumes.apps), dict[str, int | FreecloudError]()

        async def save(app: str) -> None:
            async with limiter:
                try:
                    results[app] = await take_snapshot(services, records[app], reason, self._limit_s)
                except FreecloudError as error:
                    results[app] = error

        async with trio.open_nursery() as nursery:
            for app in records.keys() & apps:
                nursery.start_soon(save, app)
        return results

    async def _read_positions(self) -> None:
        services, self.moment_ms = self._services, wall_ms()
        if self._archived:
            from daemon.deploys.checkpoints.databases import read_position

            if (position := await read_position(services, POSITION_S)) is not None:  # otherwise `finish` dumps them
                self.databases = dict.fromkeys(self._archived, position)
        if (point := self._point) is not None:
            self._point = None
            async with self._part(self._group, "the tables in the built-in engine", POSITION_S):
                await point.fix()
                self._point = point
        for name, app in self._data.buckets.items():
            async with self._part(app, f"the bucket {name}", POSITION_S):
                if await has_bucket(services.files, name):
                    marked = await BucketHistory(services.files).position(name, deadline=deadline_in(POSITION_S))
                    self.buckets[name] = SavedBucket(asdict(marked))

    async def finish(self) -> None:
        """Store the tables, and a dump of each database that the archive does not cover."""
        if self._point is not None:
            await self._say("saving the tables in the built-in engine")
            async with self._part(self._group, "the tables in the built-in engine", self._limit_s):
                self.tables = dict.fromkeys(self._data.tables, SavedTables(await self._point.save()))
        for name in sorted(self._data.databases.keys() - self.databases.keys()):
            from daemon.deploys.checkpoints.databases import SAVE_S, save_database

            async with self._part(self._data.databases[name], f"the PostgreSQL database {name}", SAVE_S):
                self.databases[name] = await save_database(self._services, self._group, name, self._say)

    @asynccontextmanager
    async def _part(self, name: str, subject: str, limit_s: float) -> AsyncIterator[None]:
        """Turn the failure of a block into a warning for an app or the group."""
        try:
            with trio.move_on_after(limit_s) as limit:
                yield
            if limit.cancelled_caught:
                raise DeadlineError(f"it took longer than {limit_s:g} s")
        except (FreecloudError, BaseExceptionGroup) as error:
            self._warnings.add(name, f"cannot save {subject}: {cause_of(sole_error(error))}")
