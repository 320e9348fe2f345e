"""Saves the managed PostgreSQL databases of a checkpoint, and restores them.

A checkpoint usually has only a position in the server's archive. A restore first replays the archive to it and stores
a dump, while the apps still run. A dump is one object in pg_dump's custom format, compressed with zstd.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial

import trio
import zstandard

from daemon.apps.projects.checkpoints import SavedDatabase
from daemon.base.sizes import format_size
from daemon.cluster.system_objects import CONTENT_TYPE
from daemon.deploys.checkpoints.data import Say
from daemon.deploys.checkpoints.history import objects_of
from daemon.deploys.components import AppComponents
from daemon.postgres.archive_store import unpacked
from daemon.postgres.configuring import provide_postgis
from daemon.postgres.databases import create_database, enable_extensions
from daemon.postgres.dump_settings import read_settings
from daemon.postgres.dump_tools import Give, run_dump
from daemon.postgres.dumps import dump_database, load_database
from daemon.postgres.restore import EPOCH, NOW, UNLOGGED, Restore, check_idle, open_source, prepare_replay, replayed
from daemon.postgres.sessions import local_session
from mesh.errors import DeadlineError, FreecloudError, MissingError, UsageError
from scheduler.postgres.extensions import POSTGIS
from scheduler.volumes.tools.workers import background
from storage.objects.incoming import Upload

STALL_S = 120.0
"""The longest wait for the next piece of a dump. A lock that a failed migration holds must not hold up its fix."""

SAVE_S = 3600.0
REPORT_EVERY_S = 15.0
CHECK_S = 20.0


async def archived_databases(services: AppComponents, names: Collection[str]) -> list[str]:
    """Return those of these databases that a replay of the archive would bring back whole."""
    node, archived = services.postgres.node, []
    with trio.move_on_after(CHECK_S), suppress(FreecloudError):  # the others get a dump, which reports the cause
        report = await node.context.report_of(node.context.require_server().primary.node)
        if report is None or report.archive_problem or not report.base_backup_ms:
            return []
        for name in names:
            async with node.router.session(name) as session:
                if not await session.rows(UNLOGGED):
                    archived.append(name)
    return archived


async def read_position(services: AppComponents, limit_s: float) -> SavedDatabase | None:
    """Return the present position of the server, or None if it does not answer. This writes no WAL."""
    node = services.postgres.node
    with trio.move_on_after(limit_s), suppress(FreecloudError):
        async with node.router.session() as session:
            ((lsn, at_us),) = await session.rows(f"SELECT pg_current_wal_insert_lsn(), ({NOW})")
        return SavedDatabase("", {}, node.context.require_server().id, str(lsn), int(str(at_us)) // 1000)
    return None


async def check_position(services: AppComponents, name: str, saved: SavedDatabase) -> Restore | None:
    """Return the replay that reaches a position, or None if the archive does not."""
    server = services.ledger.state.postgres.server
    if server is None or server.id != saved.server:
        return None
    try:
        moment = EPOCH + timedelta(milliseconds=saved.at_ms)
        return await prepare_replay(services.postgres.node, saved.source or name, moment)
    except UsageError as error:
        if error.stable_code != "postgres.outside-window":
            raise
        return None


async def dump_at_position(
    services: AppComponents, group: str, name: str, saved: SavedDatabase, say: Say
) -> SavedDatabase:
    """Replay the archive in a scratch server, and store a dump of the database from there."""
    node, source, progress = services.postgres.node, saved.source or name, _Progress(say)
    if (restore := await check_position(services, name, saved)) is None:
        raise MissingError(f"cannot restore the PostgreSQL database {name}", why="the archive does not reach that far")
    target = {"recovery_target_lsn": saved.lsn, "recovery_target_inclusive": "off"}
    check_idle(node)
    node.restoring = name
    try:
        async with (
            progress.shown(f"reading the PostgreSQL database {source} from the archive"),
            replayed(node, restore, target, progress.show) as port,
        ):
            await open_source(node.context, port, restore)
            async with local_session(port, node.context.password()) as session:
                settings = await read_settings(session, source)
            dump = await _store(
                services, group, partial(run_dump, node.context, port, source, is_plain=False), progress
            )
    finally:
        node.restoring = ""
    return replace(saved, dump=dump, settings=settings)


async def save_database(services: AppComponents, group: str, name: str, say: Say) -> SavedDatabase:
    """Store a dump of a database as it is now."""
    node, progress = services.postgres.node, _Progress(say)
    async with progress.shown(f"saving the PostgreSQL database {name}"):
        async with node.router.session() as session:
            settings = await read_settings(session, name)
        return SavedDatabase(await _store(services, group, partial(dump_database, node, name), progress), settings)


async def _store(
    services: AppComponents, group: str, dump: Callable[[Give], Awaitable[object]], progress: _Progress
) -> str:
    """Store what `dump` produces, and return the id of its object. A dump that breaks off leaves no object."""
    sending, receiving = trio.open_memory_channel[bytes | FreecloudError](1)

    async def produce() -> None:
        try:
            await dump(sending.send)
        except FreecloudError as error:
            await sending.send(error)
        else:
            await sending.send(b"")

    async def take() -> bytes:
        with trio.move_on_after(STALL_S):
            if isinstance(piece := await receiving.receive(), FreecloudError):
                raise piece
            return piece
        raise DeadlineError(f"pg_dump wrote nothing for {STALL_S:g} s", why="a session may hold a lock on a table")

    async def packed() -> AsyncGenerator[bytes]:
        compressor = zstandard.ZstdCompressor(level=1, write_checksum=True).compressobj()
        while piece := await take():
            progress.count(piece)
            if output := await trio.to_thread.run_sync(compressor.compress, piece):
                yield output
        yield compressor.flush()

    object_id = secrets.token_hex(8)
    async with background(produce), aclosing(packed()) as content:
        await objects_of(services, group).put(object_id, content, Upload(CONTENT_TYPE))
    return object_id


async def prepare_database(services: AppComponents, name: str, saved: SavedDatabase, say: Say) -> None:
    """Create a backup's database if the mesh lacks it, and install what its dump needs."""
    node, state = services.postgres.node, services.ledger.state.postgres
    async with _Progress(say).shown(f"preparing the PostgreSQL database {name}"):
        if name not in state.databases:
            await create_database(node, services.instances, name, locale=saved.locale)
        if POSTGIS in saved.extensions:
            await provide_postgis(node)


async def restore_database(
    services: AppComponents, group: str, name: str, saved: SavedDatabase, say: Say
) -> tuple[str, ...]:
    """Replace a database's content and settings with the saved ones, in one transaction. Return warnings."""
    objects, path, progress = objects_of(services, group), saved.dump, _Progress(say)
    if (size_bytes := await objects.size(path)) is None:
        raise MissingError(f"cannot restore the PostgreSQL database {name}", why="its dump is no longer stored")

    async def take() -> bytes:
        piece = await anext(pieces, b"")
        progress.count(piece)
        return piece

    async with (
        progress.shown(f"restoring the PostgreSQL database {name}"),
        aclosing(unpacked(objects, path, size_bytes, f"the dump of {name}")) as pieces,
    ):
        node, source = services.postgres.node, saved.source or name
        loaded = await load_database(node, name, take, source=source, settings=saved.settings, rewind=True)
    await enable_extensions(node, name, saved.extensions)
    return (*(f"not restored: {text}" for text in loaded.omissions), *loaded.closed_tables, *loaded.warnings)


class _Progress:
    """Reports how far a replay, a dump or a restore has come."""

    def __init__(self, say: Say) -> None:
        self._say = say
        self._done_bytes = 0
        self._detail = ""

    def show(self, detail: str) -> None:
        self._detail = detail

    def count(self, piece: bytes) -> None:
        self._done_bytes += len(piece)
        self._detail = format_size(self._done_bytes)

    @asynccontextmanager
    async def shown(self, text: str) -> AsyncIterator[None]:
        async def repeat() -> None:
            while True:
                await trio.sleep(REPORT_EVERY_S)
                await self._say(f"{text}: {self._detail or 'waiting'}")

        await self._say(text)
        async with background(repeat):
            yield
