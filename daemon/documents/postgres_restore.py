"""The progress of a point-in-time restore on the managed PostgreSQL server."""

from __future__ import annotations

from daemon.documents.postgres import PostgresProgress


class PostgresRestore(PostgresProgress):
    """One progress line of a point-in-time restore."""

    database: str  # The original
    name: str  # The new database
    at: str  # The restored moment, in UTC
