"""Previews the deploy of one app. Nothing changes."""

from __future__ import annotations

from dataclasses import replace

import trio

from daemon.apps.projects.processes import process_apps
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.apps import Deployment, with_main_app
from daemon.deploys.caller import require_own_manifest
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.checks import check_draft, volume_notices
from daemon.deploys.views.settings import change_documents
from daemon.documents.apps import Plan, Step
from daemon.web.auth import Principal
from scheduler.detached_data import detached_data
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.servers import SERVERS


async def plan_deploy(
    services: AppComponents,
    principal: Principal,
    file: AppYaml,
    unedited: AppYaml | None = None,
    dockerfile_text: str | None = None,
) -> Plan:
    """Describe what a deploy of this manifest would do, or refuse it as the deploy would."""
    deployment = with_main_app(services, principal, Deployment(file, unedited=unedited))
    file, unedited = deployment.manifest, deployment.unedited
    require_own_manifest(principal, file)
    deadline = change_deadline(services)
    barrier = None if services.ledger.leader is None else deadline  # a plan needs no quorum
    draft = await services.scheduler.draft(file, unedited, deadline=barrier)
    await check_draft(services, principal, draft)
    changes = change_documents(services.ledger.state, draft.base, draft.manifest, principal)
    steps: list[Step] = []
    if draft.manifest.bucket:
        from daemon.files.s3.apps import plan_bucket

        steps = await plan_bucket(services, services.files, draft.manifest)
    if draft.manifest.uses_postgres:
        from daemon.deploys.steps.postgres import plan_postgres

        steps += plan_postgres(services.ledger.state, draft.manifest)
    plan = await services.scheduler.plan_manifest(draft.manifest)
    planned: list[Step] = [{"sign": step.sign, "text": step.text} for step in plan.steps]
    changed: list[Step] = [{"sign": "~", "text": change["text"]} for change in changes]
    steps += [*planned[:1], *changed, *planned[1:]]
    notices, detached = list(draft.notices), detached_data(services.ledger.state, draft)
    for key, app in draft.manifest.servers:
        if app not in services.ledger.state.apps:
            steps.insert(0, {"sign": "+", "text": f"install {SERVERS[key].title} from the catalog as {app}"})
    if draft.manifest.processes or process_apps(services.ledger.state, draft.manifest.name):
        from daemon.deploys.processes.checks import plan_processes

        detached += await plan_processes(
            services, principal, replace(draft, joining=deployment.joining), steps, notices
        )
    preview: Plan = {
        "steps": steps,
        "reasons": [*notices, *volume_notices(services, draft), *plan.reasons],
        "changes": changes,
        "detached": detached,
    }
    if (container := draft.manifest.container) is not None:
        from daemon.deploys.views.container_inputs import container_inputs
        from daemon.deploys.views.container_limits import describe_limits
        from daemon.deploys.views.published import planned_ports

        preview["ports"] = planned_ports(draft.manifest)
        preview["limits"] = describe_limits(services, draft.manifest)
        preview["container"] = await trio.to_thread.run_sync(container_inputs, container, dockerfile_text)
    return preview
