"""Formats rows as CSV, as PostgreSQL's COPY does: NULL is an empty field, and an empty string is quoted."""

from __future__ import annotations

from collections.abc import Iterable


def csv_line(values: Iterable[str | None]) -> str:
    """With its end."""
    return ",".join(map(_cell, values)) + "\n"


def _cell(value: str | None) -> str:
    if value is None:
        return ""
    if value and not any(char in value for char in ',"\r\n') and value != "\\.":
        return value
    return '"' + value.replace('"', '""') + '"'
