"""`/v1/db/postgres/restore`: point-in-time recovery of one database. The handler imports its code on use."""

from __future__ import annotations

import trio

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.documents.postgres_restore import PostgresRestore
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema

RESTORE = schema(("database", "at", "name"), database="string", at="string", name="string")

LINE_EVERY_S, REPEAT_S = 0.5, 10.0
"""A line is repeated so that neither a client nor a proxy takes a long step for a dead node."""


async def restore(call: Call) -> Lines[PostgresRestore]:
    wanted, node = await json_of(call, RESTORE), await call.services.postgres.current()
    from daemon.base.moments import format_moment
    from daemon.postgres.restore import prepare_restore, run_restore
    from scheduler.volumes.tools.workers import background

    source, name, instances = wanted["database"], wanted["name"], call.services.instances
    request = await prepare_restore(node, instances, source, wanted["at"], name)
    at = format_moment(request.at)
    line: PostgresRestore = {"text": "", "done": False, "notices": [], "database": source, "name": name, "at": at}

    def show(text: str) -> None:
        line["text"] = text

    async def produce(emit: Emit[PostgresRestore]) -> None:
        async def send_progress() -> None:
            sent, sent_at = "", trio.current_time()
            while True:
                if line["text"] != sent or trio.current_time() >= sent_at + REPEAT_S:
                    sent, sent_at = line["text"], trio.current_time()
                    await emit(line.copy())
                await trio.sleep(LINE_EVERY_S)

        show(f"restoring {source} as it was at {at}")
        async with background(send_progress):
            loaded = await run_restore(node, instances, request, show)
        use = f"query it with `--database {name}`, or give it to an app with `database: {{engine: {name}}}`"
        text = f"restored {source} as it was at {at} into the new database {name}"
        await emit({**line, "text": text, "done": True, "notices": [*loaded.warnings, use]})

    return Lines(produce)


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
        adds=True,
    ),
)
