"""`/v1/db/postgres/restore` and `clone`: copies of one database. The handlers import their code on use."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import trio

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.documents.postgres import PostgresProgress
from daemon.documents.postgres_restore import PostgresRestore
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema

RESTORE = schema(("database", "at", "name"), database="string", at="string", name="string")
CLONE = schema(("database", "name"), database="string", name="string")

LINE_EVERY_S, REPEAT_S = 0.5, 10.0
"""A line is repeated so that neither a client nor a proxy takes a long step for a dead node."""


async def restore(call: Call) -> Lines[PostgresRestore]:
    wanted, node = await json_of(call, RESTORE), await call.services.postgres.current()
    from daemon.base.moments import format_moment
    from daemon.postgres.restore import prepare_restore, run_restore

    source, name, instances = wanted["database"], wanted["name"], call.services.instances
    request = await prepare_restore(node, instances, source, wanted["at"], name)
    at = format_moment(request.at)
    line: PostgresRestore = {"text": "", "done": False, "notices": [], "database": source, "name": name, "at": at}

    async def produce(emit: Emit[PostgresRestore]) -> None:
        first = f"restoring {source} as it was at {at}"
        async with _progress(first, lambda text: emit({**line, "text": text})) as show:
            loaded = await run_restore(node, instances, request, show)
        text = f"restored {source} as it was at {at} into the new database {name}"
        await emit({**line, "text": text, "done": True, "notices": [*loaded.warnings, _usage_notice(name)]})

    return Lines(produce)


async def clone(call: Call) -> Lines[PostgresProgress]:
    wanted, node = await json_of(call, CLONE), await call.services.postgres.current()
    from daemon.postgres.clone import prepare_clone, run_clone

    name, instances = wanted["name"], call.services.instances
    source = await prepare_clone(node, instances, wanted["database"], name)

    async def produce(emit: Emit[PostgresProgress]) -> None:
        first = f"creating the database {name}"
        async with _progress(first, lambda text: emit({"text": text, "done": False, "notices": []})) as show:
            loaded = await run_clone(node, instances, source, name, show)
        text = f"cloned {source.name} into the new database {name}"
        await emit({"text": text, "done": True, "notices": [*loaded.warnings, _usage_notice(name)]})

    return Lines(produce)


def _usage_notice(name: str) -> str:
    return f"query it with `--database {name}`, or give it to an app with `database: {{engine: {name}}}`"


@asynccontextmanager
async def _progress(text: str, send: Callable[[str], Awaitable[None]]) -> AsyncIterator[Callable[[str], None]]:
    """Provide a function that sets the progress text, and keep sending the latest one."""
    from scheduler.volumes.tools.workers import background

    def show(new: str) -> None:
        nonlocal text
        text = new

    async def keep_sending() -> None:
        sent, sent_at = "", trio.current_time()
        while True:
            if text != sent or trio.current_time() >= sent_at + REPEAT_S:
                sent, sent_at = text, trio.current_time()
                await send(text)
            await trio.sleep(LINE_EVERY_S)

    async with background(keep_sending):
        yield show


OPERATIONS = (
    Operation(
        "POST",
        "/v1/db/postgres/restore",
        "admin",
        "Restore a PostgreSQL database as it was at a time, under a new name",
        restore,
        PostgresRestore,
        RESTORE,
        LINES,
        adds_data=True,
        is_job=True,
    ),
    Operation(
        "POST",
        "/v1/db/postgres/clone",
        "admin",
        "Copy a PostgreSQL database under a new name",
        clone,
        PostgresProgress,
        CLONE,
        LINES,
        adds_data=True,
        is_job=True,
    ),
)
