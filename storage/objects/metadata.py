"""Selects the HTTP headers to store with an object, and those to return to anonymous or authenticated readers."""

from __future__ import annotations

from collections.abc import Mapping

from mesh.errors import UsageError
from storage.index.index_entries import Fields, StoredObject

STANDARD_FIELDS = frozenset(("cache-control", "content-disposition", "content-encoding", "content-language", "expires"))
"""Returned to every reader."""

USER_PREFIX = "x-amz-meta-"
"""Marks user metadata, which only authenticated readers get."""

FIELD_BYTES_MAX = 1024
USER_BYTES_MAX = 2048
"""All names, without the prefix, and values together, as in S3."""

DEFAULT_TYPE = "application/octet-stream"


def metadata_in(headers: Mapping[str, str]) -> tuple[str, Fields]:
    """Return the content type and the fields to store for an upload with these headers.

    Raises:
        UsageError: They are too long.
    """
    content_type = headers.get("content-type", DEFAULT_TYPE)
    fields, longest, user_bytes = [], len(content_type), 0
    for name, value in headers.items():
        if name in STANDARD_FIELDS:
            longest = max(longest, len(value))
        elif name.startswith(USER_PREFIX):
            user_bytes += len(name) - len(USER_PREFIX) + len(value)
        else:
            continue
        fields.append((name, value))
    if longest > FIELD_BYTES_MAX:
        raise UsageError("a header is too long to store with the object", why=f"the limit is {FIELD_BYTES_MAX} bytes")
    if user_bytes > USER_BYTES_MAX:
        why = f"the {USER_PREFIX}* headers have {user_bytes} bytes, and the limit is {USER_BYTES_MAX}"
        raise UsageError("the object's metadata is too large", why=why, code="limit.metadata")
    return content_type, tuple(sorted(fields))


def visible_fields(stored: StoredObject, *, public: bool) -> dict[str, str]:
    """Return the stored headers for a reader; `public` is one without credentials. Checksums are never included."""
    return {
        name: value
        for name, value in stored.fields
        if name in STANDARD_FIELDS or (not public and name.startswith(USER_PREFIX))
    }
