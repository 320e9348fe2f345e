"""Saves the managed PostgreSQL databases of a project for a checkpoint, and restores them.

Each dump is one object, PROJECT/ID, in pg_dump's custom format and compressed with zstd. It passes through this node in
pieces. `dump_cleanup` deletes it once no checkpoint names it.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager

import trio
import zstandard

from daemon.apps.projects.checkpoints import SavedDatabase
from daemon.base.sizes import format_size
from daemon.cluster.system_objects import CONTENT_TYPE
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.dump_cleanup import dump_objects
from daemon.postgres.archive_store import unpacked
from daemon.postgres.dump_settings import read_settings
from daemon.postgres.dumps import dump_database, load_database
from mesh.errors import DeadlineError, FreecloudError, MissingError
from scheduler.volumes.tools.workers import background
from storage.objects.incoming import Upload

Say = Callable[[str], Awaitable[None]]

STALL_S = 120.0
"""The longest wait for the next piece of a dump. A lock that a failed migration holds must not hold up its fix."""

SAVE_S = 3600.0
REPORT_EVERY_S = 15.0


async def save_database(services: AppComponents, project: str, name: str, say: Say) -> SavedDatabase:
    """Store a dump of a database. One that breaks off leaves no object."""
    node, dump, progress = services.postgres.node, secrets.token_hex(8), _Progress(say)
    sending, receiving = trio.open_memory_channel[bytes | FreecloudError](1)

    async def produce() -> None:
        try:
            await dump_database(node, name, sending.send)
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
            progress.done_bytes += len(piece)
            if output := await trio.to_thread.run_sync(compressor.compress, piece):
                yield output
        yield compressor.flush()

    with trio.move_on_after(SAVE_S):
        async with progress.shown(f"saving the PostgreSQL database {name}"):
            async with node.router.session() as session:
                settings = await read_settings(session, name)
            async with background(produce), aclosing(packed()) as content:
                await dump_objects(services).put(f"{project}/{dump}", content, Upload(CONTENT_TYPE))
            return SavedDatabase(dump, settings)
    raise DeadlineError(f"it took longer than {SAVE_S / 60:g} minutes")


async def restore_database(
    services: AppComponents, project: str, name: str, saved: SavedDatabase, say: Say
) -> tuple[str, ...]:
    """Replace a database's content and settings with the saved ones, in one transaction. Return warnings."""
    objects, path, progress = dump_objects(services), f"{project}/{saved.dump}", _Progress(say)
    if (size_bytes := await objects.size(path)) is None:
        raise MissingError(f"cannot restore the PostgreSQL database {name}", why="its dump is no longer stored")

    async def take() -> bytes:
        piece = await anext(pieces, b"")
        progress.done_bytes += len(piece)
        return piece

    async with (
        progress.shown(f"restoring the PostgreSQL database {name}"),
        aclosing(unpacked(objects, path, size_bytes, f"the dump of {name}")) as pieces,
    ):
        node = services.postgres.node
        return (await load_database(node, name, take, source=name, settings=saved.settings, rewind=True)).warnings


class _Progress:
    """Reports the size that a dump or a restore has reached."""

    def __init__(self, say: Say) -> None:
        self._say = say
        self.done_bytes = 0

    @asynccontextmanager
    async def shown(self, text: str) -> AsyncIterator[None]:
        async def repeat() -> None:
            while True:
                await trio.sleep(REPORT_EVERY_S)
                await self._say(f"{text}: {format_size(self.done_bytes)}")

        await self._say(text)
        async with background(repeat):
            yield
