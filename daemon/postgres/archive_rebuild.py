"""Rebuilds the primary's data directory from the archive, after every copy was lost."""

from __future__ import annotations

from pathlib import Path

import trio

from daemon.base.clock import when
from daemon.postgres.archive_replay import Scratch
from daemon.postgres.archive_rescue import surviving_replay
from daemon.postgres.context import PostgresContext
from daemon.postgres.data_directory import DataDirectory
from daemon.postgres.programs import Command
from daemon.postgres.sessions import Session, local_session, quote_name
from mesh.errors import FailedError

OWN_DATABASES = "SELECT datname FROM pg_database WHERE datname NOT IN ('postgres', 'template0', 'template1')"


async def rebuild(context: PostgresContext, directory: DataDirectory, prefix: Path) -> None:
    """Replay the latest base backup and all WAL after it, and make the result the member's data directory."""
    if (replay := await surviving_replay(context, context.me)) is None:
        raise FailedError("cannot rebuild PostgreSQL from its archive", why="it has no complete base backup")
    await trio.to_thread.run_sync(directory.begin)
    async with Scratch(context, replay, directory.new, lambda text: None).server() as postmaster:
        async with local_session(postmaster.port, context.password()) as session:
            await _drop_unlisted(context, session)
            await session.script("CHECKPOINT")
        await postmaster.shut_down()
    await context.programs.run(Command(prefix, ("initdb", "--sync-only", str(directory.new)), directory.work))
    await trio.to_thread.run_sync(directory.publish)
    text = f"rebuilt PostgreSQL from its archive, which ends at {when(replay.until_ms)}"
    context.core.events.add("postgres.rebuilt", text)


async def _drop_unlisted(context: PostgresContext, session: Session) -> None:
    """Repeat the drops that the archive lacks, so that a new database of such a name does not get the old data."""
    listed = context.core.ledger.state.postgres.databases
    for (name,) in await session.rows(OWN_DATABASES):
        if name is not None and name not in listed:
            await session.rows("UPDATE pg_database SET datistemplate = false WHERE datname = $1", name)
            await session.script(f"DROP DATABASE {quote_name(name)}")
