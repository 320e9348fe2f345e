"""Routes that list, check, plan, scale, roll back, remove and explain apps, and receive their source archives."""

from __future__ import annotations

from daemon.api.apps.app_logs import last_words
from daemon.api.apps.domains import check_domains
from daemon.api.apps.restarts import follow_restart
from daemon.api.apps.run_views import run_documents
from daemon.api.apps.secrets import app_secrets_of
from daemon.api.body import json_of
from daemon.api.operations import ARCHIVE, Call, Operation
from daemon.api.providers.sites import site_documents
from daemon.api.views import app_document, app_summary
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.apps import App as AppDocument
from daemon.documents.apps import (
    AppReasons,
    AppRemoved,
    Apps,
    Bundle,
    CheckedManifest,
    Plan,
    RestartLine,
    RolledBack,
    Runs,
    Scaled,
)
from daemon.secrets.app_secrets import remove_app_secrets
from daemon.web.answers import LINES, Lines
from daemon.web.validation import schema
from scheduler.manifest.manifest import bucket_secret
from scheduler.service import parse_manifest

MANIFEST = schema(("manifest",), manifest="string")
SCALE = schema(("replicas",), replicas="integer")
ROLLBACK = schema((), to="integer")


async def list_apps(call: Call) -> Apps:
    state = call.services.ledger.state
    return {"apps": [app_summary(call.services, name) for name in sorted(state.apps)], "sites": site_documents(state)}


async def show_app(call: Call) -> AppDocument:
    app = app_document(call.services, call.path("name"))
    if app["autoscale"] is not None:
        from daemon.apps.autoscaling.explanation import read_autoscaler

        app["autoscaler"] = await read_autoscaler(call.services, app["name"])
    return app


async def list_runs(call: Call) -> Runs:
    name = app_summary(call.services, call.path("name"))["name"]
    return {"runs": run_documents(call.services.ledger.state, name)}


async def why_app(call: Call) -> AppReasons:
    from daemon.api.apps.scores import replica_scores, spread_lines

    told = call.services.scheduler.why(call.path("name"))
    manifest = call.services.scheduler.manifest_of(told.app)
    words = await last_words(call.services, told.app, told.troubled)
    lines = [*told.lines, *(f"last log line of {replica_id}: {text}" for replica_id, text in words.items())]
    lines += spread_lines(call.services, told.app)
    scores = replica_scores(call.services, told.app)
    if manifest.autoscale is None:
        return {"lines": lines, "scores": scores}
    from daemon.apps.autoscaling.explanation import explain

    return await explain(call.services, told.app, manifest, lines) | {"scores": scores}


async def check_manifest(call: Call) -> CheckedManifest:
    """The one parser's verdict, before the caller packs anything."""
    text = (await json_of(call, MANIFEST))["manifest"]
    manifest = parse_manifest(text)
    await check_domains(call.services, manifest, text)
    return {"name": manifest.name, "source": manifest.source, "replicas": manifest.replicas}


async def plan_app(call: Call) -> Plan:
    text = (await json_of(call, MANIFEST))["manifest"]
    manifest, steps = parse_manifest(text), []
    await check_domains(call.services, manifest, text)
    if manifest.bucket:
        from daemon.files.s3.apps import check_bucket, plan_bucket

        await check_bucket(call.services, call.services.scheduler, call.principal, manifest)
        steps = await plan_bucket(call.services, call.services.files, manifest)
    plan = await call.services.scheduler.plan(text, deadline=change_deadline(call.services))
    steps += [{"sign": step.sign, "text": step.text} for step in plan.steps]
    return {"steps": steps, "reasons": list(plan.reasons)}


async def take_bundle(call: Call) -> Bundle:
    """A source archive, streamed to disk under the hash of its bytes."""
    announced = call.request.headers.get("content-length")
    if announced is not None:
        call.services.bundles.check_size(int(announced))
    stored = await call.services.bundles.put(call.request.stream())
    return {"bundle": stored.bundle, "size_bytes": stored.size_bytes}


async def scale_app(call: Call) -> Scaled:
    wanted = await json_of(call, SCALE)
    deadline = change_deadline(call.services)
    await call.services.scheduler.scale(call.path("name"), wanted["replicas"], deadline=deadline)
    return {"name": call.path("name"), "replicas": wanted["replicas"]}


async def rollback_app(call: Call) -> RolledBack:
    wanted = await json_of(call, ROLLBACK)
    deadline = change_deadline(call.services)
    await app_secrets_of(call.services).promote(call.path("name"), deadline=deadline)
    release = await call.services.scheduler.rollback(call.path("name"), wanted.get("to"), deadline=deadline)
    return {"name": call.path("name"), "release": release}


async def restart_app(call: Call) -> Lines[RestartLine]:
    name = call.path("name")
    index = await call.services.scheduler.restart(name, deadline=change_deadline(call.services))
    return Lines(lambda emit: follow_restart(call.services, name, index, emit))


async def preview_removal(call: Call) -> AppRemoved:
    from daemon.api.apps.app_removal import describe_removal

    await call.services.ledger.read_barrier(deadline=change_deadline(call.services))
    return describe_removal(call.services, call.path("name"))


async def remove_app(call: Call) -> AppRemoved:
    name, deadline = call.path("name"), change_deadline(call.services)
    removed = await preview_removal(call)
    await call.services.scheduler.remove(name, deadline=deadline)
    try:
        if any(secret.startswith(bucket_secret(name, "")) for secret in call.services.ledger.state.secrets):
            from daemon.files.s3.apps import revoke_app_keys

            await revoke_app_keys(call.services, name, deadline=deadline)
    finally:
        try:
            await call.services.app_databases.close(name, deadline=deadline)
        finally:
            await remove_app_secrets(call.services.ledger, name, deadline=deadline)
    removed["done"] = True
    return removed


OPERATIONS = (
    Operation("GET", "/v1/apps", "read", "List apps", list_apps, Apps),
    Operation("POST", "/v1/apps/check", "deploy", "Validate a manifest", check_manifest, CheckedManifest, MANIFEST),
    Operation("POST", "/v1/apps/plan", "deploy", "Preview a deploy", plan_app, Plan, MANIFEST),
    Operation("POST", "/v1/bundles", "deploy", "Upload a source archive", take_bundle, Bundle, ARCHIVE, adds=True),
    Operation("GET", "/v1/apps/{name}", "read", "Show an app", show_app, AppDocument),
    Operation("GET", "/v1/apps/{name}/why", "read", "Explain the placement of an app's replicas", why_app, AppReasons),
    Operation("POST", "/v1/apps/{name}/scale", "deploy", "Set the number of replicas", scale_app, Scaled, SCALE),
    Operation(
        "POST",
        "/v1/apps/{name}/rollback",
        "deploy",
        "Roll back to an earlier release",
        rollback_app,
        RolledBack,
        ROLLBACK,
    ),
    Operation(
        "POST",
        "/v1/apps/{name}/restart",
        "deploy",
        "Replace an app's replicas one by one and stream the progress",
        restart_app,
        RestartLine,
        None,
        LINES,
    ),
    Operation("GET", "/v1/apps/{name}/runs", "read", "List recent release commands and cron runs", list_runs, Runs),
    Operation("GET", "/v1/apps/{name}/removal", "deploy", "Preview the removal of an app", preview_removal, AppRemoved),
    Operation("DELETE", "/v1/apps/{name}", "deploy", "Stop and remove an app", remove_app, AppRemoved),
)
