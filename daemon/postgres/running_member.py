"""Keeps one PostgreSQL process in the place that the cluster state gives its member, and checks its health.

In each epoch the primary closes the older replication tunnels, names its standbys, passes a barrier, and then confirms
the epoch. It admits no client before its first barrier, because it may have commits that no replica has, and none
while its predecessor may have a lease.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import replace
from math import inf

import trio

from consensus.ledger.features.postgres_records import ConfirmEpoch, Origin, Server, Settings
from consensus.ledger.features.replica_sets import LogEnd, Member
from daemon.base.clock import deadline_in
from daemon.postgres.archive_spool import Spool
from daemon.postgres.archiver import Archiver
from daemon.postgres.barrier import Barriers, see_commit_wait
from daemon.postgres.collations import CollationChecks
from daemon.postgres.context import PostgresContext
from daemon.postgres.data_directory import DataDirectory
from daemon.postgres.lease_renewal import LeaseRenewal
from daemon.postgres.postmaster import Postmaster
from daemon.postgres.probe import PROBE_EVERY_S, PROBE_S, Probe
from daemon.postgres.replication import Replication
from daemon.postgres.sessions import Session, local_session
from daemon.postgres.stalls import Stalls
from mesh.errors import FreecloudError, UnavailableError
from scheduler.postgres.model import Duty, Report, duty_of, wire_name
from scheduler.postgres.settings import Machine, configuration
from scheduler.replication.model import UNKNOWN_END, State

AGAIN_S = 0.25
CHECK_AGAIN_S = 0.02

RECEIVER = "SELECT pid FROM pg_stat_wal_receiver"
RECEIVED = """
SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0' WHERE pg_last_wal_receive_lsn() IS NOT NULL
"""
"""A restarted replica knows its position only after it has replayed its own WAL, and has asked for more."""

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
FROM pg_replication_slots
WHERE slot_name <> ALL (string_to_array($1, ',')) AND slot_name LIKE 'member\\_%'
"""

REWIND_SLOT, REWIND_SLOT_S = "member_rewind", 0.75
"""Keeps the WAL since the last checkpoint, which pg_rewind reads. After the next start, `DROP_SLOTS` matches it."""

STALE = re.compile(
    r"could not (start WAL streaming|receive data from WAL stream): ERROR:  .*(has already been removed"
    r"|can no longer access replication slot|is not in this server's history)|database system identifier differs"
)
"""Matches the errors of a standby that can never catch up with the member that it streams from."""


def machine_of(context: PostgresContext, replication: Replication) -> Machine:
    is_disk_full = context.core.headroom.is_data_disk_full()
    return Machine(context.programs.memory_bytes, replication.port, is_disk_full, context.patience)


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
        self._epoch = 0  # for which its followers may connect
        self._wal_end = UNKNOWN_END  # in that epoch, if it is cut off
        self._has_passed_barrier = False
        self._problems: dict[str, str] = {}
        self._changing_slots = trio.Lock()
        self.probe = Probe(member.id, postmaster.port, self.session, context.patience)
        self.barriers = Barriers(self.session, lambda: self._duty.standbys)
        self.lease = LeaseRenewal(context, member.id, postmaster.lease_page, self.barriers.wait)
        self.stalls = Stalls(context, self.probe, self.barriers, self.session, self._configure)
        self.collations = CollationChecks(context, self.session)
        spool = Spool(directory.data, context.programs.owner)
        self.archiver = Archiver(context, member.id, spool, postmaster.port, lambda: self.probe.latest.is_primary)

    def session(self, database: str = "postgres") -> AbstractAsyncContextManager[Session]:
        return local_session(self.postmaster.port, self._context.password(), database)

    @property
    def is_serving(self) -> bool:
        """Whether this is the primary, and admits clients."""
        return self._has_passed_barrier and self.probe.latest.state is State.RUNNING

    def report(self) -> Report:
        probed = self.probe.latest
        problem = probed.problem or next(iter(self._problems.values()), "")
        if not (problem or self._duty.upstream is None or probed.is_streaming):
            problem = self._replication.problem
        report = replace(self.archiver.describe(probed), epoch=self._epoch, wal_end=self._wal_end, problem=problem)
        return replace(report, is_serving=True, indexes=self.collations.states()) if self.is_serving else report

    async def run(self) -> None:
        """Look after the process until cancelled."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.probe.run)
                await self.probe.answered.wait()
                nursery.start_soon(self._repeat, "cannot pass a barrier", self.barriers.run)
                nursery.start_soon(self._repeat, "cannot pass a barrier", self._release_held)
                nursery.start_soon(self._repeat, "cannot change the settings", self._follow_settings)
                nursery.start_soon(self._repeat, "cannot change a replication slot", self._follow_slots)
                nursery.start_soon(self._repeat, "cannot end the waits of its clients", self.stalls.run)
                nursery.start_soon(self.lease.run)
                nursery.start_soon(self.archiver.run)
                nursery.start_soon(self._check_collations)
                await self._follow_epochs()
        finally:
            self._has_passed_barrier, self._epoch = False, 0
            self.barriers.end()

    async def shut_down(self) -> None:
        """Stop the process cleanly. A primary first reserves the WAL that its last checkpoint would remove."""
        if self._duty.is_primary and not self.postmaster.has_exited():
            # Stopping is more urgent: without the slot, the worst result is a full copy in place of a rewind.
            with trio.move_on_after(REWIND_SLOT_S), suppress(FreecloudError):
                async with self.session() as session:
                    await session.rows(CREATE_SLOT, REWIND_SLOT)
        await self.postmaster.shut_down()

    async def admit_follower(self, epoch: int, follower: Member) -> int:
        """Reserve WAL for another member, and return the port for it to connect to."""
        if epoch != self._epoch or self.probe.latest.state is not State.RUNNING:
            raise UnavailableError("its PostgreSQL is not ready")
        async with self._changing_slots, self.session() as session:
            await session.rows(DROP_LOST_SLOT, wire_name(follower))  # or a copy would fail on it for ever
            await session.rows(CREATE_SLOT, wire_name(follower))
        return self.postmaster.port

    def _current(self) -> tuple[Server, Duty]:
        server = self._context.require_server()
        if (duty := duty_of(server, self._member.id)) is None:
            raise UnavailableError("this member has left the server")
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

    async def _follow_epochs(self) -> None:
        wait = self._context.core.change_signal.reader()
        while True:
            server = self._context.server
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._repeat, "cannot take its role", self._enter_epoch)
                while (now := self._context.server) is server or (now and server and now.epoch == server.epoch):
                    await wait(inf)
                nursery.cancel_scope.cancel()

    async def _enter_epoch(self) -> None:
        server, duty = self._current()
        if self._epoch != duty.epoch:
            self._epoch, self._wal_end = 0, UNKNOWN_END
            self.lease.enter_epoch(server)
            await self._replication.tunnels.close_before(duty.epoch)
            await self._configure(duty)
            if duty.is_primary:
                await self._promote()
            elif server.is_cut_off:
                self._wal_end = await self._find_wal_end()
            if self._ran_alone and duty.standby_name:
                await see_commit_wait(self.session)
                self._ran_alone = False
            self._epoch = duty.epoch
        if duty.is_primary:
            await self.barriers.wait()
            await self.lease.outwait_predecessor()
            self._has_passed_barrier |= server.origin is Origin.EXISTING  # a new server may still be given up
            self._context.core.change_signal.notify()
            if not self._current()[0].in_sync:
                await self._context.propose(ConfirmEpoch(self._member.id, duty.epoch))
            self._has_passed_barrier = True
            self._context.core.change_signal.notify()

    async def _find_wal_end(self) -> LogEnd:
        """Wait until the WAL receiver has flushed the last bytes of its closed tunnel, and say where they end."""
        async with self.session() as session:
            while await session.rows(RECEIVER) or not (end := await session.value(RECEIVED)):  # noqa: ASYNC110
                await trio.sleep(CHECK_AGAIN_S)
        timeline, _ = await trio.to_thread.run_sync(self._directory.wal_end)
        return timeline, int(end)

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
        self.probe.hurry()

    async def _configure(self, duty: Duty | None = None) -> None:
        """Write the configuration, for a new duty if one is given, and wait until new sessions have it."""
        async with self._configuring:
            duty = duty or self._duty
            machine = replace(machine_of(self._context, self._replication), is_stalled=self.stalls.is_read_only)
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

    async def _follow_slots(self) -> None:
        """Keep WAL for the followers of a new primary, which may be away, and free that of former followers."""
        wait, done = self._context.core.change_signal.reader(), None
        while True:
            server, duty = self._current()
            names = [wire_name(each) for each in duty.followers]
            if server.is_cut_off or done == (names, server.in_sync):
                await wait(inf)
                continue
            async with self._changing_slots, self.session() as session:
                for name in names if duty.is_primary else ():
                    await session.rows(CREATE_SLOT, name)
                old = await session.rows(DROP_SLOTS, ",".join(names)) if server.in_sync else ()
            if all(active == "f" for active, _ in old):
                done = names, server.in_sync
            else:
                await trio.sleep(PROBE_EVERY_S)

    async def _release_held(self) -> None:
        """Pass a barrier soon after an interrupted commit, so that later sessions need not wait for one."""
        watch = self.postmaster.watch
        while True:
            await trio.sleep(PROBE_EVERY_S)
            if watch.held and self._has_passed_barrier:
                await watch.catch_up(self.barriers.wait)
