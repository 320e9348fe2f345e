"""The route that runs a command in a replica's environment."""

from __future__ import annotations

from collections.abc import Iterable

from consensus.ledger.records import Assignment
from daemon.api.answers import LINES, Emit, Lines
from daemon.api.body import json_of
from daemon.api.clock import deadline_in
from daemon.api.operations import Call, Operation, schema
from daemon.api.views import app_document, by_name
from daemon.documents.apps import (
    ExecLine,
)
from daemon.services import Services
from mesh.errors import FreecloudError, MissingError, UsageError
from scheduler.runtimes.logs import escape_controls
from scheduler.runtimes.messages import ExecRequest

EXEC = schema(("command",), command="string[]", replica="string")
EXEC_S_MAX = 300.0


async def exec_app(call: Call) -> Lines[ExecLine]:
    wanted = await json_of(call, EXEC)
    name = call.path("name")
    app_document(call.services, name)
    if not wanted["command"] or any("\0" in word for word in wanted["command"]):
        raise UsageError("invalid command", why="it must not be empty or contain a NUL character")
    replica_id = _chosen(call.services.ledger.state.assignments.values(), name, wanted.get("replica") or "")
    request = ExecRequest(replica_id, tuple(wanted["command"]))
    return Lines(lambda emit: _execute(call.services, request, emit))


def _chosen(assignments: Iterable[Assignment], name: str, wanted: str) -> str:
    """The replica that a command runs beside: the one that was named, or any."""
    placed = sorted(each.replica_id for each in assignments if each.app == name)
    if not placed:
        raise MissingError(f"{name} has no replica to run the command in", hint=f"see `freecloud apps why {name}`")
    if wanted and wanted not in placed:
        raise MissingError(f"{name} has no replica {wanted!r}", hint=f"see `freecloud apps show {name}`")
    return wanted or placed[0]


async def _execute(services: Services, request: ExecRequest, emit: Emit[ExecLine]) -> None:
    node_id = services.ledger.state.assignments[request.replica_id].node
    try:
        async with services.exec.run(node_id, request, deadline=deadline_in(EXEC_S_MAX)) as pieces:
            async for piece in pieces:
                for line in piece.lines:
                    await emit({"stream": line.stream, "text": escape_controls(line.text), "exit_code": None})
                if piece.exit_code is not None:
                    text = f"ended: exit status {piece.exit_code}"  # as the logs of replicas have it
                    await emit({"stream": "freecloud", "text": text, "exit_code": piece.exit_code})
    except FreecloudError as error:
        raise by_name(services, error) from error


OPERATIONS = (
    Operation(
        "POST",
        "/v1/apps/{name}/exec",
        "admin",
        "Run a command in a replica's environment",
        exec_app,
        ExecLine,
        EXEC,
        LINES,
    ),
)
