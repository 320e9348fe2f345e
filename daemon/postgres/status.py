"""Describes the managed server from the cluster state and the reports of its members."""

from __future__ import annotations

from consensus.ledger.postgres_records import Member, Server
from daemon.documents.postgres import MemberRole, MemberState, PostgresMember, PostgresStatus
from daemon.postgres.context import PostgresContext
from scheduler.postgres.model import Report, State

ROLES: tuple[MemberRole, ...] = ("primary", "standby", "spare")
STATES: dict[State, MemberState] = {State.INSTALLING: "installing", State.COPYING: "copying", State.BROKEN: "broken"}


async def read_status(context: PostgresContext) -> PostgresStatus:
    server = context.require_server()
    reports = await context.reports_of(member.node for member in server.members)
    members = [_describe(context, server, member, reports.get(member.node)) for member in server.members]
    return {"version": server.version, "epoch": server.epoch, "in_sync": server.in_sync, "members": members}


def _describe(context: PostgresContext, server: Server, member: Member, report: Report | None) -> PostgresMember:
    return {
        "node": context.name_of(member.node),
        "role": "joining" if member == server.joiner else ROLES[server.chain.index(member)],
        "state": _state(member, report),
        "problem": (report and report.problem) or None,
    }


def _state(member: Member, report: Report | None) -> MemberState:
    if report is None:
        return "unreachable"
    if report.member != member.id:
        return "starting"
    if report.state is not State.RUNNING:
        return STATES.get(report.state, "starting")
    return "serving" if report.is_serving else "streaming" if report.is_streaming else "waiting"
