"""The subcommands of `freecloud db postgres`."""

from __future__ import annotations

import argparse
from typing import Any

from cli.db.postgres import databases, restore, server
from cli.options import verb, verbs

EXAMPLE = "freecloud db postgres create shop"


def configure(place: Any) -> None:
    parser = verb(place, "postgres", "manage the mesh's own PostgreSQL server", server.status, EXAMPLE)
    below = verbs(parser, EXAMPLE)
    parser.set_defaults(run=server.status)
    server.configure(below)
    databases.configure(below)
    restore.configure(below)
    for action in (action for each in below.choices.values() for action in each._actions):
        if action.dest in ("home", "node", "json"):
            action.default = argparse.SUPPRESS  # keeps the value of a flag in front of the subcommand
