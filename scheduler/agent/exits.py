"""Decides whether the exit of a container has completed its replica, which then does not start again."""

from __future__ import annotations

import trio

from scheduler.agent.replica_files import ReplicaFolder
from scheduler.runtimes.messages import ReplicaPlan, ReplicaRecord
from scheduler.runtimes.process import read_record
from scheduler.runtimes.procfs import boot_id
from scheduler.runtimes.runtime import RunExit


def completes(plan: ReplicaPlan, ended: RunExit | None, *, was_healthy: bool) -> bool:
    """Return whether an exit completes a replica. A server that exits before it ever served has failed."""
    if plan.container is None or not plan.container.may_complete or ended is None:
        return False
    return (ended.reason, ended.code) == ("exited", 0) and (was_healthy or not plan.must_listen)


async def has_completed_earlier(record: ReplicaRecord | None, folder: ReplicaFolder) -> bool:
    """Return whether a replica completed under an earlier daemon, or while none was running."""
    if record is None or record.plan.container is None:
        return False
    facts = await trio.to_thread.run_sync(read_record, folder.run)
    ended = facts.exit if facts is not None and facts.run_id == record.run_id else None
    # A shutdown of the machine can signal the app before its shim, so an exit that no daemon saw is not trusted
    # across a reboot.
    is_same_boot = facts is not None and facts.boot_id == boot_id()
    return record.is_complete or (is_same_boot and completes(record.plan, ended, was_healthy=False))
