"""`/v1/db`: runs SQL over HTTP, and returns the connection URLs for PostgreSQL clients."""

from __future__ import annotations

import json
import re
from collections.abc import Awaitable, Callable, MutableMapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.documents.database import DatabaseUrl, QueryResult
from daemon.sql.copy_output import copied_bytes
from daemon.sql.csv_lines import csv_line
from daemon.sql.sql_access import OWNER, socket_url, tcp_url
from daemon.web.answers import LINES, Content, Emit, Lines
from daemon.web.sign_ins import is_browser
from daemon.web.validation import schema
from mesh.errors import UsageError
from mesh.http.asgi import Receive, Scope, Send
from mesh.http.messages import PeerGone

if TYPE_CHECKING:
    from daemon.sql.queries import Query
    from daemon.sql.query_parts import Readers

QUERY = schema(("sql",), sql="string", role="string", database="string", as_text="boolean", read_only="boolean")
QUERY["properties"]["as_text"]["description"] = "Return numbers and booleans as PostgreSQL text in JSON results"
QUERY["properties"]["read_only"]["description"] = "Run one statement in a read-only transaction"
QUERY["properties"]["parameters"] = {"type": "array", "items": {"type": ["string", "number", "boolean", "null"]}}
QUERY["properties"]["parameter_types"] = {
    "type": "array",
    "items": {"type": ["string", "null"]},
    "description": "For each parameter, a type such as int8, `array` for any array, or null to infer it",
}

JSON, CSV, ARROW = "application/json", "text/csv", "application/vnd.apache.arrow.stream"
"""What may be asked for instead of lines; each holds the result of one statement."""

_WEIGHT = re.compile(r";\s*q=([01](?:\.[0-9]*)?|\.[0-9]+)")


async def query(call: Call) -> Lines[QueryResult] | Content:
    from daemon.audit.statements import Statements
    from daemon.sql.queries import Query, carry_out  # of use to nobody before

    wanted = await json_of(call, QUERY, exact=True)
    accept = _preferred(call.request.headers.get("accept", ""))
    for name in ("sql", "role", "database"):
        if "\0" in (wanted.get(name) or ""):
            raise UsageError(f"field {name!r} contains a NUL character")
    given = wanted.get("parameters")
    is_whole = accept != LINES
    # A read-only request has a single statement, because a second one could follow a SET that allows writes.
    read_only, types = bool(wanted.get("read_only")), tuple(wanted.get("parameter_types") or ())
    parameters = None if given is None and not is_whole and not read_only else tuple(map(_text_of, given or ()))
    if types and len(types) != len(given or ()):
        raise UsageError("field 'parameter_types' must have one item for each parameter")
    role, database = wanted.get("role") or OWNER, wanted.get("database") or OWNER
    tagged = None if call.audit is None else Statements(call.audit, wanted["sql"]).add_tag
    asked = Query(wanted["sql"], parameters, role, database, types=types, read_only=read_only, tagged=tagged)
    socket = call.services.home.sql_socket
    if is_whole:
        await _save_point(call, asked)
    if accept == ARROW:
        from daemon.sql.arrow_answers import answer_in_arrow

        return Content(200, {}, ARROW, lambda give: answer_in_arrow(socket, asked, give))
    if accept == CSV:
        return Content(200, {}, f"{CSV}; charset=utf-8", lambda give: carry_out(socket, asked, _Csv(give).take, {}))
    # JavaScript rounds JSON integers beyond 2**53, so a client can ask for every value as text.
    readers: Readers | None = {} if wanted.get("as_text") else None
    if is_whole:
        return Content(200, {}, JSON, lambda give: carry_out(socket, asked, _Json(give).take, readers))

    async def produce(emit: Emit[QueryResult]) -> None:
        warnings = await _save_point(call, asked)

        async def emit_with_warnings(part: QueryResult) -> None:
            part["notices"] = [*warnings, *part["notices"]]
            warnings.clear()
            await emit(part)

        await carry_out(socket, asked, emit_with_warnings if warnings else emit, readers)

    return _BrowserLines(produce) if "origin" in call.request.headers else Lines(produce)


async def _save_point(call: Call, asked: Query) -> list[str]:
    """Save a point of the history before a person's DROP TABLE or the like, and return warnings.

    A token that has only the scope `data` is a program's.
    """
    from daemon.sql.history.risky import reason_before

    principal = call.principal
    is_person = "admin" in principal.scopes or principal.is_session or is_browser(principal.token_id)
    if not is_person or asked.read_only or not (reason := reason_before(asked.text)):
        return []
    _, warning = await call.services.sql_history.save_before(reason, asked.database)
    return [f"WARNING: {warning}"] if warning else []


class _BrowserLines(Lines[QueryResult]):
    """A SQL result streamed to a browser as JSON lines.

    The headers are sent at once, so that the page can distinguish a long statement from an unresponsive node.
    """

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_promptly(message: MutableMapping[str, Any]) -> None:
            await send(message)
            if message["type"] == "http.response.start":  # the server holds it back until a body message comes
                await send({"type": "http.response.body", "body": b"", "more_body": True})

        with suppress(PeerGone):  # the client has left, and no statement has started
            await super().__call__(scope, receive, send_promptly)


def _preferred(accept: str) -> str:
    """The type of the answer (RFC 9110 §12.5.1). Who names none of ours gets lines."""
    weights = {}
    for each in accept.lower().split(","):
        found = _WEIGHT.search(each)
        weights[each.partition(";")[0].strip()] = float(found[1]) if found else 1.0
    named = [kind for kind in (ARROW, CSV, LINES, JSON) if weights.get(kind)]
    if not named and any(weight and "apache.arrow" in kind for kind, weight in weights.items()):
        raise UsageError("only the Arrow stream format is supported", hint=f"accept {ARROW}", code="accept")
    others = [kind for kind in (LINES, JSON, CSV) if kind not in weights]
    for kind in others:
        weights[kind] = weights.get(f"{kind.partition('/')[0]}/*", weights.get("*/*", 0.0))
    if not named and not others:
        raise UsageError("the Accept header allows no supported format", hint=f"accept {LINES}", code="accept")
    return max((*named, *others), key=weights.__getitem__)


def _text_of(value: str | bytes | float | bool | None) -> str | None:
    if value is None or isinstance(value, str):
        return value
    return value.decode() if isinstance(value, bytes) else json.dumps(value)


class _Json:
    """Streams the batches of a query result as a single JSON object."""

    def __init__(self, give: Callable[[bytes], Awaitable[None]]) -> None:
        self._give = give
        self._notices: list[str] = []
        self._has_begun = self._has_rows = self._is_hex = False

    async def take(self, part: QueryResult) -> None:
        if part.get("hex") and self._has_rows and not self._is_hex:
            raise UsageError("the output of COPY is not valid UTF-8", hint=f"accept {CSV} to get its bytes")
        self._is_hex = part.get("hex", False)
        self._notices += part["notices"]
        text = "" if self._has_begun else f'{{"columns": {_json(part["columns"])}, "rows": ['
        rows = _json(part["rows"])[1:-1]
        text += ", " + rows if rows and self._has_rows else rows
        self._has_begun, self._has_rows = True, self._has_rows or bool(rows)
        if part["tag"] is not None:
            text += f'], "tag": {_json(part["tag"])}, "notices": {_json(self._notices)}'
            text += ', "hex": true}\n' if self._is_hex else "}\n"
        await self._give(text.encode())


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, allow_nan=False)


class _Csv:
    """Streams a query result as CSV with a header. As in COPY, NULL is an empty field and an empty string is quoted.

    The output of COPY … TO STDOUT is passed on unchanged, in the format that the statement chose.
    """

    def __init__(self, give: Callable[[bytes], Awaitable[None]]) -> None:
        self._give = give
        self._has_columns = False

    async def take(self, part: QueryResult) -> None:
        self._has_columns |= part["columns"] is not None
        if part["rows"] and not self._has_columns:
            await self._give(copied_bytes(part))
            return
        lines = [] if part["columns"] is None else [[column["name"] for column in part["columns"]]]
        lines += part["rows"]  # type: ignore[arg-type]  # all are texts here
        if lines:
            await self._give("".join(map(csv_line, lines)).encode())


async def get_url(call: Call) -> DatabaseUrl:
    services = call.services
    tcp = tcp_url(services.home, services.identity, services.addresses["sql"], services.config.advertise)
    return {"url": socket_url(services.home), "tcp": tcp}


def status_warnings(services: Services) -> list[str]:
    trouble = services.database.statistics().trouble
    return [f"the SQL database is unavailable on this node: its process exited ({trouble})"] if trouble else []


OPERATIONS = (
    Operation(
        "POST",
        "/v1/db/query",
        "data",
        f"Run SQL. A single statement's result is also available as {JSON}, {CSV} or {ARROW}",
        query,
        QueryResult,
        QUERY,
        LINES,
        also_json=True,
    ),
    Operation("GET", "/v1/db/url", "data", "Get connection URLs for PostgreSQL clients", get_url, DatabaseUrl),
)
