"""`/v1/db/import`: loads an uploaded CSV file into a table."""

from __future__ import annotations

from collections.abc import AsyncIterator

from starlette.requests import ClientDisconnect

from daemon.api.operations import ARCHIVE, Call, Operation
from daemon.documents.database import ImportedUpload
from daemon.sql.csv_import import check_size, import_upload
from daemon.web.validation import schema
from mesh.errors import UsageError

TEXTS = ("name", "table", "role", "database", "delimiter", "encoding", "decimal", "dates", "totals")
CHOICES = {"decimal": (".", ","), "dates": ("dmy", "mdy", "ymd"), "totals": ("keep", "skip")}
LISTS = ("text", "number")


async def import_csv(call: Call) -> ImportedUpload:
    options = {name: call.query(name) or None for name in TEXTS}
    for name, value in options.items():
        if value and "\0" in value:
            raise UsageError(f"parameter {name!r} contains a NUL character")
        if value and value not in CHOICES.get(name, (value,)):
            raise UsageError(f"parameter {name!r} must be {' or '.join(map(repr, CHOICES[name]))}")
    if not options["name"]:
        raise UsageError("parameter 'name' is required", hint="give the name of the file")
    line = call.query("header_line")
    if line and not (line.isascii() and line.isdigit() and len(line) < 10):
        raise UsageError("parameter 'header_line' must be a line number, or 0 if the file has no header")
    if (rows := call.query("header_rows")) and not (rows.isascii() and rows.isdigit() and len(rows) < 10):
        raise UsageError("parameter 'header_rows' must be a number of rows")
    if (allow_duplicates := call.query("allow_duplicates", "false")) not in ("true", "false"):
        raise UsageError("parameter 'allow_duplicates' must be 'true' or 'false'")
    check_size(int(call.request.headers.get("content-length", "").lstrip("0") or "0"))

    async def body() -> AsyncIterator[bytes]:
        try:
            async for piece in call.request.stream():
                yield piece
        except ClientDisconnect as error:
            raise UsageError("the upload broke off", hint="nothing was imported") from error
        await call.auth.check_still(call.principal)

    layout: dict[str, object] = {name: call.request.query_params.getlist(name) for name in LISTS}
    layout |= {"header_line": int(line) if line else None, "allow_duplicates": allow_duplicates == "true"}
    layout["header_rows"] = int(rows) if rows else None
    return await import_upload(call.services.home.sql_socket, {**options, **layout}, body())


OPERATIONS = (
    Operation(
        "POST",
        "/v1/db/import",
        "data",
        "Create or fill a table from a CSV file, in one transaction; the parameters are those of `freecloud db import`",
        import_csv,
        ImportedUpload,
        ARCHIVE,
        query=schema(
            ("name",),
            **dict.fromkeys(TEXTS, "string"),
            header_line="integer",
            header_rows="integer",
            **dict.fromkeys(LISTS, "string[]"),
            allow_duplicates="boolean",
        ),
        is_job=True,
    ),
)
