"""The move of an app's database from the built-in engine to the managed PostgreSQL server."""

from __future__ import annotations

from typing import TypedDict


class PostgresMovePlan(TypedDict):
    """The plan for moving an app's database to PostgreSQL."""

    app: str  # App name, which is also the name of the new database
    moved: bool  # Whether the app uses PostgreSQL already; the other fields are then empty
    apps: list[str]  # The app and those that share its database
    running: list[str]  # Those of them that would be stopped and started again
    tables: int  # Number of tables in the app's schema
    creates_server: bool  # Whether the mesh has no PostgreSQL server yet
    warnings: list[str]  # What the move does not carry over


class PostgresMoveResult(TypedDict):
    """A finished move of an app's database to PostgreSQL."""

    app: str  # App name, which is also the name of the new database
    changed: bool  # False if the app used PostgreSQL already
    tables: int  # Number of tables copied
    rows: int  # Number of rows copied and compared
    started: list[str]  # Apps that were stopped for the move and are started again
    old_schema: str  # Schema of the built-in engine that keeps the old tables
    warnings: list[str]  # Things to know, one sentence each


class PostgresMoveLine(TypedDict):
    """One line of the progress of a database move."""

    text: str  # The current step
    result: PostgresMoveResult | None  # Set in the last line


class PostgresMoveCancelled(TypedDict):
    """The answer to a request to cancel a database move."""

    app: str  # App name
    cancelled: bool  # Whether a move was in progress; the record of a failed one is removed in any case
