"""`/v1/db/postgres/databases`: the databases of the managed server. The handlers import their code on use."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.documents.postgres_databases import PostgresDatabase
from daemon.web.validation import schema

CREATE = schema(("name",), name="string")
PATH = "/v1/db/postgres/databases"


async def create(call: Call) -> PostgresDatabase:
    from daemon.postgres.databases import create_database

    wanted = await json_of(call, CREATE)
    database = await create_database(call.services.postgres.node, call.services.instances, wanted["name"])
    return {"name": database.name, "app": database.app or None}


OPERATIONS = (
    Operation("POST", PATH, "admin", "Create a PostgreSQL database", create, PostgresDatabase, CREATE, adds=True),
)
