"""Recognizes the statements before which an owner's client saves a point. A false match costs only that point."""

from __future__ import annotations

import re

_SPACE = r"(?:\s|--[^\n]*+|/\*(?:[^*]|\*(?!/)){0,4096}+\*/)"
_RISKY = re.compile(
    rf"(?:\A|;){_SPACE}{{0,4096}}+(?:"
    rf"(?P<drop>DROP{_SPACE}++(?:TABLE|SCHEMA|DATABASE|OWNED)|TRUNCATE)\b"
    r"|(?P<alter>ALTER\s++TABLE)\b(?=[^;]{0,1000}?\bDROP\s++(?!CONSTRAINT\b|DEFAULT\b|NOT\b))"
    r"|(?P<all_rows>DELETE|UPDATE)\b(?=(?:(?!\bWHERE\b)[^;]){0,1000}+(?:;|\Z)))",
    re.I,
)


def reason_before(script: str) -> str:
    """Return the reason for a point, such as "before DROP TABLE", or "" if the script needs none."""
    if (found := _RISKY.search(script)) is None:
        return ""
    if found["all_rows"]:
        return f"before {found['all_rows'].upper()} without WHERE"
    words = re.findall(r"[A-Z]+", (found["drop"] or found["alter"]).upper())
    return f"before {' '.join(dict.fromkeys((words[0], words[-1])))}"
