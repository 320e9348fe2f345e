"""Looks whether this node's replicas hold data, so that the leader restarts those in place and does not move them."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

import trio

from mesh.errors import FreecloudError
from mesh.faults import Isolation
from scheduler.agent.assignments import Ledger
from scheduler.agent.context import ReplicaContext
from scheduler.manifest.manifest import STATIC
from scheduler.runtimes.messages import ReplicaPlan

if TYPE_CHECKING:
    from scheduler.agent.replica import Replica

logger = logging.getLogger(__name__)

CHECK_S_MAX = 30.0
CHECK_EVERY_S = 600.0
"""For the replicas that the leader may move to spread them."""


def needs_checks(plan: ReplicaPlan) -> bool:
    """Return whether the leader's decisions depend on a replica's data. One with volumes stays on its node anyway."""
    return not (plan.discards_files or plan.volume_app or plan.exclusive or plan.runtime == STATIC)


async def run_checks(ledger: Ledger, around: ReplicaContext, replicas: Callable[[], Sequence[Replica]]) -> None:
    """Check each replica after a restart of its app was requested, and now and then, until cancelled."""
    due_at = trio.current_time() + CHECK_EVERY_S
    async with ledger.watch() as changes:
        while True:
            is_due = trio.current_time() >= due_at
            if is_due:
                due_at = trio.current_time() + CHECK_EVERY_S
            for replica in replicas():
                plan, report, state = replica.plan, replica.report, ledger.state
                if report.checked_restart < 0 or replica.retiring or plan.app not in state.apps:
                    continue
                restart = state.runs.of(plan.app).restart_index
                is_asked = restart > max(plan.assignment_index, report.checked_restart)
                if is_asked or (is_due and state.apps[plan.app].replicas > 1 and not report.holds_data):
                    replica.report_data(holds_data=await holds_data(replica, around), restart_index=restart)
            with trio.move_on_at(due_at):
                await changes.receive()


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
