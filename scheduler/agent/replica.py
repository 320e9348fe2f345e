"""The lifecycle of one replica on this node, from its assignment to its removal.

    fetch → unpack → build → ┌ port, secrets → start → probe … ┐ → back-off ┐
                             └────────────────────────────────────────────┘

The lifecycle ends in one of two ways. When the replica is unassigned, `retire` stops it gracefully and leaves
its folder to `scheduler.agent.kept`. When the daemon exits, the task is cancelled and cleans up nothing: the app keeps
running under its shim (its supervisor process), and the next daemon adopts it.
"""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from gossip.record import ReplicaHealth, ReplicaRemark, ReplicaReport, ReplicaStage
from mesh.errors import FailedError, FreecloudError, UnavailableError
from mesh.faults import Isolation
from scheduler import ports
from scheduler.agent import evidence, exits, host_changes, replica_files
from scheduler.agent.backoff import Backoff
from scheduler.agent.command_gate import CommandGate
from scheduler.agent.context import (
    Prepared,
    ReplicaContext,
    attach_volumes,
    make_launch,
    prepare,
    release_volumes,
)
from scheduler.agent.diagnosis import Cause, explain_error
from scheduler.agent.front_end import FrontEnd
from scheduler.agent.health import Probe
from scheduler.agent.kept_ports import explain_taken, following
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.agent.restart_delay import RestartDelay
from scheduler.agent.run_limits import RunLimits
from scheduler.agent.run_monitor import RunMonitor, visitor_host
from scheduler.agent.side_commands import START_S_MAX, SideCommand, start_as_process, start_in_container
from scheduler.agent.start_output import StartOutput
from scheduler.agent.start_record import DETAIL_CHARACTERS_MAX, StartRecord
from scheduler.manifest.manifest import EXCLUSIVE_GRACE_S, STOP_GRACE_S
from scheduler.planning.model import WAITING_FOR_ROOM, WAITING_FOR_VOLUMES
from scheduler.runtimes.logs import BUILD_DONE, BUILD_STOPPED, append_note, first_note, log_path
from scheduler.runtimes.messages import ReplicaPlan, ReplicaRecord
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import EXCLUSIVE_LIMIT_S, Launch, Run, RunExit, RunFacts

if TYPE_CHECKING:
    from scheduler.agent.completion import Completion
    from scheduler.agent.container_launch import PreparedContainer
    from scheduler.agent.discovery import Discovery, Served


RECOVER_AFTER_S = 1.0
"""The pause after an unexpected exception, which keeps a failure of the recovery itself from becoming a busy loop."""

PREDECESSOR_POLL_S = 0.25
"""The time between two looks at a replica on another node that must end before this one starts."""

LEAVE_S = 1.0
"""Between saying "stopping" and the drain: by then other nodes' ingress has heard it and sends nothing new. Gossip
needs a few hundred milliseconds; whoever missed it is refused at the tunnel before a byte went, and tries another."""

DRAIN_S = 60.0
"""The default time for open requests to finish before the stop signal: as long as the ingress waits for a response."""

VOLUME_DRAIN_S = 2.0
"""The same for an app with volumes, or one that is replaced in place, which is unavailable meanwhile."""


class Replica:
    """Starts, monitors and restarts one replica of an app.

    `run` drives the lifecycle. The other methods may be called at any time from the trio thread.

    Args:
        plan: The replica's command, limits and other settings.
        around: The context that the node's replicas share.
        record: The record left by a previous daemon process; None for a new replica.
        on_change: Called after every change of `report`.
    """

    def __init__(
        self, plan: ReplicaPlan, around: ReplicaContext, *, record: ReplicaRecord | None, on_change: Callable[[], None]
    ) -> None:
        self.plan = plan
        self._around = around
        self._record = record
        self._on_change = on_change
        self._folder = ReplicaFolder(around.folders.apps / plan.replica_id)
        self._backoff = Backoff(plan.restart, restarts=record.restarts if record else 0, rng=around.rng)
        self._delay = RestartDelay(lambda: around.retry_facts(plan))
        self._health = ReplicaHealth.STARTING
        self._detail = "preparing"
        self._remark = ReplicaRemark.NONE
        self._stage = ReplicaStage.NONE
        self._port = self._own_port = 0
        self._run: Run | None = None
        self._starts = StartRecord(fails_fast=plan.fails_fast, has_volumes=bool(plan.volume_app))
        self._is_proven = False  # it has been healthy, or was adopted
        self._log = log_path(around.folders.logs, plan.app, plan.replica_id)
        self._is_built = False
        self._life = trio.CancelScope()
        self.ended = trio.Event()
        self._retire_reason: str | None = None
        self._door_open = True
        self._leave_s = 0.0
        self._draining, self._unhurried = trio.CancelScope(), trio.CancelScope()
        self._flooded = False  # it was stopped by its disk limit, and has not been found within that since
        self.has_files = record is not None and bool(record.run_id)  # it has run, or taken over an ended one's files
        self._holds_data, self._checked_restart = False, -1
        self._awaits_room = False
        self._is_yielding = False  # its run is being stopped for an operation on its volumes
        self._waiting = trio.CancelScope()  # around all that it does between two runs
        self.commands = CommandGate(plan.replica_id)
        self._output = StartOutput(plan, self._folder)
        self._front_end = FrontEnd(plan, around, self._folder)
        self._limits = RunLimits(plan, around, self._folder, self._front_end, self._note)

    @property
    def report(self) -> ReplicaReport:
        return ReplicaReport(
            replica_id=self.plan.replica_id,
            app=self.plan.app,
            release=self.plan.release,
            assignment_index=self.plan.assignment_index,
            health=self._health,
            port=self._port,
            restarts=self._backoff.restarts,
            detail=self._detail[:DETAIL_CHARACTERS_MAX],
            awaits_room=self._awaits_room,
            remark=self._remark,
            stage=self._stage,
            own_port=self._own_port,
            holds_data=self._holds_data,
            checked_restart=self._checked_restart,
        )

    def report_data(self, *, holds_data: bool, restart_index: int) -> None:
        """Report whether it has written data, as found after the restart with this index was requested."""
        self._holds_data, self._checked_restart = holds_data, restart_index
        self._on_change()

    @property
    def retiring(self) -> bool:
        return self._retire_reason is not None

    @property
    def port(self) -> int:
        """Its port on loopback; 0 for a worker, or when it does not run. Still set while it stops gracefully."""
        return self._port

    @property
    def local_port(self) -> ports.LocalPort:
        """The port to connect to. A container has its own, and `port` then only shows that it takes connections."""
        is_container = self.plan.container is not None
        return ports.ContainerPort(self._folder.run, self.plan.container_port) if is_container else self._port

    @property
    def visitors_port(self) -> ports.LocalPort | None:
        """The port for requests, which is that of its front end if it has one. None while that does not run."""
        return (self._front_end.port or None) if self.plan.has_front_end else self.local_port

    @property
    def ports_given(self) -> tuple[int, int]:
        """What its newest run and its front end were told to listen on, whether they do so yet or not; else 0."""
        return self._record.port if self._record else 0, self._front_end.port_given

    @property
    def takes_connections(self) -> bool:
        """Not any more once it only finishes what was begun: whoever still asks is refused, and asks another."""
        return self._port != 0 and self._door_open

    @property
    def folder(self) -> ReplicaFolder:
        return self._folder

    @property
    def run_facts(self) -> RunFacts | None:
        """The current run, or None while no process is running."""
        return None if self._run is None else self._run.facts

    @property
    def disk_bytes(self) -> int | None:
        """The last measured size of the files that count against its disk limit, or None before the first."""
        return self._limits.disk_bytes

    async def run_beside(self, command: SideCommand) -> Run:
        """Start a command as this replica: its folder, packages, secrets and sandbox, but limits of its own.

        Raises:
            UnavailableError: The replica has not got its files yet, or is on its way out.
        """
        if self.retiring or not self._folder.work.exists() or await self._awaits_files():
            raise UnavailableError(f"replica {self.plan.replica_id} is not ready", why=self._detail)
        if self.plan.container is not None:
            return await self._run_inside(command)
        return await start_as_process(command, self.plan, self._around, self._folder, self._port, self._run is not None)

    async def _awaits_files(self) -> bool:
        """Return whether it will take over another replica's files, which may replace those in its folder."""
        if self.has_files:
            return False
        return await self._around.donor_end(self.plan) is not None or self._around.kept().find(self.plan) is not None

    async def _run_inside(self, command: SideCommand) -> Run:
        if self._run is None:
            raise UnavailableError(f"the container of replica {self.plan.replica_id} is not running", why=self._detail)
        return await start_in_container(command, self.plan, self._around, self._folder)

    async def yield_volumes(self) -> None:
        """Take no new requests and let open ones finish, because the caller is about to stop the run.

        The replica then waits for its volumes, and does not count the end of the run as a failure.
        """
        self._is_yielding, self._door_open = True, False
        self._tell(ReplicaHealth.STARTING, "stopping to release its volumes")
        with trio.move_on_after(VOLUME_DRAIN_S):
            await self._around.wait_idle(self.plan.replica_id)

    async def restart_in_place(self) -> None:
        """End its run or its wait, so that it starts again in its folder, with the volumes that its release has now."""
        if (run := self._run) is None:
            self._waiting.cancel()
            self._tell(ReplicaHealth.STARTING, "preparing")
            return
        with trio.CancelScope(shield=True):  # it takes no requests from here on, so it must stop
            await self.yield_volumes()
            await run.stop(self.plan.stop.grace_s)

    def retire(self, reason: str, *, leave_s: float = LEAVE_S, drain_s: float = DRAIN_S) -> None:
        """Stop it gracefully and give up its folder; `run` then returns. A further call can only shorten the drain.

        Args:
            reason: For people.
            leave_s: How long a healthy replica still takes new requests, so that every node hears of it first.
            drain_s: How long open requests may then take to finish.
        """
        if self.plan.writes_to_node:
            leave_s, drain_s = 0.0, min(drain_s, VOLUME_DRAIN_S)
        self._draining.deadline = min(self._draining.deadline, trio.current_time() + leave_s + drain_s)
        if self._retire_reason is None:
            self._retire_reason = reason
            self._leave_s = leave_s if self._health is ReplicaHealth.HEALTHY and not self.plan.exclusive else 0.0
            self._door_open = self._door_open and self._leave_s > 0
            self._tell(ReplicaHealth.STOPPING, reason)
            self._life.cancel()

    def hurry(self) -> None:
        """Cut a retired replica's drain and grace period short, because a new replica needs its id and folder."""
        self._unhurried.deadline = min(self._unhurried.deadline, trio.current_time() + STOP_GRACE_S)

    async def run(self) -> None:
        """Live until retired and stopped. Cancellation leaves the app to the next daemon, even while it stops."""
        failure = ""
        with self._life:
            while True:
                with Isolation(f"a replica of {self.plan.app}") as isolation:
                    if failure:
                        await self._recover(failure)
                    await self._live()
                failure = isolation.failure
                await trio.sleep(RECOVER_AFTER_S)
        await self._end()

    async def _recover(self, failure: str) -> None:
        """Stop the run that an unexpected exception has left unsupervised, and back off as after a crash."""
        cause = Cause(f"internal error on its node: {failure}", crash=True, explained=True)
        run, self._run, self._port = self._run, None, 0  # if stopping it fails too, the next attempt kills it
        self._is_yielding, self._door_open = False, True
        self._tell(ReplicaHealth.UNHEALTHY, cause.text)
        if run is not None:
            await run.stop(self.plan.stop.grace_s)
        await self._around.runtime.abandon(self._folder.run)
        await release_volumes(self._around, self.plan.app)
        if self.plan.container is not None:
            await self._insist(self._clear_container)
        await self._note(cause.text)
        await self._wait_before_restart(cause, None)

    async def _live(self) -> None:
        if self._record is None:
            await self._note(first_note(self.plan.release, self.plan.assignment_index))
        run = await self._adopt()
        if run is None and await exits.has_completed_earlier(self._record, self._folder):
            await self._stay_complete()
        if run is None:
            await self._insist(self._create_record)
            if (completion := self._completion()) is not None and await completion.is_work_done():
                await self._stay_complete()
        while True:
            while run is None:
                with trio.CancelScope() as self._waiting:
                    await self._insist(self._start)
                run = self._run
            cause, healthy_s = await self._attend(run)
            completes = exits.completes(self.plan, run.facts.exit, was_healthy=healthy_s is not None)
            is_complete = completes and not self._is_yielding
            run = None
            self._run, self._port, self._remark = None, 0, ReplicaRemark.NONE
            await self._front_end.stop()
            if is_complete:
                await self._stay_complete()
            has_yielded, self._is_yielding, self._door_open = self._is_yielding, False, True
            await release_volumes(self._around, self.plan.app)
            if self._flooded:
                await self._insist(self._shed_files)
            if self.plan.container is not None:
                await self._insist(self._clear_container)
            if not has_yielded:
                with trio.CancelScope() as self._waiting:
                    await self._wait_before_restart(cause, healthy_s)

    async def _take_new_volumes(self) -> None:
        """Follow the release if it has gained volumes for the data in this folder."""
        current = self._around.current_plan(self.plan)
        if (current.volumes, current.shared_mounts) != (self.plan.volumes, self.plan.shared_mounts):
            await self.commands.stop("is moving its files into a volume")
            self.plan, self._flooded = replace(self.plan, volumes=current.volumes, container=current.container), False
            self._front_end = FrontEnd(self.plan, self._around, self._folder)
            self._limits = RunLimits(self.plan, self._around, self._folder, self._front_end, self._note)
            self._tell(ReplicaHealth.STARTING, "preparing its new volumes")

    async def _shed_files(self) -> None:
        from scheduler.agent.kept.changes import shed

        if not self._folder.work.exists() or not self._folder.tmp.exists() or await self._limits.disk_excess():
            await shed(self.plan, self._around, self._folder)

    def _completion(self) -> Completion | None:
        """Return the means to remember a completion beyond this replica, if it is a compose service that may end."""
        container, ledger = self.plan.container, self._around.ledger
        if container is None or not container.project or not container.may_complete or ledger is None:
            return None
        from scheduler.agent.completion import Completion

        return Completion(self.plan, self._folder, ledger)

    async def _stay_complete(self) -> None:
        """Record the completion, and wait to be retired. The replica counts as healthy, and has no port."""
        assert self._record is not None
        completion = self._completion()
        is_server = completion is not None and await completion.was_server(self._record.run_id)
        if is_server:
            await self._note("exited with status 0; it starts again with its node, or at once with `restart: always`")
        elif not self._record.is_complete:
            self._record = record = replace(self._record, is_complete=True)
            await self._insist(lambda: trio.to_thread.run_sync(replica_files.write_record, self._folder, record))
            await self._note("completed; it is not restarted, because `restart.policy` is on-failure")
        await release_volumes(self._around, self.plan.app)
        await self._insist(self._clear_container)
        is_settled = completion is None or is_server or await completion.try_to_record()
        self._remark = ReplicaRemark.COMPLETED
        self._tell(ReplicaHealth.HEALTHY, "completed with exit status 0")
        if completion is not None and not is_settled:
            await completion.record_later()
        await trio.sleep_forever()

    async def _clear_container(self) -> None:
        from scheduler.agent.container_launch import clear_folder

        await clear_folder(self._around, self._folder)

    async def _insist[T](self, step: Callable[[], Awaitable[T]]) -> T:
        """Repeat a step that may fail, at growing intervals, saying why."""
        while True:
            try:
                return await step()
            except (FreecloudError, OSError) as error:  # OSError: a full or failing disk, which may get better
                self._port = 0
                cause = explain_error(error)
                if cause.certain:
                    await self._note(f"{BUILD_STOPPED}{error}")
                await self._wait_before_restart(cause, None)

    async def _adopt(self) -> Run | None:
        """The run that an earlier daemon started, if it still lives; nothing of it is left if it does not."""
        if self._record is None or not self._record.run_id:
            return None
        entitled = self._around.entitled() if self.plan.exclusive else boottime()
        deadline = trio.current_time() + START_S_MAX
        run = await self._around.runtime.adopt(
            self._folder.run, self._record.run_id, entitled=entitled, deadline=deadline
        )
        if run is not None:
            self._run, self._port, self._is_proven = run, self._record.port, True
            self._tell(ReplicaHealth.STARTING, "reattached after a daemon restart")
        return run

    async def _create_record(self) -> None:
        """Create the folder, with a record by which a later daemon knows whose it is."""
        plan, around = self.plan, self._around
        self._tell(ReplicaHealth.STARTING, "preparing")
        if plan.container is None:
            user = replica_files.user_of(plan)
            await trio.to_thread.run_sync(replica_files.make_folder, self._folder, around.sandbox, user)
        else:
            await trio.Path(self._folder.path).mkdir(mode=0o700, parents=True, exist_ok=True)
        await self._write_record(self._record.run_id if self._record else "", port=0)

    async def _write_record(self, run_id: str, port: int) -> None:
        """Write the record. A run id in it also says that the folder has the replica's own files."""
        self._record = ReplicaRecord(self.plan, run_id=run_id, port=port, restarts=self._backoff.restarts)
        self.has_files = bool(run_id)
        await trio.to_thread.run_sync(replica_files.write_record, self._folder, self._record)

    async def _start(self) -> Run:
        """One run: source and build if they are missing, a port, a record on disk, and then the process."""
        await self._take_new_volumes()
        plan, around, folder = self.plan, self._around, self._folder
        run_id, on_stage = secrets.token_hex(8), partial(self._tell, ReplicaHealth.STARTING)
        inherit = partial(self._inherit_at_once, run_id)
        prepared = await prepare(plan, around, folder, on_stage=on_stage, before_copy=inherit)
        if plan.has_build and not self._is_built:
            self._is_built = True
            await self._note(BUILD_DONE)
        await host_changes.wait_for_folders(plan, around, on_stage)
        await self._wait_for_room()
        if not self.has_files:
            await self._inherit_files(run_id)
        await self._restore_changes()
        async with attach_volumes(plan, around, "replica", folder.work, folder.run, run_id, self._wait) as with_volumes:
            return await self._launch(run_id, prepared, with_volumes)

    async def _inherit_at_once(self, run_id: str) -> None:
        """Take a kept folder instead of a copy of the release. While an earlier replica runs, the copy is no delay."""
        plan, around = self.plan, self._around
        if self.has_files or around.kept().find(plan) is None or around.predecessor_end(plan) is not None:
            return
        if await around.donor_end(plan) is None:
            await self._inherit_files(run_id)

    async def _inherit_files(self, run_id: str) -> None:
        """Take over the files of an ended replica of the same release, after waiting for one that is about to end."""

        async def commit(predecessor: str) -> None:
            await self._write_record(run_id, port=0)
            if predecessor != self.plan.replica_id:
                await self._note(f"continuing with the files of {predecessor}")

        while (ended := await self._around.donor_end(self.plan)) is not None:
            self._tell(ReplicaHealth.STARTING, WAITING_FOR_VOLUMES if self.plan.volume_app else WAITING_FOR_ROOM)
            await ended.wait()
        await self._around.kept().hand_over(self.plan, self._folder, commit)

    async def _restore_changes(self) -> None:
        """Put back the files that were taken out of its folder, and do not start while they exceed the disk limit."""
        if self.plan.container is None and self._folder.changes.exists():
            from scheduler.agent.kept.changes import put_back

            await trio.to_thread.run_sync(put_back, self._folder)
        is_all_in_volume = any(each.is_merged and each.path == "." for each in self.plan.volumes)
        if self._flooded and not is_all_in_volume and (excess := await self._limits.disk_excess()):
            raise FailedError(excess, hint="its data was kept; raise resources.disk, or add a volume")
        self._flooded = False

    async def _wait_for_room(self) -> None:
        """Wait until the replica that this one replaces has ended. The report makes the leader unassign it."""
        try:
            while (ended := self._around.predecessor_end(self.plan)) is not None:
                if not self._awaits_room:
                    self._awaits_room = True
                    self._tell(ReplicaHealth.STARTING, WAITING_FOR_ROOM)
                with trio.move_on_after(PREDECESSOR_POLL_S):
                    await ended.wait()
        finally:
            self._awaits_room = False

    def _wait(self) -> None:
        if self._stage is not ReplicaStage.WAITING_FOR_VOLUMES:
            self._tell(ReplicaHealth.STARTING, WAITING_FOR_VOLUMES)

    async def _launch(
        self, run_id: str, prepared: Prepared | PreparedContainer, with_volumes: Callable[[Launch], Launch]
    ) -> Run:
        plan, around, folder = self.plan, self._around, self._folder
        self._tell(ReplicaHealth.STARTING, "starting")
        entitled = await around.confirm(plan) if plan.exclusive else boottime()
        values = await around.open_secrets(plan.secrets) if plan.secrets else {}
        port = 0 if plan.worker else around.kept_ports.choose(plan, self.ports_given[0])
        if missed := around.kept_ports.missed(plan, port):
            await self._note(explain_taken(missed).text)
        self._output = StartOutput(plan, folder)
        await self._output.begin()
        # From here on there may be a process: a retirement waits these few milliseconds, so that it finds it.
        with trio.CancelScope(shield=True):
            await self._write_record(run_id, port)
            launch = await make_launch(
                plan,
                around,
                folder,
                run_id=run_id,
                port=port,
                prepared=prepared,
                secret_values=values,
                entitled=entitled,
            )
            launch = replace(launch, has_own_ports=following(plan.listening, missed).is_followed)
            run = await around.runtime.start(with_volumes(launch), deadline=trio.current_time() + START_S_MAX)
            self._run, self._port = run, port
        self._tell(ReplicaHealth.STARTING, "started")
        return run

    async def _attend(self, run: Run) -> tuple[Cause, float | None]:
        """Check and renew until the run ends or has to be ended. Return why, and how long it was healthy, if ever."""
        why: list[str | RunExit] = []
        self._limits.begin_run()
        self._own_port, self._remark = 0, ReplicaRemark.NONE
        self._around.kept_ports.note(self.plan, self._port)
        could_follow = self._around.sandbox.allows_own_ports and not self.plan.listening.is_followed
        owner = self._around.sandbox.owner_of(replica_files.user_of(self.plan))
        monitor = RunMonitor(
            self.plan,
            run,
            port=self.local_port,
            owner=owner,
            starts=self._starts,
            is_proven=self._is_proven,
            report=self._tell,
            was_paused=self._was_paused,
            own_probe=self._own_probe,
            front_end=self._front_end if self.plan.has_front_end else None,
            log=self._log,
            front_page=lambda: self.plan.front_page and self._around.current_plan(self.plan).front_page,
            discovery=self._discovery(run, owner),
            could_follow=could_follow,
        )

        async with trio.open_nursery() as nursery:

            async def end_after(wait: Callable[[], Awaitable[str | RunExit]]) -> None:
                why.append(await wait())
                nursery.cancel_scope.cancel()

            async def watch_disk() -> None:
                why.append(wrong := await self._limits.watch_disk(run))
                self._flooded = True
                await self._note(wrong)
                nursery.cancel_scope.cancel()

            for change in host_changes.watches(self.plan, self._around, self._folder.run, run.facts):
                nursery.start_soon(end_after, change)
            nursery.start_soon(end_after, run.wait_exit)
            nursery.start_soon(end_after, monitor.check_health)
            nursery.start_soon(watch_disk)
            nursery.start_soon(self._output.record)
            nursery.start_soon(monitor.watch_memory)
            if (completion := self._completion()) is not None:
                nursery.start_soon(completion.watch_ports, run.facts.run_id)
            nursery.start_soon(self._limits.renew, run)
        if run.facts.exit is None:
            self._tell(ReplicaHealth.UNHEALTHY, f"restarting: {why[0]}")
            async with self._limits.while_stopping(run):
                await run.stop(self.plan.stop.grace_s)
        self._limits.count_reached(run)
        healthy_s = None if monitor.healthy_since is None else trio.current_time() - monitor.healthy_since
        is_complete = exits.completes(self.plan, run.facts.exit, was_healthy=healthy_s is not None)
        if isinstance(why[0], str) or self._is_yielding or is_complete:
            return Cause(str(why[0])), healthy_s
        return await self._diagnose(why[0], was_healthy=healthy_s is not None, could_follow=could_follow), healthy_s

    async def _diagnose(self, ended: RunExit, *, was_healthy: bool, could_follow: bool) -> Cause:
        """Explain why a run exited by itself, and put the explanation into its log."""
        cause = await trio.to_thread.run_sync(
            evidence.diagnose_exit, self.plan, ended, self._log, self._folder.work, was_healthy, could_follow
        )
        if cause.explained and not ended.out_of_memory:  # the shim logs that one
            await self._note(cause.text)
        return cause

    def _discovery(self, run: Run, owner: int | None) -> Discovery | None:
        missed = self._around.kept_ports.missed(self.plan, self._port)
        if not following(self.plan.listening, missed).is_followed:
            return None
        from scheduler.agent.discovery import Discovery

        return Discovery(
            run,
            self._port,
            owner=owner,
            host=visitor_host(self.plan),
            settings=lambda: following(self._around.current_plan(self.plan).listening, missed),
            on_change=self._serve,
        )

    async def _serve(self, served: Served) -> None:
        """Change the port that is reported next."""
        await self._note(served.note)
        self._port, self._own_port = served
        self._remark = ReplicaRemark.NONE if served.port else ReplicaRemark.WORKER

    def _own_probe(self, timeout_s: float, may_run_command: bool) -> Probe | None:
        if self.plan.container is None:
            return None
        from scheduler.agent.container_checks import own_probe, port_probe

        if not may_run_command:
            self._remark = ReplicaRemark.UNCHECKED
            return port_probe(self.plan, self._folder.run)

        async def run_inside(words: tuple[str, ...], run_folder: Path, log: Path) -> Run:
            return await self._run_inside(SideCommand(words, run_folder, log))

        return own_probe(self.plan, timeout_s, run_inside, self._folder.path, self._folder.run, self._log)

    def _was_paused(self, since: float) -> bool:
        volumes, app = self._around.volumes, self.plan.volume_app
        return bool(app) and volumes is not None and volumes().was_paused(app, since)

    async def _note(self, text: str) -> None:
        await trio.to_thread.run_sync(append_note, self._log, text)

    async def _wait_before_restart(self, cause: Cause, healthy_s: float | None) -> None:
        missed = self._around.kept_ports.missed(self.plan, self.ports_given[0])
        if missed and healthy_s is None and not cause.before_run and not self._around.sandbox.allows_own_ports:
            cause = explain_taken(missed)
        self._starts.failed(cause, at_start=healthy_s is None)
        wait_s = self._backoff.failed(healthy_s or 0.0)
        if wait_s is None:
            self._tell(ReplicaHealth.FAILED, self._starts.given_up())
            await trio.sleep_forever()
        else:
            self._around.reached["restart_pause"] += 1
            await self._delay.wait(
                wait_s,
                lambda seconds: self._tell(ReplicaHealth.BACKING_OFF, self._starts.waiting(seconds)),
                was_healthy=self._starts.was_healthy,
            )

    async def _end(self) -> None:
        """Stop a retired replica, or whatever run an earlier daemon left of it."""
        run = self._run or await self._adopt()
        if run is not None:
            is_rushed = self.plan.exclusive and not self.plan.writes_to_node  # otherwise its successor waits for it
            grace_s = min(self.plan.stop.grace_s, EXCLUSIVE_GRACE_S) if is_rushed else self.plan.stop.grace_s
            async with self._limits.while_stopping(run, renew=not is_rushed):
                with self._unhurried:
                    await self._drain(run, grace_s if is_rushed else 0.0)
                    await run.stop(grace_s)
                if self._unhurried.cancelled_caught:
                    await run.stop(min(grace_s, STOP_GRACE_S))
        self._run, self._port = None, 0
        await self.commands.stop("is stopping")
        await self._front_end.stop()
        await release_volumes(self._around, self.plan.app)
        await self._around.runtime.abandon(self._folder.installation)
        if self.plan.container is not None:
            from scheduler.containers.sockets import forget_sockets

            forget_sockets(self._folder.run)
        if self._around.volumes is not None and self.plan.container is None and self.has_files:
            launched = self.plan if self._record is None else self._record.plan  # later volumes have not got its files
            self.plan = replace(self.plan, volumes=await self._around.volumes().keep_ended(launched, self._folder))
            if self._record is not None and self._record.plan != self.plan:  # a later daemon must know the volumes too
                record = replace(self._record, plan=self.plan)
                await trio.to_thread.run_sync(replica_files.write_record, self._folder, record)
        await self._around.kept().put(self._folder, self.plan, has_run=self.has_files)

    async def _drain(self, run: Run, grace_s: float) -> None:
        """Serve until every node has heard of the stop and open requests have finished; many apps exit at a signal.

        An exclusive replica gets only the rest of its lease, less the grace period.
        """
        lease_s = inf
        if self.plan.exclusive:
            lease_s = max(0.0, self._limits.renewed + EXCLUSIVE_LIMIT_S - grace_s - boottime())
        with self._draining, trio.move_on_after(lease_s):
            if self._leave_s and not self.plan.worker:
                with trio.move_on_after(self._leave_s):
                    await run.wait_exit()
            self._door_open = False
            await self._around.wait_idle(self.plan.replica_id)
        self._door_open = False

    def _tell(self, health_now: ReplicaHealth, detail: str) -> None:
        if self._retire_reason is not None and health_now is not ReplicaHealth.STOPPING:
            return
        if self._is_yielding and health_now not in (ReplicaHealth.STARTING, ReplicaHealth.STOPPING):
            return
        if health_now is ReplicaHealth.HEALTHY:
            self._starts.healthy()
            self._output.end()
            self._is_proven = True
        if health_now is ReplicaHealth.STARTING and detail != WAITING_FOR_VOLUMES:
            detail = self._starts.starting(detail)
        self._health, self._detail, self._stage = health_now, detail, self._starts.stage(health_now, detail)
        self._on_change()
