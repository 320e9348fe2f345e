"""Executes a cron job or a release command (a command that runs once per deploy) on this node.

    prepare the release → claim the run through Raft → record it on disk → start → supervise → report the result

The cluster state accepts one claim, so the command starts at most once. The record lets a restarted daemon adopt the
command or read its exit status; a claimed run without a record is reported as lost. Cancellation does not stop the
command.
"""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from consensus.ledger.features.runs import ClaimRun, EndRun, RunChange, RunRecord, RunState, for_runs
from consensus.ledger.records import Assignment
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FreecloudError, MissingError
from mesh.faults import Isolation
from mesh.loop.sleep import sleep_on_grid
from mesh.versioned import Codec
from scheduler import ports
from scheduler.agent.context import ReplicaContext, attach_volumes, disk_watch, make_launch, prepare, release_volumes
from scheduler.agent.evidence import diagnose_exit
from scheduler.agent.local_plan import may_renew, stop_reason
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.agent.side_commands import START_S_MAX
from scheduler.manifest.manifest import STOP_GRACE_S, decode_manifest
from scheduler.runtimes.logs import log_path
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.process import read_record
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import RENEW_EVERY_S, Run, RunExit

if TYPE_CHECKING:
    from scheduler.agent.assignments import Ledger


RELEASE_TIMEOUT_S = 600.0
LEDGER_S = 5.0
RETRY_S = 1.0

LOST = "was lost when its node restarted, and its result is unknown"

RECORDS = Codec()
RECORD_NAME = "started.bin"


@RECORDS.message("runner.one-off")
@dataclass(frozen=True, slots=True)
class Started:
    """The on-disk record that lets a restarted daemon find a running cron job or release command.

    It is written just before the command starts.
    """

    run: RunRecord
    token: str  # of the claim; it also names the process for the runtime
    port: int
    disk_bytes: int
    timeout_s: float
    started_at: float  # CLOCK_BOOTTIME; the command does not outlive a reboot
    has_soft_disk_limit: bool = added(30, False)


def read_started(folder: ReplicaFolder) -> Started | None:
    """Return the record in a run's folder; None if the command was not started, or the record is damaged."""
    try:
        return RECORDS.decode((folder.path / RECORD_NAME).read_bytes(), Started)
    except OSError, FreecloudError:
        return None


def _make_parent(folder: ReplicaFolder) -> None:
    """Create the folder of all runs, which a command with a user of its own must be able to pass through."""
    folder.path.parent.mkdir(exist_ok=True)
    folder.path.parent.chmod(0o711)


def _write_started(folder: ReplicaFolder, started: Started) -> None:
    """Write the record. It needs no fsync: after a power cut, the claim in the ledger prevents a second start."""
    fresh = folder.path / "started.new"
    fresh.touch(mode=0o600)
    fresh.write_bytes(RECORDS.encode(started))
    fresh.rename(folder.path / RECORD_NAME)


class OneOff:
    """Supervises one run of a release command or cron job, from its placement here until its result is committed.

    Args:
        record: The run's record in the cluster state at the time of placement.
        plan_for: Returns the replica plan for an assignment.
        started: The record left by a previous daemon process, if that process started the command.
    """

    def __init__(
        self,
        record: RunRecord,
        folder: ReplicaFolder,
        *,
        ledger: Ledger,
        around: ReplicaContext,
        plan_for: Callable[[Assignment], ReplicaPlan],
        started: Started | None = None,
    ) -> None:
        self.record = record
        self.subject = f"{'a cron job' if record.job else 'the release command'} of {record.app}"
        self.started = started
        self._folder = folder
        self._ledger = ledger
        self._around = around
        self._plan_for = plan_for
        self._plan: ReplicaPlan | None = None  # unknown for an adopted command
        self._before_start = trio.CancelScope()
        self._stop = trio.Event()
        self._stop_reason = ""
        self.finished = trio.Event()  # nothing runs any more, though the ledger may not have the result yet

    def stop(self, reason: str) -> None:
        """End the run early. `reason` completes the sentence "the release command ..."."""
        if not self._stop.is_set():
            self._stop_reason = reason
            self._stop.set()
            self._before_start.cancel()

    async def run(self) -> None:
        """Run or adopt the command, and report its result."""
        with Isolation(self.subject) as isolation:
            result = await self._start() if self.started is None else await self._adopt(self.started)
        with Isolation(self.subject):
            if isolation.failure:
                result = self._ended(RunState.FAILED, f"met an internal error on its node: {isolation.failure}")
                await self._around.runtime.abandon(self._folder.run)
            await release_volumes(self._around, self.record.app)
        self.finished.set()
        with suppress(ConflictError):  # the leader has ended the run already
            await _retry(lambda: self._propose(result))

    async def _start(self) -> EndRun:
        run = None
        try:
            with self._before_start:
                await _retry(self._catch_up)
                latest = self._ledger.state.runs.find(self.record.app, self.record.number)
                if latest is None or latest.state is not RunState.PENDING:
                    return self._ended(RunState.FAILED, LOST)
                if reason := stop_reason(self._ledger.state, self.record):
                    return self._ended(RunState.FAILED, reason)
                run = await self._launch()
        except ConflictError as error:
            return self._ended(RunState.SKIPPED, error.why or error.what)
        except (FreecloudError, OSError) as error:
            return self._ended(RunState.FAILED, f"could not start: {error}")
        if run is None or self.started is None:
            return self._ended(RunState.FAILED, self._stop_reason)
        return await self._supervise(run, self.started)

    async def _launch(self) -> Run:
        """Prepare the release, claim the run and start its command.

        Raises:
            ConflictError: The ledger refused the claim.
        """
        around, folder = self._around, self._folder
        plan, timeout_s = self._make_plan()
        self._plan = plan
        await trio.to_thread.run_sync(_make_parent, folder)
        prepared = await prepare(plan, around, folder)
        token = secrets.token_hex(8)
        async with attach_volumes(plan, around, "one-off", folder.work, folder.run, token) as with_volumes:
            values = await around.open_secrets(plan.secrets) if plan.secrets else {}
            entitled = await _retry(lambda: self._propose(ClaimRun(self.record.app, self.record.number, token)))
            with trio.CancelScope(shield=True):  # from here on there may be a process, which `stop` must find
                port = ports.free_port(around.rng, around.ports_given())
                self.started = Started(
                    self.record, token, port, plan.disk_bytes, timeout_s, boottime(), around.has_soft_disk_limit(plan)
                )
                await trio.to_thread.run_sync(_write_started, folder, self.started)
                launch = await make_launch(
                    plan,
                    around,
                    folder,
                    run_id=token,
                    port=port,
                    prepared=prepared,
                    secret_values=values,
                    entitled=entitled,
                )
                run = await around.runtime.start(with_volumes(launch), deadline=trio.current_time() + START_S_MAX)
        return run

    def _make_plan(self) -> tuple[ReplicaPlan, float]:
        """Return the release's plan with this run's command, and the time limit."""
        run = self.record
        release = self._ledger.state.releases.get((run.app, run.release))
        if release is None:
            raise MissingError(f"release {run.release} was removed")
        manifest = decode_manifest(release.manifest)
        commands = {job.name: (job.command, job.timeout_s) for job in manifest.cron}
        command, timeout_s = commands[run.job] if run.job else (manifest.release_command, RELEASE_TIMEOUT_S)
        plan = self._plan_for(Assignment(run.run_id, run.app, run.release, run.node, run.index, run.created_ms, ""))
        return replace(plan, runtime="process", root=".", command=command, exclusive=False), timeout_s

    async def _adopt(self, started: Started) -> EndRun:
        # Only the leader's confirmation extends the lease, so adopting does not.
        deadline = trio.current_time() + START_S_MAX
        run = await self._around.runtime.adopt(self._folder.run, started.token, entitled=0.0, deadline=deadline)
        if run is not None:
            return await self._supervise(run, started)
        facts = await trio.to_thread.run_sync(read_record, self._folder.run)
        if facts is None or facts.run_id != started.token or facts.exit is None:
            return self._ended(RunState.FAILED, LOST)
        return self._exited(facts.exit)

    async def _supervise(self, run: Run, started: Started) -> EndRun:
        """Wait for the command to end; stop it at its time limit, at its disk limit, or when asked."""
        ended: RunExit | None = None
        async with trio.open_nursery() as nursery:

            async def stop_when_asked() -> None:
                with trio.move_on_after(max(started.started_at + started.timeout_s - boottime(), 0.0)):
                    await self._stop.wait()
                self.stop(f"timed out after {started.timeout_s:g} s")
                await run.stop(run.facts.grace_s)
                nursery.cancel_scope.cancel()

            nursery.start_soon(stop_when_asked)
            nursery.start_soon(self._renew, run)
            nursery.start_soon(self._watch_disk, run, started)
            ended = await run.wait_exit()
            nursery.cancel_scope.cancel()
        ended = ended or await run.wait_exit()
        return self._exited(ended, await self._diagnose(ended))

    async def _diagnose(self, ended: RunExit) -> str:
        """Name a missing program or module, with the cure; return "" if the log shows neither."""
        if self._plan is None or not ended.code:
            return ""
        log = log_path(self._around.folders.logs, self.record.app, self.record.run_id)
        cause = await trio.to_thread.run_sync(diagnose_exit, self._plan, ended, log, self._folder.work, False)
        if not cause.explained or "$PORT" in cause.text:  # advice about the port is meant for servers
            return ""
        return cause.text.replace("`command`", "`cron`" if self.record.job else "`release_command`")

    async def _renew(self, run: Run) -> None:
        """Extend the command's lease while the leader confirms the run, so that a run reported as lost has ended."""
        while True:
            asked_at = await _retry(self._catch_up)
            if may_renew(self._ledger.state, self.record):
                await run.renew(asked_at)
            await trio.sleep(RENEW_EVERY_S)

    async def _watch_disk(self, run: Run, started: Started) -> None:
        has_volumes = self._plan is not None and self._plan.writes_to_node
        watch = disk_watch(
            self._around,
            self._folder,
            started.disk_bytes,
            run,
            is_soft=started.has_soft_disk_limit,
            has_volumes=has_volumes,
        )
        while True:
            await sleep_on_grid()
            with suppress(OSError):  # the command removed its own folder
                if watch.is_due() and (wrong := await trio.to_thread.run_sync(watch.look)):
                    self.stop(f"was stopped: {wrong}")
                    await run.stop(min(run.facts.grace_s, STOP_GRACE_S))

    def _exited(self, ended: RunExit, cause: str = "") -> EndRun:
        """Describe the result. A command that exits with 0 after the stop signal has not succeeded."""
        if ended.reason == "exited" and ended.code == 0:
            return self._ended(RunState.SUCCEEDED, "", 0)
        if ended.reason == "stopped":
            detail = self._stop_reason or "was stopped"
        elif ended.reason == "exited" and ended.code is not None and not ended.out_of_memory:
            detail = f"exited with status {ended.code}" + (f": {cause}" if cause else "")
        else:
            detail = f"was {ended}" if str(ended).startswith("killed") else f"ended: {ended}"
        return self._ended(RunState.FAILED, detail, ended.code)

    def _ended(self, state: RunState, detail: str, exit_code: int | None = None) -> EndRun:
        return EndRun(self.record.app, self.record.number, None, state, detail, exit_code)

    async def _catch_up(self) -> float:
        """Bring this node's ledger up to date; return the boot time from just before."""
        asked_at = boottime()
        await self._ledger.read_barrier(deadline=trio.current_time() + LEDGER_S)
        return asked_at

    async def _propose(self, change: RunChange) -> float:
        """Commit a change; return the boot time from just before."""
        asked_at = boottime()
        await self._ledger.propose(for_runs(change), deadline=trio.current_time() + LEDGER_S)
        return asked_at


async def _retry[T](request: Callable[[], Awaitable[T]]) -> T:
    """Repeat a request until the ledger answers it. Claims and results are safe to repeat.

    Raises:
        ConflictError: The ledger refused it.
    """
    while True:
        try:
            return await request()
        except ConflictError:
            raise
        except FreecloudError:
            await trio.sleep(RETRY_S)
