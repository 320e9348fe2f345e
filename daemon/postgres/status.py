"""Describes the managed server from the cluster state and the reports of its members."""

from __future__ import annotations

import trio

from consensus.ledger.features.replica_sets import Member, Retired
from daemon.base.clock import wall_ms, when
from daemon.documents.postgres import (
    MemberRole,
    MemberState,
    PostgresArchive,
    PostgresKeptCopy,
    PostgresLog,
    PostgresMember,
    PostgresStatus,
)
from daemon.postgres.archive_store import ArchiveStore
from daemon.postgres.inspection import inspect, inspect_all
from daemon.postgres.node import PostgresNode
from mesh.errors import FreecloudError, UnavailableError, UsageError
from mesh.names import NodeId
from scheduler.postgres.archive import window_of
from scheduler.postgres.health import Health
from scheduler.postgres.settings import SETTINGS, connection_limit
from scheduler.replication.model import State

ARCHIVE_S = 3.0

ROLES: tuple[MemberRole, ...] = ("primary", "standby", "spare")
STATES: dict[State, MemberState] = {
    State.INSTALLING: "installing",
    State.COPYING: "copying",
    State.BROKEN: "broken",
    State.STOPPED: "stopped",
    State.DIVERGED: "waiting",
    State.REWINDING: "rewinding",
}


async def read_status(node: PostgresNode) -> PostgresStatus:
    health = await node.watch.read()
    server, state = health.server, node.context.core.ledger.state.postgres
    max_connections = dict(server.settings).get("max_connections", SETTINGS["max_connections"].default)
    return {
        "version": server.version,
        "epoch": server.epoch,
        "in_sync": server.in_sync,
        "members": [_describe(health, member) for member in server.members],
        "guarantee": health.guarantee(),
        "writable": health.commits and not health.is_read_only,
        "can_fail_over": health.can_fail_over,
        "connections": health.report(server.primary).connections,
        "max_connections": max_connections,
        "max_connections_per_database": connection_limit(max_connections, len(state.databases)),
        "databases": sorted(state.databases),
        "changed_at": when(server.changed_ms),
        "reason": server.reason or "the server was created",
        "archive": await _describe_archive(node, health),
        "kept_copies": await describe_kept(node, [each for each in state.retired if each.is_kept]),
        "warnings": [str(problem) for problem in health.problems()],
    }


async def _describe_archive(node: PostgresNode, health: Health) -> PostgresArchive:
    server, spans, until_ms = health.server, None, 0
    report = health.report(server.primary)
    why = f"timed out after {ARCHIVE_S:g} s" if health.has_quorum else "the mesh has no quorum"
    try:
        with trio.move_on_after(ARCHIVE_S if health.has_quorum else 0):
            replays = await ArchiveStore(node.context.files, server.id).replays(server.generation)
            spans, until_ms = window_of(replays, wall_ms()), replays[-1].until_ms if replays else 0
    except FreecloudError as error:
        why = str(error)
    return {
        "restorable": None if spans is None else [{"start": when(e.from_ms), "end": when(e.to_ms)} for e in spans],
        "base_backup_at": when(report.base_backup_ms) or None,
        "archived_until": when(until_ms) or None,
        "backlog": report.archive_backlog,
        "problem": report.archive_problem or (f"cannot read the archive: {why}" if spans is None else None),
    }


async def read_log(node: PostgresNode, on: NodeId | None, lines: int) -> PostgresLog:
    """Return the last lines that PostgreSQL logged on a node, by default the primary's."""
    context = node.context
    on = on or context.require_server().primary.node
    name = context.name_of(on)
    if not context.core.ledger.state.members[on].trusted:
        raise UsageError(f"{name} is an untrusted node, and never runs PostgreSQL")
    try:
        log = (await inspect(context, on, lines)).log
    except UnavailableError as error:
        raise UnavailableError(f"cannot read PostgreSQL's log on {name}", why="the node does not answer") from error
    return {"node": name, "lines": log.decode(errors="replace").split("\n")[:-1]}


async def describe_kept(node: PostgresNode, copies: list[Retired]) -> list[PostgresKeptCopy]:
    found = await inspect_all(node.context, node.watch.reachable(each.node for each in copies))
    return [
        {
            "id": each.id,
            "node": node.context.name_of(each.node),
            "since": when(each.since_ms),
            "path": f"{found[each.node].root}/{each.id}/work/data" if each.node in found else None,
        }
        for each in copies
    ]


def _describe(health: Health, member: Member) -> PostgresMember:
    server, report = health.server, health.report(member)
    return {
        "node": health.name(member),
        "role": "joining" if member == server.joiner else ROLES[server.chain.index(member)],
        "state": _state(health, member),
        "position": f"{report.position >> 32:X}/{report.position & 0xFFFFFFFF:X}" if health.is_up(member) else None,
        "lag_bytes": health.lag_bytes(member),
        "version": report.version or None,
        "problem": _problem(health, member),
    }


def _problem(health: Health, member: Member) -> str | None:
    report = health.report(member)
    if report.problem or report.is_disk_full:
        return report.problem or "its disk is full"
    return "it lacks the latest commits" if health.server.is_behind and member == health.server.joiner else None


def _state(health: Health, member: Member) -> MemberState:
    report = health.report(member)
    if member.node not in health.reports:
        return "unreachable"
    if report.state is not State.RUNNING:
        return STATES.get(report.state, "starting")
    return "serving" if report.is_serving else "streaming" if report.is_streaming else "waiting"
