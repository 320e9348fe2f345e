"""The part of a replacement that finds the files, SQL shards and app sources that only the lost node had."""

from __future__ import annotations

from functools import partial

import trio

from daemon.api.replacement.plan import Plan, Step, listed
from daemon.api.services import Services
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import live_members, observed
from daemon.cluster.system_objects import SYSTEM_BUCKETS
from mesh.errors import DeadlineError, FreecloudError

AUDIT_S = 900.0
SHARDS_S = 30.0
SOURCES_S = 15.0


def _unless_others_return(services: Services, plan: Plan) -> str:
    present = live_members(services) | {plan.member.node_id} | plan.along_with
    members = services.ledger.state.active_members()
    absent = sorted(each.name for node, each in members.items() if each.trusted and node not in present)
    return f" (unless {' or '.join(absent)} returns with a copy)" if absent else ""


async def add_files(services: Services, plan: Plan) -> None:
    audit, name = services.replica_audit, plan.member.name
    with trio.move_on_after(AUDIT_S) as checking:
        if not (await audit.check_removal(plan.member.node_id)).left:  # which is remembered for the confirmation
            return
        count = await audit.audit()
    if checking.cancelled_caught:
        raise DeadlineError(
            f"cannot tell which files would be lost with {name}",
            why=f"checking their copies took longer than {AUDIT_S:g} s",
            hint=f"run `freecloud storage check`, then `freecloud nodes remove {name} --force {plan.member.node_id}`, "
            "and repeat this command",
        )
    if count.lost:
        names = (f"part of {SYSTEM_BUCKETS[b]}" if b in SYSTEM_BUCKETS else f"{b}/{key}" for b, key, _ in count.named)
        shown = listed(list(dict.fromkeys(names))) + " and others" * (count.lost > len(count.named))
        files = f"{count.lost} stored file{'s' * (count.lost > 1)}"
        plan.lose("files", f"{files} that no running node can read{_unless_others_return(services, plan)}: {shown}")
        plan.afterwards.append("`freecloud storage check` lists the lost files; restore or remove them")
    if count.unlisted:
        plan.lose("files", f"possibly files that could not be checked: {count.unlisted}; see `freecloud storage check`")


async def apps_without_source(services: Services) -> list[str]:
    """Find the apps whose source no running node has. A node's report lists only some, so the others are asked for."""
    state, deadline, lost = services.ledger.state, deadline_in(SOURCES_S), list[str]()
    records = (observed(services, node).record for node in live_members(services) if state.members[node].trusted)
    reported = tuple(prefix for record in records if record is not None for prefix in record.bundles)

    async def look_for(app: str, bundle: str) -> None:
        try:
            await services.scheduler.fetch_source(bundle, deadline=deadline)
        except FreecloudError:
            lost.append(app)

    async with trio.open_nursery() as nursery:
        for name, app in state.apps.items():
            if not (bundle := state.releases[name, app.current].bundle).startswith(reported):
                nursery.start_soon(look_for, name, bundle)
    return sorted(lost)


async def add_sources(services: Services, plan: Plan) -> None:
    if lost := await apps_without_source(services):
        apps = listed(lost)
        plan.lose("sources", f"the source of {apps}, which no running node has{_unless_others_return(services, plan)}")
        plan.afterwards.append(f"deploy these apps again, because their source is lost: {apps}")


async def add_shards(services: Services, plan: Plan) -> None:
    if loss := await services.shards.preview_recovery(live_members(services)):
        plan.lose("shards", f"rows of sharded tables{_unless_others_return(services, plan)}: {loss}")
        what = "continue the SQL shards from the copies that are left"
        plan.before_removal.append(Step(what, partial(_adopt, services, plan)))


async def _adopt(services: Services, plan: Plan) -> str:
    others = services.ledger.state.active_members().keys() - {plan.member.node_id}  # one that is down may return
    plan.afterwards += filter(None, await services.shards.finish_recovery(others, deadline=deadline_in(SHARDS_S)))
    return ""
