"""Keeps one PostgreSQL process in the place that the cluster state gives its member, and checks its health.

In each epoch the primary closes the older replication tunnels, names its standby, passes a barrier, and then confirms
the epoch. It admits no client before its first barrier, because it may have commits that no standby has.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from functools import partial
from math import inf

import trio

from consensus.ledger.postgres_records import ConfirmEpoch, Member, Origin, Server, Settings
from daemon.base.clock import deadline_in
from daemon.postgres.archive_spool import Spool
from daemon.postgres.archiver import Archiver
from daemon.postgres.barrier import Barriers, see_commit_wait
from daemon.postgres.collations import CollationChecks
from daemon.postgres.context import PostgresContext
from daemon.postgres.data_directory import DataDirectory
from daemon.postgres.postmaster import Postmaster
from daemon.postgres.replication import Replication
from daemon.postgres.sessions import Session, connect_port, local_session
from mesh.errors import FreecloudError, UnavailableError
from query.pgwire import requests
from scheduler.postgres.model import Duty, Report, State, duty_of, wire_name
from scheduler.postgres.settings import Machine, configuration

PROBE_EVERY_S, PROBE_S = 1.0, 3.0
STARTING_PROBE_EVERY_S = 0.1
AGAIN_S = 0.25
CHECK_AGAIN_S = 0.02

PROBE = """
SELECT pg_is_in_recovery(),
    CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
        ELSE pg_current_wal_flush_lsn() END - '0/0',
    pg_last_wal_replay_lsn() - '0/0',
    (SELECT status = 'streaming' AND now() - last_msg_receipt_time < current_setting('wal_receiver_timeout')::interval
        FROM pg_stat_wal_receiver),
    (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND usename <> current_user)
"""
"""A WAL receiver that hangs, as on a failing disk, goes on saying that it streams. A working one pings its sender."""

CREATE_SLOT = """
SELECT pg_create_physical_replication_slot($1::name, true)
WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1::name)
"""
DROP_LOST_SLOT = """
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
WHERE slot_name = $1::name AND invalidation_reason IS NOT NULL AND NOT active
"""
DROP_SLOTS = """
SELECT active, CASE WHEN NOT active THEN pg_drop_replication_slot(slot_name) END
FROM pg_replication_slots WHERE slot_name <> $1::name AND slot_name LIKE 'member\\_%'
"""

STALE = re.compile(
    r"could not (start WAL streaming|receive data from WAL stream): ERROR:  .*(has already been removed"
    r"|can no longer access replication slot|is not in this server's history)|database system identifier differs"
)
"""Matches the errors of a standby that can never catch up with the member before it."""


def machine_of(context: PostgresContext, replication: Replication) -> Machine:
    is_disk_full = context.core.headroom.is_disk_full()
    has_part_time = any(member.is_part_time for member in context.core.ledger.state.active_members().values())
    return Machine(context.programs.memory_bytes, replication.port, is_disk_full, context.patience, has_part_time)


class RunningMember:
    """One PostgreSQL process of a member.

    Args:
        startup: The values of the settings that the process reads only when it starts.
        duty: That which its configuration file was written for.
    """

    def __init__(
        self,
        context: PostgresContext,
        member: Member,
        directory: DataDirectory,
        replication: Replication,
        postmaster: Postmaster,
        startup: dict[str, int],
        duty: Duty,
    ) -> None:
        self._context, self._member, self._directory, self._replication = context, member, directory, replication
        self.postmaster = postmaster
        self._startup, self._duty = startup, duty
        self._configuration = ""
        self.settings: Settings | None = None
        """The server's settings when its configuration was last loaded."""
        self._configuring = trio.Lock()
        self._ran_alone = not duty.standby_name
        self._epoch = 0  # for which the next member may connect
        self._has_passed_barrier = False
        self._probe_now, self._has_answered = trio.CancelScope(), trio.Event()
        self._problems: dict[str, str] = {}
        self._probed = Report(member.id, State.STARTING)
        self.barriers = Barriers(self.session, lambda: self._duty.standby_name)
        self.collations = CollationChecks(context, self.session)
        spool = Spool(directory.data, context.programs.owner)
        self.archiver = Archiver(context, member.id, spool, postmaster.port, lambda: self._probed.is_primary)

    def session(self, database: str = "postgres") -> AbstractAsyncContextManager[Session]:
        return local_session(self.postmaster.port, self._context.password(), database)

    @property
    def is_serving(self) -> bool:
        """Whether this is the primary, and admits clients."""
        return self._has_passed_barrier and self._probed.state is State.RUNNING

    @property
    def has_answered(self) -> bool:
        return self._has_answered.is_set()

    def report(self) -> Report:
        problem = next(iter(self._problems.values()), "")
        if not (problem or self._duty.is_primary or self._probed.is_streaming):
            problem = self._replication.problem
        report = replace(self.archiver.describe(self._probed), epoch=self._epoch, problem=problem)
        return replace(report, is_serving=True, indexes=self.collations.states()) if self.is_serving else report

    async def run(self) -> None:
        """Look after the process until cancelled."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._keep_probing)
                await self._has_answered.wait()
                nursery.start_soon(self._repeat, "cannot pass a barrier", self.barriers.run)
                nursery.start_soon(self._repeat, "cannot pass a barrier", self._release_held)
                nursery.start_soon(self._repeat, "cannot change the settings", self._follow_settings)
                nursery.start_soon(self._repeat, "cannot drop a replication slot", self._drop_old_slots)
                nursery.start_soon(self.archiver.run)
                nursery.start_soon(self._check_collations)
                await self._follow_epochs()
        finally:
            self._has_passed_barrier, self._epoch = False, 0
            self.barriers.end()

    async def admit_downstream(self, epoch: int) -> int:
        """Reserve WAL for the next member, and return the port for it to connect to."""
        downstream = self._current()[1].downstream
        if epoch != self._epoch or downstream is None or self._probed.state is not State.RUNNING:
            raise UnavailableError("its PostgreSQL is not ready")
        async with self.session() as session:
            await session.rows(DROP_LOST_SLOT, wire_name(downstream))  # or a copy would fail on it for ever
            await session.rows(CREATE_SLOT, wire_name(downstream))
        return self.postmaster.port

    def _current(self) -> tuple[Server, Duty]:
        server = self._context.require_server()
        if (duty := duty_of(server, self._member.id)) is None:
            raise UnavailableError("this member has left the chain")
        return server, duty

    async def _repeat(self, what: str, work: Callable[[], Awaitable[None]]) -> None:
        """Call `work` until it returns. Report its failure until it has run for a while without one."""

        async def forget() -> None:
            await trio.sleep(PROBE_S)
            self._problems.pop(what, None)

        while True:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(forget)
                try:
                    await work()
                    self._problems.pop(what, None)
                    return
                except (FreecloudError, OSError) as error:
                    self._problems[what] = f"{what}: {error}"
                finally:
                    nursery.cancel_scope.cancel()
            await trio.sleep(AGAIN_S)

    # --- the place in the chain ---------------------------------------------------------------------------------

    async def _follow_epochs(self) -> None:
        wait = self._context.core.change_signal.reader()
        while True:
            server = self._context.server
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._repeat, "cannot take its place in the chain", self._enter_epoch)
                while (now := self._context.server) is server or (now and server and now.epoch == server.epoch):
                    await wait(inf)
                nursery.cancel_scope.cancel()

    async def _enter_epoch(self) -> None:
        server, duty = self._current()
        if self._epoch != duty.epoch:
            self._epoch = 0
            await self._replication.close_before(duty.epoch)
            await self._configure(duty)
            if duty.is_primary:
                await self._promote()
            if self._ran_alone and duty.standby_name:
                await see_commit_wait(self.session)
                self._ran_alone = False
            self._epoch = duty.epoch
        if duty.is_primary:
            await self.barriers.wait()
            self._has_passed_barrier |= server.origin is Origin.EXISTING  # a new server may still be given up
            self._context.core.change_signal.notify()
            if not self._current()[0].in_sync:
                await self._context.propose(ConfirmEpoch(self._member.id, duty.epoch))
            self._has_passed_barrier = True
            self._context.core.change_signal.notify()

    async def _check_collations(self) -> None:
        wait = self._context.core.change_signal.reader()
        while not self._has_passed_barrier:
            await wait(inf)
        await self.collations.run()

    async def _promote(self) -> None:
        """End recovery, if necessary. PostgreSQL first replays all the WAL that it has received."""
        async with self.session() as session:
            if await session.value("SELECT pg_is_in_recovery()") == "t":
                await session.value("SELECT pg_promote(false)")
                while await session.value("SELECT pg_is_in_recovery()") == "t":  # noqa: ASYNC110 - it has no signal
                    await trio.sleep(CHECK_AGAIN_S)
        self._probe_now.cancel()

    async def _configure(self, duty: Duty | None = None) -> None:
        """Write the configuration, for a new duty if one is given, and wait until new sessions have it."""
        async with self._configuring:
            duty = duty or self._duty
            machine = machine_of(self._context, self._replication)
            server = self._context.require_server()
            text = configuration(server, self._member, duty, self._startup, machine)
            if text != self._configuration:
                self._duty, self._configuration = duty, ""
                self._ran_alone |= not duty.standby_name
                await trio.to_thread.run_sync(self._directory.write, "postgresql.conf", text)
                self.postmaster.reload()
                await self._wait_for_name(duty.standby_name)
            self._duty, self._configuration, self.settings = duty, text, server.settings

    async def _wait_for_name(self, name: str) -> None:
        while True:
            async with self.session() as session:
                if await session.value("SHOW synchronous_standby_names") == name:
                    return
            await trio.sleep(CHECK_AGAIN_S)

    async def _follow_settings(self) -> None:
        wait = self._context.core.change_signal.reader()
        while True:
            await wait(deadline_in(PROBE_EVERY_S))
            await self._configure()
            await trio.sleep(AGAIN_S)

    async def _drop_old_slots(self) -> None:
        """Free the WAL of former neighbours, once the chain no longer depends on it."""
        wait, kept = self._context.core.change_signal.reader(), None
        while True:
            server, duty = self._current()
            wanted = wire_name(duty.downstream) if duty.downstream else ""
            if wanted == kept or not server.in_sync:
                await wait(inf)
                continue
            async with self.session() as session:
                if all(active == "f" for active, _ in await session.rows(DROP_SLOTS, wanted)):
                    kept = wanted
            await trio.sleep(PROBE_EVERY_S)

    async def _release_held(self) -> None:
        """Pass a barrier soon after an interrupted commit, so that later sessions need not wait for one."""
        watch = self.postmaster.watch
        while True:
            await trio.sleep(PROBE_EVERY_S)
            if watch.held and self._has_passed_barrier:
                await watch.catch_up(self.barriers.wait)

    # --- health -------------------------------------------------------------------------------------------------

    async def _keep_probing(self) -> None:
        what = "PostgreSQL does not answer"
        while True:
            try:
                with trio.move_on_after(PROBE_S * self._context.patience) as limit:
                    async with self.session() as session:
                        await self._probe_on(session, limit, partial(self._problems.pop, what, None))
                why = f"timed out after {PROBE_S * self._context.patience:g} s"
            except (FreecloudError, trio.BrokenResourceError) as error:
                why = getattr(error, "what", "the connection was reset")
            self._probed = replace(self._probed, state=State.STARTING, is_streaming=False)
            if self.has_answered:
                self._problems[what] = f"{what}: {why}"
            await trio.sleep(STARTING_PROBE_EVERY_S)

    async def _probe_on(self, session: Session, limit: trio.CancelScope, on_answer: Callable[[], object]) -> None:
        while True:
            async with await connect_port(self.postmaster.port) as stream:  # sessions outlive a hung postmaster
                await stream.send_all(requests.SSL_REQUEST)
                await stream.receive_some(1)
            ((in_recovery, position, replayed, streams, connections),) = await session.rows(PROBE)
            self._probed = Report(
                self._member.id,
                State.RUNNING,
                is_primary=in_recovery == "f",
                is_streaming=streams == "t",
                position=int(position or 0),
                replayed=int(replayed or 0) if in_recovery == "t" else int(position or 0),
                connections=int(connections or 0),
                version=session.client.parameters.get("server_version", "").partition(" ")[0],
            )
            on_answer()
            self._has_answered.set()
            limit.deadline = inf
            is_settled = self._probed.is_primary or self._probed.is_streaming
            with trio.move_on_after(PROBE_EVERY_S if is_settled else AGAIN_S) as self._probe_now:
                await trio.sleep_forever()
            limit.deadline = deadline_in(PROBE_S * self._context.patience)
