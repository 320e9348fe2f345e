"""Tells freecloud's SQL engine from PostgreSQL, and rewrites the sharding parameters that only the former has."""

from __future__ import annotations

import json
import re

from daemon.sql.dump.dumped_objects import (
    Ask,
)
from mesh.errors import FreecloudError

DEFINES_TABLE = ("CREATE TABLE ", "ALTER TABLE ")
"""The beginnings of the statements that can end with sharding parameters."""

_OPTION = r"shard_\w+\s*=\s*(?:\w+|E?'(?:[^']|'')*')"
_SHARDING = re.compile(rf"(?:(?<=\))\s*WITH|, SET) \({_OPTION}(?:,\s*{_OPTION})*\)(?=;\Z)")
_SHARDING_COMMENT = re.compile(r'\n-- sharded ("(?:[ !#-\[\]-~]|\\["\\bfnrt]|\\u[0-9a-f]{4})*")\r?\n(?=;\Z)')


def is_freecloud(ask: Ask) -> bool:
    """Return whether the session reaches this project's engine. Call it outside a transaction."""
    try:
        return bool(list(ask("SHOW freecloud.read_age_max")))
    except FreecloudError as error:
        if not error.stable_code.startswith("sql.42"):
            raise
        return False


def without_sharding(create_table: str) -> str:
    """Remove the sharding parameters that `db backup` and `pg_dump` write at the end of CREATE TABLE.

    They end an ALTER TABLE instead if the shard key has to be added after the table (`definition_order`).
    """
    return _SHARDING.sub("", create_table)


def sharding_of(create_table: str) -> str:
    """Return the sharding parameters in their parentheses, or ""."""
    found = _SHARDING.search(create_table)
    return found[0][found[0].index("(") :] if found else ""


def sharding_as_comment(create_table: str) -> str:
    """Move the sharding parameters into a comment, which PostgreSQL ignores. JSON keeps them in one line."""
    return _SHARDING.sub(lambda found: f"\n-- sharded {json.dumps(found[0].strip())}\n", create_table)


def with_sharding(create_table: str) -> str:
    """Undo `sharding_as_comment`."""
    return _SHARDING_COMMENT.sub(lambda found: f" {json.loads(found[1])}", create_table)
