"""Previews the deploy of one app. Nothing changes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import field, replace
from typing import TYPE_CHECKING

import trio

from daemon.apps.projects.processes import process_apps
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.apps import Deployment, with_main_app
from daemon.deploys.caller import require_own_manifest
from daemon.deploys.components import AppComponents
from daemon.deploys.removed.reuse import describe_reuse, draft_app
from daemon.deploys.steps.checks import check_draft, stop_notices, volume_notices
from daemon.deploys.steps.cron_zones import with_app_zone
from daemon.deploys.views.settings import change_documents
from daemon.documents.apps import Plan, Step
from daemon.web.auth import Principal
from mesh.dataclass import dataclass
from scheduler.detached_data import detached_data
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.servers import SERVERS

if TYPE_CHECKING:
    from scheduler.manifest.drafts import Draft


@dataclass(frozen=True, slots=True)
class Source:
    """A client's excerpt of the source that it would upload, so that the plan has the volumes for its data."""

    paths: Sequence[str]
    texts: Mapping[str, str]  # of the files that earlier plans wanted
    secrets: Mapping[str, str] = field(repr=False)  # the app's own, which the deploy would store


async def plan_deploy(
    services: AppComponents,
    principal: Principal,
    file: AppYaml,
    unedited: AppYaml | None = None,
    dockerfile_text: str | None = None,
    source: Source | None = None,
) -> Plan:
    """Describe what a deploy of this manifest would do, or refuse it as the deploy would."""
    deployment = with_main_app(services, principal, Deployment(file, unedited=unedited))
    file, unedited = deployment.manifest, deployment.unedited
    require_own_manifest(principal, file)
    deadline = change_deadline(services)
    barrier = None if services.ledger.leader is None else deadline  # a plan needs no quorum
    draft = await draft_app(services, file, unedited, deadline=barrier)
    kept: list[Step] = []
    warnings: list[str] = []
    if source is not None:
        from daemon.apps.detection.project import Project, TextsNeeded
        from daemon.deploys.steps.local_data import volumes_of_source

        try:
            found = await volumes_of_source(services, draft, Project(source.paths, source.texts), source.secrets)
        except TextsNeeded as needed:
            return {"steps": [], "reasons": [], "changes": [], "detached": [], "wanted": needed.paths}
        draft, warnings = replace(draft, manifest=found.manifest), found.warnings
        kept = [{"sign": "+", "text": text} for text in found.changes]
    preview = await _describe(services, principal, replace(draft, joining=deployment.joining), dockerfile_text)
    preview["steps"] += kept
    preview["warnings"] = warnings
    return preview


async def _describe(services: AppComponents, principal: Principal, draft: Draft, dockerfile_text: str | None) -> Plan:
    await check_draft(services, principal, draft)
    draft = await with_app_zone(services, draft)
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

        detached += await plan_processes(services, principal, draft, steps, notices)
    preview: Plan = {
        "steps": steps,
        "reasons": [*notices, *volume_notices(services, draft), *stop_notices(services, draft), *plan.reasons],
        "changes": changes,
        "detached": detached,
        "volumes": [{"name": each.name, "kind": each.kind, "path": each.path} for each in draft.manifest.volumes],
    }
    if kept := await describe_reuse(services, [draft.manifest.name]):
        preview["kept"] = kept
    if (container := draft.manifest.container) is not None:
        from daemon.deploys.views.container_inputs import container_inputs
        from daemon.deploys.views.container_limits import describe_limits
        from daemon.deploys.views.published import planned_ports

        preview["ports"] = planned_ports(draft.manifest)
        preview["limits"] = describe_limits(services, draft.manifest)
        preview["container"] = await trio.to_thread.run_sync(container_inputs, container, dockerfile_text)
    return preview
