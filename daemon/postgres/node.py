"""This node's share of the managed server: its member, the leader's loop, and the deletion of former copies."""

from __future__ import annotations

import secrets
from contextlib import closing, suppress
from dataclasses import replace
from math import inf

import trio

from consensus.ledger.features.packages import LockedFile
from consensus.ledger.features.postgres_records import CreateServer, Deleted, Server
from consensus.ledger.features.replica_sets import Keep, Member
from consensus.ledger.ledger_entries import PutSecret, RemoveSecret
from daemon.apps.packages.channel import Channel, own_platform
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from daemon.postgres.archiver import delete_dead_archives
from daemon.postgres.context import LEDGER_S, PostgresContext
from daemon.postgres.creation import create_elsewhere, create_on_main
from daemon.postgres.leader import lead
from daemon.postgres.member import MemberDriver
from daemon.postgres.move_leases import fail_orphans
from daemon.postgres.postmaster import LOG_FILE_BYTES, LOG_FILES, LOG_LINE_BYTES, LOG_NAME
from daemon.postgres.programs import MAJOR, Programs
from daemon.postgres.roles import keep_roles
from daemon.postgres.router import Router
from daemon.postgres.running_member import RunningMember
from daemon.postgres.scratch_databases import keep_scratch
from daemon.postgres.turns import wait_to_stop
from daemon.postgres.watch import Watch
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.backoff import Backoff
from mesh.errors import (
    ConflictError,
    FailedError,
    FreecloudError,
    MissingError,
    RefusedError,
    UnavailableError,
)
from mesh.names import NodeId
from mesh.rpc.tunnel import Tunnel
from scheduler.agent.closed_folders import remove_tree
from scheduler.agent.runner import Runner
from scheduler.postgres.model import TEXT_CHARACTERS_MAX, Report
from scheduler.replication.model import State
from scheduler.runtimes.shim_log import RotatedLog
from storage.objects.service import Files

STOP_S = 15.0
FIRST_BACKUP_S = 60.0
DUMPS_MAX = 4


class PostgresNode:
    """The managed server as one trusted node takes part in it."""

    def __init__(self, core: NodeCore, runner: Runner, files: Files, channel: Channel) -> None:
        programs = Programs(core.home.postgres, runner, channel, core.events.add)
        self.context = PostgresContext(core, programs, files, SealedSecrets(core.ledger, core.keys))
        self.router = Router(self.context, self.running)
        self.watch = Watch(self.context)
        self.driver: MemberDriver | None = None
        self.restoring = ""  # the database that a point-in-time restore on this node will create
        log = str(programs.root / LOG_NAME)
        self._log = RotatedLog(log, file_bytes_max=LOG_FILE_BYTES, files=LOG_FILES, line_bytes_max=LOG_LINE_BYTES)
        self.dump_slots = trio.CapacityLimiter(DUMPS_MAX)
        self._is_stopping = False
        self._last_primary = ""  # this node's member, if that was the primary when the node began to stop
        self._departure = ""
        self._creating = trio.Lock()
        self._unfit: tuple[tuple[LockedFile, ...], str] | None = None
        core.change_signal.notify()

    async def run(self) -> None:
        with closing(self._log):  # an open file would keep its disk from being unmounted
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.router.run)
                nursery.start_soon(lead, self.context)
                nursery.start_soon(self._keep_tidy)
                nursery.start_soon(delete_dead_archives, self.context)
                nursery.start_soon(fail_orphans, self.context)
                nursery.start_soon(self.watch.run)
                nursery.start_soon(keep_roles, self.context, self.running)
                nursery.start_soon(keep_scratch, self.context, self.running)
                await self._follow_membership()

    async def hand_over(self) -> None:
        """Wait for a bounded time until the server works without this node, which is about to stop."""
        context, server = self.context, self.context.server
        if server is None or server.member_on(context.me) is None:
            return
        self._departure = f"{context.name_of(context.me)} is stopping"
        self._last_primary = server.primary.id if server.primary.node == context.me else ""
        with suppress(MissingError):  # the server was destroyed meanwhile
            if pending := await wait_to_stop(self.watch, context.me):
                context.core.events.add("postgres.failed", f"this node stops although it is still {pending}")

    async def stop(self) -> None:
        """Shut the member down, and start none again."""
        change_signal = self.context.core.change_signal
        self._is_stopping = True
        change_signal.notify()
        with trio.move_on_after(STOP_S):
            while self.driver is not None:
                await change_signal.wait_after(change_signal.count)

    def running(self, member_id: str) -> RunningMember | None:
        """Return the process of this node's member, if it has this id."""
        return self.driver.running if self.driver is not None and self.driver.member.id == member_id else None

    def report(self) -> Report:
        context, server = self.context, self.context.server
        report = Report() if self.driver is None else self.driver.report()
        if server is not None and (self._unfit is None or self._unfit[0] != server.files):
            self._unfit = server.files, context.programs.unfit(server.platform, server.files)
        return replace(
            report,
            problem=report.problem[:TEXT_CHARACTERS_MAX],
            applied=context.core.ledger.state.applied,
            memory_bytes=context.programs.memory_bytes,
            is_disk_full=context.core.headroom.is_data_disk_full(),
            departure=self._departure or report.departure,
            unfit=self._unfit[1] if self._unfit and report.state is not State.RUNNING else "",
        )

    async def serve_replication(self, node: NodeId, header: bytes, tunnel: Tunnel) -> None:
        if self.driver is None or self.driver.running is None:
            raise UnavailableError("its PostgreSQL is not running")
        await self.driver.replication.serve(node, header, tunnel, self.driver.running.admit_follower)

    async def ensure_server(self, major: str = MAJOR, *, may_forward: bool = True) -> Server:
        """Return the server, after creating it with this node as its primary if the mesh has none.

        The primary may still be starting; `Router.session` waits for it. A part-time node has an always-on node create
        the server, and the second node of two the main node, unless the request came from another node.
        """
        context = self.context
        async with self._creating:
            await context.read_barrier()
            if context.server is None and may_forward:
                is_part_time = context.core.ledger.state.members[context.me].is_part_time
                await (create_elsewhere if is_part_time else create_on_main)(context.core, major)
                await context.read_barrier()
            if context.server is None:
                self._check_can_create()
                files = await context.programs.resolve(own_platform(), major)
                await context.programs.install(files)
                await self._create(files)
                await self._wait_for_base_backup()
        return context.require_server()

    async def _wait_for_base_backup(self) -> None:
        """Let the archive begin before the first database does. If it cannot, go on; `status` reports why."""
        with trio.move_on_after(FIRST_BACKUP_S):
            while True:
                primary = self.context.require_server().primary  # on another node if that was faster
                report = await self.context.report_of(primary.node) or Report()
                if report.base_backup_ms or report.problem or report.archive_problem:
                    return
                await trio.sleep(0.1)

    def _check_can_create(self) -> None:
        if why := self.context.programs.unfit():
            hint = "repeat the command through another node"
            raise RefusedError(
                "cannot create the PostgreSQL server on this node", why=why, hint=hint, code="postgres.unfit"
            )

    async def _create(self, files: tuple[LockedFile, ...]) -> None:
        context, ledger = self.context, self.context.core.ledger
        server = Server(secrets.token_hex(8), own_platform(), files, (Member(secrets.token_hex(8), context.me),))
        with trio.CancelScope(shield=True):
            record = context.secrets.seal(server.secret, secrets.token_hex(24).encode())
            await ledger.propose(PutSecret(record), deadline=deadline_in(LEDGER_S))
            try:
                await context.propose(CreateServer(server.id, server.platform, files, server.primary))
            except ConflictError:  # another node was faster
                await ledger.propose(RemoveSecret(server.secret), deadline=deadline_in(LEDGER_S))
                await context.read_barrier()
                return
        context.core.events.add("postgres.created", f"created a PostgreSQL {server.version} server")

    def _wanted_member(self) -> Member | None:
        server = self.context.server
        if server is None or self._is_stopping or self._last_primary not in ("", server.primary.id):
            return None
        return server.member_on(self.context.me)

    async def _follow_membership(self) -> None:
        change_signal = self.context.core.change_signal
        wait = change_signal.reader()
        while True:
            while (member := self._wanted_member()) is None:
                await wait(inf)
            try:
                self.driver = MemberDriver(self.context, member, self._log, self.watch)
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self.driver.run)
                    while (wanted := self._wanted_member()) is not None and wanted.id == member.id:
                        await wait(inf)
                    nursery.cancel_scope.cancel()
            finally:
                self.driver = None
                change_signal.notify()

    async def _keep_tidy(self) -> None:
        context, backoff, problem = self.context, Backoff(1.0, 300.0), ""
        wait, installed = context.core.change_signal.reader(), None
        while True:
            try:
                if await trio.Path(context.programs.root).exists():
                    await context.programs.prepare()
                await self._delete_copies()
                files = () if context.server is None else context.server.files
                is_settled = self.driver is None or self.driver.report().is_current
                if files != installed and is_settled and not self._creating.locked():
                    await context.programs.delete_unused(files)
                    installed = files
            except (FreecloudError, OSError) as error:
                if not isinstance(error, UnavailableError) and str(error) != problem:
                    problem = str(error)
                    context.core.events.add("postgres.failed", f"cannot delete a former copy of PostgreSQL: {error}")
                await trio.sleep(backoff.failed())
            else:
                backoff.reset()
                await wait(deadline_in(60))

    async def _delete_copies(self) -> None:
        context = self.context
        for copy in context.core.ledger.state.postgres.retired:
            is_in_use = self.driver is not None and self.driver.member.id == copy.id
            if copy.node == context.me and copy.keep is Keep.NO and not is_in_use:
                folder = context.programs.root / copy.id
                await trio.to_thread.run_sync(remove_tree, folder)
                if await trio.Path(folder).exists():
                    raise FailedError(f"cannot delete {folder}")
                await context.propose(Deleted(copies=(copy.id,)))
