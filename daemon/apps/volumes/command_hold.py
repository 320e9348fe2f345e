"""Keeps the restart of a conversion, which the owner has not asked for at this moment, away from running commands."""

from __future__ import annotations

from contextlib import AsyncExitStack
from math import inf
from typing import TYPE_CHECKING

import trio

from consensus.ledger.features.runs import RunState
from gossip.record import ReplicaHealth
from mesh.errors import ConflictError, FailedError
from scheduler.agent.command_gate import FINISH_S

if TYPE_CHECKING:
    from daemon.apps.volumes.context import VolumeContext
    from scheduler.agent.replica import Replica

START_S = 30.0
"""The longest time after the operation for which new commands wait for a healthy replica."""

CHECK_EVERY_S = 0.2


class CommandHold:
    """Makes the commands of `apps exec` and `apps cp` wait from before an app's stop until it runs again."""

    def __init__(self, context: VolumeContext, app: str) -> None:
        self._context, self._app = context, app
        self._gates = AsyncExitStack()
        self._is_held = False

    def _replicas(self) -> list[Replica]:
        replicas = self._context.runner.replicas()
        return [each for each in replicas if each.plan.volume_app == self._app and not each.retiring]

    def _has_job(self) -> bool:
        runs = self._context.core.ledger.state.runs
        active = (runs.of(each.name).active("") for each in self._context.users(self._app))
        return any(run is not None and run.state is not RunState.PENDING for run in active)

    def _has_operation(self) -> bool:
        record = self._context.record(self._app)
        return record is not None and record.operation is not None

    async def take(self) -> None:
        """Wait for the running commands, and hold back new ones. Raise ConflictError if one does not end."""
        what = f"cannot restart {self._app} now"
        with trio.move_on_after(FINISH_S):
            while self._has_job():  # noqa: ASYNC110 - a rare and short wait
                await trio.sleep(CHECK_EVERY_S)
        if self._has_job():
            raise ConflictError(what, why="its release command is still running")
        self._is_held = True
        try:
            for replica in self._replicas():
                await self._gates.enter_async_context(replica.commands.excluded())
        except FailedError as error:
            raise ConflictError(what, why=error.why) from error

    async def run(self) -> None:
        """End each hold once the operation is over and the replicas have started."""
        wait = self._context.waiter()
        async with self._gates:
            while True:
                while not self._is_held or self._has_operation():
                    await wait(inf)
                self._is_held = False
                with trio.move_on_after(START_S):
                    while any(each.report.health is not ReplicaHealth.HEALTHY for each in self._replicas()):
                        await wait(trio.current_time() + CHECK_EVERY_S)
                await self._gates.aclose()
