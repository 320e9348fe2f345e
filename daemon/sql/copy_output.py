"""Recovers the bytes of COPY … TO STDOUT from the rows of a query result."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from daemon.documents.database import QueryResult


def copied_bytes(part: QueryResult) -> bytes:
    """Return what psql would print for this part of a result without columns."""
    lines = (str(line) for row in part["rows"] for line in row)
    if part.get("hex"):
        return b"".join(bytes.fromhex(line.removeprefix("\\x")) for line in lines)
    return "".join(f"{line}\n" for line in lines).encode()
