"""`freecloud db postgres create`: the databases of the managed server."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import client_of, verb

if TYPE_CHECKING:
    from daemon.documents.postgres_databases import PostgresDatabase

PATH = "/v1/db/postgres/databases"

CREATE_S = 1800.0
"""The node may first download PostgreSQL."""


def configure(place: Any) -> None:
    parser = verb(place, "create", "create a database", create, "freecloud db postgres create shop")
    parser.add_argument("name", metavar="NAME", help="name of the database")


def create(options: argparse.Namespace) -> int:
    answer: PostgresDatabase = client_of(options).post(PATH, {"name": options.name}, timeout=CREATE_S)
    if options.json:
        output.result(answer)
    else:
        output.sentence(f"created the PostgreSQL database {answer['name']}")
    return 0
