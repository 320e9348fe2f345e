"""Restores one database as it was at a moment of the past, under a new name.

The archive is replayed in a scratch server on this node. Only then is the new database created, and loaded in one
transaction. A record on this node's disk names it meanwhile, so that `restore_repair` drops it after an interruption.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import trio

from consensus.ledger.features.postgres import NAME
from daemon.base.clock import when
from daemon.base.moments import format_moment, parse_moment, resolve
from daemon.postgres.archive_replay import Scratch, Show, TargetNotReached, check_space
from daemon.postgres.archive_store import ArchiveStore
from daemon.postgres.context import STATUS_HINT, PostgresContext
from daemon.postgres.databases import RESERVED, check_name, create_database, drop_database, enable_extensions
from daemon.postgres.dumps import Loaded, copy_database
from daemon.postgres.locales import read_locale
from daemon.postgres.node import PostgresNode
from daemon.postgres.restore_repair import RestoreRecords
from daemon.postgres.sessions import local_session
from daemon.postgres.unfinished import mark_finished
from daemon.sql.instances import Instances
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, DeadlineError, FreecloudError, MissingError, UsageError
from scheduler.postgres import archive
from scheduler.postgres.archive import Replay
from scheduler.postgres.extensions import SAFE_EXTENSIONS
from scheduler.volumes.tools.workers import disk_errors

QUERY_S, ARCHIVE_S, DROP_S = 60.0, 300.0, 10.0
OPTIONAL_S = 5.0
"""The wait for the latest WAL if the archive already reaches well past the wanted time."""

PAST_MS = 60_000
CHECK_EVERY_S = 0.1
NAMES_MAX = 20

EPOCH = datetime.fromtimestamp(0, UTC)
NOW = "SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint"
COMMIT = "SELECT pg_walfile_name(pg_logical_emit_message(true, 'freecloud', '') - 1)"
DATABASES = """
SELECT datname FROM pg_database
WHERE datconnlimit <> -2 AND pg_get_userbyid(datdba) = 'app_' || replace(datname, '-', '_') ORDER BY 1
"""
"""Leaves out scratch databases, which have another database's role as their owner."""
IS_DROPPING = "SELECT 1 FROM pg_database WHERE datname = $1 AND datconnlimit = -2"
UNLOGGED = "SELECT oid::regclass::text FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r' ORDER BY 1"
OPEN = "UPDATE pg_database SET datallowconn = true, datconnlimit = -1 WHERE datname = $1"


@dataclass(frozen=True, slots=True)
class Restore:
    """A request that has passed its checks."""

    source: str
    target: str
    at: datetime
    now: datetime  # the primary's clock, which also dates the commits
    replay: Replay


async def prepare_restore(node: PostgresNode, instances: Instances, source: str, at_text: str, target: str) -> Restore:
    """Check everything that can be known without a replay."""
    context, moment = node.context, parse_moment(at_text)
    if not re.fullmatch(NAME, source) or source in RESERVED:
        raise UsageError(f"{source[:60]!r} is not the name of a PostgreSQL database of this mesh")
    await check_unused(context, instances, target)
    check_idle(node)
    return await prepare_replay(node, source, moment, target)


async def prepare_replay(node: PostgresNode, source: str, moment: datetime | timedelta, target: str = "") -> Restore:
    """Check that the archive reaches a moment, and that this node has room to replay it."""
    context, now = node.context, None
    with trio.move_on_after(QUERY_S):
        async with node.router.session() as session:
            now = EPOCH + timedelta(microseconds=int(await session.value(NOW)))
    if now is None:
        raise DeadlineError("the PostgreSQL server does not answer", hint=STATUS_HINT)
    if (at := resolve(moment, now)) > now:
        why = f"that is in the future; the server's time is {when(_ms(now))}"
        raise UsageError(f"cannot restore to {format_moment(at)}", why=why, code="postgres.outside-window")
    replay = await _choose_replay(context, at, now)
    check_space(context, replay)
    return Restore(source, target, at, now, replay)


async def run_restore(node: PostgresNode, instances: Instances, restore: Restore, show: Show) -> Loaded:
    context, source, target = node.context, restore.source, restore.target
    check_idle(node)
    node.restoring = target
    try:
        async with replayed(node, restore, {"recovery_target_time": restore.at.isoformat(" ")}, show) as port:
            extensions = await open_source(context, port, restore)
            async with local_session(port, context.password(), source) as session:
                locale = await read_locale(session, source)
                unlogged = [
                    f"{name} is empty, because it is an unlogged table" for (name,) in await session.rows(UNLOGGED)
                ]
            show(f"copying {source} to {target}")
            async with new_database(node, instances, target, locale):
                loaded = await copy_database(node, port, source, target)
                await enable_extensions(node, target, extensions)
    finally:
        node.restoring = ""
    loaded = replace(loaded, warnings=(*loaded.warnings, *unlogged[:NAMES_MAX]))
    loaded.check_complete(target)
    text = f"restored the PostgreSQL database {source} at {format_moment(restore.at)} as {target}"
    context.core.events.add("postgres.restored", text)
    return loaded


def _ms(at: datetime) -> int:
    return (at - EPOCH) // timedelta(milliseconds=1)


def check_idle(node: PostgresNode) -> None:
    if node.restoring:
        what, why = f"this node is already restoring {node.restoring}", "it runs one restore or clone at a time"
        raise ConflictError(what, why=why, hint="wait, or use another node")


async def check_unused(context: PostgresContext, instances: Instances, name: str) -> None:
    await context.read_barrier()
    await check_name(context, instances, name)
    if name in context.core.ledger.state.postgres.databases:
        hint = "choose another name; a restore or a clone never replaces a database"
        raise ConflictError(f"a database named {name} already exists", hint=hint)


async def _choose_replay(context: PostgresContext, at: datetime, now: datetime) -> Replay:
    server = context.require_server()
    replays = await ArchiveStore(context.files, server.id).replays(server.generation)
    if (replay := archive.replay_for(replays, _ms(at), _ms(now))) is not None:
        return replay
    spans = [
        f"from {when(span.from_ms + 999)} to {'now' if span.to_ms == _ms(now) else when(span.to_ms)}"
        for span in archive.window_of(replays, _ms(now))
    ]
    why = f"the archive reaches {' and '.join(spans)}" if spans else "the archive has no base backup yet"
    hint = "" if spans else STATUS_HINT
    raise UsageError(f"cannot restore to {format_moment(at)}", why=why, hint=hint, code="postgres.outside-window")


async def _archive_latest(node: PostgresNode, *, is_needed: bool) -> None:
    """Commit something, because a replay stops at the first commit after its target, and have that archived."""
    context = node.context
    with trio.move_on_after(ARCHIVE_S if is_needed else OPTIONAL_S):
        while True:
            server = context.require_server()
            async with node.router.session() as session:
                name = await session.value(COMMIT)
                await session.value("SELECT pg_switch_wal()")
            while (now := context.require_server()).primary == server.primary and now.generation == server.generation:
                if await ArchiveStore(context.files, server.id).has_file(server.generation, name):
                    return
                await trio.sleep(CHECK_EVERY_S)
    if is_needed:
        report = await context.report_of(context.require_server().primary.node)
        why = (report and report.archive_problem) or f"timed out after {ARCHIVE_S:g} s"
        raise DeadlineError("the latest WAL has not reached the archive", why=why, hint=STATUS_HINT)


@asynccontextmanager
async def replayed(node: PostgresNode, restore: Restore, target: Mapping[str, str], show: Show) -> AsyncIterator[int]:
    """Provide the port of a scratch server that has the commits up to a recovery target."""
    context, replay = node.context, restore.replay
    if replay.is_open:
        show("archiving the latest WAL")
        await _archive_latest(node, is_needed=replay.until_ms < _ms(restore.at) + PAST_MS)
        replay = await _choose_replay(context, restore.at, restore.now)
    async with context.programs.job() as work, AsyncExitStack() as stack:
        scratch = Scratch(context, replay, work / "data", show)
        try:
            postmaster = await stack.enter_async_context(scratch.server(target))
        except TargetNotReached:  # so every archived commit is wanted
            postmaster = await stack.enter_async_context(scratch.server())
        yield postmaster.port


async def open_source(context: PostgresContext, port: int, restore: Restore) -> list[str]:
    """Let the scratch server admit sessions to the database. Return its extensions that needed a superuser."""
    source, at = restore.source, format_moment(restore.at)
    async with local_session(port, context.password()) as session:
        names = [name for (name,) in await session.rows(DATABASES) if name]
        if source not in names:
            why = f"the databases were {', '.join(names[:NAMES_MAX])}" if names else "there were no databases"
            why += f" and {len(names) - NAMES_MAX} more" * (len(names) > NAMES_MAX)
            if await session.value(IS_DROPPING, source):
                why = "it was being dropped; choose an earlier time"
            raise MissingError(f"the database {source} did not exist at {at}", why=why)
        await session.rows(OPEN, source)
    async with local_session(port, context.password(), source) as session:
        return [name for (name,) in await session.rows("SELECT extname FROM pg_extension") if name in SAFE_EXTENSIONS]


@asynccontextmanager
async def new_database(node: PostgresNode, instances: Instances, name: str, locale: str) -> AsyncIterator[None]:
    """Create a database, and drop it unless the block succeeds."""
    context, records = node.context, RestoreRecords(node.context)
    await check_unused(context, instances, name)
    with disk_errors(f"cannot restore into {name}"):
        await records.add(name)
    is_created = False
    try:
        await create_database(node, instances, name, locale=locale, must_be_new=True, is_unfinished=True)
        is_created = True
        yield
        await _mark_finished(node, name)
    except BaseException as error:
        # If this fails too, the record stays, and `restore_repair` tries again and reports.
        with trio.CancelScope(shield=True), trio.move_on_after(DROP_S), suppress(FreecloudError):
            if is_created or not isinstance(error, ConflictError):  # otherwise another request has taken the name
                await drop_database(node, instances, name)
            await records.remove(name)
        raise
    with trio.CancelScope(shield=True):
        await records.remove(name)


async def _mark_finished(node: PostgresNode, name: str) -> None:
    """Remove the mark, which the load leaves in place if the primary's node runs the previous release."""
    with trio.move_on_after(QUERY_S):
        async with node.router.session() as session:
            return await mark_finished(session, name)
    raise DeadlineError("the PostgreSQL server does not answer", hint=STATUS_HINT)
