"""The route for an app's logs, and the log excerpts that other routes show."""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Sequence

import trio

from consensus.ledger.records import Assignment
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.api.views import by_name
from daemon.base.clock import deadline_in, wall_ms, when
from daemon.cluster.member_status import observed
from daemon.documents.apps import LogLine as LogLineDocument
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema
from mesh.errors import MissingError, UsageError
from mesh.names import NodeId
from scheduler.runtimes.logs import escape_controls, first_note, shown_text
from scheduler.runtimes.messages import LogLine, LogsRequest
from scheduler.untrusted_output import may_have_logs

LOGS = schema((), replica="string", lines="integer", follow="boolean")

LAST_LOG_LINES = 20
TAILS_MAX = 32
LOG_LINES_S = 5.0
LOG_LINES_MAX = 10_000

NAME = re.compile(r"[a-z0-9-]{1,60}")
LOG_ID = re.compile(r"[a-z0-9-][a-z0-9.-]{0,109}")
"""Of an app, and of a replica or a one-off run. Anything else is never sent to another node as a name."""


async def app_logs(call: Call) -> Lines[LogLineDocument]:
    """Of an app that was removed, too: its logs stay for a day."""
    name, replica_id = call.path("name"), call.query("replica")
    check_log_names(name, replica_id)
    request = LogsRequest(name, replica_id, line_count(call.query("lines", "100")), call.is_set("follow"))
    if request.follow and name not in call.services.ledger.state.apps:
        raise MissingError(
            f"app {name!r} not found",
            why="only a deployed app's logs can be followed",
            hint="see `freecloud apps list`",
        )
    return Lines(lambda emit: stream_logs(call.services, request, emit))


def check_log_names(name: str, replica_id: str) -> None:
    """Raise MissingError for a name that no app or replica can have."""
    if not NAME.fullmatch(name):
        raise MissingError(f"app {name!r} not found", hint="see `freecloud apps list`")
    if replica_id and not LOG_ID.fullmatch(replica_id):
        raise MissingError(f"{name} has no replica {replica_id!r}", hint=f"see `freecloud apps show {name}`")


async def stream_logs(services: Services, request: LogsRequest, emit: Emit[LogLineDocument]) -> None:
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


def line_count(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) < 8) or not 1 <= int(text) <= LOG_LINES_MAX:
        raise UsageError(f"lines must be a number from 1 to {LOG_LINES_MAX}, not {text!r}")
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


async def replica_tails(services: Services, placed: Sequence[Assignment], lines_max: int) -> dict[str, list[LogLine]]:
    """Return the last lines that each of these replicas wrote, leaving out those of an earlier app of the same name."""
    tails: dict[str, list[LogLine]] = {}

    async def fetch(assignment: Assignment) -> None:
        lines = await log_tail(services, assignment.node, assignment.app, assignment.replica_id, lines_max)
        tails[assignment.replica_id] = own_lines(lines, assignment, is_full=len(lines) >= lines_max)

    async with trio.open_nursery() as nursery:
        for assignment in placed[-TAILS_MAX:]:
            nursery.start_soon(fetch, assignment)
    return tails


def own_lines(lines: Sequence[LogLine], assignment: Assignment, *, is_full: bool) -> list[LogLine]:
    """Return the lines that belong to this assignment. Replica ids start again when an app is removed and deployed.

    The replica's first note decides. It is missing if the tail is full, or the node runs an older version. Then the
    times decide, unless the node's clock is so far behind that no line would be left.
    """
    note = first_note(assignment.release, assignment.index)
    for at, line in enumerate(lines):
        if line.stream == "freecloud" and line.text == note:
            return list(lines[at + 1 :])
    newer = [line for line in lines if line.at_ms >= assignment.created_ms]
    return list(lines) if is_full and not newer else newer


async def log_tail(services: Services, node: NodeId, app: str, log_id: str, lines_max: int) -> list[LogLine]:
    """Return the end of one log, or as much of it as its node sends in a moment."""
    lines: list[LogLine] = []
    deadline = deadline_in(LOG_LINES_S)
    nodes = [node] if node in log_nodes(services, app) else []
    with trio.move_on_at(deadline):
        async with services.logs.gather(LogsRequest(app, log_id, lines_max, False), nodes, deadline=deadline) as pieces:
            async for piece in pieces:
                lines += piece.lines.lines if piece.lines else ()
    return lines


def log_nodes(services: Services, app: str) -> list[NodeId]:
    """Return the members that may have logs of an app and can be asked now."""
    state = services.ledger.state
    members = [node_id for node_id in state.active_members() if may_have_logs(state, node_id, app)]
    return [node_id for node_id in members if observed(services, node_id).state in ("alive", "suspect")]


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
