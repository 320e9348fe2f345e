"""The route for an app's logs, and the log excerpts that other routes show."""

from __future__ import annotations

import math
import re
from collections.abc import Collection

import trio

from daemon.api.answers import LINES, Emit, Lines, when
from daemon.api.clock import deadline_in, wall_ms
from daemon.api.operations import Call, Operation, schema
from daemon.api.views import by_name, observed
from daemon.documents.apps import LogLine as LogLineDocument
from daemon.services import Services
from mesh.errors import MissingError, UsageError
from mesh.names import NodeId
from scheduler.runtimes.logs import escape_controls
from scheduler.runtimes.messages import LogLine, LogsRequest

LOGS = schema((), replica="string", lines="integer", follow="boolean")

LAST_LOG_LINES = 20
LOG_LINES_S = 5.0
LOG_LINES_MAX = 10_000

NAME = re.compile(r"[a-z0-9-]{1,60}")
"""Of an app or a replica; what is no name is never handed to another node as one."""


async def app_logs(call: Call) -> Lines[LogLineDocument]:
    """Of an app that was removed, too: its logs stay for a day."""
    name, replica_id = call.path("name"), call.query("replica")
    if not NAME.fullmatch(name):
        raise MissingError(f"app {name!r} not found", hint="see `freecloud apps list`")
    if replica_id and not NAME.fullmatch(replica_id):
        raise MissingError(f"{name} has no replica {replica_id!r}", hint=f"see `freecloud apps show {name}`")
    request = LogsRequest(name, replica_id, _count(call.query("lines", "100")), call.is_set("follow"))
    if request.follow and name not in call.services.ledger.state.apps:
        raise MissingError(
            f"app {name!r} not found",
            why="only a deployed app's logs can be followed",
            hint="see `freecloud apps list`",
        )
    return Lines(lambda emit: _logs(call.services, request, emit))


async def _logs(services: Services, request: LogsRequest, emit: Emit[LogLineDocument]) -> None:
    deadline = math.inf if request.follow else deadline_in(LOG_LINES_S)
    names = {member.node_id: member.name for member in services.ledger.state.members.values()}
    state = services.ledger.state
    app = request.app in state.apps
    found = request.replica_id in state.assignments if request.replica_id else app
    async with services.logs.gather(request, _reachable(services), deadline=deadline) as pieces:
        async for piece in pieces:
            node = names[piece.node_id]
            if piece.error is not None:
                text = f"cannot get logs from this node: {by_name(services, piece.error)}"
                at = when(wall_ms())
                await emit({"at": at, "node": node, "replica": None, "stream": "freecloud", "text": text})
            for line in piece.lines.lines if piece.lines else ():
                found = True
                replica_id = piece.lines.replica_id if piece.lines else None
                at, text = when(line.at_ms), escape_controls(line.text)
                await emit({"at": at, "node": node, "replica": replica_id, "stream": line.stream, "text": text})
    if not found and app:
        hint = f"see `freecloud apps show {request.app}`"
        raise MissingError(f"{request.app} has no replica {request.replica_id!r} and no logs from one", hint=hint)
    if not found:
        raise MissingError(f"app {request.app!r} not found, and it left no logs", hint="see `freecloud apps list`")


def _count(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) < 8) or not 1 <= int(text) <= LOG_LINES_MAX:
        raise UsageError(f"lines must be a number from 1 to {LOG_LINES_MAX}, not {text!r}")
    return int(text)


async def last_words(services: Services, name: str, replicas: Collection[str]) -> dict[str, str]:
    """The last line of each of these replicas that the app itself wrote."""
    if not replicas:
        return {}
    by_replica = await log_tails(services, LogsRequest(name, "", LAST_LOG_LINES, False))
    said: dict[str, str] = {}
    for replica_id in replicas:
        own = [line for line in by_replica.get(replica_id, ()) if line.stream != "freecloud"]
        if own:
            said[replica_id] = escape_controls(own[-1].text)
    return said


async def log_tails(services: Services, request: LogsRequest) -> dict[str, list[LogLine]]:
    """The ends of the logs of an app's replicas, as far as they can be had in a moment."""
    by_replica: dict[str, list[LogLine]] = {}
    deadline = deadline_in(LOG_LINES_S)
    with trio.move_on_at(deadline):
        async with services.logs.gather(request, _reachable(services), deadline=deadline) as pieces:
            async for piece in pieces:
                if piece.lines is not None:
                    by_replica.setdefault(piece.lines.replica_id, []).extend(piece.lines.lines)
    return by_replica


def _reachable(services: Services) -> list[NodeId]:
    """Members that may have logs and can be asked now."""
    members = services.ledger.state.active_members().values()
    trusted = [member.node_id for member in members if member.trusted]
    return [node_id for node_id in trusted if observed(services, node_id).state in ("alive", "suspect")]


OPERATIONS = (
    Operation(
        "GET",
        "/v1/apps/{name}/logs",
        "read",
        "Get an app's logs",
        app_logs,
        LogLineDocument,
        None,
        LINES,
        query=LOGS,
    ),
)
