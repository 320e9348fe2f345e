"""Reads the last lines of replicas' logs from their nodes."""

from __future__ import annotations

from collections.abc import Sequence

import trio

from consensus.ledger.records import Assignment
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import observed
from daemon.deploys.components import AppComponents
from mesh.names import NodeId
from scheduler.runtimes.logs import first_note
from scheduler.runtimes.messages import LogLine, LogsRequest
from scheduler.untrusted_output import may_have_logs

LAST_LOG_LINES = 20
TAILS_MAX = 32
LOG_LINES_S = 5.0
LOG_LINES_MAX = 10_000


async def replica_tails(
    services: AppComponents, placed: Sequence[Assignment], lines_max: int
) -> dict[str, list[LogLine]]:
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

    The replica's first note decides. It is missing if the tail is full, or an older version began the log. Then the
    times decide, unless the node's clock is so far behind that no line would be left.
    """
    note = first_note(assignment.release, assignment.index)
    for at, line in enumerate(lines):
        if line.stream == "freecloud" and line.text == note:
            return list(lines[at + 1 :])
    newer = [line for line in lines if line.at_ms >= assignment.created_ms]
    return list(lines) if is_full and not newer else newer


async def log_tail(services: AppComponents, node: NodeId, app: str, log_id: str, lines_max: int) -> list[LogLine]:
    """Return the end of one log, or as much of it as its node sends in a moment."""
    lines: list[LogLine] = []
    deadline = deadline_in(LOG_LINES_S)
    nodes = [node] if node in log_nodes(services, app) else []
    with trio.move_on_at(deadline):
        async with services.logs.gather(LogsRequest(app, log_id, lines_max, False), nodes, deadline=deadline) as pieces:
            async for piece in pieces:
                lines += piece.lines.lines if piece.lines else ()
    return lines


def log_nodes(services: AppComponents, app: str) -> list[NodeId]:
    """Return the members that may have logs of an app and can be asked now."""
    state = services.ledger.state
    members = [node_id for node_id in state.active_members() if may_have_logs(state, node_id, app)]
    return [node_id for node_id in members if observed(services, node_id).state in ("alive", "suspect")]
