"""Reads a request's JSON body within size limits, and validates it and the query against the route's schemas."""

from __future__ import annotations

from typing import Any

from starlette.requests import Request

from daemon.api.large_bodies import BodySlot
from daemon.api.operations import NO, YES, Call
from daemon.web.validation import (
    parse,
)
from mesh.errors import ExhaustedError, UsageError
from scheduler.bundles.archive import ENTRIES_MAX


async def json_of(call: Call, schema: dict[str, Any], *, exact: bool = False) -> dict[str, Any]:
    """The body as an object that fits the schema. `exact`: a fraction is no float, but the bytes that were written.

    Raises:
        ExhaustedError: Larger than the node takes, or one of too many large ones.
        UsageError: No JSON, or not what the operation takes; it names the field.
    """
    kib_max, content = call.services.config.limits.api_body_kib, bytearray()
    announced = call.request.headers.get("content-length", "").lstrip("0")  # of which there may be thousands
    with BodySlot(call.bodies, call.principal) as arrival:
        await arrival.make_room(int(announced or "0"))
        async for piece in call.request.stream():
            content += piece
            if len(content) > kib_max << 10:
                why = f"limits.api_body_kib is {kib_max}"
                raise ExhaustedError("the request body is too large", why=why, code="limit.body")
            await arrival.make_room(len(content))
            await arrival.pace(len(piece))
    fields = parse(bytes(content), schema, exact=exact)
    if (entry := call.audit) is not None:
        entry.note_request(fields)
    return fields


def check_query(request: Request, schema: dict[str, Any]) -> None:
    """Raises UsageError unless the query holds what the operation takes: a misspelt word would change the answer."""
    if not request.scope["query_string"]:
        return
    known = schema["properties"]
    for name, text in request.query_params.items():
        if name not in known:
            why = f"valid parameters: {', '.join(known)}" if known else "this endpoint takes no parameters"
            raise UsageError(f"unknown query parameter {name!r}", why=why)
        if known[name]["type"] == "boolean" and text not in (*YES, *NO):
            raise UsageError(f"parameter {name!r} must be 1 or 0, not {text!r}")


def listed_paths(listing: str) -> list[str]:
    """Split the NUL-separated paths of a project that has more files than an array in a request may hold."""
    if listing.count("\0") >= ENTRIES_MAX:
        raise ExhaustedError("field 'listing' has too many paths", why=f"the limit is {ENTRIES_MAX}", code="limit.body")
    return [path for path in listing.split("\0") if path]
