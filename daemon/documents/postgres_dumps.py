"""Responses about the dumps of managed PostgreSQL databases."""

from __future__ import annotations

from typing import TypedDict


class PostgresDump(TypedDict):
    """A dump of a managed PostgreSQL database. The response is the dump itself."""

    database: str


class PostgresDumpLoaded(TypedDict):
    """A dump that was loaded into a managed PostgreSQL database."""

    database: str
    tables: int
    rows: int
    warnings: list[str]  # what the load left out
