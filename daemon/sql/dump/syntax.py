"""Patterns and SQLSTATEs for the code that reads or loads a dump."""

from __future__ import annotations

import re

NAME = r'(?:"(?:[^"]|"")*"|[^\s".(]+)'
TABLE = re.compile(rf"{NAME}(?:\.{NAME})?")
"""Matches a table's name as SQL writes it, with or without its schema."""

NOT_COMPUTABLE = ("0A", "21", "22", "23", "2F", "3F", "42", "54", "55000", "P0")
"""SQLSTATEs, and classes of them, with which the query of a materialized view fails by its own fault."""
