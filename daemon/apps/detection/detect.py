"""The choice of a manifest for a project: its Procfile, its language's conventions, static files, or its Dockerfile."""

from __future__ import annotations

import re
import shlex
import unicodedata
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from daemon.apps.detection import app_json, render_yaml
from daemon.apps.detection.completion import complete, migrate_volume
from daemon.apps.detection.container_app import (
    AUTO,
    COMPOSE_FILES,
    DOCKERFILES,
    ComposeFound,
    Source,
    complete_container,
    container_draft,
    with_container_hint,
)
from daemon.apps.detection.database_engine import choose_engine
from daemon.apps.detection.database_servers import Given
from daemon.apps.detection.entry_points import LONE_FILES, SeveralEntries
from daemon.apps.detection.file_database import example_files
from daemon.apps.detection.findings import NO_FINDINGS, AppFindings, apply_findings, other_data
from daemon.apps.detection.languages import MORE_MARKERS
from daemon.apps.detection.layout import find_app
from daemon.apps.detection.local_data import start_folder
from daemon.apps.detection.manifest_text import Written, manifest_text, ordered, shown
from daemon.apps.detection.parts import has_parts
from daemon.apps.detection.processes import add_processes, join_main_app, may_be_process, offer_redis
from daemon.apps.detection.procfile import parse_procfile
from daemon.apps.detection.project import (
    INDEX_FILES,
    MARKERS,
    PROCFILES,
    Draft,
    Project,
    TextsNeeded,
)
from daemon.apps.detection.release_keys import ReleaseKeys
from daemon.apps.detection.service import Service
from daemon.apps.detection.stored_settings import apply_stored
from daemon.documents.detection import Detection
from mesh.errors import UsageError
from scheduler.manifest.manifest import DEFAULT_PORT, INFERRED, process_app
from scheduler.manifest.masking import masked_text

NAME_LENGTH_MAX = 40

_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?")


class Request(NamedTuple):
    """The arguments of `detect` other than the project's files."""

    folder: str
    name: str
    process: str
    database: bool
    arguments: Sequence[str] | None
    secrets: Collection[str]
    stored: Mapping[str, str | None]
    postgres_obstacle: str = ""
    source: Source = AUTO
    group: Collection[str] | None = None
    local: Collection[str] = ()
    findings: AppFindings = NO_FINDINGS


def detect(
    folder: str,
    paths: Iterable[str],
    texts: Mapping[str, str],
    *,
    name: str = "",
    process: str = "",
    database: bool = True,
    arguments: Sequence[str] | None = (),
    secrets: Collection[str] = (),
    local: Collection[str] = (),
    stored: Mapping[str, str | None] | None = None,
    postgres_obstacle: str = "",
    source: Source = AUTO,
    findings: AppFindings = NO_FINDINGS,
    group: Collection[str] | None = None,
) -> Detection:
    """Choose a manifest, or list in `wanted` the files whose text is needed first.

    Args:
        folder: The name of the project's folder.
        paths: The project's files, relative to the folder and with forward slashes.
        texts: The contents of the files that earlier calls wanted.
        name: The app's name, instead of one made from the folder's.
        process: The Procfile's process type or render.yaml's service to deploy, instead of the main one.
        database: Whether to add `database:` for an app that seems to use PostgreSQL.
        arguments: What a suggested `freecloud deploy` must repeat, such as `--env-file`. None if the manifest will
            be saved as app.yaml, which rules out `--process`.
        secrets: The names of the app's own secrets, which no warning needs to ask for.
        local: Those of them that are empty or name a server on localhost.
        stored: The app's stored settings, with None for a removed key. A saved manifest must not undo them.
        postgres_obstacle: Why the app cannot be given the managed PostgreSQL server, if it cannot.
        source: Whether the app must be a process app or a container.
        findings: What earlier deploys have found out about the app.
        group: The process types that run as processes of the main app. None if each is a separate app.

    Raises:
        ComposeFound: The project is to be deployed from its compose file.
        UsageError: A file has a mistake, or nothing shows how to start the app.
    """
    stored = stored or {}
    request = Request(
        folder, name, process, database, arguments, secrets, stored, postgres_obstacle, source, group, local, findings
    )
    try:
        draft = _draft_without_new_database(Project(paths, texts), request)
    except TextsNeeded as needed:
        return wanting(needed.paths)
    apply_findings(draft, findings, is_saved=arguments is None)
    if arguments is None:
        _lift_limits(draft, request.stored)
        apply_stored(draft, request.stored)
    return as_detection(draft)


def _lift_limits(draft: Draft, stored: Mapping[str, str | None]) -> None:
    """Write the detected memory as a reservation, and no disk size, because both are limits in a saved app.yaml."""
    if not (resources := dict(draft.pairs("resources"))):
        return
    resources.pop("disk", None)
    if "memory" in resources and "resources.memory" not in stored:
        resources["memory_reserved"] = resources.pop("memory")
    draft.choose("resources", resources, draft.choices["resources"].reason)


def _draft_without_new_database(project: Project, request: Request) -> Draft:
    """Draft the app, but give no database to a deployed one that would then leave its data behind."""
    draft = _draft_of_source(project, request)
    if "database" in draft.choices and (why := other_data(request.findings, request.secrets)):
        draft = _draft_of_source(project, request._replace(database=False))
        if "DATABASE_URL" not in request.secrets:
            name = draft.text("name")
            how = f"to give it an empty one, run `freecloud apps set {name} database=true`"
            draft.warnings.append(f"{name} gets no database, because {why}; {how}")
    return draft


def _draft_of_source(project: Project, request: Request) -> Draft:
    """Draft a process app if there is one, and otherwise a container, unless its source decides."""
    source = request.source
    if source.kind in ("dockerfile", "deployed"):
        return _make_container_draft(project, request, source)
    project.need(path for path in MARKERS if path not in INDEX_FILES)
    may_fall_back = source.kind == "auto"
    compose = project.first(*COMPOSE_FILES)
    # `init` has manifests to start from for more languages, but saves the Dockerfile if a deploy would use that.
    is_saved = request.arguments is None and may_fall_back and project.first(*DOCKERFILES) and not compose
    try:
        if is_saved:
            make_draft(project, request._replace(arguments=()))
        return make_draft(project, request)
    except SeveralEntries:
        raise
    except UsageError as error:
        is_other_process = request.process and not error.stable_code.startswith("detect.")  # it may be an image
        if may_fall_back and (error.stable_code == "detect.unknown" or is_other_process):
            if compose and not request.process:
                raise ComposeFound(compose) from error
            blueprint = render_yaml.Blueprint(project, containers=True)
            has_dockerfile = project.first(*DOCKERFILES) and not request.process
            if has_dockerfile or blueprint.is_container(request.process or next(iter(blueprint.apps), "")):
                return _make_container_draft(project, request, source)
        if not error.stable_code.startswith("detect."):
            raise
        raise with_container_hint(error, project) from error


def _make_container_draft(project: Project, request: Request, source: Source) -> Draft:
    """Choose every key of a container. Only render.yaml can give it further settings or process types."""
    blueprint, name = render_yaml.Blueprint(project, containers=True), request.name
    main = next(iter(blueprint.apps), "")
    chosen = request.process or main
    is_service = blueprint.is_container(chosen)
    if request.process and not is_service:
        why = "only a service of render.yaml with `runtime: docker` or `runtime: image` is a container"
        raise UsageError(f"no container {request.process!r} to deploy", why=why)
    service = blueprint.service(chosen) if is_service else Service()
    draft = container_draft(project, service, source, request.database)
    _choose_name(draft, request, chosen if chosen != main else "")
    _choose_kind(draft, service, chosen)
    owner = blueprint.first_user(service.database) if service.database else main
    if chosen != main:
        _link_to_main_app(draft, request.folder, name, chosen, "" if owner == main else owner)
    elif is_service:
        draft.processes = list(blueprint.apps)
        _warn_of_other_processes(draft, request, dict.fromkeys(draft.processes[1:], blueprint.file))
    complete_container(draft, service, request.secrets, request.postgres_obstacle)
    _name_app_in_warnings(draft)
    return draft


def _choose_name(draft: Draft, request: Request, suffix: str) -> None:
    if request.name:
        draft.choose("name", check_name(request.name), "as requested")
    elif request.process and request.findings.name == name_from(request.folder, request.process):
        draft.choose("name", request.findings.name, "from the folder's name")  # even if it has become the main type
    else:
        draft.choose("name", name_from(request.folder, suffix), "from the folder's name")


def _warn_of_other_processes(draft: Draft, request: Request, files: Mapping[str, str]) -> None:
    """Name the process types that the main app leaves out, given with the file that defines each."""
    if files:
        draft.warnings.append(
            f"an app runs one process type, so this one leaves out {', '.join(files)} of "
            f"{' and '.join(dict.fromkeys(files.values()))}; "
            f"deploy another app for each{_suggestion(draft, request.name, next(iter(files)), request.arguments)}"
        )


def _name_app_in_warnings(draft: Draft) -> None:
    draft.warnings = [
        re.sub(r"(--app|exec|set|unset) NAME\b", rf"\1 {draft.text('name')}", text) for text in draft.warnings
    ]


def as_detection(draft: Draft) -> Detection:
    comments = [*[INFERRED] * draft.is_migration_inferred, *draft.comments]
    found: Detection = {
        "manifest": manifest_text(draft.choices) + "".join(f"{line}\n" for line in comments),
        "name": draft.text("name"),
        "main_app": draft.main_app,
        "processes": draft.processes,
        "summary": draft.summary,
        "choices": [{"key": key, "value": shown(value), "reason": why} for key, (value, why) in ordered(draft.choices)],
        "warnings": draft.warnings,
        "wanted": [],
    }
    return found | {"joins": True} if draft.joins else found


def wanting(paths: list[str]) -> Detection:
    return {
        "manifest": None,
        "name": "",
        "main_app": None,
        "processes": [],
        "summary": "",
        "choices": [],
        "warnings": [],
        "wanted": paths,
    }


def chooses_postgres(found: Detection) -> bool:
    return any(each["key"] == "database" and "engine: postgres" in each["value"] for each in found["choices"])


def check_name(name: str) -> str:
    """Return the name if an app can have it; raise UsageError otherwise."""
    if not _NAME.fullmatch(name):
        why = "use 1 to 40 lowercase letters, digits and hyphens, starting and ending with a letter or digit"
        raise UsageError(f"invalid app name {name!r}", why=why)
    return name


def name_from(folder: str, suffix: str = "") -> str:
    """Make a valid app name from a folder's name and a process type."""

    def words(text: str) -> str:
        letters = "".join(char for char in unicodedata.normalize("NFKD", text) if not unicodedata.combining(char))
        return re.sub(r"[^a-z0-9]+", "-", letters.casefold()).strip("-")

    end = f"-{words(suffix)}".rstrip("-")
    start = words(folder)[: NAME_LENGTH_MAX - len(end)].rstrip("-")
    if not start:
        raise UsageError(f"cannot make an app name from the folder name {folder!r}", hint="choose one with --name")
    return start + end


def _check_is_project(project: Project, request: Request) -> None:
    if request.source.entry or project.first(*LONE_FILES) or has_parts(project.paths):
        return
    if not project.first(*MARKERS, *MORE_MARKERS):
        raise UsageError(
            "found no app to deploy",
            why="the folder has no app.yaml, Procfile, render.yaml, requirements.txt, pyproject.toml, package.json, "
            "go.mod or index.html",
            hint="run the command in your app's folder, or write an app.yaml with `name:` and `command:`",
            code="detect.unknown",
        )


def make_draft(project: Project, request: Request) -> Draft:
    """Choose every key of a process app."""
    folder, name, process = request.folder, request.name, request.process
    _check_is_project(project, request)
    procfile = project.first(*PROCFILES)
    entries = parse_procfile(project.text(procfile), procfile) if procfile else {}
    commands = {kind: entry.command for kind, entry in entries.items()}
    blueprint = render_yaml.Blueprint(project)
    files = dict.fromkeys(commands, procfile) | dict.fromkeys(blueprint.apps, blueprint.file)
    files.pop("release", None)
    main = next((kind for kind in ("web", "worker", *files) if kind in files), "")
    if process and process not in files:
        known = f"{' with '.join(dict.fromkeys(files.values()))} has {', '.join(files)}"
        raise UsageError(f"no process type {process!r} to deploy", why=known if files else "no Procfile defines it")
    if process in commands and not name and masked_text(commands[process]) == request.findings.main_command:
        main = process  # the main app runs it, so it needs no second app
    chosen = process or main
    service = _service(project, blueprint, chosen)
    if chosen in commands and not service.command and service.language != "static":
        service.command, service.command_place = commands[chosen], f"{chosen} in {procfile}"
    service.is_worker = service.is_worker or (chosen not in ("", "web") and chosen not in blueprint.apps)
    draft, inner = find_app(project, service, request.source, request.database, request.arguments is None)
    draft.processes = sorted(files, key=lambda kind: kind != main)
    _choose_name(draft, request, chosen if chosen != main else "")
    _choose_kind(draft, service, chosen)
    if chosen == main and "release" in commands and service.language != "static":
        draft.choose("release_command", draft.way_up + commands["release"], f"release in {procfile}")
    owner = blueprint.first_user(service.database) if service.database else main  # of the database
    given = Given(request.secrets, request.local, request.stored, request.arguments is None)
    complete(project, inner, draft, service, given, migrates=chosen in (main, owner))
    if chosen in (main, owner):
        choose_engine(inner, draft, request.postgres_obstacle)
    if chosen != main:
        may_join = request.group is not None and not blueprint.file
        _link_to_main_app(draft, folder, name, chosen, "" if owner == main else owner, may_join=may_join)
    else:
        _add_other_processes(project, draft, request, {kind: file for kind, file in files.items() if kind != chosen})
    if "runtime" not in draft.choices:
        _keep_volumes(draft, request)
        _migrate_local_data(project, inner, draft, request)
    _name_app_in_warnings(draft)
    return draft


def _add_other_processes(project: Project, draft: Draft, request: Request, files: Mapping[str, str]) -> None:
    """Add the Procfile's processes and the offer of Redis to the main app, and name the types that stay separate."""
    if request.group is not None:
        offer_redis(project, draft, [*request.secrets, *request.stored], request.arguments)
    if request.group is not None and "runtime" not in draft.choices and not project.first(*render_yaml.FILES):
        own = [kind for kind in files if may_be_process(kind)]

        def draft_of(kind: str) -> Draft:
            other = request._replace(process=kind, name=process_app(draft.text("name"), kind), findings=NO_FINDINGS)
            return make_draft(project, other)

        add_processes(draft, project.first(*PROCFILES), own, request.group, draft_of, request.name, request.arguments)
        files = {kind: file for kind, file in files.items() if kind not in own}
    _warn_of_other_processes(draft, request, files)


def _choose_kind(draft: Draft, service: Service, process: str) -> None:
    if service.is_worker and "runtime" not in draft.choices:
        draft.choose("kind", "worker", f"{process} is not a web process, so it gets no port and no URL")
    if service.is_private:
        draft.choose("kind", "service", f"it is a private service in {service.file}, so it gets no URL")
        draft.warnings.append(
            f"another app reaches this service at {draft.text('name')}:{DEFAULT_PORT} after "
            f"`freecloud apps set APP uses={draft.text('name')}`"
        )


def _keep_volumes(draft: Draft, request: Request) -> None:
    """Keep the volumes of a deployed process app, and the folder against which it resolves the paths of its data."""
    volumes, command = request.findings.volumes, request.findings.command
    if not (volumes and command):
        return
    if "volumes" not in (*draft.choices, *request.stored):
        draft.choose("volumes", Written(volumes), "the deployed app has these volumes")
    detected = draft.text("command")
    if start_folder(detected) != start_folder(command) and not request.source.entry and "command" not in request.stored:
        draft.choose("command", command, "the deployed app runs it")
        draft.warnings.append(
            "the app keeps its command, because the detected one starts in another folder and may miss the data on "
            f"its volumes; to use it, run `freecloud apps set NAME {shlex.quote(f'command={detected}')}`"
        )


def _migrate_local_data(project: Project, inner: Project, draft: Draft, request: Request) -> None:
    """Migrate a database that is on a volume, or that the deploy will put on one."""
    keys = {key: "true" if value is True else value for key, (value, _) in draft.choices.items()}
    secrets = [*request.secrets, *["DATABASE_URL"] * (not request.database)]
    release = ReleaseKeys(keys, request.stored, secrets)
    if release.has_database and not draft.ignores_database:
        return
    release.variables = {**example_files(inner), **release.variables}  # the deploy offers the example's values
    if release.has_volumes(project, inner, draft.language):
        migrate_volume(project, draft)


def _service(project: Project, blueprint: render_yaml.Blueprint, process: str) -> Service:
    """Return the settings that render.yaml, or else app.json, gives a process type."""
    has_app_json = app_json.has_settings(project)
    if process in blueprint.apps:
        service = blueprint.service(process)
        service.notes += [f"{app_json.FILE} is not used, because the project has {blueprint.file}"] * has_app_json
        return service
    service = app_json.read_app_json(project) if has_app_json else Service()
    if blueprint.file and not blueprint.apps:
        parts = "".join(f"; left out: {part}" for part in blueprint.other_parts())
        service.notes.append(f"{blueprint.file} is not used, because it has no web service or worker to build{parts}")
    return service


def _suggestion(draft: Draft, name: str, process: str, arguments: Sequence[str] | None) -> str:
    """Finish the sentence that says how to deploy a further process type."""
    if arguments is None:
        steps = ["change `name` and `command`", "set `kind: worker`"]
        steps += [f"set `database: {draft.choices['name'].value}`"] * ("database" in draft.choices)
        steps += ["remove `release_command`"] * ("release_command" in draft.choices)
        return f": copy app.yaml, {', '.join(steps)}, and deploy the copy with --manifest and this app's --env-file"
    words = [*arguments, "--process", process, *(("--name", name_from(name, process)) if name else ())]
    variables = "" if "--env-file" in arguments else ", adding --env-file if it needs this app's variables"
    return f", as in `freecloud deploy {shlex.join(words)}`{variables}"


def _link_to_main_app(
    draft: Draft, folder: str, name: str, process: str, owner: str, *, may_join: bool = False
) -> None:
    """Name the main app of a further process type, and share its database if one is needed.

    Args:
        owner: The process type that has the database, if that is not the main one.
        may_join: Whether it may become a process of the main app, which then generates the secrets.
    """
    suffix = "-" + process.replace("_", "-")
    try:
        draft.main_app = name.removesuffix(suffix) if name.endswith(suffix) else name_from(folder)
    except UsageError as error:
        if "database" not in draft.choices or owner == process:
            return  # the app can run without knowing the main one
        raise UsageError(error.what, hint=f"name the app after the main one, as in `--name MAIN{suffix}`") from error
    if "database" in draft.choices and owner != process:
        draft.main_app = name_from(draft.main_app, owner) if owner else draft.main_app
        draft.choose("database", draft.main_app, "it shares the database of " + (owner or "the project's main app"))
    if may_join:
        join_main_app(draft, process)
    if not draft.joins and (generated := draft.names("generated_secrets")):
        draft.warnings.append(
            f"this app and {draft.main_app} each generate their own {', '.join(generated)}; if the values must match, "
            "deploy both with the same --env-file"
        )
