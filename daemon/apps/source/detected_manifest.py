"""Chooses the manifest with which `freecloud deploy` deploys a folder that has none."""

from __future__ import annotations

import json
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from daemon.apps.detection.container_app import AUTO, COMPOSE_FILES, DOCKERFILES, Source
from daemon.apps.detection.detect import chooses_postgres
from daemon.apps.detection.existing_app import app_names, group_of, source_of
from daemon.apps.detection.findings import findings_of
from daemon.apps.detection.render_yaml import FILES as RENDER_FILES
from daemon.apps.detection.stored_settings import stored_settings, stored_variables
from daemon.apps.source.deployed_app import (
    URL,
    check_same_project,
    compose_project_of,
    deployed_processes,
    find_app,
    foreign_origin,
    names_external_database,
    namesake_warnings,
    own_secrets,
    postgres_obstacle,
)
from daemon.apps.source.detection import chooses, detect_folder, first_file, folder_name, project_errors_first, report
from daemon.apps.source.identity import with_project
from daemon.apps.source.options import DeployOptions, dockerfile_in
from daemon.base.reporting import LineReporter, Reporter
from daemon.client import Client
from mesh.errors import ConflictError
from scheduler.manifest.manifest import process_app

if TYPE_CHECKING:
    from daemon.documents.apps import App
    from daemon.documents.detection import Detection

_LOCAL = re.compile(r"([\w+]+://([^/]*@)?)?(localhost|127\.0\.0\.1)([:/]|$)|$")


def detected_manifest(
    options: DeployOptions, client: Client, folder: Path, values: dict[str, str], reporter: Reporter
) -> str:
    """Choose a manifest for the folder and report the choice.

    Raises:
        ComposeFound: The folder is to be deployed from its compose file.
    """
    name, process = options.name, options.process
    source = Source("dockerfile", dockerfile_in(folder, options.dockerfile)) if options.dockerfile else AUTO
    source = Source("app", entry=options.entry) if options.entry else source
    names = app_names(folder_name(folder), name, process)
    with project_errors_first(folder, name, process, source):
        known = next(filter(None, (find_app(client, one) for one in names)), None)
    own = known if known and known["name"] == names[0] and not foreign_origin(known, folder) else None
    if source == AUTO and not options.detect and (own or (known and known["name"] == name)):
        source = source_of(known)
    detect = partial(
        detect_folder,
        folder,
        name=name,
        process=process,
        arguments=options.repeated,
        source=source,
        findings=findings_of(known) if known and known["name"] == names[0] else findings_of(None, known),
        group=_group(options, client, folder, names, known),
    )
    found = detect()
    if source.kind != "dockerfile" and not (options.detect or options.entry):
        _check_no_compose_project(client, folder, name, reporter, has_app=own is not None)
    app, main_name = find_app(client, found["name"]), found["main_app"]
    if not name:
        check_same_project(app, folder)
    main = find_app(client, main_name) if main_name else None
    secrets = own_secrets(client, found["name"])
    variables, stored = [*secrets, *values, *stored_variables(app)], stored_settings(app)
    stored |= dict.fromkeys(options.servers, "true")
    if variables or stored:
        detect = partial(detect, secrets=variables, local=_local_names(values), stored=stored)
        found = detect()
    if chooses_postgres(found) and (obstacle := postgres_obstacle(client, found["name"])):
        detect = partial(detect, postgres_obstacle=obstacle)
        found = detect()
    if chooses(found, "database"):
        has_own = names_external_database(values) or (URL in secrets and not (app and app.get("database")))
        if chooses_postgres(found) or ("database", "true") in ((one["key"], one["value"]) for one in found["choices"]):
            main = None  # the app has a database of its own
        if has_own or (main and main.get("database") != main_name):
            found = detect(database=False)
        elif main and name != f"{main_name}-{process.replace('_', '-')}":
            _check_main_app(main, folder, process)
    if not name and known is None:
        found["warnings"] += namesake_warnings(client, found["name"], folder)
    if main and not found.get("joins"):
        _warn_of_lacking_variables(client, found, main, {*secrets, *values})
    if app and not process:
        _warn_of_separate_apps(client, found, app, folder)
    _report(options, folder, found, source, reporter)
    return with_project(_with_main_manifest(options, client, folder, found), folder)


def _local_names(values: dict[str, str]) -> list[str]:
    return [name for name, value in values.items() if _LOCAL.match(value)]


def _group(
    options: DeployOptions, client: Client, folder: Path, names: list[str], known: App | None
) -> list[str] | None:
    """Return the `group` for detection. `known` is the first of `names` that exists."""
    own = known if known and known["name"] == names[0] else None
    if not options.process:
        group = group_of(own, own, "")
        return None if group is None else [*group, *filter(None, [options.starts])]
    if len(names) < 2:
        return None
    main = known if own is None else find_app(client, names[1])
    return None if foreign_origin(main, folder) else group_of(own, main, options.process)


def _with_main_manifest(options: DeployOptions, client: Client, folder: Path, found: Detection) -> str:
    """Return the detected text. That of a process gets its main app's as a comment, because both are released."""
    assert found["manifest"] is not None
    if not found.get("joins"):
        return found["manifest"]
    for_main = options._replace(name=found["main_app"] or "", process="", starts=options.process)
    text = detected_manifest(for_main, client, folder, {}, LineReporter(lambda line: None))
    return f"{found['manifest']}# main app: {json.dumps(text)}\n"


def _warn_of_lacking_variables(client: Client, found: Detection, main: App, given: set[str]) -> None:
    generated = "".join(choice["value"] for choice in found["choices"] if choice["key"] == "generated_secrets")
    if lacking := sorted({*own_secrets(client, main["name"])} - given - {*generated.strip("[]").split(", ")}):
        found["warnings"].append(
            f"{found['name']} lacks variables that {main['name']} has: {', '.join(lacking)}; pass the same --env-file"
        )


def _warn_of_separate_apps(client: Client, found: Detection, app: App, folder: Path) -> None:
    """Name the project's workers that this deploy leaves on their old code."""
    for process in () if first_file(folder, RENDER_FILES) else deployed_processes(client, found, folder):
        if process not in app.get("processes", ()):
            found["warnings"].append(
                f"{process_app(app['name'], process)} is a separate app, and keeps its code; to release a Procfile's "
                "processes together, run `freecloud init` and deploy again"
            )


def _check_no_compose_project(client: Client, folder: Path, name: str, reporter: Reporter, *, has_app: bool) -> None:
    """Refuse to start a single app beside the project that the folder was deployed as. If both exist, only warn."""
    if not (project := compose_project_of(client, folder, name)):
        return
    if has_app:
        reporter.warn(f"the compose project {project} is not updated; to update it, add --compose")
        return
    raise ConflictError(
        f"this folder was deployed as the compose project {project}",
        why="without a flag, it would now become a separate app",
        hint="update the project with --compose, or deploy that app with --detect",
    )


def _report(options: DeployOptions, folder: Path, found: Detection, source: Source, reporter: Reporter) -> None:
    if not options.is_quiet:
        heading = f"no app.yaml; found {found['summary']} and chose these settings (`freecloud init` saves them):"
        report(found, heading, reporter)
    else:
        for warning in found["warnings"]:
            reporter.warn(warning)
    if not options.env_files and (folder / ".env").is_file() and not options.is_quiet:
        reporter.note(
            f"to set or update the app's variables from {folder / '.env'}, add `--env-file {folder / '.env'}`"
        )
    if options.is_quiet or options.detect or source.kind == "dockerfile":
        return
    is_container = chooses(found, "dockerfile") or chooses(found, "image")
    if source.kind == "deployed":
        reporter.note(f"{found['name']} stays a container, as it was deployed; to make it a process app, add --detect")
    for flag, names in (("--dockerfile", () if is_container else DOCKERFILES), ("--compose", COMPOSE_FILES)):
        if file := first_file(folder, names):
            reporter.note(f"{folder / file} is not used; to deploy from it, add {flag}")


def _check_main_app(main: App, folder: Path, process: str) -> None:
    """Refuse to share the database of an app that only has the folder's name in common with this project."""
    if why := foreign_origin(main, folder):
        hint = f"name the app whose database it shares with `--name APP-{process.replace('_', '-')}`"
        raise ConflictError(f"cannot share the database of {main['name']}", why=why, hint=hint)
