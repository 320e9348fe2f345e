"""Validation of request fields that map strings to strings."""

from __future__ import annotations

from typing import Any

from daemon.api.body import ITEMS_MAX
from mesh.errors import ExhaustedError, UsageError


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
