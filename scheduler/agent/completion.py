"""Remembers in the cluster state that a compose service has completed, so that its next replica does not run again.

A run that has listened on a port is a server, which may have exited with 0 because its machine was shutting down. Its
completion is not recorded, and so ends with the next reboot.
"""

from __future__ import annotations

import logging
from pathlib import Path

import trio

from consensus.ledger.features.runs import CompleteReplica, for_runs
from mesh.backoff import delay_s
from mesh.errors import FreecloudError
from scheduler.agent.assignments import Ledger
from scheduler.agent.container_checks import ListeningProbe
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.runtimes.messages import ReplicaPlan

logger = logging.getLogger(__name__)

LEDGER_S = 15.0
POLL_S_MIN, POLL_S_MAX = 0.5, 60.0
RETRY_S_MIN, RETRY_S_MAX = 2.0, 300.0


class Completion:
    """The completion of one replica of a compose service."""

    def __init__(self, plan: ReplicaPlan, folder: ReplicaFolder, ledger: Ledger) -> None:
        self._plan = plan
        self._folder = folder
        self._ledger = ledger

    async def is_work_done(self) -> bool:
        """Check whether earlier replicas have done the work of this release.

        A node that has just started may have an old cluster state. Without a quorum it uses that, because the replica
        may as well be a server.
        """
        if not self._is_recorded():
            try:
                await self._ledger.read_barrier(deadline=trio.current_time() + LEDGER_S)
            except FreecloudError as error:
                logger.info("cannot ask the leader whether %s has completed: %s", self._plan.app, error)
        return self._is_recorded()

    def _is_recorded(self) -> bool:
        state, plan = self._ledger.state, self._plan
        if plan.app not in state.apps:
            return False
        return state.runs.of(plan.app).count_completed(plan.release) >= max(1, state.apps[plan.app].replicas)

    async def watch_ports(self, run_id: str) -> None:
        """Return once a run listens on a port, after noting that on disk for later daemons."""
        probe, began = ListeningProbe(self._folder.run, 0), trio.current_time()
        while await probe.check() is not None:  # noqa: ASYNC110 - the kernel sends no event for a new listener
            await trio.sleep(min(POLL_S_MAX, max(POLL_S_MIN, (trio.current_time() - began) / 4)))
        try:
            await trio.Path(self._server_note).write_text(run_id)
        except OSError as error:
            logger.warning("cannot note that %s is a server: %s", self._plan.replica_id, error)

    async def was_server(self, run_id: str) -> bool:
        try:
            return await trio.Path(self._server_note).read_text() == run_id
        except FileNotFoundError:
            return False

    @property
    def _server_note(self) -> Path:
        return self._folder.path / "server"

    async def try_to_record(self) -> bool:
        """Record the completion, and return whether that worked. It needs a quorum, and an upgraded mesh."""
        plan = self._plan
        recorded = self._ledger.state.runs.of(plan.app).completed
        if (plan.release, plan.assignment_index) in recorded or self._is_recorded():
            return True
        try:
            entry = for_runs(CompleteReplica(plan.app, plan.release, plan.assignment_index))
            await self._ledger.propose(entry, deadline=trio.current_time() + LEDGER_S)
        except FreecloudError as error:
            logger.info("cannot record yet that %s has completed: %s", plan.replica_id, error)
            return False
        return True

    async def record_later(self) -> None:
        failures = 0
        while True:
            await trio.sleep(delay_s(RETRY_S_MIN, failures, RETRY_S_MAX))
            if await self.try_to_record():
                return
            failures += 1
