"""Split a string into the parts of a qualified name, for the input of `regclass` and similar types.

Source: PostgreSQL 15, `SplitIdentifierString`.
"""

from __future__ import annotations

import re

from query.errors import SqlError

_PART = re.compile(r'\s*(?:"((?:[^"]|"")+)"|([^\s".]+))\s*(\.|\Z)')


def parts_of(text: str) -> list[str]:
    """A name with its schema, as people write it: `public."My table"`.

    Raises:
        SqlError: 42602, it is none.
    """
    parts = []
    at = 0
    while True:
        found = _PART.match(text, at)
        if found is None:
            raise SqlError("42602", "invalid name syntax")
        in_quotes, plain, dot = found.groups()
        parts.append(plain.lower() if in_quotes is None else in_quotes.replace('""', '"'))
        if not dot:
            return parts
        at = found.end()
