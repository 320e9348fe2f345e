"""Renames an app or a project.

A name is part of an app's database role, of its volumes' folders and of much else. A rename therefore stops the apps,
copies them as a clone does, hands their domains, tokens and users to the copies, and removes the originals. Their data
stays until it is purged. Every step can be repeated, and a failure before the hand-over starts the originals again.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from consensus.ledger.ledger_entries import TransferAccess
from consensus.ledger.ledger_state import LedgerState
from daemon.accounts import store as accounts
from daemon.apps.git import following
from daemon.apps.git.follow_store import put_follow, read_follow
from daemon.apps.projects.checkpoints import LEVEL
from daemon.apps.projects.cloning import clone_names
from daemon.apps.projects.members import current_manifests, removal_order
from daemon.apps.projects.ownership import all_groups
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.clones import CloneRequest, plan_clone, store_copy
from daemon.deploys.checkpoints.confirmations import unconfirmed_secrets
from daemon.deploys.checkpoints.history import change_history, lock_of, read_checkpoints
from daemon.deploys.checkpoints.pending import Pending, RestoreRequest, check_not_restoring, read_pending, write_pending
from daemon.deploys.checkpoints.restored_data import wait_for_volumes
from daemon.deploys.checkpoints.restores import Restore
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import Work
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.removal import prepare_removals, remove_app
from daemon.deploys.removed.purge import purge
from daemon.deploys.removed.tables import read_app_tables, read_granted
from daemon.deploys.stopping import stop, wait_for_exit
from daemon.documents.checkpoints import ClonePlan
from daemon.documents.projects import ProjectLine
from daemon.web.answers import Emit
from mesh.errors import DeadlineError, FreecloudError, MissingError, RefusedError
from mesh.levels import GATE
from mesh.rpc.failures import sole_error
from scheduler.manifest.manifest import Manifest
from scheduler.shared_databases import database_name


async def plan_rename(services: AppComponents, group: str, name: str) -> ClonePlan:
    """Check a rename, and describe it. Nothing changes."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    GATE.require(LEVEL)
    state = services.ledger.state
    if not (members := all_groups(state).get(group)):
        raise MissingError(f"cannot rename {group}", why="it has been removed", hint="restore it first")
    _check_unused(state, group, members)
    if names := unconfirmed_secrets(services, group):  # the new name would start without the confirmation
        why = f"it is a clone, and these secrets are not confirmed: {', '.join(names)}"
        raise RefusedError(f"cannot rename {group}", why=why, hint="first keep, change or remove each")
    plan = await plan_clone(services, CloneRequest(group, name, is_rename=True))
    if unready := sorted(members.keys() - plan["apps"].keys()):
        raise RefusedError(
            f"cannot rename {group}", why=f"{unready[0]} has never run", hint="deploy or remove it first"
        )
    tables = await read_app_tables(services.instances)
    for app, manifest in members.items():
        rights = await read_granted(services.instances, app, database_name(state, manifest))
        rights += [f"the privileges of {role} on its tables" for role in tables[app].grantees] if app in tables else []
        if rights:
            plan["notes"].append(f"grant these again for {plan['apps'][app]}: {', '.join(sorted(rights))}")
        if read_follow(services, app) is not None:
            new = plan["apps"][app]
            plan["notes"].append(f"run `freecloud git resume {new}`, and give the repository its new webhook URL")
    plan["notes"].append(f"write the new name in app.yaml, or deploy with `--name {name}`")
    plan["notes"].append(f"{group} keeps a copy of its data until you run `freecloud apps purge {group}`")
    return plan


def _check_unused(state: LedgerState, group: str, members: Mapping[str, Manifest]) -> None:
    for app, each in current_manifests(state).items():
        named = {each.database_app, each.volume_app, *dict(each.network.uses).values(), *each.shares_data_with}
        if app not in members and not named.isdisjoint({group, *members}):
            hint = f"first deploy {app} without that name, or remove it"
            raise RefusedError(f"cannot rename {group}", why=f"{app} refers to it", hint=hint, code="app.in-use")


async def accept_rename(services: AppComponents, group: str, name: str) -> Work[ProjectLine]:
    await services.ledger.read_barrier(deadline=change_deadline(services))
    earlier = read_pending(services, name)
    was_begun = earlier is not None and earlier.request.is_rename and earlier.request.original == group
    if not was_begun:
        await plan_rename(services, group, name)

    async def run(emit: Emit[ProjectLine]) -> None:
        report = ProjectReport(services, name, emit)

        async def rename() -> ProjectLine:
            if not was_begun:
                await _begin(services, group, name, report)
            return await finish_rename(services, group, name, report)

        await emit(await lock_of(services, name).run(rename, report.on_wait))

    return Work("deploy.rename", f"the rename of {group}", run, can_cancel=False, failure_event="project.failed")


async def _begin(services: AppComponents, group: str, name: str, report: ProjectReport) -> None:
    async def record() -> None:
        report.notes += (await plan_rename(services, group, name))["notes"]
        members = all_groups(services.ledger.state)[group]
        check_not_restoring(services, min(members), "rename")
        running = [app for app in members if not services.ledger.state.runs.is_stopped(app)]
        request = RestoreRequest(name, original=group, is_rename=True, running=running)
        await write_pending(services, name, Pending(request))

    await lock_of(services, group).run(record, report.on_wait)  # a deploy of the project ends first


async def finish_rename(
    services: AppComponents, group: str, name: str, report: ProjectReport, *, is_last: bool = True
) -> ProjectLine:
    """Continue a rename from its record. The caller holds the lock of the new name."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    pending = read_pending(services, name)
    if pending is None and group in all_groups(services.ledger.state):
        raise RefusedError(
            f"cannot rename {group}", why="the mesh has given up the interrupted attempt", hint="try again"
        )
    request = RestoreRequest(name, 0, original=group, is_rename=True) if pending is None else pending.request

    async def hand_over() -> None:
        await _hand_over(services, request, report)

    try:
        if pending is not None and request.to is None:
            request = replace(request, to=await _save_original(services, request, report))
            await write_pending(services, name, replace(pending, request=request))
        return await Restore(services, request, report, was_begun=True, is_last=is_last, hand_over=hand_over).run()
    except (FreecloudError, BaseExceptionGroup) as failure:
        pending = read_pending(services, name)
        if not is_last or pending is None or pending.is_applied:
            raise
        await _give_up(services, request)
        error = sole_error(failure)
        error.hint = f"{group} keeps its name, and runs as before"
        raise error from None


async def _save_original(services: AppComponents, request: RestoreRequest, report: ProjectReport) -> int:
    """Stop the apps, and return the number of the checkpoint that creates their copies."""
    members = all_groups(services.ledger.state).get(request.original, {})
    await prepare_removals(services, removal_order(members))  # this gives a volume to what they have written elsewhere
    for app in removal_order(members):
        await report.say(f"stopping {app}")
        await stop(services, app)
        if await wait_for_exit(services, app, members[app].stop.grace_s):
            raise DeadlineError(f"cannot rename {request.original}", why=f"a replica of {app} has not exited")
    clone = CloneRequest(request.original, request.group, is_rename=True, running=request.running)
    return await store_copy(services, clone, report)


async def _hand_over(services: AppComponents, request: RestoreRequest, report: ProjectReport) -> None:
    members = all_groups(services.ledger.state).get(request.original, {})
    for app, new in clone_names(request.original, request.group, members, {}).apps.items():
        await services.ledger.propose(TransferAccess(app, new), deadline=change_deadline(services))
        await accounts.rename_app(services, app, new)
        if (follow := read_follow(services, app)) is not None:
            await _follow_paused(services, new, follow)
    await services.ledger.read_barrier(deadline=change_deadline(services))
    for app in removal_order(members):
        await report.say(f"removing {app}")
        await remove_app(services, app)


async def _follow_paused(services: AppComponents, app: str, follow: following.Follow) -> None:
    await put_follow(services, app, lambda _: following.paused(follow, "the app was renamed"))


async def _give_up(services: AppComponents, request: RestoreRequest) -> None:
    """Start the originals again, and delete the unfinished copies."""
    name, state = request.group, services.ledger.state
    copies = all_groups(state).get(name, {})
    saved = {app for each in read_checkpoints(services, name) for app in each.apps}
    await wait_for_volumes(services, copies)
    for app in removal_order(copies):
        await remove_app(services, app)
    await write_pending(services, name, None)
    for app in (app for app in request.running if app in state.apps):
        await services.scheduler.switch(app, stop=False, deadline=change_deadline(services))
    await change_history(services, name, lambda _: [])
    for app in sorted(saved):
        with suppress(MissingError):  # it has left nothing, or has gone with its project
            await purge(services, app, dry_run=False)
