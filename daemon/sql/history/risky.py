"""Recognizes the statements before which an owner's client saves a point. A false match costs only that point."""

from __future__ import annotations

import re

_KEYWORD = re.compile(r"\b(?:DROP|TRUNCATE|DELETE|UPDATE)\b")
_IGNORED = re.compile(r"""--[^\n]*|/\*.*?(?:\*/|\Z)|\bE'(?:[^'\\]|\\.?)*+'?|'[^']*'?|"[^"]*"?""", re.S)
"""Comments, strings and quoted names. An unterminated one reaches to the end, so that the search stays linear."""

_START = re.compile(r"\s*+(DROP\s++(?:TABLE|SCHEMA|DATABASE|OWNED)|TRUNCATE|ALTER\s++TABLE|DELETE|UPDATE)\b")
_DROPS_COLUMN = re.compile(r"\bDROP\b\s*+(?!(?:CONSTRAINT|DEFAULT|NOT|IDENTITY|EXPRESSION)\b)")
_WHERE = re.compile(r"\bWHERE\b")


def reason_before(script: str) -> str:
    """Return the reason for a point, such as "before DROP TABLE", or "" if the script needs none."""
    if not _KEYWORD.search(script := script.upper()):
        return ""
    for statement in _IGNORED.sub(" ", script).split(";"):
        if (found := _START.match(statement)) is None:
            continue
        kind = " ".join(found[1].split())
        if kind in ("DELETE", "UPDATE"):
            if not _WHERE.search(statement):
                return f"before {kind} without WHERE"
        elif kind != "ALTER TABLE" or _DROPS_COLUMN.search(statement):
            return f"before {kind}"
    return ""
