"""Looks whether this node's replicas hold data, so that the leader restarts those in place and does not move them."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

import trio

from mesh.errors import FreecloudError
from mesh.faults import Isolation
from scheduler.agent.assignments import Ledger
from scheduler.agent.context import ReplicaContext
from scheduler.manifest.manifest import STATIC
from scheduler.runtimes.messages import ReplicaPlan

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState
    from scheduler.agent.replica import Replica

logger = logging.getLogger(__name__)

CHECK_S_MAX = 30.0
CHECK_EVERY_S = 600.0
"""For the replicas that the leader may move to spread them."""

FAILURES = 2
"""The leader moves a replica after a few more restarts than these, and must know by then whether it holds data."""


def needs_checks(plan: ReplicaPlan) -> bool:
    """Return whether the leader's decisions depend on a replica's data. One with volumes stays on its node anyway."""
    return not (plan.discards_files or plan.volume_app or plan.exclusive or plan.runtime == STATIC)


class DataChecks:
    """Checks a replica after a restart of its app was requested, while it keeps failing, and now and then."""

    def __init__(self, around: ReplicaContext, replicas: Callable[[], Sequence[Replica]]) -> None:
        self._around, self._replicas = around, replicas
        self._wanted = trio.Event()
        self._failures: WeakKeyDictionary[Replica, int] = WeakKeyDictionary()  # its restarts at its last check

    def look_again(self) -> None:
        """Wake `run`, because the cluster state or a replica's report has changed."""
        self._wanted.set()

    async def run(self, ledger: Ledger) -> None:
        round_at = trio.current_time() + CHECK_EVERY_S
        while True:
            self._wanted = trio.Event()
            is_round = trio.current_time() >= round_at
            if is_round:
                round_at = trio.current_time() + CHECK_EVERY_S
            for replica in self._replicas():
                if self._is_due(ledger.state, replica, is_round=is_round):
                    self._failures[replica] = replica.report.restarts
                    restart_index = ledger.state.runs.of(replica.plan.app).restart_index
                    replica.report_data(holds_data=await holds_data(replica, self._around), restart_index=restart_index)
            with trio.move_on_at(round_at):
                await self._wanted.wait()

    def _is_due(self, state: LedgerState, replica: Replica, *, is_round: bool) -> bool:
        plan, report = replica.plan, replica.report
        if report.checked_restart < 0 or replica.retiring or plan.app not in state.apps:
            return False
        if state.runs.of(plan.app).restart_index > max(plan.assignment_index, report.checked_restart):
            return True
        if report.holds_data:
            return False
        is_failing = report.restarts >= FAILURES and report.restarts != self._failures.get(replica)
        return is_failing or (is_round and state.apps[plan.app].replicas > 1)


async def holds_data(replica: Replica, around: ReplicaContext) -> bool:
    """Look at a replica's folder. One that cannot be read in time counts as holding data."""
    from scheduler.agent.kept import changes

    if not replica.has_files:
        return around.kept().find(replica.plan) is not None
    with Isolation(f"reading the files of {replica.plan.replica_id}"), trio.move_on_after(CHECK_S_MAX):
        try:
            return await changes.holds_data(replica.plan, around, replica.folder)
        except (FreecloudError, OSError) as error:
            logger.warning("cannot read the files of %s: %s", replica.plan.replica_id, error)
    return True
