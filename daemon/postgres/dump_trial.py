"""Verifies a dump by loading it into a scratch server on the primary's node.

The rows reach neither the replicas nor the archive. The server's files are those of a job, which the node also deletes
when it starts again after a crash.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from functools import partial

import trio

from daemon.postgres.archive_replay import LOG_BYTES, LOG_LINE_BYTES, LOGIN_EVERY_S, SETTINGS
from daemon.postgres.context import STATUS_HINT, PostgresContext
from daemon.postgres.data_directory import DataDirectory
from daemon.postgres.databases import create_on_server
from daemon.postgres.dump_load import ScriptLoad
from daemon.postgres.dump_settings import read_settings
from daemon.postgres.dump_tools import PREPARE_S, Take, run_load
from daemon.postgres.locales import read_locale
from daemon.postgres.node import PostgresNode
from daemon.postgres.postmaster import start_postmaster
from daemon.postgres.readers import prepare_reader
from daemon.postgres.roles import password_of, reader_verifier
from daemon.postgres.sessions import local_session
from mesh.errors import DeadlineError, ExhaustedError, FreecloudError
from scheduler.agent.closed_folders import remove_tree
from scheduler.runtimes.shim_log import RotatedLog
from scheduler.volumes.tools.workers import background, disk_errors

SPARE_BYTES = 1 << 30
"""The free space that a trial leaves to the primary."""

CHECK_SPACE_EVERY_S, START_S = 1.0, 300.0
CONFIGURATION = "".join(f"{name} = '{value}'\n" for name, value in (SETTINGS | {"wal_level": "minimal"}).items())


async def run_trial(node: PostgresNode, primary_port: int, name: str, take: Take) -> ScriptLoad:
    """Load a dump of a database into an empty one with the same name, locale and settings."""
    context = node.context
    with trio.move_on_after(PREPARE_S) as reading:
        async with local_session(primary_port, context.password()) as session:
            settings, locale = await read_settings(session, name), await read_locale(session, name)
            size_bytes = int(await session.value("SELECT pg_database_size($1::name)", name))
    if reading.cancelled_caught:
        raise DeadlineError("the PostgreSQL server does not answer", hint=STATUS_HINT)

    def free_bytes() -> int:
        return context.core.headroom.data_use().free_bytes

    async def watch_space() -> None:
        while free_bytes() >= SPARE_BYTES:  # noqa: ASYNC110 - nothing announces a change of the free space
            await trio.sleep(CHECK_SPACE_EVERY_S)
        scope.cancel()

    if free_bytes() >= size_bytes + SPARE_BYTES:
        with trio.CancelScope() as scope:
            async with background(watch_space), _empty_server(context) as port:
                connect = partial(local_session, port, context.password())
                async with connect() as session:
                    await create_on_server(session, name, password_of(context, name), locale)
                await prepare_reader(connect, name, reader_verifier(context, name))
                return await run_load(node, port, name, take, name, settings, False, False, is_trial=True)
    why = f"it needs room for {size_bytes >> 20} MiB of data, and leaves {SPARE_BYTES >> 20} MiB free"
    raise ExhaustedError("the PostgreSQL primary's disk is too full for a trial load", why=why, code="limit.disk-mark")


@asynccontextmanager
async def _empty_server(context: PostgresContext) -> AsyncIterator[int]:
    """Provide the port of a new server, which has the mesh's superuser password."""
    programs, password = context.programs, context.password()
    directory = DataDirectory(programs, f"jobs/{secrets.token_hex(8)}")
    prefix = await programs.install(context.require_server().files)
    try:
        with disk_errors("cannot create a scratch PostgreSQL server"):
            await directory.initialize(prefix, password)
            await trio.to_thread.run_sync(directory.prepare_start, CONFIGURATION)
        port, path = programs.free_port(), str(directory.folder / "log")
        with closing(RotatedLog(path, file_bytes_max=LOG_BYTES, files=1, line_bytes_max=LOG_LINE_BYTES)) as log:
            command = directory.server_command(prefix, port, "", port)
            async with start_postmaster(programs, command, log, lambda message: None) as postmaster:
                if not await _admits_sessions(port, password):
                    raise DeadlineError("a scratch PostgreSQL server did not start", why=postmaster.log.last_words())
                yield port
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(remove_tree, directory.folder)


async def _admits_sessions(port: int, password: str) -> bool:
    with trio.move_on_after(START_S):
        while True:
            with suppress(FreecloudError, trio.BrokenResourceError):  # it refuses sessions while it starts
                async with local_session(port, password):
                    return True
            await trio.sleep(LOGIN_EVERY_S)
    return False
