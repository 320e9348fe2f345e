"""`/v1/db/postgres`: the state of the managed server, and operations on it. The handlers import their code on use."""

from __future__ import annotations

from daemon.api.operations import Call, Operation
from daemon.documents.postgres import PostgresStatus

PATH = "/v1/db/postgres"


async def show(call: Call) -> PostgresStatus:
    from daemon.postgres.status import read_status

    return await read_status(call.services.postgres.node.context)


OPERATIONS = (Operation("GET", PATH, "read", "Show the managed PostgreSQL server", show, PostgresStatus),)
