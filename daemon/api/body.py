"""Reading a request's JSON body: bounded, checked against the operation's schema, errors in one place."""

from __future__ import annotations

import json
import re
from types import NoneType
from typing import Any

from starlette.requests import Request

from daemon.api.large_bodies import Arrival
from daemon.api.operations import NO, YES, Call
from mesh.errors import ExhaustedError, UsageError
from mesh.text_files import decode_text

TYPES: dict[str, type | tuple[type, ...]] = {
    "string": str,
    "integer": int,
    "number": (int, float, bytes),  # see `json_of`
    "null": NoneType,
    "boolean": bool,
    "array": list,
    "object": dict,
}


INTEGER_MAX = 2**53 - 1
"""Of either sign: what every JSON reader keeps exact (RFC 8259 §6), and far more than any field means."""

ITEMS_MAX = 1_000

CONTAINERS_MAX = 10_000
"""Lists and objects in one body. Half a million fit, and would take 46 MiB and hold up the node for half a second."""

_TO_A_BRACKET = re.compile(r'(?:[^"\[{]++|"(?:[^"\\]++|\\.)*+"?)*+[\[{]', re.DOTALL)
"""To the next one that opens and stands in no string; nothing is looked at twice."""


async def json_of(call: Call, schema: dict[str, Any], *, exact: bool = False) -> dict[str, Any]:
    """The body as an object that fits the schema. `exact`: a fraction is no float, but the bytes that were written.

    Raises:
        ExhaustedError: Larger than the node takes, or one of too many large ones.
        UsageError: No JSON, or not what the operation takes; it names the field.
    """
    kib_max, content = call.services.config.limits.api_body_kib, bytearray()
    announced = call.request.headers.get("content-length", "").lstrip("0")  # of which there may be thousands
    with Arrival(call.bodies, call.principal) as arrival:
        await arrival.make_room(int(announced or "0"))
        async for piece in call.request.stream():
            content += piece
            if len(content) > kib_max << 10:
                why = f"limits.api_body_kib is {kib_max}"
                raise ExhaustedError("the request body is too large", why=why, code="limit.body")
            await arrival.make_room(len(content))
            await arrival.pace(len(piece))
    return parse(bytes(content), schema, exact=exact)


def parse(content: bytes, schema: dict[str, Any], *, exact: bool = False) -> dict[str, Any]:
    """The object in a whole body, which is UTF-8, or UTF-16 with a byte order mark; raises as `json_of` does."""
    try:
        text = decode_text(content)
    except ValueError as error:
        raise UsageError("the request body is not valid JSON", why=str(error)) from error
    if _has_too_many_containers(text):
        why = f"the limit is {CONTAINERS_MAX}"
        raise ExhaustedError("the request body has too many arrays and objects", why=why, code="limit.body")
    try:
        value = json.loads(text or "{}", parse_float=str.encode if exact else None)
    except (ValueError, RecursionError) as error:
        raise UsageError("the request body is not valid JSON", why=str(error)) from error
    if not isinstance(value, dict):
        raise UsageError("the request body must be a JSON object")
    check(value, schema)
    return value


def _has_too_many_containers(text: str) -> bool:
    if text.count("[") + text.count("{") <= CONTAINERS_MAX:
        return False
    place = 0
    for _ in range(CONTAINERS_MAX + 1):
        if (found := _TO_A_BRACKET.match(text, place)) is None:
            return False
        place = found.end()
    return True


def check(value: dict[str, Any], schema: dict[str, Any]) -> None:
    """Raises UsageError unless the object fits a schema made by `operations.schema`."""
    properties = schema["properties"]
    for name in value:
        if name not in properties:
            raise UsageError(f"unknown field {name!r}", why=f"valid fields: {', '.join(properties)}")
    for name in schema["required"]:
        if value.get(name) is None:
            raise UsageError(f"required field {name!r} is missing")
    for name, given in value.items():
        if given is None:
            continue
        wanted = properties[name]
        if not _fits(given, wanted["type"]):
            raise UsageError(f"field {name!r} must be of type {wanted['type']}")
        items = given if wanted["type"] == "array" else [given]
        if wanted["type"] == "array" and not all(_fits(item, wanted["items"]["type"]) for item in items):
            raise UsageError(f"field {name!r} must contain only items of type {wanted['items']['type']}")
        if len(items) > ITEMS_MAX:
            why = f"the limit is {ITEMS_MAX}"
            raise ExhaustedError(f"field {name!r} has too many items", why=why, code="limit.body")
        for item in items:
            _check_size(name, item)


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


def _check_size(name: str, item: object) -> None:
    """What fits its type and still cannot be meant: a number beyond every counter, half a surrogate pair."""
    if isinstance(item, int) and abs(item) > INTEGER_MAX:
        raise UsageError(f"field {name!r} is out of range")
    if isinstance(item, str):
        try:
            item.encode()
        except UnicodeEncodeError as error:
            raise UsageError(f"field {name!r} is not valid Unicode", why="it contains an unpaired surrogate") from error


def _fits(value: object, kind: str | list[str]) -> bool:
    if isinstance(kind, list):
        return any(_fits(value, each) for each in kind)
    if kind in ("integer", "number") and isinstance(value, bool):
        return False
    return isinstance(value, TYPES[kind])
