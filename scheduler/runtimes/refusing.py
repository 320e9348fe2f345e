"""A runtime that refuses to run apps, used if no sandbox works and the node was started without `--unsandboxed`."""

from __future__ import annotations

import sys
from pathlib import Path

from mesh.errors import RefusedError
from scheduler.runtimes.process import abandon, sweep
from scheduler.runtimes.runtime import Launch, Run
from scheduler.runtimes.sandbox import Sandbox, sandbox_without_rung
from scheduler.runtimes.sandbox_probe import interpreters


class RefusingRuntime:
    """The app runtime of a node without a working sandbox: it refuses to start apps, and ends those it finds."""

    async def start(self, launch: Launch, *, deadline: float) -> Run:
        raise RefusedError(
            "this node cannot run apps",
            why="no sandbox is available",
            hint="run `freecloud doctor` on that node for the cause, or start it with --unsandboxed",
            code="sandbox.none",
        )

    async def adopt(self, run_folder: Path, run_id: str, *, entitled: float, deadline: float) -> Run | None:
        await sweep(run_folder, run_id)
        return None

    async def abandon(self, run_folder: Path) -> None:
        await abandon(run_folder)


def no_rung(seed: str) -> Sandbox:
    """The sandbox that such a node names; nothing is ever started in it."""
    return sandbox_without_rung(seed, interpreters()[0], sys.executable)
