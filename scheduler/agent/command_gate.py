"""Keeps the commands of `apps exec` and `apps cp` apart from the steps that move a replica's files into volumes.

Such a step changes the files' owner, and removes them from the folder in which a command would go on writing.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import trio

from mesh.errors import FailedError, UnavailableError

ADMIT_S = 120.0
FINISH_S = 30.0
STOP_S = 10.0


class CommandGate:
    """Counts the commands that run in one replica, and makes new ones wait while its files are being moved."""

    def __init__(self, replica_id: str) -> None:
        self._replica_id = replica_id
        self._commands = self._exclusions = 0
        self._changed = trio.lowlevel.ParkingLot()
        self.stop_reason = ""
        """Why the commands must end, or "". The task that follows a command stops it."""

    @property
    def is_in_use(self) -> bool:
        return self._commands > 0

    @asynccontextmanager
    async def admitted(self) -> AsyncIterator[None]:
        """Wait until a command may start. Run it inside the block."""
        if not await self._wait_until(lambda: not self._exclusions, ADMIT_S):
            raise UnavailableError(f"replica {self._replica_id} is moving its files into a volume", hint="try again")
        self._commands += 1
        try:
            yield
        finally:
            self._commands -= 1
            self._changed.unpark_all()

    @asynccontextmanager
    async def excluded(self) -> AsyncIterator[None]:
        """Wait until the commands have ended, and let none start during the block."""
        if not await self._wait_until(lambda: not self.is_in_use, FINISH_S):
            raise FailedError(
                f"cannot put the files of replica {self._replica_id} into a volume",
                why="a command of `apps exec` or `apps cp` is still running in it, and may be writing them",
                hint="try again when that command has ended",
            )
        self._exclusions += 1
        try:
            yield
        finally:
            self._exclusions -= 1
            self._changed.unpark_all()

    async def stop(self, why: str) -> None:
        """Have the running commands stopped, and wait for that. Their clients learn the reason."""
        self.stop_reason = f"the command was stopped because replica {self._replica_id} {why}"
        try:
            await self._wait_until(lambda: not self.is_in_use, STOP_S)
        finally:
            self.stop_reason = ""

    async def _wait_until(self, is_reached: Callable[[], bool], limit_s: float) -> bool:
        with trio.move_on_after(limit_s):
            while not is_reached():
                await self._changed.park()
        return is_reached()
