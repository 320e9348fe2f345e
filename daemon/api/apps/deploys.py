"""The deploy route: create a release and stream its progress until it is healthy or has failed."""

from __future__ import annotations

from daemon.api.apps.app_resources import lock_packages, open_resources
from daemon.api.apps.domains import check_domains
from daemon.api.apps.rollouts import deploy_line, follow
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.apps import DeployLine
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema
from scheduler.service import parse_manifest

DEPLOY = schema(("manifest", "bundle"), manifest="string", bundle="string", refresh_packages="boolean")

DEPLOY_ENTRY_TIMEOUT_S = 30.0


async def deploy_app(call: Call) -> Lines[DeployLine]:
    wanted = await json_of(call, DEPLOY)
    manifest = parse_manifest(wanted["manifest"])  # a mistake is a plain 400, not a line in a stream
    await check_domains(call.services, manifest, wanted["manifest"])
    if manifest.bucket:
        from daemon.files.s3.apps import check_bucket

        await check_bucket(call.services, call.services.scheduler, call.principal, manifest)
    refresh = bool(wanted.get("refresh_packages"))
    return Lines(lambda emit: _deploy(call.services, wanted["manifest"], wanted["bundle"], refresh, emit))


async def _deploy(services: Services, manifest_text: str, bundle: str, refresh: bool, emit: Emit[DeployLine]) -> None:
    manifest = parse_manifest(manifest_text)
    name = manifest.name
    lock_id = await lock_packages(services, manifest, emit, refresh=refresh)
    is_alone = sum(member.trusted for member in services.ledger.state.active_members().values()) == 1
    await emit(deploy_line(name, None, "storing the source" if is_alone else "copying the source to a second node"))
    deadline = change_deadline(services, DEPLOY_ENTRY_TIMEOUT_S)
    notices = await open_resources(services, manifest, manifest_text, deadline=deadline)
    deployed = await services.scheduler.deploy(manifest_text, bundle, lock_id=lock_id, deadline=deadline)
    text = f"created release {deployed.release}"
    await emit(deploy_line(name, deployed.release, text, debts=deployed.debts, output=(*deployed.notices, *notices)))
    await follow(services, name, deployed.release, emit)


OPERATIONS = (
    Operation(
        "POST",
        "/v1/apps",
        "deploy",
        "Deploy an app and stream the progress",
        deploy_app,
        DeployLine,
        DEPLOY,
        LINES,
        adds=True,
    ),
)
