"""Archives the primary's WAL and base backups, and deletes what has expired.

A standby keeps each segment until the archive has it, so after a promotion it can archive what its predecessor did not.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from math import inf

import trio

from consensus.ledger.features.postgres_records import BeginGeneration, Deleted, Origin, Server
from consensus.ledger.leadership import Term, while_leading
from consensus.ledger.ledger_state import LedgerState
from daemon.base.changes import ChangeSignal
from daemon.base.clock import wall_ms
from daemon.postgres.archive_spool import Spool
from daemon.postgres.archive_store import ArchiveStore
from daemon.postgres.context import PostgresContext
from daemon.postgres.programs import Command
from daemon.postgres.sessions import local_session
from mesh.backoff import Backoff
from mesh.errors import DamagedError, FreecloudError, UnavailableError
from scheduler.postgres import archive
from scheduler.postgres.archive import PARTS_MAX, SEGMENT, SEGMENT_BYTES, Base, Generation, History
from scheduler.postgres.model import TEXT_CHARACTERS_MAX, Report
from scheduler.postgres.settings import SUPERUSER, archive_interval_s
from storage.objects.uploads import UPLOAD_S_MAX

SCAN_EVERY_S, BUSY_SCAN_EVERY_S = 1.0, 0.1
UPKEEP_EVERY_S = 600.0
STEP_S = 300.0
"""The timeout for one file, or one query."""

FILES_PER_SCAN = 16
QUIET_MS = 10_000
"""A failure is reported once it has lasted this long, because every election causes a short one."""

CANNOT_ARCHIVE = "cannot archive WAL"

POSITION = "SELECT pg_walfile_name(pg_current_wal_flush_lsn())"
FLUSHED = "SELECT pg_current_wal_flush_lsn() - '0/0'"
DATA_BYTES = "SELECT sum(pg_database_size(oid)) FROM pg_database"

BASE_BACKUP = (
    "pg_basebackup",
    "--pgdata=-",
    "--format=tar",
    "--compress=client-zstd:1",
    "--wal-method=none",  # so it ends when its WAL is archived
    "--checkpoint=fast",
    "--no-manifest",
    "--no-password",
)


def has_part_time(state: LedgerState) -> bool:
    return any(member.is_part_time for member in state.active_members().values())


class Archiver:
    """The archiving of one PostgreSQL process, in whichever place of the chain its member is.

    Args:
        is_promoted: Returns whether the process has left recovery.
    """

    def __init__(
        self, context: PostgresContext, member_id: str, spool: Spool, port: int, is_promoted: Callable[[], bool]
    ) -> None:
        self._context, self._id, self._spool, self._port = context, member_id, spool, port
        self._is_promoted = is_promoted
        self._store = ArchiveStore(context.files, context.require_server().id)
        self._problems: dict[str, tuple[str, int]] = {}  # each with the time of its first failure
        self._waiting: dict[str, int] = {}
        self._drained = ChangeSignal()  # beats when a scan finds nothing to archive
        self._base_ms = 0
        self._is_backing_up = False
        self._part_at, self._part_position = -inf, 0  # of the last look at the current segment

    def describe(self, report: Report) -> Report:
        now_ms = wall_ms()
        marks = [at_ms for name, at_ms in self._waiting.items() if SEGMENT.fullmatch(name)]
        problem = next((text for text, since_ms in self._problems.values() if now_ms - since_ms >= QUIET_MS), "")
        return replace(
            report,
            archive_problem=problem[:TEXT_CHARACTERS_MAX],
            archive_backlog=len(marks),
            archive_lag_s=max(0, now_ms - min(marks, default=now_ms)) // 1000,
            base_backup_ms=self._base_ms,
        )

    async def run(self) -> None:
        """Archive or release WAL until cancelled."""
        wait = self._context.core.change_signal.reader()
        while True:
            task = self._task()
            self._problems, self._base_ms, self._part_at, self._part_position = {}, 0, -inf, 0
            async with trio.open_nursery() as nursery:
                if task is not None:
                    nursery.start_soon(self._lead if task[0] else self._follow, task[1])
                while self._task() == task:
                    await wait(inf)
                nursery.cancel_scope.cancel()

    def _task(self) -> tuple[bool, int] | None:
        """Return whether this member is the primary, and the generation. A new primary may still be given up."""
        server = self._context.server
        if server is None or server.origin is not Origin.EXISTING:
            return None
        return server.primary.id == self._id, server.generation

    async def _attempt(self, what: str, work: Callable[[], Awaitable[None]], backoff: Backoff) -> None:
        """Call `work` until it succeeds, and report its failure meanwhile."""
        while True:
            try:
                await work()
                self._problems.pop(what, None)
                return
            except (FreecloudError, OSError, trio.TooSlowError, trio.BrokenResourceError) as error:
                why = "timed out" if isinstance(error, trio.TooSlowError) else str(error) or "the connection was reset"
                self._problems[what] = f"{what}: {why}", self._problems.get(what, ("", wall_ms()))[1]
            await trio.sleep(backoff.failed())

    async def _scan(self) -> list[str]:
        self._waiting = await trio.to_thread.run_sync(self._spool.waiting)
        return list(self._waiting)[:FILES_PER_SCAN]

    async def _release(self, name: str) -> None:
        await trio.to_thread.run_sync(self._spool.release, name)
        del self._waiting[name]

    async def _ask(self, query: str) -> str:
        with trio.fail_after(STEP_S):
            async with local_session(self._port, self._context.password()) as session:
                return await session.value(query)

    # --- a standby ----------------------------------------------------------------------------------------------

    async def _follow(self, generation: int) -> None:
        release = partial(self._release_archived, generation)
        while True:
            await self._attempt("cannot release archived WAL", release, Backoff(SCAN_EVERY_S, 10.0))
            await trio.sleep(SCAN_EVERY_S)

    async def _release_archived(self, generation: int) -> None:
        while names := await self._scan():
            for name in names:
                with trio.fail_after(STEP_S):
                    if SEGMENT.fullmatch(name) and not await self._store.has_file(generation, name):
                        listed = await self._store.generations(with_segments=False)
                        if archive.is_awaited(listed.get(generation, Generation()), name):
                            return
                await self._release(name)

    # --- the primary --------------------------------------------------------------------------------------------

    async def _lead(self, generation: int) -> None:
        history: History | None = None

        async def archive_waiting() -> None:
            nonlocal history
            await self._scan()
            history = history or await self._begin(generation)
            await self._archive_waiting(generation, history)
            await self._archive_part(generation, history.timeline)

        while not self._is_promoted():  # noqa: ASYNC110 - the probes have no signal
            await trio.sleep(BUSY_SCAN_EVERY_S)
        async with trio.open_nursery() as nursery:
            # Each attempt at a base backup ends two segments, so failed ones must be rare.
            nursery.start_soon(self._repeat, "cannot take a base backup", partial(self._back_up, generation), 3600.0)
            # This does not wait for a base backup, because a full disk prevents that until something is deleted.
            nursery.start_soon(self._repeat, "cannot delete expired backups", partial(self._prune, generation), 60.0)
            while True:
                await self._attempt(CANNOT_ARCHIVE, archive_waiting, Backoff(SCAN_EVERY_S, 10.0))
                self._drained.notify()
                await trio.sleep(BUSY_SCAN_EVERY_S if self._is_backing_up or not self._base_ms else SCAN_EVERY_S)

    async def _begin(self, generation: int) -> History:
        """Archive the history of the current timeline, which must precede its segments."""
        current = await self._ask(POSITION)
        await trio.to_thread.run_sync(self._spool.mark_before, archive.segment_number(current))
        if (timeline := archive.timeline_of(current)) == 1:
            return History()
        name = archive.history_name(timeline)
        if (file := await trio.to_thread.run_sync(self._spool.open, name)) is None:
            raise DamagedError(f"pg_wal/{name} is missing")
        with file:
            history = archive.parse_history(timeline, await trio.to_thread.run_sync(file.read))
        await self._archive_part(generation, timeline)  # the history ends the use of the last timeline's parts
        await self._upload(generation, name)
        return history

    async def _archive_waiting(self, generation: int, history: History) -> None:
        while names := await self._scan():
            for name in names:
                if SEGMENT.fullmatch(name) and not history.is_abandoned(name):
                    await self._upload(generation, name)
                    self._problems.pop(CANNOT_ARCHIVE, None)
                await self._release(name)

    async def _upload(self, generation: int, name: str) -> None:
        if (file := await trio.to_thread.run_sync(self._spool.open, name)) is None:
            return  # a crash left the mark of a deleted file
        with file, trio.fail_after(STEP_S):
            server = await self._confirm_primary(generation)
            if not await self._store.put_file(generation, name, file):
                await self._begin_generation(server, name)

    async def _archive_part(self, generation: int, timeline: int) -> None:
        """Archive what has been added to the current segment, if that is due."""
        state, began, at_ms = self._context.core.ledger.state, trio.current_time(), wall_ms()
        interval_s = archive_interval_s(self._context.require_server(), has_part_time(state))
        if began < self._part_at + interval_s - 2 * SCAN_EVERY_S:
            return
        position = int(await self._ask(FLUSHED))
        number, end = divmod(position, SEGMENT_BYTES)
        if end and position != self._part_position:
            name = archive.segment_name(timeline, number)
            if (file := await trio.to_thread.run_sync(self._spool.open, name)) is None:
                raise DamagedError(f"pg_wal/{name} is missing")
            with file, trio.fail_after(STEP_S):
                server = await self._confirm_primary(generation)
                if (count := await self._store.put_part(generation, name, end, at_ms, file)) is None:
                    await self._begin_generation(server, name)
                elif count >= PARTS_MAX:
                    await self._ask("SELECT pg_switch_wal()")
        self._part_at, self._part_position = began, position

    async def _begin_generation(self, server: Server, name: str) -> None:
        """Start a new archive, because the only copy has gone back in time, as with a machine's snapshot."""
        await self._context.propose(BeginGeneration(server.id, server.revision))
        text = f"began a new PostgreSQL archive, because the old one has a different {name}"
        self._context.core.events.add("postgres.archive-restarted", text)
        await trio.sleep_forever()

    async def _confirm_primary(self, generation: int) -> Server:
        await self._context.read_barrier()
        if self._task() != (True, generation):
            raise UnavailableError("this member is no longer the primary")
        return self._context.require_server()

    async def _repeat(self, what: str, work: Callable[[], Awaitable[None]], retry_s_max: float) -> None:
        while True:
            await self._attempt(what, work, Backoff(2.0, retry_s_max))
            await trio.sleep(UPKEEP_EVERY_S)

    async def _back_up(self, generation: int) -> None:
        """Take a base backup if one is due, after the WAL that waits."""
        await self._drained.wait_after(self._drained.count)
        replays = await self._store.replays(generation)
        self._base_ms = max((each.base.finished_ms for each in replays), default=0)
        if archive.is_base_due(replays, wall_ms()):
            self._is_backing_up = True
            try:
                with trio.fail_after(UPLOAD_S_MAX):
                    self._base_ms = (await self._take_base(generation)).finished_ms
            finally:
                self._is_backing_up = False

    async def _take_base(self, generation: int) -> Base:
        context, programs = self._context, self._context.programs
        first, data_bytes = await self._ask(POSITION), int(await self._ask(DATA_BYTES))
        base = Base(generation, 0, archive.timeline_of(first), archive.segment_number(first), 0, data_bytes)

        async def content() -> AsyncGenerator[bytes]:
            nonlocal base
            while piece := await tool.read():
                yield piece
            await tool.finish()
            last = archive.segment_number(await self._ask(POSITION)) - 1
            base = replace(base, finished_ms=wall_ms() + 1, last=last)
            await self._confirm_primary(generation)

        prefix = await programs.install(context.require_server().files)
        source = f"host=127.0.0.1 port={self._port} user={SUPERUSER} sslmode=disable options='-c wal_sender_timeout=0'"
        arguments, environment = (*BASE_BACKUP, f"--dbname={source}"), {"PGPASSWORD": context.password()}
        async with programs.job() as work:
            command = Command(prefix, arguments, work, environment, local_ports=(self._port,))
            async with programs.pipe(command) as tool, aclosing(content()) as packed:
                await self._store.put_base(generation, packed, lambda: base)
        return base

    async def _prune(self, generation: int) -> None:
        with trio.fail_after(UPLOAD_S_MAX):
            listed = await self._store.generations()
            if kept := archive.oldest_needed(archive.replays_of(listed, generation), wall_ms()):
                await self._confirm_primary(generation)
                await self._store.prune(listed, kept)


async def delete_dead_archives(context: PostgresContext) -> None:
    """Delete the archives of removed servers whenever this node is the leader, until cancelled."""
    core = context.core

    async def delete(term: Term) -> None:
        wait, backoff, problem = core.change_signal.reader(), Backoff(1.0, 300.0), ""
        while term.is_current():
            if not (dead := core.ledger.state.postgres.dead_archives):
                await wait(inf)
                continue
            try:
                await trio.sleep(SCAN_EVERY_S)  # for an upload that the last primary had begun
                await ArchiveStore(context.files, dead[0]).delete_all()
                await context.propose(Deleted(archives=dead[:1]))
                backoff.reset()
            except FreecloudError as error:
                if not isinstance(error, UnavailableError) and problem != str(error):
                    problem = str(error)
                    core.events.add("postgres.failed", f"cannot delete the archive of a removed server: {error}")
                await trio.sleep(backoff.failed())

    await while_leading(core.ledger, core.change_signal.reader(), delete)
