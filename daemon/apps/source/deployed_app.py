"""Looks up a deployed app, so that a deploy neither overwrites another project's app nor switches its database."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from daemon.apps.source.app_secrets import set_app_secrets
from daemon.client import Client, segment
from mesh.errors import ConflictError, MissingError, RefusedError

if TYPE_CHECKING:
    from daemon.documents.apps import App
    from daemon.documents.detection import Detection, PostgresEligibility

URL = "DATABASE_URL"
APPS_SEARCHED_MAX = 200
_EXTERNAL = re.compile(r"(?!sqlite)[^/]*://(?!(?:[^/]*@)?(?:localhost|127\.0\.0\.1|\[::1\])(?:[:/]|$))")


def find_app(client: Client, name: str) -> App | None:
    """Return the app, if it exists."""
    try:
        app: App = client.get(f"/v1/apps/{segment(name)}")
    except MissingError:
        return None
    return app


def own_secrets(client: Client, name: str) -> list[str]:
    """Return the names of an app's own secrets."""
    return set_app_secrets(client, name, {}, dry_run=True)["names"]


def names_external_database(values: Mapping[str, str]) -> bool:
    """Return whether the variables have a DATABASE_URL that a deployed app could reach."""
    return _EXTERNAL.match(values.get(URL, "")) is not None


def foreign_origin(app: App | None, folder: Path) -> str:
    """Say where an app came from, unless it is absent or was detected in this project."""
    from daemon.apps.source.identity import folder_ids

    if app is None:
        return ""
    if not app["project"]:
        return "it was deployed from a manifest"
    if {app["project"], *app.get("project_ids", ())}.isdisjoint(folder_ids(folder)):
        return "it was deployed from another project"
    return ""


def check_same_project(app: App | None, folder: Path) -> None:
    """Raise ConflictError if a name that was made from the folder's belongs to another project's app."""
    if app is not None and (why := foreign_origin(app, folder)):
        name = app["name"]
        hint = f"choose another name with `--name OTHER`, or replace that app with `--name {name}`"
        raise ConflictError(f"an app named {name} already exists", why=why, hint=hint, code="app.other-project")


def deployed_processes(client: Client, found: Detection, folder: Path) -> list[str]:
    """List a project's further process types that run beside its main app, as its processes or as separate apps."""
    from scheduler.manifest.manifest import process_app

    running = []
    for kind in found["processes"][1:]:
        try:
            app = find_app(client, process_app(found["name"], kind))
        except RefusedError as error:
            if error.stable_code != "scope":
                raise
            continue  # a token for one app sees only its processes
        if app and not app.get("stopped") and (app.get("main_app") == found["name"] or not foreign_origin(app, folder)):
            running.append(kind)
    return running


def compose_project_of(client: Client, folder: Path, name: str) -> str:
    """Return the name of the deployed compose project that a folder's compose file gives, or ""."""
    if not any(folder.glob("*compose*.y*ml")):
        return ""  # without loading the compose reader
    from daemon.apps.compose.names import project_name
    from daemon.apps.source.compose_folder import deployed_project

    if found := deployed_project(client, folder, name):
        return found
    usual = project_name(name or folder.resolve().name)  # for a file that only `--compose FILE` finds
    return usual if any(app.get("compose_project") == usual for app in client.get("/v1/apps")["apps"]) else ""


def postgres_obstacle(client: Client, name: str) -> str:
    """Ask why detection must not give an app the managed PostgreSQL server. Return "" if it may."""
    answer: PostgresEligibility = client.get("/v1/db/postgres/eligibility", app=name)
    return answer["obstacle"] or ""


def namesake_warnings(client: Client, name: str, folder: Path) -> list[str]:
    """Warn that a new app's project already has an app, as when CI checks it out into a folder of another name."""
    from daemon.apps.source.identity import project_ids

    ids = project_ids(folder)
    apps = (find_app(client, app["name"]) for app in client.get("/v1/apps")["apps"][:APPS_SEARCHED_MAX])
    same = sorted((app["kind"] != "web", app["name"]) for app in apps if app and app["project"] in ids)
    if not same:
        return []
    names = [other for _, other in same]
    return [
        f"this project is already deployed as {', '.join(names)}; {name} is a separate app, without its secrets and "
        f"data; to update {names[0]} instead, pass `--name {names[0]}`"
    ]


def check_database_kept(client: Client, name: str) -> None:
    """Raise ConflictError if `database:` would take the place of the app's own DATABASE_URL."""
    if URL not in own_secrets(client, name):
        return
    app = find_app(client, name)
    if app is None or not app.get("database"):
        raise ConflictError(
            f"`database:` would move {name} to another database, without its data",
            why=f"the app has its own secret {URL}",
            hint="to keep its database, remove `database:` from the manifest; "
            f"to use the built-in one, run `freecloud secrets rm {URL} --app {name}`",
        )
