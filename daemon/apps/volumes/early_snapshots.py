"""Saves an app's plain volumes soon after they change, at the pace that `scheduler.volumes.pacing` allows."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from math import inf

import trio

from consensus.ledger.features.volume_records import AppVolumes, Reason, Volume
from daemon.apps.volumes.context import VolumeContext
from gossip.members import MemberState
from mesh.errors import FreecloudError
from mesh.levels import GATE
from scheduler.volumes.pacing import Cost, is_eligible, without_standby
from scheduler.volumes.steps import volumes_to_save

LEVEL = 31
"""The feature level that adds `Reason.CHANGE`."""


class EarlySnapshots:
    """Runs and measures the rounds of one app.

    Args:
        take: Takes the snapshot, and returns its number.
        has_changed: Returns False only if the volumes equal their last snapshot.
    """

    def __init__(
        self,
        context: VolumeContext,
        app: str,
        take: Callable[[], Awaitable[int]],
        has_changed: Callable[[AppVolumes, list[Volume]], Awaitable[bool]],
    ) -> None:
        self._context = context
        self._app = app
        self._take = take
        self._has_changed = has_changed
        self._ended_at = trio.current_time()
        self._pause_s = 0.0

    def due_at(self, record: AppVolumes) -> float:
        context, specs = self._context, self._context.specs(self._app)
        if (
            GATE.allows(LEVEL)
            and is_eligible(record, volumes_to_save(record, specs, Reason.CHANGE), specs)
            and self._has_peer()
        ):
            return self._ended_at + context.pacing.gap_s(self._app)
        context.pacing.forget(self._app)
        return inf

    def _has_peer(self) -> bool:
        """Return whether a node that could recover the volumes would get a copy of the snapshot."""
        core = self._context.core
        others = core.ledger.state.active_members().keys() - {self._context.me}
        views = core.views.view()
        alive = (node for node in others if node in views and views[node].state is MemberState.ALIVE)
        return any(core.ledger.state.members[node].trusted for node in alive)

    def postpone(self) -> None:
        """Count the time until the next round from now."""
        self._ended_at = trio.current_time()

    async def run_round(self, record: AppVolumes) -> None:
        """Look at the folders, and take a snapshot if they may have changed."""
        context, began, cpu_began = self._context, trio.current_time(), time.process_time()
        try:
            has_changed = await self._look(record)
            looked_at = trio.current_time()
            look_s = looked_at - began
            if record.replication is None:  # the look at a store runs in other processes
                look_s = min(look_s, time.process_time() - cpu_began)  # waiting for a core costs nothing
            if not has_changed:
                context.pacing.record(self._app, Cost(look_s))
                return
            self._pause_s = 0.0
            is_futile = await self._take() < record.next_snapshot
            context.pacing.record(self._app, Cost(look_s, trio.current_time() - looked_at, self._pause_s, is_futile))
        finally:
            self.postpone()

    async def _look(self, record: AppVolumes) -> bool:
        volumes = volumes_to_save(record, self._context.specs(self._app), Reason.CHANGE)
        try:
            await self._context.attachments.collect(self._app)
            return await self._has_changed(record, without_standby(record, volumes))
        except FreecloudError, OSError:
            return True  # the snapshot meets the same error, and reports it

    @contextmanager
    def timing_pause(self) -> Iterator[None]:
        began = trio.current_time()
        yield
        self._pause_s += trio.current_time() - began

    @contextmanager
    def timing_pruning(self) -> Iterator[None]:
        began = trio.current_time()
        yield
        self._context.pacing.add_pruning(self._app, trio.current_time() - began)
