"""Runs this node's member of the managed server: installs PostgreSQL, creates the data, and restarts the process."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from pathlib import Path

import trio

from consensus.ledger.ledger_packages import LockedFile
from consensus.ledger.postgres_records import Member, Origin, Server, Settings
from daemon.postgres.archive_rebuild import rebuild
from daemon.postgres.context import PostgresContext
from daemon.postgres.data_directory import DataDirectory
from daemon.postgres.isolation import wait_for_isolation
from daemon.postgres.postmaster import start_postmaster
from daemon.postgres.replication import Replication
from daemon.postgres.running_member import STALE, RunningMember, machine_of
from mesh.backoff import Backoff
from mesh.errors import FailedError, FreecloudError, UnavailableError
from scheduler.postgres.model import Duty, Report, State, duty_of, hosts_of, may_be_outdated
from scheduler.postgres.settings import configuration, startup_values
from scheduler.runtimes.shim_log import RotatedLog

RESTART_FIRST_S, RESTART_MAX_S, STABLE_S = 0.25, 15.0, 20.0
INSTALL_AGAIN_S = 30.0

CRASHES_MAX = 6
"""A standby that stops this many times in a row is copied again, unless its disk is full."""

FULL_BYTES = 128 << 20

REFUSALS_MAX, REFUSALS_APART_S = 4, 10.0
"""A standby is copied again after this many refusals of its position in a row. A promotion can cause a single one."""

CHECK_DATA_EVERY_S = 1.0


class MemberDriver:
    """This node's member, from the entry that adds it to the one that removes it."""

    def __init__(self, context: PostgresContext, member: Member, log: RotatedLog) -> None:
        self.member = member
        self._context, self._log = context, log
        self.directory = DataDirectory(context.programs, member.id)
        self.replication = Replication(context, member.id)
        self.running: RunningMember | None = None
        self._state, self._problem = State.STARTING, ""
        self._stale = ""  # why it cannot catch up
        self._crashes = self._refusals = 0
        self._refused_at = -inf
        self._started_with: tuple[tuple[LockedFile, ...], dict[str, int]] | None = None
        self._settings: Settings = ()  # the server's, when the process started

    def report(self) -> Report:
        report = Report(self.member.id, self._state, problem=self._problem)
        if (running := self.running) is not None:
            is_loaded = (server := self._context.server) is not None and running.settings == server.settings
            report = replace(running.report(), is_current=is_loaded and self._started_with == self._wanted())
            report = report if running.has_answered else replace(report, problem=self._problem)
        if self._stale and not self._is_primary():
            return replace(report, state=State.BROKEN, problem=self._stale)
        return report

    async def run(self) -> None:
        """Keep the member running until cancelled."""
        backoff = Backoff(RESTART_FIRST_S, RESTART_MAX_S, stable_s=STABLE_S)
        async with trio.open_nursery() as nursery:
            await nursery.start(self.replication.run)
            while True:
                began, server = trio.current_time(), self._context.server
                try:
                    await self._run_once()
                except (FreecloudError, OSError) as error:
                    ran_s = trio.current_time() - began
                    self._fail(error, ran_s)
                    await self._pause(server, backoff.failed(ran_s))

    def _fail(self, error: FreecloudError | OSError, ran_s: float) -> None:
        if self._problem != str(error) and not isinstance(error, UnavailableError):
            self._context.core.events.add("postgres.failed", f"this node's PostgreSQL member failed: {error}")
        self._problem = str(error)
        self._crashes = 0 if ran_s > STABLE_S else self._crashes
        if self._crashes >= CRASHES_MAX and self._context.core.headroom.disk_use().free_bytes > FULL_BYTES:
            self._stale = self._problem

    async def _pause(self, server: Server | None, seconds: float) -> None:
        """Wait before the next attempt, unless the chain or the settings change."""
        wait = self._context.core.change_signal.reader()
        with trio.move_on_after(seconds):
            await trio.sleep(RESTART_FIRST_S)
            while self._context.server == server:
                await wait(inf)

    def _current(self) -> tuple[Server, Duty]:
        server = self._context.require_server()
        if (duty := duty_of(server, self.member.id)) is None:
            raise UnavailableError("this member has left the chain")
        return server, duty

    def _is_primary(self) -> bool:
        return (server := self._context.server) is not None and server.primary.id == self.member.id

    def _wanted(self) -> tuple[tuple[LockedFile, ...], dict[str, int]] | None:
        """Return the packages and startup settings that the process should have."""
        if (server := self._context.server) is None:
            return None
        wanted = server.files, startup_values(server, self._is_primary())
        # A promoted standby keeps its higher values until the next change.
        is_promoted = self._started_with == (server.files, startup_values(server, False))
        return self._started_with if is_promoted and self._settings == server.settings else wanted

    async def _run_once(self) -> None:
        """Start the process, and return when it must be restarted."""
        context = self._context
        # After a restart, this node's copy of the cluster state may name a chain that is no longer safe to act on.
        await context.read_barrier()
        await context.programs.prepare()
        files = self._current()[0].files
        self._state = State.INSTALLING
        prefix = await context.programs.install(files)
        await self._provide_data(prefix)
        self._state = State.STARTING
        server, duty = self._current()
        is_standby = await trio.to_thread.run_sync(self.directory.is_standby)
        startup = startup_values(server, not is_standby)
        self._started_with, self._settings = (files, startup), server.settings
        text = configuration(server, self.member, duty, startup, machine_of(context, self.replication))
        await trio.to_thread.run_sync(self.directory.prepare_start, text)
        port = context.programs.free_port()
        command = self.directory.server_command(prefix, port, context.password(), self.replication.port)
        self._crashes += 1
        async with start_postmaster(context.programs, command, self._log, self._on_failure) as postmaster:
            running = RunningMember(context, self.member, self.directory, self.replication, postmaster, startup, duty)
            await self._supervise(running)
        self._crashes, self._problem = 0, ""

    async def _provide_data(self, prefix: Path) -> None:
        (server, duty), directory, context = self._current(), self.directory, self._context
        member = next(each for each in server.members if each.id == self.member.id)
        exists, why = await trio.to_thread.run_sync(directory.exists), ""
        self._state = State.COPYING
        if may_be_outdated(server, member, hosts_of(context.core.ledger.state)[context.me]):
            why = "this node has lost its Raft log, so its disk may be an older copy"
        elif exists:
            if not duty.is_primary and not await trio.to_thread.run_sync(directory.is_standby):
                why = "its data directory is that of a primary"
        elif member == server.joiner:
            await directory.copy(prefix, context.password(), self.replication.port, member)
        elif server.origin is Origin.EMPTY:
            await directory.initialize(prefix, context.password())
        elif server.origin is Origin.ARCHIVE:
            await rebuild(context, directory, prefix)
        else:
            why = f"its data directory {directory.data} is missing"
        if why:
            self._state = State.BROKEN
            raise FailedError("PostgreSQL cannot start", why=why)

    async def _supervise(self, running: RunningMember) -> None:
        failure = None

        async def watch_exit() -> None:
            nonlocal failure
            failure = await running.postmaster.wait_exit()
            nursery.cancel_scope.cancel()

        async def watch_data() -> None:
            """Stop a server whose files were deleted. It would go on committing to them for up to a minute."""
            nonlocal failure
            while await trio.to_thread.run_sync(self.directory.exists):  # noqa: ASYNC110 - it has no signal
                await trio.sleep(CHECK_DATA_EVERY_S)
            failure = FailedError("PostgreSQL was stopped", why=f"its data directory {self.directory.data} is missing")
            nursery.cancel_scope.cancel()

        async def watch_isolation() -> None:
            nonlocal failure
            why = await wait_for_isolation(self._context, running)
            failure = FailedError("PostgreSQL was stopped so that it cannot serve old rows", why=why)
            self._crashes = 0
            nursery.cancel_scope.cancel()

        try:
            self.running = running
            async with trio.open_nursery() as nursery:
                nursery.start_soon(watch_exit)
                nursery.start_soon(watch_data)
                nursery.start_soon(watch_isolation)
                nursery.start_soon(running.run)
                await self._wait_for_change()
                nursery.cancel_scope.cancel()
        finally:
            self.running, server = None, self._context.server
            if server is not None and duty_of(server, self.member.id) is not None:
                with trio.CancelScope(shield=True):
                    await running.postmaster.shut_down()
        if failure is not None:
            raise failure

    async def _wait_for_change(self) -> None:
        """Return when the process needs a restart, and any new packages are installed."""
        context, wait = self._context, self._context.core.change_signal.reader()
        while True:
            while (wanted := self._wanted()) is None or wanted == self._started_with:
                await wait(inf)
            try:
                await context.programs.install(wanted[0])
                return
            except FreecloudError as error:
                context.core.events.add("postgres.failed", f"cannot upgrade this node's PostgreSQL: {error}")
                await trio.sleep(INSTALL_AGAIN_S)

    def _on_failure(self, message: str) -> None:
        if self._is_primary() or not STALE.search(message):
            return
        now = trio.current_time()
        self._refusals = 1 + (self._refusals if now - self._refused_at < REFUSALS_APART_S else 0)
        self._refused_at = now
        if self._refusals >= REFUSALS_MAX:
            self._stale = f"it is too far behind to catch up: {message}"
