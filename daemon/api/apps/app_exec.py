"""The routes that run a command in a replica's environment, and copy files."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from consensus.ledger.records import Assignment
from daemon.api.body import json_of
from daemon.api.operations import ARCHIVE, Call, LazyHandler, Operation
from daemon.api.services import Services
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import observed
from daemon.cluster.remote_errors import by_name
from daemon.deploys.views.apps import app_document
from daemon.documents.apps import ExecLine
from daemon.documents.copies import FilesCopied
from daemon.monitoring.replicas import report_of
from daemon.web.answers import CONTENT, LINES, Emit, Lines
from daemon.web.validation import schema
from gossip.record import ReplicaHealth
from mesh.errors import FreecloudError, MissingError, UsageError
from mesh.names import NodeId
from scheduler.runtimes.logs import escape_controls
from scheduler.runtimes.messages import ExecRequest
from scheduler.untrusted_output import check_line

EXEC = schema(("command",), command="string[]", replica="string", user="string")
FILES = schema(("path",), path="string", replica="string")
EXEC_S_MAX = 300.0


async def exec_app(call: Call) -> Lines[ExecLine]:
    wanted = await json_of(call, EXEC)
    assignment = choose_replica(call.services, call.path("name"), wanted)
    request = ExecRequest(assignment.replica_id, tuple(wanted["command"]), user_of(wanted))
    return Lines(lambda emit: _execute(call.services, assignment.node, request, emit))


def session_of_websocket(path: str) -> tuple[str, str] | None:
    """Return the app's name and the kind if this is the path of a session (`exec_websocket.py` or `proxy.py`)."""
    match path.split("/"):
        case ["", "v1", "apps", name, "exec" | "proxy" as kind] if name.isprintable():
            return name, kind
    return None


def choose_replica(services: Services, name: str, wanted: dict[str, Any]) -> Assignment:
    """Check a request and return the replica that it names; otherwise any, preferably a healthy, trusted one."""
    app = app_document(services, name)
    if not wanted["command"] or any("\0" in word for word in wanted["command"]):
        raise UsageError("invalid command", why="it must not be empty or contain a NUL character")
    if app.get("stopped"):
        hint = f"run `freecloud apps start {name}`"
        raise MissingError(f"{name} has no replica to run the command in", why="it is stopped", hint=hint)
    if app.get("idle"):
        raise MissingError(
            f"{name} has no replica to run the command in",
            why="it is scaled to zero",
            hint="send it a request to start one, or set `autoscale.min` to 1",
        )
    state = services.ledger.state

    def rank(each: Assignment) -> tuple[bool, bool]:
        return not _is_healthy(services, each), not state.members[each.node].trusted

    return _chosen(state.assignments.values(), name, wanted.get("replica") or "", rank)


def user_of(wanted: dict[str, Any]) -> str:
    """Return the user that a request names, or "" for the replica's own. The replica's node checks the name."""
    return str(wanted.get("user") or "")


def _chosen(
    assignments: Iterable[Assignment], name: str, named: str, rank: Callable[[Assignment], tuple[bool, bool]]
) -> Assignment:
    placed = {each.replica_id: each for each in assignments if each.app == name}
    if not placed:
        raise MissingError(f"{name} has no replica to run the command in", hint=f"see `freecloud apps why {name}`")
    if named:
        if named not in placed:
            raise MissingError(f"{name} has no replica {named!r}", hint=f"see `freecloud apps show {name}`")
        return placed[named]
    return min(placed.values(), key=lambda each: (rank(each), each.replica_id))


def _is_healthy(services: Services, assignment: Assignment) -> bool:
    report, _ = report_of(services, services.runner, assignment)
    is_alive = observed(services, assignment.node).state == "alive"
    return is_alive and report is not None and report.health is ReplicaHealth.HEALTHY


async def _execute(services: Services, node_id: NodeId, request: ExecRequest, emit: Emit[ExecLine]) -> None:
    try:
        async with services.exec.run(node_id, request, deadline=deadline_in(EXEC_S_MAX)) as pieces:
            async for piece in pieces:
                for line in piece.lines:
                    check_line(line)
                    await emit({"stream": line.stream, "text": escape_controls(line.text), "exit_code": None})
                if piece.exit_code is not None:
                    text = f"ended: exit status {piece.exit_code}"  # as the logs of replicas have it
                    await emit({"stream": "freecloud", "text": text, "exit_code": piece.exit_code})
    except FreecloudError as error:
        raise by_name(services, error) from error


OPERATIONS: tuple[Operation[Any], ...] = (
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
    Operation(
        "GET",
        "/v1/apps/{name}/files",
        "admin",
        "Download a file or folder of a replica, as a tar archive",
        LazyHandler("daemon.api.apps.app_files", "get_files"),
        FilesCopied,
        media_type=CONTENT,
        query=FILES,
    ),
    Operation(
        "PUT",
        "/v1/apps/{name}/files",
        "admin",
        "Unpack a tar archive in a replica",
        LazyHandler("daemon.api.apps.app_files", "put_files"),
        FilesCopied,
        ARCHIVE,
        adds_data=True,
        query=FILES,
    ),
)
