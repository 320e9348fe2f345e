"""The history of the built-in SQL databases."""

from __future__ import annotations

from typing import TypedDict


class HistoryPoint(TypedDict):
    """The state of all built-in databases at one time."""

    id: str  # Its number
    at: str  # Time of the snapshot
    reason: str  # Such as "scheduled" or "before DROP TABLE"
    tables: int  # Number of tables
    size_bytes: int  # Size of their rows as text
    added_bytes: int  # Compressed size of what earlier points did not have


class HistoryPoints(TypedDict):
    """The points of the SQL history."""

    points: list[HistoryPoint]  # Newest first
    problem: str | None  # Why scheduled points fail; null if they do not


class HistoryTable(TypedDict):
    """A table in a point."""

    database: str  # Name of its database
    table: str  # Its name with the schema, as SQL writes it
    point: str  # Id of the point
    at: str  # Time of the point
    rows: int  # Number of rows
    size_bytes: int  # Size of the rows as text
    dropped: bool  # Whether the database has no table of this name now


class HistoryTables(TypedDict):
    """The tables of one point, or each table in the newest point that has it."""

    tables: list[HistoryTable]  # By database and name


class SavedPoint(TypedDict):
    """The result of saving a point."""

    id: str | None  # Null if there are no tables, or if `best_effort` gave up
    warning: str | None  # Why `best_effort` gave up


class RestoredTables(TypedDict):
    """The result of restoring from the SQL history."""

    point: str  # Id of the point that was used
    at: str  # Time of that point
    tables: list[str]  # Tables that were created
    rows: int  # Number of their rows
    copy_of: str | None  # The table that the new one is a copy of; null if dropped tables are back under their names


class HistoryRestoreStep(TypedDict):
    """One line of a restore. Exactly one field is not null."""

    progress: str | None  # What is being done
    warning: str | None  # What was left out
    restored: RestoredTables | None  # In the last line
