"""The part of a replacement that keeps the managed PostgreSQL server going. It is loaded only with a server."""

from __future__ import annotations

from functools import partial

from consensus.ledger.features.postgres_records import Origin
from consensus.ledger.features.replica_sets import Keep
from daemon.api.replacement.plan import Plan, Step
from daemon.api.services import Services
from daemon.cluster.member_status import live_members
from daemon.postgres.progress import until_confirmed, wait_for
from daemon.postgres.recovery import choose_source, prepare_recovery
from mesh.errors import ConflictError, DeadlineError, RefusedError
from mesh.names import NodeId
from scheduler.postgres.health import RECOVER, SEE_STATUS, Health
from scheduler.postgres.recovery import Source, why_not_needed

KEY = "postgres"

RESUME_S = 120.0
"""The wait for commits after the removal. A large copy takes longer, and must not hold back the invite."""


def needs_recovery(health: Health, node: NodeId) -> bool:
    """Check whether a node has the primary, and no replica is known to have every commit.

    In all other cases the removal is enough: the leader then promotes a replica, or goes on without this one.
    """
    server = health.server
    is_lost = server.origin is Origin.EXISTING and server.primary.node == node and not health.can_promote
    return is_lost and not why_not_needed(health, has_choice=False)


async def add_postgres(services: Services, plan: Plan) -> None:
    node, name = plan.member.node_id, plan.member.name
    health = await services.postgres.node.watch.read()
    server, keeps = health.server, {each.keep for each in services.ledger.state.postgres.retired if each.node == node}
    if Keep.ALWAYS in keeps:
        plan.lose(KEY, f"the copy of PostgreSQL that {name} keeps, with the commits that a recovery has given up")
    if needs_recovery(health, node):
        if not await _add_recovery(services, plan, health):
            return
    elif server.primary.node not in (node, *health.reports) and not health.is_failing_over:
        primary = health.name(server.primary)
        if server.member_on(node) or Keep.UNTIL_IN_SYNC in keeps:
            plan.lose(KEY, f"the copy of PostgreSQL on {name}, while {health.trouble(server.primary)}")
        if server.primary.node not in plan.along_with:
            plan.afterwards.append(f"PostgreSQL needs {primary}; start it, or run `freecloud nodes replace {primary}`")
        return
    elif health.commits:
        return
    what = "wait until PostgreSQL accepts writes"
    if server.primary.node == node and health.can_promote:
        what = f"let {health.successors()} take over PostgreSQL, which loses no commit"
    plan.after_removal.append(Step(what, partial(_wait_for_commits, services, plan)))


async def _add_recovery(services: Services, plan: Plan, health: Health) -> bool:
    try:
        source = await choose_source(services.postgres.node, health, None)
    except RefusedError as error:
        plan.lose(KEY, f"the only current copy of PostgreSQL, and no other node can continue it ({error.why})")
        plan.afterwards.append(
            f"PostgreSQL stays unavailable; when the new machine has joined, run {RECOVER}, or restore a backup"
        )
        return False
    plan.lose(_key_of(source), f"PostgreSQL continues from {source.what}: {source.loss}")
    plan.accept.add(KEY)  # the copies that it sets aside on other lost nodes
    plan.before_removal.append(Step(f"recover PostgreSQL from {source.what}", partial(_recover, services, plan)))
    return True


def _key_of(source: Source) -> str:
    """Name the data of a recovery, because consent to one copy does not cover an older one."""
    return f"{KEY}:{'archive' if source.origin is Origin.ARCHIVE else source.member.id}"


async def _quietly(text: str) -> None:
    """Leave out a line of progress; the step's own is shown."""


async def _recover(services: Services, plan: Plan) -> str:
    node = services.postgres.node
    if not needs_recovery(await node.watch.read(), plan.member.node_id):
        return ""

    def check(source: Source) -> None:
        if _key_of(source) not in plan.accept:
            what, why = f"cannot replace {plan.member.name}", f"PostgreSQL would now continue from {source.what}"
            raise ConflictError(
                what, why=why, hint="repeat the command to see the new plan", code="member.plan-changed"
            )

    work = await prepare_recovery(node, None, accept_loss=True, check=check)
    return (await work(_quietly))[0]


async def _wait_for_commits(services: Services, plan: Plan) -> str:
    node, state = services.postgres.node, services.ledger.state
    absent = {node_id for node_id, each in state.active_members().items() if each.is_always_on} - live_members(services)

    def pending(health: Health) -> str:
        is_stuck = any(each.node in absent for each in health.server.members)
        return "" if is_stuck else until_confirmed(health)

    try:
        health = await wait_for(node, _quietly, pending, RESUME_S)
    except DeadlineError as error:
        plan.afterwards.append(f"PostgreSQL accepts no writes yet ({error.why}); {SEE_STATUS}")
        return ""
    if not health.commits:
        if not absent <= plan.along_with:
            plan.afterwards.append(f"PostgreSQL accepts no writes yet, because another node is missing; {SEE_STATUS}")
        return ""
    return f"PostgreSQL accepts writes, with its primary on {health.name(health.server.primary)}"
