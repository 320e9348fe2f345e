"""`/v1/db/postgres`: the state of the managed server, and operations on it. The handlers import their code on use."""

from __future__ import annotations

from typing import TYPE_CHECKING

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.cluster.member_status import find_member
from daemon.documents.postgres import PostgresProgress, PostgresStatus
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema
from mesh.names import NodeId

if TYPE_CHECKING:
    from daemon.postgres.progress import Work

PATH = "/v1/db/postgres"

SWITCHOVER = schema((), to="string", may_pause="boolean")


async def show(call: Call) -> PostgresStatus:
    node = call.services.postgres.existing()
    from daemon.postgres.status import read_status

    return await read_status(node)


async def switchover(call: Call) -> Lines[PostgresProgress]:
    wanted, node = await json_of(call, SWITCHOVER), await call.services.postgres.current()
    from daemon.postgres.switchover import prepare_switchover

    to = _node_id(call, wanted.get("to"))
    return _streamed(await prepare_switchover(node, to, may_pause=bool(wanted.get("may_pause"))))


def _node_id(call: Call, name: str | None) -> NodeId | None:
    return None if name is None else find_member(call.services, name).node_id


def _streamed(work: Work) -> Lines[PostgresProgress]:
    async def produce(emit: Emit[PostgresProgress]) -> None:
        result, *notices = await work(lambda text: emit({"text": text, "done": False, "notices": []}))
        await emit({"text": result, "done": True, "notices": notices})

    return Lines(produce)


OPERATIONS = (
    Operation("GET", PATH, "read", "Show the managed PostgreSQL server", show, PostgresStatus),
    Operation(
        "POST",
        f"{PATH}/switchover",
        "admin",
        "Move the PostgreSQL primary",
        switchover,
        PostgresProgress,
        SWITCHOVER,
        LINES,
    ),
)
