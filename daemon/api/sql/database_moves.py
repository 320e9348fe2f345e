"""`/v1/db/postgres/moves/{name}`: moves an app to the managed PostgreSQL. Its handlers are loaded on first use."""

from __future__ import annotations

from functools import partial

from daemon.api.operations import LazyHandler, Operation
from daemon.documents.database_moves import PostgresMoveCancelled, PostgresMoveLine, PostgresMovePlan
from daemon.web.answers import LINES
from daemon.web.validation import schema

PATH = "/v1/db/postgres/moves/{name}"
MOVE = schema(("to",), to="string", empty="boolean")

_handler = partial(LazyHandler, "daemon.api.sql.database_moves_handlers")

OPERATIONS = (
    Operation(
        "GET", PATH, "admin", "Describe the move of an app's database to PostgreSQL", _handler("plan"), PostgresMovePlan
    ),
    Operation(
        "POST",
        PATH,
        "admin",
        "Move an app's database to PostgreSQL",
        _handler("move"),
        PostgresMoveLine,
        MOVE,
        LINES,
        adds_data=True,
    ),
    Operation(
        "DELETE", PATH, "admin", "Cancel the move of an app's database", _handler("cancel"), PostgresMoveCancelled
    ),
)
