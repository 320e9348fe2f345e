"""The route for an app's logs, and the log excerpts that other routes show."""

from __future__ import annotations

import math
import re
from collections.abc import Collection

from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.base.clock import deadline_in, wall_ms, when
from daemon.cluster.remote_errors import by_name
from daemon.deploys.views.logs import LAST_LOG_LINES, LOG_LINES_MAX, LOG_LINES_S, log_nodes, replica_tails
from daemon.documents.apps import LogLine as LogLineDocument
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema
from mesh.errors import MissingError, UsageError
from mesh.names import NodeId
from scheduler.runtimes.logs import escape_controls, shown_text
from scheduler.runtimes.messages import LogsRequest

LOGS = schema((), replica="string", lines="integer", follow="boolean")


NAME = re.compile(r"[a-z0-9-]{1,60}")
LOG_ID = re.compile(r"[a-z0-9-][a-z0-9.-]{0,109}")
"""Of an app, and of a replica or a one-off run. Anything else is never sent to another node as a name."""


async def app_logs(call: Call) -> Lines[LogLineDocument]:
    """Of an app that was removed, too: its logs stay for a day."""
    name, replica_id = call.path("name"), call.query("replica")
    check_log_names(name, replica_id)
    follow = call.is_set("follow")
    request = LogsRequest(name, replica_id, line_count(call.query("lines", "100"), least=0), follow)
    if request.follow and name not in call.services.ledger.state.apps:
        raise MissingError(
            f"app {name!r} not found",
            why="only a deployed app's logs can be followed",
            hint="see `freecloud apps list`",
        )
    return Lines(lambda emit: stream_logs(call.services, request, emit, since_ms=visible_since_ms(call, name)))


def visible_since_ms(call: Call, name: str) -> int:
    """Return the time of the oldest line that the caller may see. An app token sees none of an earlier app's."""
    if not call.principal.apps:
        return 0
    releases = call.services.ledger.state.releases.values()
    return min((each.created_ms for each in releases if each.app == name), default=wall_ms())


def check_log_names(name: str, replica_id: str) -> None:
    """Raise MissingError for a name that no app or replica can have."""
    if not NAME.fullmatch(name):
        raise MissingError(f"app {name!r} not found", hint="see `freecloud apps list`")
    if replica_id and not LOG_ID.fullmatch(replica_id):
        raise MissingError(f"{name} has no replica {replica_id!r}", hint=f"see `freecloud apps show {name}`")


async def stream_logs(
    services: Services, request: LogsRequest, emit: Emit[LogLineDocument], *, since_ms: int = 0
) -> None:
    deadline = math.inf if request.follow else deadline_in(LOG_LINES_S)
    names = {member.node_id: member.name for member in services.ledger.state.members.values()}
    state = services.ledger.state
    app = request.app in state.apps
    found = request.replica_id in state.assignments if request.replica_id else app
    nodes = log_nodes(services, request.app)
    for node_id in sorted({each.node for each in state.assignments.values() if each.app == request.app}):
        if services.sleep.is_resting(node_id):
            node, at = names[node_id], when(wall_ms())
            text = f"this node is asleep; `freecloud nodes wake {node}` wakes it, but a restart erases its logs"
            await emit({"at": at, "node": node, "replica": None, "stream": "freecloud", "text": text})
    optional = optional_log_nodes(services, request.app)
    gather = services.logs.gather(request, nodes, deadline=deadline, resume=request.follow, optional=optional)
    async with gather as pieces:
        async for piece in pieces:
            node = names[piece.node_id]
            if piece.error is not None:
                text = f"cannot get logs from this node: {by_name(services, piece.error)}"
                at = when(wall_ms())
                await emit({"at": at, "node": node, "replica": None, "stream": "freecloud", "text": text})
            for line in piece.lines.lines if piece.lines else ():
                if line.at_ms < since_ms:
                    continue
                found = True
                replica_id = piece.lines.replica_id if piece.lines else None
                at, text = when(line.at_ms), shown_text(line.stream, line.text)
                shown = LogLineDocument(at=at, node=node, replica=replica_id, stream=line.stream, text=text)
                if request.follow:
                    shown["at_ms"] = line.at_ms
                await emit(shown)
    if not found and app:
        hint = f"see `freecloud apps show {request.app}`"
        raise MissingError(f"{request.app} has no replica {request.replica_id!r} and no logs from one", hint=hint)
    if not found:
        raise MissingError(f"app {request.app!r} not found, and it left no logs", hint="see `freecloud apps list`")


def line_count(text: str, *, least: int = 1) -> int:
    """Read the parameter `lines`."""
    if not (text.isascii() and text.isdigit() and len(text) < 8) or not least <= int(text) <= LOG_LINES_MAX:
        raise UsageError(f"lines must be a number from {least} to {LOG_LINES_MAX}, not {text!r}")
    return int(text)


async def last_words(services: Services, name: str, replicas: Collection[str]) -> dict[str, str]:
    """The last line of each of these replicas that the app itself wrote."""
    placed = [each for each in services.ledger.state.assignments.values() if each.app == name]
    tails = await replica_tails(services, [each for each in placed if each.replica_id in replicas], LAST_LOG_LINES)
    said: dict[str, str] = {}
    for replica_id in replicas:
        own = [line for line in tails.get(replica_id, ()) if line.stream != "freecloud"]
        if own:
            said[replica_id] = escape_controls(own[-1].text)
    return said


def optional_log_nodes(services: Services, app: str) -> set[NodeId]:
    """Return the other part-time nodes that run nothing of an app. They have old logs at most, and may be asleep."""
    state = services.ledger.state
    used = {each.node for each in state.assignments.values() if each.app == app}
    used |= {services.identity.node_id, *(run.node for run in state.runs.of(app).runs if run.is_active)}
    return {node_id for node_id, member in state.members.items() if member.is_part_time} - used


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
