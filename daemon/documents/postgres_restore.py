"""The progress of a point-in-time restore on the managed PostgreSQL server."""

from __future__ import annotations

from typing import TypedDict


class PostgresRestore(TypedDict):
    """One progress line of a point-in-time restore."""

    text: str  # The current step; in the last line, the result
    done: bool  # True in the last line
    notices: list[str]  # What the copy left out, and how to use it
    database: str  # The original
    name: str  # The new database
    at: str  # The restored moment, in UTC
