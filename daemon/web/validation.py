"""Parses JSON documents within bounds, and checks them against simple schemas."""

from __future__ import annotations

import base64
import json
import re
from types import NoneType
from typing import Any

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


def parse(content: bytes, schema: dict[str, Any], *, exact: bool = False) -> dict[str, Any]:
    """Return the object in a whole body; raises as `json_of` does."""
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
    """Raises UsageError unless the object fits a schema made by `schema`."""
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


def schema(required: tuple[str, ...] = (), **properties: str) -> dict[str, Any]:
    """A JSON schema of an object whose properties have these simple types ("string", "integer", "string[]", …)."""
    described: dict[str, Any] = {}
    for name, kind in properties.items():
        if kind.endswith("[]"):
            described[name] = {"type": "array", "items": {"type": kind[:-2]}}
        else:
            described[name] = {"type": kind}
    return {"type": "object", "properties": described, "required": list(required), "additionalProperties": False}


def strings_of(request: dict[str, Any], field: str) -> dict[str, str]:
    """Return an object field whose values are all strings. A missing field is empty. Errors quote no value."""
    pairs: dict[str, Any] = request.get(field) or {}
    if len(pairs) > ITEMS_MAX:
        raise ExhaustedError(f"field {field!r} has too many items", why=f"the limit is {ITEMS_MAX}", code="limit.body")
    for key, value in pairs.items():
        if not isinstance(value, str):
            raise UsageError(f"field {field!r} must contain only values of type string")
        try:
            (key + value).encode()
        except UnicodeEncodeError:
            raise UsageError(f"field {field!r} is not valid Unicode", why="it contains an unpaired surrogate") from None
    return pairs


def decode_base64(text: str, field: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        raise UsageError(f"field {field!r} is not valid base64") from None
