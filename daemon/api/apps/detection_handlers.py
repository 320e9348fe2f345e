"""The handlers of the routes in `daemon.api.apps.detection`."""

from __future__ import annotations

from functools import partial

import trio

from daemon.api.apps.detection import DETECT
from daemon.api.body import json_of, listed_paths
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.apps.detection.config_files import parse_yaml
from daemon.apps.detection.container_app import PROCESS_APP, Source
from daemon.apps.detection.detect import chooses_postgres, detect, wanting
from daemon.apps.detection.env_example import example_paths, find_lacking, given_by, lacking_warnings, takes_variables
from daemon.apps.detection.existing_app import app_names, group_of, source_of
from daemon.apps.detection.findings import findings_of, has_never_run
from daemon.apps.detection.image_app import detect_image
from daemon.apps.detection.stored_settings import stored_settings, stored_variables
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.caller import require_own_app
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.views.apps import app_document
from daemon.deploys.views.settings import removed_settings, setting_documents
from daemon.documents.apps import App
from daemon.documents.detection import Detection, PostgresEligibility
from daemon.web.validation import strings_of
from mesh.errors import UsageError
from scheduler.manifest.manifest import DATABASE

COUNT_S = 30.0


async def detect_app(call: Call) -> Detection:
    request = await json_of(call, DETECT)
    name, process, state = request.get("name") or "", request.get("process") or "", call.services.ledger.state
    if (image := request.get("image")) is not None:
        return detect_image(image, name)
    own = {*call.principal.apps, *call.principal.processes}
    visible = own & state.apps.keys() if own else state.apps
    names = app_names(request["folder"], name, process)
    deployed = {one: _deployed(call, one) for one in names if one in visible}
    app = deployed.get(names[0]) if names else None
    main = deployed.get(names[1]) if len(names) > 1 else None
    paths, texts = [*request["files"], *listed_paths(request.get("listing") or "")], strings_of(request, "texts")
    own_secrets = app_secrets_of(call.services).read(app["name"]) if app else ()
    work = partial(
        detect,
        request["folder"],
        paths,
        texts,
        name=name,
        process=process,
        arguments=None if request.get("saved") else (),
        secrets=[*(request.get("secrets") or ()), *own_secrets, *stored_variables(app)],
        stored=stored_settings(app),
        group=group_of(app, main if process else app, process),
        database=request.get("database") is not False,
        source=_source(request.get("source"), request.get("dockerfile") or "", app),
        findings=findings_of(app, main),
    )
    if entry := request.get("entry"):
        if request.get("source") == "dockerfile" or request.get("dockerfile"):
            raise UsageError("field 'entry' does not apply to a Dockerfile")
        work = partial(work, source=Source("app", entry=entry))
    found = await trio.to_thread.run_sync(work)  # parsing large files would stall the event loop
    if not found["wanted"]:
        require_own_app(call.principal, found["name"])
    if chooses_postgres(found) and (obstacle := await _postgres_obstacle(call.services, found["name"])):
        found = await trio.to_thread.run_sync(partial(work, postgres_obstacle=obstacle))
    if found["wanted"] or found.get("joins") or not (examples := example_paths(paths)):
        return found
    if wanted := [path for path in examples if path not in texts]:
        return wanting(wanted)
    keys = {**parse_yaml(found["manifest"] or "", "app.yaml"), **stored_settings(app)}
    given = {*(request.get("secrets") or ()), *app_secrets_of(call.services).read(found["name"]), *given_by(keys)}
    lacking = await trio.to_thread.run_sync(find_lacking, {path: texts[path] for path in examples}, given)
    found["warnings"] += lacking_warnings(lacking, found["name"]) if takes_variables(keys) else []
    return found


def _deployed(call: Call, name: str) -> App:
    app, state = app_document(call.services, name), call.services.ledger.state
    app["settings"] = setting_documents(state, name, call.principal)
    app["removed_settings"] = removed_settings(state, name)
    return app


def _source(kind: str | None, dockerfile: str, app: App | None) -> Source:
    """Read the fields that choose between a process app and a container. Without them, a deployed app keeps its own."""
    if kind not in (None, "app", "dockerfile") or (kind == "app" and dockerfile):
        raise UsageError("field 'source' must be app or dockerfile", why="field 'dockerfile' implies the second")
    if kind == "dockerfile" or dockerfile:
        return Source("dockerfile", dockerfile)
    return PROCESS_APP if kind else source_of(app)


async def check_postgres(call: Call) -> PostgresEligibility:
    return {"obstacle": await _postgres_obstacle(call.services, call.query("app")) or None}


async def _postgres_obstacle(services: Services, name: str) -> str:
    """Say why detection must not give an app the managed PostgreSQL server. Return "" if it may."""
    state = services.ledger.state
    if state.postgres.database_of(name) is not None:
        return ""
    if name in state.apps:
        has_data = DATABASE + name in state.secrets and not has_never_run(app_document(services, name))
    else:  # it inherits the tables of a removed or restored app
        has_data = await services.app_databases.count_tables(name, deadline=change_deadline(services, COUNT_S)) > 0
    if has_data:
        return f"{name} keeps the database that it has; to change that, run `freecloud db move {name} --to postgres`"
    if state.postgres.server is None and (why := services.postgres.unfit()):
        return f"this node cannot create a PostgreSQL server: {why}"
    return ""
