"""Routes that list, check, plan, scale, roll back, remove and explain apps, and receive their source archives."""

from __future__ import annotations

from contextlib import suppress

from daemon.api.apps.app_logs import last_words
from daemon.api.apps.scores import replica_scores, spread_lines
from daemon.api.apps.starting import follow_start
from daemon.api.body import json_of, listed_paths
from daemon.api.operations import ARCHIVE, Call, Operation
from daemon.api.volumes.views import volumes_document
from daemon.apps.autoscaling.explanation import explain, read_autoscaler
from daemon.apps.git.service import FOLLOW
from daemon.apps.projects.processes import process_apps
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys import removal
from daemon.deploys.plans import Source, plan_deploy
from daemon.deploys.restarts import follow_restarts
from daemon.deploys.steps.domains import check_domains
from daemon.deploys.steps.ownership import check_same_project, claim_in
from daemon.deploys.steps.rollouts import survival_if_relevant
from daemon.deploys.steps.written_data import check_replicas_may_end
from daemon.deploys.stopping import start, stop
from daemon.deploys.views.apps import app_document, app_summary
from daemon.deploys.views.runs import run_documents
from daemon.deploys.views.settings import release_documents, removed_settings, setting_documents
from daemon.deploys.views.sites import site_documents
from daemon.documents.apps import App as AppDocument
from daemon.documents.apps import (
    AppReasons,
    AppRemoved,
    Apps,
    AppStopped,
    Bundle,
    CheckedManifest,
    DeployLine,
    Plan,
    Releases,
    RestartLine,
    RolledBack,
    Runs,
    Scaled,
)
from daemon.web.answers import LINES, Lines
from daemon.web.validation import schema, strings_of
from mesh.errors import FreecloudError
from scheduler.distances import describe_distances
from scheduler.manifest.app_yaml import AppYaml
from scheduler.service import parse_manifest

MANIFEST = schema(("manifest",), manifest="string", identity="object", replace="boolean")
PLAN = schema(
    ("manifest",),
    manifest="string",
    unedited_manifest="string",
    dockerfile_text="string",
    listing="string",
    texts="object",
    secrets="object",
)
SCALE = schema(("replicas",), replicas="integer")
ROLLBACK = schema((), to="integer", restore_secrets="boolean", dry_run="boolean")


async def list_apps(call: Call) -> Apps:
    state, own = call.services.ledger.state, call.principal.apps
    if own:
        names = [name for name in (*own, *call.principal.processes) if name in state.apps]
        return {"apps": [app_summary(call.services, name) for name in names], "sites": []}
    return {"apps": [app_summary(call.services, name) for name in sorted(state.apps)], "sites": site_documents(state)}


async def show_app(call: Call) -> AppDocument:
    app = app_document(call.services, call.path("name"))
    app["settings"] = setting_documents(call.services.ledger.state, app["name"], call.principal)
    app["removed_settings"] = removed_settings(call.services.ledger.state, app["name"])
    volumes = call.services.ledger.state.volumes
    has_set_aside = any(each.is_kept and each.app == app["name"] for each in volumes.leftovers)
    has_set_aside |= any(each.copy.is_kept and each.app == app["name"] for each in volumes.retired)
    if has_set_aside or app["name"] in volumes.apps or call.services.scheduler.manifest_of(app["name"]).volume_app:
        app["volumes"] = volumes_document(call.services, app["name"])["volumes"]
    if FOLLOW + app["name"] in call.services.ledger.state.secrets:
        from daemon.api.git.follows import follow_document

        with suppress(FreecloudError):  # `status` reports a record that cannot be read
            app["follows"] = follow_document(call.services, app["name"])
    if app["autoscale"] is not None:
        app["autoscaler"] = await read_autoscaler(call.services, app["name"])
    return app


async def list_releases(call: Call) -> Releases:
    name = app_summary(call.services, call.path("name"))["name"]
    return {"releases": release_documents(call.services.ledger.state, name, call.principal)}


async def list_runs(call: Call) -> Runs:
    name = app_summary(call.services, call.path("name"))["name"]
    return {"runs": run_documents(call.services.ledger.state, name)}


async def why_app(call: Call) -> AppReasons:
    manifest = call.services.scheduler.manifest_of(call.path("name"))
    view = await call.services.scheduler.view_for(manifest)
    told = call.services.scheduler.why(call.path("name"), view.databases)
    words = await last_words(call.services, told.app, told.troubled)
    lines = [*told.lines, *(f"last log line of {replica_id}: {text}" for replica_id, text in words.items())]
    lines += spread_lines(call.services, view, told.app) + describe_distances(view, manifest)
    reasons: AppReasons = {"lines": lines, "scores": replica_scores(call.services, told.app)}
    if manifest.autoscale is not None:
        reasons = await explain(call.services, told.app, manifest, reasons)
    if survival := await survival_if_relevant(call.services, manifest):
        reasons["survival"] = survival
    return reasons


async def check_manifest(call: Call) -> CheckedManifest:
    """The one parser's verdict, before the caller packs anything."""
    wanted = await json_of(call, MANIFEST)
    text = wanted["manifest"]
    manifest = parse_manifest(text)
    deadline = None if call.services.ledger.leader is None else change_deadline(call.services)  # it needs no quorum
    await check_same_project(call.services, call.principal, AppYaml(text), claim_in(wanted), deadline=deadline)
    if not call.principal.apps:  # the error would name another app
        await check_domains(call.services, manifest, text)
    return {
        "name": manifest.name,
        "source": manifest.source,
        "replicas": manifest.replicas,
        "stores_settings": True,
        "stores_commits": True,
        "checks_identity": True,
    }


async def plan_app(call: Call) -> Plan:
    wanted = await json_of(call, PLAN)
    unedited, dockerfile_text = wanted.get("unedited_manifest"), wanted.get("dockerfile_text")
    before_edits = None if unedited is None else AppYaml(unedited)
    source = None
    if (listing := wanted.get("listing")) is not None:
        source = Source(listed_paths(listing), strings_of(wanted, "texts"), strings_of(wanted, "secrets"))
    file = AppYaml(wanted["manifest"])
    return await plan_deploy(call.services, call.principal, file, before_edits, dockerfile_text, source)


async def take_bundle(call: Call) -> Bundle:
    """A source archive, streamed to disk under the hash of its bytes."""
    announced = call.request.headers.get("content-length")
    if announced is not None:
        call.services.bundles.check_size(int(announced))
    stored = await call.services.bundles.put(call.request.stream())
    return {"bundle": stored.bundle, "size_bytes": stored.size_bytes}


async def scale_app(call: Call) -> Scaled:
    wanted = await json_of(call, SCALE)
    if wanted["replicas"] < len(call.services.volumes.written.replicas_of(call.path("name"))):
        await check_replicas_may_end(call.services, call.path("name"))
    if wanted["replicas"] > 1:
        await call.services.volumes.written.keep_if_possible(call.path("name"))
    elif not wanted["replicas"]:
        await call.services.volumes.written.before_stop(call.path("name"))
    deadline = change_deadline(call.services)
    await call.services.scheduler.scale(call.path("name"), wanted["replicas"], deadline=deadline)
    scaled: Scaled = {"name": call.path("name"), "replicas": wanted["replicas"]}
    if call.services.ledger.state.runs.is_stopped(scaled["name"]):
        scaled["stopped"] = True
    return scaled


async def rollback_app(call: Call) -> RolledBack:
    from daemon.deploys.rollbacks import RollbackRequest, roll_back_app

    wanted = await json_of(call, ROLLBACK)
    restore_secrets, dry_run = bool(wanted.get("restore_secrets")), bool(wanted.get("dry_run"))
    request = RollbackRequest(call.path("name"), wanted.get("to"), restore_secrets, dry_run)
    return await roll_back_app(call.services, call.principal, request)


async def stop_app(call: Call) -> AppStopped:
    return await stop(call.services, call.path("name"))


async def start_app(call: Call) -> Lines[DeployLine]:
    name = call.path("name")
    is_changed = await start(call.services, name)
    return Lines(lambda emit: follow_start(call, name, is_changed, emit))


async def restart_app(call: Call) -> Lines[RestartLine]:
    name = call.path("name")
    services, indexes = call.services, dict[str, int]()
    for app in (name, *process_apps(services.ledger.state, name)):  # they share its secrets
        if app == name or not services.ledger.state.runs.is_stopped(app):
            await check_replicas_may_end(services, app)
            await services.volumes.written.keep_if_possible(app)
            indexes[app] = await services.scheduler.restart(app, deadline=change_deadline(services))
    return Lines(lambda emit: follow_restarts(call.services, indexes, emit))


async def preview_removal(call: Call) -> AppRemoved:
    from daemon.deploys.views.removal_notices import with_notices

    await call.services.ledger.read_barrier(deadline=change_deadline(call.services))
    (preview,) = await removal.describe_removals(call.services, [call.path("name")])
    return with_notices(preview)


async def remove_app(call: Call) -> AppRemoved:
    from daemon.deploys.views.removal_notices import with_notices

    return with_notices(await removal.remove_app(call.services, call.path("name"), can_undo=True))


OPERATIONS = (
    Operation("GET", "/v1/apps", "read", "List apps", list_apps, Apps),
    Operation("POST", "/v1/apps/check", "deploy", "Validate a manifest", check_manifest, CheckedManifest, MANIFEST),
    Operation("POST", "/v1/apps/plan", "deploy", "Preview a deploy", plan_app, Plan, PLAN),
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
    Operation("POST", "/v1/apps/{name}/stop", "deploy", "Stop an app's replicas and cron jobs", stop_app, AppStopped),
    Operation(
        "POST",
        "/v1/apps/{name}/start",
        "deploy",
        "Start a stopped app and stream the progress",
        start_app,
        DeployLine,
        None,
        LINES,
    ),
    Operation("GET", "/v1/apps/{name}/releases", "read", "List an app's releases", list_releases, Releases),
    Operation("GET", "/v1/apps/{name}/runs", "read", "List recent release commands and cron runs", list_runs, Runs),
    Operation("GET", "/v1/apps/{name}/removal", "deploy", "Preview the removal of an app", preview_removal, AppRemoved),
    Operation("DELETE", "/v1/apps/{name}", "deploy", "Stop and remove an app", remove_app, AppRemoved),
)
