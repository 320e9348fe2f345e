"""The subcommands of `freecloud db postgres`."""

from __future__ import annotations

from typing import Any

from cli.db.postgres import databases
from cli.options import verb, verbs

EXAMPLE = "freecloud db postgres create shop"


def configure(place: Any) -> None:
    below = verbs(
        verb(place, "postgres", "manage the mesh's own PostgreSQL server", lambda options: 0, EXAMPLE), EXAMPLE
    )
    databases.configure(below)
