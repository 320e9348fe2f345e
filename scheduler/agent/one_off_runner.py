"""Starts the release commands and cron jobs placed on this node, and adopts those of a previous daemon process."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from consensus.ledger.features.runs import RunRecord
from consensus.ledger.records import Assignment
from mesh.faults import Isolation
from mesh.names import NodeId
from scheduler.agent.context import ReplicaContext, remove_folder
from scheduler.agent.local_plan import runs_on, stop_reason
from scheduler.agent.replica_files import RUNS, ReplicaFolder
from scheduler.runtimes.logs import LOG_FILES, log_path, logged_replicas
from scheduler.runtimes.messages import ReplicaPlan

if TYPE_CHECKING:
    from scheduler.agent.assignments import Ledger
    from scheduler.agent.one_off import OneOff, Started


class OneOffRunner:
    """Reconciles this node's release commands and cron runs with the cluster state. It has no task of its own.

    Args:
        plan_for: Returns the replica plan for an assignment.
    """

    def __init__(
        self, me: NodeId, ledger: Ledger, around: ReplicaContext, plan_for: Callable[[Assignment], ReplicaPlan]
    ) -> None:
        self._me = me
        self._ledger = ledger
        self._around = around
        self._plan_for = plan_for
        self._folder = around.folders.apps / RUNS
        self._runs: dict[str, OneOff] = {}
        self._reported: set[str] = set()  # ended here, though this node's ledger does not show that yet
        self._ended = trio.Event()
        self._stopping = False

    def ports(self) -> set[int]:
        return {run.started.port for run in self._runs.values() if run.started is not None}

    def kept_logs(self) -> frozenset[str]:
        """Return the ids of the runs that the ledger lists. Their logs are kept, however old they are."""
        return frozenset(run.run_id for known in self._ledger.state.runs.apps.values() for run in known.runs)

    async def adopt(self, nursery: trio.Nursery) -> None:
        """Take over the commands that an earlier daemon started, and remove what it had only prepared."""
        for path in await trio.to_thread.run_sync(lambda: sorted(self._folder.glob("*"))):
            from scheduler.agent.one_off import read_started

            started = await trio.to_thread.run_sync(read_started, ReplicaFolder(path))
            if started is None:
                with Isolation("removing the folder of a run"):
                    await self._remove(ReplicaFolder(path))
            else:
                self._begin(nursery, started.run, started)

    def compare(self, nursery: trio.Nursery) -> None:
        """Begin and stop runs after a change of the ledger."""
        state = self._ledger.state
        for run in self._runs.values():
            if reason := stop_reason(state, run.record):
                run.stop(reason)
        placed = {record.run_id: record for record in runs_on(self._me, state)}
        self._reported &= placed.keys()
        for run_id, record in placed.items():
            if not self._stopping and run_id not in self._runs and run_id not in self._reported:
                self._begin(nursery, record, None)

    async def stop_all(self, report_s: float) -> None:
        """Stop every run and begin no more. After their commands have exited, wait `report_s` for the ledger."""
        self._stopping = True
        runs = tuple(self._runs.values())
        for run in runs:
            run.stop("was stopped, because its node shut down")
        for run in runs:
            await run.finished.wait()
        with trio.move_on_after(report_s):
            while self._runs:
                await self._ended.wait()

    def _begin(self, nursery: trio.Nursery, record: RunRecord, started: Started | None) -> None:
        from scheduler.agent.one_off import OneOff  # most nodes never run one

        folder = ReplicaFolder(self._folder / str(record.number))  # short, so that unix sockets fit in its TMPDIR
        run = OneOff(record, folder, ledger=self._ledger, around=self._around, plan_for=self._plan_for, started=started)
        self._runs[record.run_id] = run
        nursery.start_soon(self._live, run, folder)

    async def _live(self, run: OneOff, folder: ReplicaFolder) -> None:
        with Isolation(run.subject):
            await run.run()
            await self._remove(folder)
            if run.record.app in self._ledger.state.apps:
                logs = self._around.folders.logs
                await trio.to_thread.run_sync(_prune_run_logs, logs, run.record, self.kept_logs() | self._runs.keys())
        self._reported.add(run.record.run_id)
        del self._runs[run.record.run_id]
        self._ended.set()
        self._ended = trio.Event()

    async def _remove(self, folder: ReplicaFolder) -> None:
        await self._around.runtime.abandon(folder.run)
        await self._around.runtime.abandon(folder.installation)
        await remove_folder(self._around, folder)


def _prune_run_logs(logs: Path, ended: RunRecord, kept: frozenset[str]) -> None:
    """Remove the logs of this app's earlier runs that have left the ledger's history."""
    for name, _ in logged_replicas(logs, ended.app):
        _, dot, number = name.rpartition(".")
        if dot and number.isdecimal() and int(number) < ended.number and name not in kept:
            path = log_path(logs, ended.app, name)
            for suffix in ("", *(f".{older}" for older in range(1, LOG_FILES))):
                path.with_name(path.name + suffix).unlink(missing_ok=True)
