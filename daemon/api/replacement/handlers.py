"""The handlers of the routes in `daemon.api.cluster.replacement`."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from functools import partial

import trio

from consensus.ledger.records import Member, MemberStatus
from consensus.ledger.voters import is_stopping
from daemon.api.body import json_of
from daemon.api.cluster.leaving import check_quorum, commit_removal, release_votes
from daemon.api.cluster.nodes import issue_invite
from daemon.api.cluster.replacement import REPLACE
from daemon.api.operations import Call
from daemon.api.replacement import copies, remains
from daemon.api.replacement.plan import Plan, Step
from daemon.api.replacement.volumes import add_volumes
from daemon.api.services import Services
from daemon.apps.volumes.warnings import show_age
from daemon.cluster.invites import check_invite
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import find_member, live_members, observed
from daemon.documents.recovery import Replacement, ReplacementPlan
from daemon.web.answers import Emit, Lines
from mesh.errors import ConflictError, DeadlineError, NoQuorumError, RefusedError, UnavailableError, UsageError

INVITE_MS = 24 * 3600 * 1000
REPEAT_S = 10.0

FIRST_CONTACT_S = 20.0
"""The wait for a verdict on a member that this node has not heard since its own start, or only suspects."""


async def preview(call: Call) -> ReplacementPlan:
    services = call.services
    member = await _lost_member(services, call.path("name"))
    plan = await _plan(services, member, filter(None, call.query("along_with").split(",")))
    place = ["name"] + [f"zone {member.zone}"] * bool(member.zone)
    place += [f"label {key}={value}" for key, value in member.labels] + ["part-time role"] * member.is_part_time
    invite = f"invite a new machine, which gets its {', '.join(place)}"
    return {
        "name": member.name,
        "id": member.node_id,
        "summary": _summary(services, member),
        "may_return": bool(_why_it_may_return(services, member)),
        "losses": plan.losses,
        "accept": sorted(plan.accept),
        "steps": [*(step.what for step in _steps(call, plan)), invite],
        "afterwards": plan.afterwards,
    }


async def replace_node(call: Call) -> Lines[Replacement]:
    services, wanted = call.services, await json_of(call, REPLACE)
    life_ms = INVITE_MS if wanted.get("life_ms") is None else wanted["life_ms"]
    if life_ms < 1:
        raise UsageError("an invite's lifetime must be more than 0 and at most 30 days", code="limit.invite")
    check_invite(uses=1, life_ms=life_ms)
    member = await _lost_member(services, call.path("name"))
    what = f"cannot replace {member.name}"
    if (why := _why_it_may_return(services, member)) and not wanted.get("gone"):
        hint = "if it will not return, add --gone"
        raise RefusedError(what, why=f"it {why}, so it may return", hint=hint, code="member.may-return")
    plan = await _plan(services, member, wanted.get("along_with") or ())
    if more := plan.accept.difference(wanted["accept"]):
        why = f"it would lose more than was accepted ({', '.join(sorted(more))})"
        raise ConflictError(what, why=why, hint="repeat the command to see the new plan", code="member.plan-changed")
    return Lines(lambda emit: _carry_out(call, plan, life_ms, emit))


async def _lost_member(services: Services, name: str) -> Member:
    """Return the member to replace, as of the latest cluster state. Raise if it cannot be replaced."""
    member = find_member(services, name)
    what = f"cannot replace {member.name}"
    _check_not_alive(services, member, ("alive",))
    try:
        await services.ledger.read_barrier(deadline=change_deadline(services))
    except (NoQuorumError, DeadlineError) as error:
        hint = "start the other nodes; or if they will not return, run `freecloud recover` first"
        raise NoQuorumError(what, why="the mesh has no quorum", hint=hint) from error
    member = find_member(services, name)
    if member.replaced_by:
        raise RefusedError(what, why="a new machine has taken its place already", code="member.replaced")
    if member.node_id in services.ledger.state.hosted:
        hint = f"run `freecloud nodes remove {member.name}`, and then `freecloud nodes add`"
        raise RefusedError(what, why="it is a hosted node", hint=hint, code="member.hosted")
    with trio.move_on_after(FIRST_CONTACT_S):
        while _is_undecided(services, member):
            await services.change_signal.wait_after(services.change_signal.count)
    _check_not_alive(services, member)
    if _is_undecided(services, member):
        why = "this node has only just started, and does not know yet whether it is running"
        raise UnavailableError(what, why=why, hint="try again in a minute")
    return member


def _is_undecided(services: Services, member: Member) -> bool:
    if member.status is MemberStatus.REMOVED:
        return False
    state = observed(services, member.node_id).state
    is_watched = member.is_always_on and not is_stopping(member) and member.node_id not in services.ledger.state.outs
    return state == "suspect" or (state == "unknown" and is_watched)


def _check_not_alive(services: Services, member: Member, states: tuple[str, ...] = ("alive", "suspect")) -> None:
    if member.status is not MemberStatus.REMOVED and observed(services, member.node_id).state in states:
        name = member.name
        raise RefusedError(
            f"cannot replace {name}",
            why="it is alive",
            hint=f"if it has just failed, try again in a minute; to retire it without loss, run `freecloud nodes drain "
            f"{name} --wait` and `freecloud nodes remove {name}`, and then this command for the invite",
            code="member.alive",
        )


def _why_it_may_return(services: Services, member: Member) -> str:
    if member.status is MemberStatus.REMOVED:
        return ""
    state = observed(services, member.node_id).state
    if member.is_part_time:
        return "is part-time"
    if is_stopping(member) or state in ("left", "away"):
        return "was stopped cleanly"
    return "is untrusted, and has not reported to this node" if state == "unknown" and not member.trusted else ""


def _summary(services: Services, member: Member) -> str:
    if member.status is MemberStatus.REMOVED:
        return f"{member.name} has been removed already"
    heard_s = observed(services, member.node_id).heard_s
    heard = "" if heard_s is None else f", and was last heard {show_age(int(heard_s * 1000))} ago"
    return f"{member.name} {_why_it_may_return(services, member) or 'is down'}{heard}"


async def _plan(services: Services, member: Member, along_with: Iterable[str]) -> Plan:
    state = services.ledger.state
    plan = Plan(member, frozenset(along_with))
    if not plan.is_removed:
        await check_quorum(services, member)
    if member.trusted:
        await copies.add_shards(services, plan)
        if state.postgres.server is not None:
            from daemon.api.replacement.postgres import add_postgres

            await add_postgres(services, plan)
        await add_volumes(services, plan)
        await copies.add_sources(services, plan)
    if not plan.is_removed:
        await copies.add_files(services, plan)
    remains.add_shares(services, plan)
    remains.add_backups(services, plan)
    remains.add_other_nodes(services, plan)
    return plan


def _steps(call: Call, plan: Plan) -> list[Step]:
    removal = Step(f"remove {plan.member.name}, so that it can never rejoin", partial(_remove, call, plan.member))
    return [*plan.before_removal, *[removal] * (not plan.is_removed), *plan.after_removal]


async def _remove(call: Call, member: Member) -> str:
    """Remove the member. The plan has taken the place of the checks for its data, but not of those for a quorum."""
    services = call.services
    voters = await release_votes(services, member)
    _check_not_alive(services, member)
    holders = {node for node in live_members(services) if services.ledger.state.members[node].trusted}
    await commit_removal(services, member, f"{call.principal.name}, to replace it", voters | holders)
    await services.ledger.read_barrier(deadline=change_deadline(services))
    return f"removed {member.name}"


async def _carry_out(call: Call, plan: Plan, life_ms: int, emit: Emit[Replacement]) -> None:
    member = plan.member
    line: Replacement = {
        "name": member.name,
        "id": member.node_id,
        "text": "",
        "done": False,
        "completed": [],
        "afterwards": [],
        "invite": None,
        "command": None,
    }

    async def repeat() -> None:
        while True:
            await trio.sleep(REPEAT_S)
            await emit(line)

    for step in _steps(call, plan):
        _check_not_alive(call.services, call.services.ledger.state.members[member.node_id])  # it may have come back
        line["text"] = step.what
        await emit(line)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(repeat)
            line["completed"] += filter(None, [await step.run()])
            nursery.cancel_scope.cancel()
    await _invite(call, plan, life_ms, line)
    await emit({**line, "text": f"{member.name} is ready to be replaced", "done": True, "afterwards": plan.afterwards})


async def _invite(call: Call, plan: Plan, life_ms: int, line: Replacement) -> None:
    member = plan.member
    line["invite"] = invite = await issue_invite(
        call, 1, life_ms, member.labels, trusted=member.trusted, replaces=member.node_id
    )
    line["command"] = shlex.join(["freecloud", "join", invite["token"]])
