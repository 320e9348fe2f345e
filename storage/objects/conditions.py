"""Evaluates HTTP conditional headers and byte ranges for reads and writes of objects.

Source: RFC 9110 §8.8.3 (entity tags), §13 (conditions), §14 (ranges).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import UTC
from email.utils import formatdate, parsedate_to_datetime
from functools import lru_cache

from consensus.proposals.refusal_texts import error_of
from mesh.errors import ConflictError, RefusedError, UsageError
from storage.index.index_entries import StoredObject
from storage.index.index_rules import unmet_condition

_TAG = re.compile(r'\s*(W/)?"([\x21\x23-\x7e\x80-\U0010ffff]*)"\s*(?:,|$)')
_RANGE = re.compile(r"bytes=([0-9]{0,19})-([0-9]{0,19})")

TAGS_MAX = 100

WRITE_CONDITIONS = ("if-match", "if-none-match", "if-unmodified-since")
"""The fields that make a change conditional."""

NO_TAG = '"'
"""An entity tag that matches no object."""


class RangeNotSatisfiable(RefusedError):
    """The requested range starts past the end of the object. The response gives the size (RFC 9110 §15.5.17)."""

    code = "range"

    def __init__(self, size_bytes: int) -> None:
        super().__init__("the requested range is outside the object", why=f"the object has {size_bytes} bytes")
        self.size_bytes = size_bytes


def tags_of(field: str | None, *, strong: bool = False) -> tuple[str, ...]:
    """Parse If-Match or If-None-Match into unquoted entity tags: ("*",) for any, () if the header is absent.

    Args:
        strong: Use the strong comparison of If-Match, in which a weak tag matches nothing.

    Raises:
        UsageError: The header is invalid or empty. Ignoring it would make a conditional request unconditional.
    """
    if field is None:
        return ()
    if not field.strip():
        raise UsageError("an If-Match or If-None-Match header is empty", hint="give an entity tag, or omit the header")
    if field.strip() == "*":
        return ("*",)
    tags: list[str] = []
    position = 0
    while position < len(field):
        found = _TAG.match(field, position)
        if found is None or len(tags) == TAGS_MAX:
            raise UsageError(
                "invalid list of entity tags", why=repr(field[:100]), hint='put each tag in "double quotes"'
            )
        tags.append(NO_TAG if (strong and found[1]) or found[2] == "*" else found[2])
        position = found.end()
    return tuple(tags)


def matches(tags: tuple[str, ...], etag: str) -> bool:
    """Return whether an object with this ETag matches the tags."""
    return tags == ("*",) or etag in tags


def seconds_of(field: str | None) -> int | None:
    """Parse an HTTP date into Unix time. Return None if it is invalid."""
    if field is None:
        return None
    try:
        date = parsedate_to_datetime(field)
        return int(date.replace(tzinfo=date.tzinfo or UTC).timestamp())
    except ValueError, OverflowError:
        return None


def check_expected(headers: Mapping[str, str], stored: StoredObject) -> None:
    """Raises ConflictError unless If-Match holds, or, without that, If-Unmodified-Since (§13.2.2)."""
    if "if-match" in headers:
        is_expected = matches(tags_of(headers["if-match"], strong=True), stored.etag)
    else:
        since_s = seconds_of(headers.get("if-unmodified-since"))
        is_expected = since_s is None or stored.modified_ms // 1000 <= since_s
    if not is_expected:
        raise ConflictError(
            "precondition failed: the object has changed", why=f"its ETag is {stored.etag}", code="precondition"
        )


def is_not_modified(headers: Mapping[str, str], stored: StoredObject) -> bool:
    """Return whether the client's copy is current, by If-None-Match or else by If-Modified-Since."""
    if "if-none-match" in headers:
        return matches(tags_of(headers["if-none-match"]), stored.etag)
    since_s = seconds_of(headers.get("if-modified-since"))
    return since_s is not None and stored.modified_ms // 1000 <= since_s


def pinned(headers: Mapping[str, str], stored: StoredObject | None) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Check a write's conditions, and return the If-Match and If-None-Match that hold while the object is unchanged.

    The index evaluates only those two when it applies the change, so this converts the other conditions.

    Raises:
        ConflictError: A condition is not met.
        UsageError: A condition is invalid. A read ignores an invalid date, but a write could then destroy data.
    """
    since = headers.get("if-unmodified-since")
    if since is not None and seconds_of(since) is None:
        raise UsageError(
            "If-Unmodified-Since is not a valid date", why=repr(since[:100]), hint="send the value of Last-Modified"
        )
    if unmet := unmet_condition(stored, *tags_in(headers)):
        raise error_of(unmet)
    if stored is None:
        return (), ("*",)
    check_expected(headers, stored)
    return (stored.etag,), ()


def tags_in(headers: Mapping[str, str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the tags of If-Match and of If-None-Match."""
    return tags_of(headers.get("if-match"), strong=True), tags_of(headers.get("if-none-match"))


def refuse_conditions(headers: Mapping[str, str], what: str) -> None:
    """Raise UsageError if the request has a conditional header. `what` is such as "removing a version"."""
    if named := [name for name in WRITE_CONDITIONS if name in headers]:
        raise UsageError(f"conditional headers are not supported when {what}", hint=f"omit {', '.join(named)}")


def range_of(field: str | None, size_bytes: int) -> tuple[int, int] | None:
    """Parse a Range header into the first byte and the exclusive end, or None for the whole object.

    Anything but a single byte range is ignored, as §14.2 allows. An empty result, first = end, is unsatisfiable.
    """
    found = _RANGE.fullmatch(field.strip()) if field else None
    if found is None or not (found[1] or found[2]):
        return None
    if not found[1]:
        return max(0, size_bytes - int(found[2])), size_bytes
    first = int(found[1])
    end = int(found[2]) + 1 if found[2] else size_bytes
    if found[2] and end <= first:
        return None  # not a range at all (§14.1.1)
    return (first, min(end, size_bytes)) if first < size_bytes else (size_bytes, size_bytes)


def plan_read(headers: Mapping[str, str], stored: StoredObject) -> tuple[int, dict[str, str], int, int]:
    """Apply the conditions and the range of a GET or HEAD.

    Returns:
        The status, the response's headers without the stored ones, and the offsets of the first byte and of the end.

    Raises:
        ConflictError: A precondition failed.
        NoSuchPart: The range is outside the object.
    """
    size = stored.content.size_bytes
    check_expected(headers, stored)
    etag, modified = f'"{stored.etag}"', _http_date(stored.modified_ms // 1000)
    answer = {
        "etag": etag,
        "last-modified": modified,
        "accept-ranges": "bytes",
        "x-content-type-options": "nosniff",
        "content-security-policy": "sandbox",
    }
    if is_not_modified(headers, stored):
        return 304, answer, 0, 0
    # If-Range is a tag or a date, and must match exactly (§13.1.5).
    is_current = headers.get("if-range", etag) in (etag, modified)
    part = range_of(headers.get("range"), size) if is_current else None
    first, end = part or (0, size)
    if part is not None:
        if first == end:
            raise RangeNotSatisfiable(size)
        answer["content-range"] = f"bytes {first}-{end - 1}/{size}"
    answer["content-length"] = str(end - first)
    return 200 if part is None else 206, answer, first, end


@lru_cache(maxsize=256)
def _http_date(at_s: int) -> str:
    return formatdate(at_s, usegmt=True)
