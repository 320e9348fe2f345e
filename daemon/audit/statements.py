"""Records the kinds of the statements in a SQL request, and nothing of their text."""

from __future__ import annotations

import re

from daemon.audit.entries import SCHEMA, Entry

ROUTINE = frozenset(
    {"BEGIN", "CLOSE CURSOR", "COMMIT", "COPY", "DECLARE CURSOR", "DELETE", "EXPLAIN", "FETCH", "INSERT", "MERGE"}
    | {"CALL", "RELEASE", "RESET", "ROLLBACK", "SAVEPOINT", "SELECT", "SET", "SHOW", "START TRANSACTION", "UPDATE"}
)
"""The command tags of an app's daily work. Any other, such as DROP TABLE, makes the request a change."""

KINDS_MAX = 10
UNKNOWN = "unknown"

_FIRST_WORD = re.compile(
    r"(?is)(?:[\s;(]|--[^\n]*|/\*.*?\*/)*+"
    r"(alter|begin|call|comment|copy|create|delete|do|drop|explain|grant|insert|merge|revoke|select|set|show|truncate"
    r"|update|with)\b"
)


class Statements:
    """Fills the detail `statement` from the database's command tags, or from the first keyword until there is one."""

    def __init__(self, entry: Entry, text: str) -> None:
        self._entry = entry
        self._kinds: list[str] = []
        found = _FIRST_WORD.match(text, 0, 1024)
        entry.details["statement"] = found[1].upper() if found else UNKNOWN

    def add_tag(self, tag: str) -> None:
        kind = tag.rstrip("0123456789 ")
        if not kind or kind in self._kinds:
            return
        if kind not in ROUTINE:
            self._entry.part, self._entry.kind = SCHEMA, "change"
        if len(self._kinds) < KINDS_MAX or kind not in ROUTINE:
            self._kinds.append(kind)
            self._entry.details["statement"] = ", ".join(self._kinds)
