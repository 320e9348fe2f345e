"""`/v1/db/postgres/databases/{name}/dump`: download a dump, or load one. The handlers import their code on use."""

from __future__ import annotations

from starlette.requests import ClientDisconnect

from daemon.api.operations import ARCHIVE, Call, Operation
from daemon.documents.postgres_dumps import PostgresDump, PostgresDumpLoaded
from daemon.web.answers import CONTENT, Content, Give
from daemon.web.validation import schema
from mesh.errors import FreecloudError, UsageError

PATH = "/v1/db/postgres/databases/{name}/dump"


async def download(call: Call) -> Content:
    from daemon.postgres.dumps import dump_database

    name, form = call.path("name"), call.query("format", "custom")
    if form not in ("custom", "plain"):
        raise UsageError("parameter 'format' must be custom or plain")

    async def read(give: Give) -> None:
        has_begun = False

        async def forward(piece: bytes) -> None:
            nonlocal has_begun
            has_begun = True
            await give(piece)

        try:
            await dump_database(call.services.postgres.node, name, forward, is_plain=form == "plain")
        except FreecloudError as error:
            if has_begun:  # the client only sees that the response breaks off
                call.services.events.add("postgres.failed", f"a dump of {name} broke off: {error}")
            raise

    return Content(200, {"Cache-Control": "no-store"}, CONTENT, read)


async def load(call: Call) -> PostgresDumpLoaded:
    from daemon.postgres.dumps import load_database

    name, pieces = call.path("name"), call.request.stream()

    async def take() -> bytes:
        try:
            async for piece in pieces:
                if piece:
                    return piece
        except ClientDisconnect as error:
            raise UsageError("the dump broke off", hint="nothing was restored") from error
        await call.auth.check_still(call.principal)
        return b""

    node, source = call.services.postgres.node, call.query("source")
    replace, is_trial = call.is_set("replace"), call.is_set("verify")
    loaded = await load_database(node, name, take, source=source, replace=replace, is_trial=is_trial)
    loaded.check_complete(name)
    return {"database": name, "tables": loaded.tables, "rows": loaded.rows, "warnings": list(loaded.warnings)}


OPERATIONS = (
    Operation(
        "GET",
        PATH,
        "admin",
        "Download a dump of a PostgreSQL database, in the `custom` or `plain` format of pg_dump",
        download,
        PostgresDump,
        media_type=CONTENT,
        query=schema(format="string"),
        is_job=True,
    ),
    Operation(
        "POST",
        PATH,
        "admin",
        "Load a dump into a PostgreSQL database, in one transaction; with `verify`, into a scratch server",
        load,
        PostgresDumpLoaded,
        ARCHIVE,
        adds_data=True,
        query=schema(source="string", replace="boolean", verify="boolean"),
        is_job=True,
    ),
)
