"""Runs `daemon.backup.schedule.child`, the child process that makes a backup, or tests or lists its destination."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from dataclasses import asdict, replace

import trio

from daemon.backup.schedule.messages import Progress
from daemon.backup.schedule.records import Record
from daemon.backup.schedule.store import require_record
from daemon.backup.schedule.timing import HOUR_MS, RUN_MS_MAX, should_verify
from daemon.base.children import Message, spawn
from daemon.cluster.core import NodeCore
from mesh.errors import DeadlineError, FailedError, FreecloudError
from mesh.job import Jobs
from scheduler.agent.closed_folders import remove_tree

PROGRAM = (sys.executable, "-P", "-m", "daemon.backup.schedule.child")
CHECK_S, LIST_S = 50.0, 30.0
STALL_S = 3 * 3600.0
"""Longer than all attempts at one part of an upload, so that the child can report the cause itself."""


async def check_destination(core: NodeCore, schedule_json: str) -> str:
    """Raise unless this node can write, list and delete at the destination. Return a folder's marker.

    For an incremental schedule, a space and the salt of the destination's repository follow, if it has one.
    """
    with trio.move_on_after(CHECK_S):
        result = await _run(core, {"job": "check", "schedule": json.loads(schedule_json)}, lambda message: None)
        return f"{result['marker']} {result['salt']}".rstrip()
    raise DeadlineError("cannot write to the backup's destination", why=f"it did not respond in {CHECK_S:.0f} s")


async def list_archives(core: NodeCore, turn: trio.Lock, retention: dict[str, int]) -> Message:
    """List the schedule's destination. Callers take turns, because each listing starts a process."""
    with trio.move_on_after(LIST_S):
        async with turn:
            schedule, mesh = replace(require_record(core).schedule, key=""), core.ledger.state.mesh
            assert mesh is not None, "the cluster state has a schedule"
            request = {"job": "list", "schedule": asdict(schedule) | retention, "mesh": mesh.mesh_id}
            return await _run(core, request, lambda message: None)
    raise DeadlineError("cannot list the backup's destination", why=f"it did not respond in {LIST_S:.0f} s")


async def back_up(core: NodeCore, jobs: Jobs, record: Record, report: Callable[[Progress], None]) -> Message:
    """Make one archive, show it as a job, and return the child's result."""
    schedule, last = record.schedule, record.success
    previous = last and {"name": last.name, "last_complete": last.name if last.is_complete else last.last_complete}
    request: Message = {"job": "backup", "schedule": asdict(schedule), "previous": previous}
    request["verify"] = record.run is not None and should_verify(record, record.run.started_ms)
    request["limits"] = asdict(core.config.limits)
    text, end = f"backing up to {schedule.location}", trio.current_time() + RUN_MS_MAX / 1000
    with (
        jobs.running("backup.scheduled", text, last.size_bytes >> 20 if last else 0) as job,
        trio.move_on_after(STALL_S) as bound,
    ):

        def progress(message: Message) -> None:
            job.done, job.text = message["written"] >> 20, f"{text}, in MiB: {message['progress']}".removesuffix(": ")
            report(Progress(message["progress"], message["written"]))
            bound.deadline = min(trio.current_time() + STALL_S, end)

        try:
            return await _run(core, request, progress)
        finally:
            await remove_scratch_node(core)
    why = f"it made no progress for {STALL_S / 3600:.0f} hours"
    raise DeadlineError(
        "the backup was stopped", why=f"it took over {RUN_MS_MAX // HOUR_MS} hours" if bound.deadline == end else why
    )


async def remove_scratch_node(core: NodeCore) -> None:
    """Delete the files that a verification leaves if its process is killed."""
    with trio.CancelScope(shield=True):
        await trio.to_thread.run_sync(remove_tree, core.home.scratch)


async def _run(core: NodeCore, request: Message, progress: Callable[[Message], None]) -> Message:
    paths = {"home": str(core.home.root.absolute()), "socket": str(core.home.socket.absolute())}
    paths["mirror"] = core.config.network.package_mirror
    try:
        async with spawn(PROGRAM, "the backup process") as child:
            try:
                await child.send(request | paths)
                result: Message = (await child.follow(progress))["result"]
            finally:
                await child.terminate()
    except FreecloudError as error:
        if error.stable_code != "keeper.crashed":  # the child shares the keeper's report of a bug
            raise
        raise FailedError("the backup process failed", why=error.why, hint=error.hint) from error
    return result
