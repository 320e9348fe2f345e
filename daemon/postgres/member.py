"""Runs this node's member of the managed server: installs PostgreSQL, creates the data, and restarts the process."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from math import inf
from pathlib import Path

import trio

from consensus.ledger.features.packages import LockedFile
from consensus.ledger.features.postgres_records import Server
from consensus.ledger.features.replica_sets import LogEnd, Member
from daemon.postgres.context import PostgresContext
from daemon.postgres.data_directory import DataDirectory
from daemon.postgres.isolation import wait_for_isolation
from daemon.postgres.member_data import MemberData
from daemon.postgres.postmaster import Postmaster, start_postmaster
from daemon.postgres.replication import Replication
from daemon.postgres.running_member import STALE, RunningMember, machine_of
from daemon.postgres.sessions import local_session
from daemon.postgres.turns import wait_to_restart
from daemon.postgres.watch import Watch
from mesh.backoff import Backoff
from mesh.errors import FailedError, FreecloudError, UnavailableError
from scheduler.postgres.model import Duty, Report, duty_of
from scheduler.postgres.settings import configuration, restarts_in_place, startup_values
from scheduler.replication.model import UNKNOWN_END, State
from scheduler.runtimes.shim_log import RotatedLog

RESTART_FIRST_S, RESTART_MAX_S, STABLE_S = 0.25, 15.0, 20.0
INSTALL_AGAIN_S = 30.0

CRASHES_MAX = 6
"""A standby that stops this many times in a row is copied again, unless its disk is full."""

FULL_BYTES = 128 << 20

REFUSALS_MAX, REFUSALS_APART_S = 4, 10.0
"""A standby is copied again after this many refusals of its position in a row. A promotion can cause a single one."""

CHECK_DATA_EVERY_S = 1.0
RECOVERED_EVERY_S = 0.1

CHECKPOINT_S = 5.0
"""The time for a checkpoint before a hand-over, which shortens the shutdown while clients are still served."""

KEEP_ALL_WAL = "wal_keep_size = '1TB'\n"
"""pg_rewind reads a former primary's WAL back to the last checkpoint that its successor has too."""


class MemberDriver:
    """This node's member, from the entry that adds it to the one that removes it."""

    def __init__(self, context: PostgresContext, member: Member, log: RotatedLog, watch: Watch) -> None:
        self.member = member
        self._context, self._log, self._watch = context, log, watch
        self.directory = DataDirectory(context.programs, member.id)
        self.replication = Replication(context, member.id, self.directory)
        self._data = MemberData(context, self.directory, self.replication, self._set_state, self._recover)
        self.running: RunningMember | None = None
        self._state, self._problem = State.STARTING, ""
        self._stopped_at = UNKNOWN_END  # in `State.STOPPED`
        self._has_crashed = self._wants_successor = False
        self._stale = ""  # why it cannot catch up
        self._crashes = self._refusals = 0
        self._refused_at = -inf
        self._started_with: tuple[tuple[LockedFile, ...], dict[str, int]] | None = None
        self._before_promotion: dict[str, int] = {}  # the primary's startup settings when this last was a standby

    def report(self) -> Report:
        report, server = Report(self.member.id, self._state, problem=self._problem), self._context.server
        if (running := self.running) is not None:
            is_loaded = server is not None and running.settings == server.settings
            report = replace(running.report(), is_current=is_loaded and self._started_with == self._wanted())
        elif self._state is State.STOPPED and server is not None and server.is_held and self._is_primary():
            report = replace(report, epoch=server.epoch, wal_end=self._stopped_at)
        if running is None or not running.probe.answered.is_set():
            report = replace(report, problem=self._problem, has_failed=self._has_crashed)
        if server is not None and self.replication.newer_than == server.primary.id:
            return replace(report, is_newer=True)
        if self._stale and not self._is_primary():
            return replace(report, state=State.BROKEN, problem=self._stale)
        departure = "a change needs a restart" if self._wants_successor else ""
        return replace(report, departure=departure, damaged=self._data.damaged)

    def _set_state(self, state: State) -> None:
        self._state = state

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
        if self._is_primary() or self._crashes < CRASHES_MAX:
            return
        if self._context.core.headroom.data_use().free_bytes > FULL_BYTES:
            self._stale = self._problem

    async def _pause(self, server: Server | None, seconds: float) -> None:
        """Wait before the next attempt, unless the members or the settings change."""
        wait = self._context.core.change_signal.reader()
        with trio.move_on_after(seconds):
            await trio.sleep(RESTART_FIRST_S)
            while self._context.server == server:
                await wait(inf)

    def _current(self) -> tuple[Server, Duty]:
        server = self._context.require_server()
        if (duty := duty_of(server, self.member.id)) is None:
            raise UnavailableError("this member has left the server")
        return server, duty

    def _is_primary(self) -> bool:
        return (server := self._context.server) is not None and server.primary.id == self.member.id

    def _wanted(self) -> tuple[tuple[LockedFile, ...], dict[str, int]] | None:
        """Return the packages and startup settings that the process should have."""
        if (server := self._context.server) is None:
            return None
        wanted = server.files, startup_values(server, self._is_primary())
        # A promoted standby keeps its higher values until one of them is changed.
        is_promoted = self._started_with == (server.files, startup_values(server, False))
        return self._started_with if is_promoted and self._before_promotion == wanted[1] else wanted

    async def _run_once(self) -> None:
        """Start the process, and return when it must be restarted."""
        context = self._context
        # After a restart, this node's copy of the cluster state may name roles that are no longer safe to act on.
        await context.read_barrier()
        await context.programs.prepare()
        if self._current()[0].is_held and self._is_primary():
            await self._stay_stopped()
            return
        files = self._current()[0].files
        self._state = self._state if self._state is State.DIVERGED else State.INSTALLING
        prefix = await context.programs.install(files)
        server = self._current()[0]
        await self._data.provide(prefix, server, next(each for each in server.members if each.id == self.member.id))
        self._state = State.STARTING
        is_standby = await trio.to_thread.run_sync(self.directory.is_standby)
        server, duty = self._current()
        if not is_standby and self._must_step_down():
            return
        startup = startup_values(server, not is_standby)
        self._started_with, self._before_promotion = (files, startup), startup_values(server, True)
        text = configuration(server, self.member, duty, startup, machine_of(context, self.replication))
        async with self._start(prefix, text) as postmaster:
            running = RunningMember(context, self.member, self.directory, self.replication, postmaster, startup, duty)
            await self._supervise(running, was_primary=duty.is_primary)
        self._crashes, self._problem = 0, ""

    @asynccontextmanager
    async def _start(self, prefix: Path, settings: str) -> AsyncIterator[Postmaster]:
        programs = self._context.programs
        await trio.to_thread.run_sync(self.directory.prepare_start, settings)
        password, port = self._context.password(), programs.free_port()
        command = self.directory.server_command(prefix, port, password, self.replication.port)
        self._crashes += 1
        async with start_postmaster(programs, command, self._log, self._on_failure) as postmaster:
            yield postmaster

    def _must_step_down(self) -> bool:
        """Check whether this member may not run as a primary now."""
        return (server := self._context.server) is None or server.is_held or not self._is_primary()

    async def _stay_stopped(self) -> None:
        """Report where the WAL of this primary ends, until it has been replaced or may go on."""
        directory, wait = self.directory, self._context.core.change_signal.reader()

        def clean_end() -> LogEnd:
            return directory.wal_end() if directory.exists() and directory.is_shut_down() else UNKNOWN_END

        self._stopped_at = await trio.to_thread.run_sync(clean_end)
        self._state, self._has_crashed = State.STOPPED, False
        try:
            while self._is_primary() and self._must_step_down():
                await wait(inf)
        finally:
            self._state = State.STARTING

    async def _recover(self, prefix: Path) -> None:
        """Bring a crashed primary to a clean shutdown. It admits no client, and its commits would wait for ever."""
        context, (server, duty) = self._context, self._current()
        startup, machine = startup_values(server, False), machine_of(context, self.replication)
        text = configuration(server, self.member, duty, startup, machine) + KEEP_ALL_WAL
        async with self._start(prefix, text) as postmaster:
            while True:
                with suppress(FreecloudError):  # it refuses logins until it has recovered
                    async with local_session(postmaster.port, context.password()):
                        break
                if postmaster.has_exited():
                    failure = await postmaster.wait_exit()
                    raise failure
                await trio.sleep(RECOVERED_EVERY_S)
            await postmaster.shut_down()
        if not await trio.to_thread.run_sync(self.directory.is_shut_down):
            raise FailedError("cannot rewind the former primary", why="it did not shut down in time")
        self._crashes = 0

    async def _supervise(self, running: RunningMember, *, was_primary: bool) -> None:
        failure = None

        async def watch_role() -> None:
            await self._wait_to_step_down(running, was_primary)
            nursery.cancel_scope.cancel()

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
                nursery.start_soon(watch_role)
                nursery.start_soon(watch_exit)
                nursery.start_soon(watch_data)
                nursery.start_soon(watch_isolation)
                nursery.start_soon(running.run)
                await self._wait_for_change(running)
                nursery.cancel_scope.cancel()
        finally:
            self.running, self._wants_successor, server = None, False, self._context.server
            self._has_crashed = running.postmaster.has_exited() or self._context.core.ledger.is_full
            if server is not None and duty_of(server, self.member.id) is not None:
                with trio.CancelScope(shield=True):
                    await running.shut_down()
        if failure is not None:
            raise failure

    async def _wait_to_step_down(self, running: RunningMember, was_primary: bool) -> None:
        wait = self._context.core.change_signal.reader()
        while not (was_primary and self._must_step_down()):
            was_primary |= self._is_primary()
            if not was_primary and (server := self._context.server) is not None:
                self._before_promotion = startup_values(server, True)
            await wait(inf)
        if (server := self._context.server) is not None and server.successor and not server.is_cut_off:
            # The shutdown writes a checkpoint in any case, and reports a server that fails.
            with trio.move_on_after(CHECKPOINT_S), suppress(FreecloudError):
                async with running.session() as session:
                    await session.script("CHECKPOINT")

    async def _wait_for_change(self, running: RunningMember) -> None:
        """Return when the process needs a restart, any new packages are installed, and it is this member's turn."""
        context, wait = self._context, self._context.core.change_signal.reader()
        while True:
            while (wanted := self._wanted()) is None or wanted == self._started_with:
                await wait(inf)
            index = context.core.ledger.state.applied
            try:
                await context.programs.install(wanted[0])
                if running.probe.answered.is_set():
                    await wait_to_restart(self._watch, self.member.id, index, self._ask_for_successor)
                if self._wanted() != self._started_with:
                    return
            except FreecloudError as error:
                context.core.events.add("postgres.failed", f"cannot upgrade this node's PostgreSQL: {error}")
                await trio.sleep(INSTALL_AGAIN_S)
            self._wants_successor = False

    def _ask_for_successor(self) -> bool:
        if (started_with := self._started_with) is not None and self._wanted() != started_with:
            self._wants_successor = not restarts_in_place(self._current()[0], started_with[1])
        return self._wants_successor

    def _on_failure(self, message: str) -> None:
        if self._is_primary() or not STALE.search(message):
            return
        now = trio.current_time()
        self._refusals = 1 + (self._refusals if now - self._refused_at < REFUSALS_APART_S else 0)
        self._refused_at = now
        if self._refusals >= REFUSALS_MAX:
            self._stale = f"it is too far behind to catch up: {message}"
