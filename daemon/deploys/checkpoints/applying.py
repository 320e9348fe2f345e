"""Carries out the plan of a restore on a stopped group. Every step can be repeated."""

from __future__ import annotations

from functools import partial

from daemon.apps.git.service import FOLLOW
from daemon.apps.projects.members import removal_order
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.plans import Plan, restored_data
from daemon.deploys.checkpoints.releases import add_domains, add_release, create_app
from daemon.deploys.checkpoints.restored_data import restore_data
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.records import store_record
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.removal import remove_app
from daemon.deploys.removed.inventory import wait_until_ended
from daemon.deploys.removed.records import read_removed
from daemon.deploys.rollbacks import pause_following
from daemon.deploys.steps.resources import reopen_database
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.documents.apps import DeployLine
from daemon.secrets.records import change_secret
from scheduler.manifest.manifest import decode_manifest


async def apply_plan(services: AppComponents, plan: Plan, report: ProjectReport) -> None:
    actions = {each["app"]: each["action"] for each in plan.document["services"]}
    for name, value in plan.shared_secrets.items():
        replace_value = partial(_replaced_by, value.encode())
        await change_secret(services.ledger, services.keys, name, replace_value, deadline=change_deadline(services))
    if plan.target.backup and plan.document["databases"]:
        from daemon.deploys.checkpoints.databases import prepare_database

        for name in plan.document["databases"]:
            await prepare_database(services, name, plan.target.databases[name], report.say)
    created = {app: each.manifest for app, each in plan.returns.items() if actions[app] == "create"}
    for app in reversed(removal_order(created)):
        await _create(services, plan, app, report)
    if created and plan.state is not None:
        await store_record(services, plan.document["name"], plan.state.project)
    await restore_data(services, plan.target, plan.document, report)
    for app in (app for app in actions if app not in plan.returns):  # first, because newer ones may hold ports
        report.states[app] = "stopped", ""
        if actions[app] == "remove":
            await report.say(f"removing {app}")
            await remove_app(services, app)
            report.states[app] = "removed", ""
    for app in (app for app in plan.returns if app not in created):
        await _return(services, plan, app, report)


def _replaced_by(value: bytes, present: bytes | None) -> bytes:
    return value


async def _create(services: AppComponents, plan: Plan, app: str, report: ProjectReport) -> None:
    assert plan.state is not None
    service = report.service_of(app)

    async def relay(line: DeployLine) -> None:
        await report.say(line["text"].removeprefix(f"{app}: "), service)

    await report.say("creating the app", service)
    if (removed := read_removed(services, app)) is not None:
        await wait_until_ended(services, removed)
    await app_secrets_of(services).replace_all(app, plan.secrets[app], deadline=change_deadline(services))
    await create_app(services, plan.returns[app], plan.target.apps[app], plan.state.apps[app], relay)
    await add_domains(services, app, plan.domains[app])


async def _return(services: AppComponents, plan: Plan, name: str, report: ProjectReport) -> None:
    """Give a stopped app its saved release, secrets and number of replicas."""
    state, store, entry = services.ledger.state, app_secrets_of(services), plan.target.apps[name]
    release = plan.returns[name].release
    await store.promote(name, deadline=change_deadline(services))
    if name in plan.secrets:
        await store.replace_all(name, plan.secrets[name], deadline=change_deadline(services))
    if state.apps[name].current != release.number:
        await report.say(f"returning to release {release.number}", report.service_of(name))
        if (name, release.number) not in state.releases:
            assert plan.state is not None
            await add_release(services, plan.returns[name], entry, plan.state.apps[name])
        restored = restored_data(state, plan.document, decode_manifest(release.manifest))
        planned, deadline = services.scheduler.check_rollback(name, release.number, restored), change_deadline(services)
        await reopen_database(services, planned.manifest, deadline=deadline)
        roll_back = partial(
            services.scheduler.rollback, name, release.number, restored=restored, is_final=True, deadline=deadline
        )
        if FOLLOW + name in state.secrets:
            await pause_following(services, name, roll_back)
            report.warn(
                report.service_of(name), f"it deploys no new commits until you run `freecloud git resume {name}`"
            )
        else:
            await roll_back()
    await services.ledger.read_barrier(deadline=change_deadline(services))
    if state.apps[name].replicas != entry.replicas and services.scheduler.manifest_of(name).autoscale is None:
        await services.scheduler.scale(name, entry.replicas, deadline=change_deadline(services))
