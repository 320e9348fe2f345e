"""The routes that create a release, from new source or with other settings, and stream its progress."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

from daemon.api.apps.secrets import check_names
from daemon.api.body import json_of
from daemon.api.cluster.views import job_document
from daemon.api.deploy_jobs import JobProgress, caller_of, front_page_in
from daemon.api.operations import Call, Operation
from daemon.deploys.apps import Deployment, described_commit
from daemon.deploys.caller import Caller
from daemon.deploys.settings import SettingsChange, plan_change
from daemon.deploys.steps.ownership import claim_in
from daemon.documents.apps import DeployLine, SettingsPlan
from daemon.documents.system import Jobs
from daemon.web.answers import LINES, Lines
from daemon.web.validation import schema, strings_of
from mesh.errors import UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.manifest import Origin

DEPLOY = schema(
    ("manifest",),
    manifest="string",
    bundle="string",
    images="string[]",
    refresh_packages="boolean",
    pull="boolean",
    unedited_manifest="string",
    commit="string",
    dirty="boolean",
    author="string",
    subject="string",
    identity="object",
    replace="boolean",
    no_page_check="boolean",
    detach_data="boolean",
)
CHANGE = schema(
    (),
    set="object",
    unset="string[]",
    remove="string[]",
    secrets="object",
    remove_secrets="string[]",
    base="integer",
    no_page_check="boolean",
    detach_data="boolean",
)


async def deploy_app(call: Call) -> Lines[DeployLine]:
    wanted = await json_of(call, DEPLOY)
    origin = Origin(wanted.get("commit") or "", wanted.get("dirty"))
    if not re.fullmatch(r"([0-9a-f]{7,64})?", origin.commit):
        raise UsageError("field 'commit' must be a git commit id", why="it has 7 to 64 lowercase hexadecimal digits")
    images, refresh = wanted.get("images") or (), bool(wanted.get("refresh_packages"))
    file, before_edits = AppYaml(wanted["manifest"]), wanted.get("unedited_manifest")
    unedited = None if before_edits is None else AppYaml(before_edits)
    commit = described_commit(wanted.get("author") or "", wanted.get("subject") or "")
    deployment = Deployment(file, wanted.get("bundle"), images, unedited, origin, refresh, commit)
    deployment = replace(deployment, front_page=front_page_in(wanted), pull=bool(wanted.get("pull")))
    deployment = replace(deployment, claim=claim_in(wanted))
    return JobProgress(call, await call.services.deploys.deploy_app(caller_of(call, wanted), deployment))


async def change_settings(call: Call) -> Lines[DeployLine]:
    body = await json_of(call, CHANGE)
    change = _read_change(call, body)
    return JobProgress(call, await call.services.deploys.change_settings(caller_of(call, body), change))


async def plan_settings(call: Call) -> SettingsPlan:
    return await plan_change(call.services, Caller(call.principal), _read_change(call, await json_of(call, CHANGE)))


def _read_change(call: Call, body: dict[str, Any]) -> SettingsChange:
    unset, remove, remove_secrets = (
        list(dict.fromkeys(body.get(key) or ())) for key in ("unset", "remove", "remove_secrets")
    )
    values, secrets = strings_of(body, "set"), strings_of(body, "secrets")
    if not (values or unset or remove or secrets or remove_secrets):
        raise UsageError("no setting to change", hint="give the field 'set' or 'unset'")
    check_names([*secrets, *remove_secrets])
    if both := [name for name in remove_secrets if name in secrets]:
        raise UsageError(f"the secret {both[0]} cannot be both set and removed")
    name, base = call.path("name"), body.get("base")
    return SettingsChange(name, values, unset, remove, secrets, remove_secrets, base, front_page_in(body))


async def cancel_job(call: Call) -> Jobs:
    job = call.services.deploys.cancel(call.principal, call.path("id"))
    return {"jobs": [job_document(job) | {"state": "cancelling"}]}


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
        adds_data=True,
    ),
    Operation(
        "POST",
        "/v1/apps/{name}/settings",
        "deploy",
        "Set or unset settings of an app in a new release, and stream the progress",
        change_settings,
        DeployLine,
        CHANGE,
        LINES,
        adds=True,
    ),
    Operation(
        "POST",
        "/v1/apps/{name}/settings/plan",
        "deploy",
        "Preview a change of an app's settings",
        plan_settings,
        SettingsPlan,
        CHANGE,
    ),
    Operation("DELETE", "/v1/jobs/{id}", "deploy", "Cancel a deploy that runs on this node", cancel_job, Jobs),
)
