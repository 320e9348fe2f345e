# Generated from daemon/documents/database.py by `make docs`. Do not edit.
"""SQL over HTTP, for clients that do not use the PostgreSQL protocol."""

from __future__ import annotations

from typing import NotRequired, TypedDict


class QueryColumn(TypedDict):
    """A column of a result."""

    name: str  # Column name; not necessarily unique
    type: str  # PostgreSQL type name, such as int4, text or timestamptz; _text means text[]


class QueryResult(TypedDict):
    """The result of a statement. A large result arrives in parts, and only the first part has the columns."""

    columns: list[QueryColumn] | None  # Null in later parts, and if the statement returns no result set
    rows: list[list[str | int | float | bool | None]]  # Numbers and booleans as JSON; others as PostgreSQL text
    tag: str | None  # Command tag, such as "INSERT 0 1"; null if more parts follow
    notices: list[str]  # Notices and warnings from the database
    hex: NotRequired[bool]  # True if the rows are COPY output that is binary or not UTF-8, each written as a bytea
