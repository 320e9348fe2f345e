"""The databases on the managed PostgreSQL server."""

from __future__ import annotations

from typing import TypedDict


class PostgresDatabase(TypedDict):
    """A database on the managed server."""

    name: str  # Name in the mesh and on the server
    app: str | None  # The app whose DATABASE_URL names it
