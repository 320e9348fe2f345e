"""The keys that are chosen after the language: builds, migrations, variables and versions."""

from __future__ import annotations

import posixpath
import re

from daemon.apps.detection import go_app, node_app
from daemon.apps.detection.addresses import add_runtime_database, give_own_url
from daemon.apps.detection.build_steps import (
    Step,
    is_repeatable,
    joined,
    read_steps,
    sort_steps,
    standalone,
    without_runner,
)
from daemon.apps.detection.config_files import read_json
from daemon.apps.detection.database_servers import Given, add_driver_build, offer_database_servers
from daemon.apps.detection.database_steps import MIGRATION
from daemon.apps.detection.django_settings import use_server_settings
from daemon.apps.detection.env_example import generate_library_keys, generate_signing_keys
from daemon.apps.detection.env_files import add_env_files
from daemon.apps.detection.front_server import add_front_server
from daemon.apps.detection.languages import COMMANDS
from daemon.apps.detection.migrations import connect_database
from daemon.apps.detection.named_runtimes import add_named_runtimes
from daemon.apps.detection.part_builds import add_library_database, add_parts
from daemon.apps.detection.platform_settings import give_database_parts, read_platform_variables
from daemon.apps.detection.project import Draft, Project
from daemon.apps.detection.python_packages import workspace_members
from daemon.apps.detection.service import Service, apply_commands, apply_health_path, apply_postdeploy, apply_variables
from daemon.apps.detection.sources import read_sources
from daemon.apps.detection.versions import allow_other_nodejs, choose_version
from scheduler.manifest.manifest import SLOW_START_S

COMMAND_KEYS = ("build", "command", "release_command")
BUILD_MIGRATES = "the build's migration does not reach a database on a volume, because a build sees no volume"


def complete(project: Project, inner: Project, draft: Draft, service: Service, given: Given, *, migrates: bool) -> None:
    """Complete a draft that has its language's keys and its name.

    Args:
        inner: The app's folder in the project.
        migrates: Whether the app migrates its database, which it does unless it shares that of another.
    """
    secrets = given.secrets
    give_database_parts(draft, service, secrets)
    add_library_database(project, draft)
    add_runtime_database(inner, draft)
    offer_database_servers(inner, draft, service, given, is_main=migrates)
    for key in COMMAND_KEYS:
        draft.rewrite(key, without_runner)
    if draft.language == "go" and draft.given_command and service.build is None:
        go_app.build_named_programs(inner, draft)
    if service.build is None and draft.language == "nodejs" and "build" in draft.choices:
        _move_migrations(inner, draft)
    _start_in_project(project, inner, draft)
    apply_commands(draft, service)
    if "runtime" not in draft.choices:
        use_server_settings(project, inner, draft, secrets)
        generate_signing_keys(inner, draft)
        generate_library_keys(inner, draft, secrets)
    if migrates:
        apply_postdeploy(draft, service)
    connect_database(project, inner, draft, service, secrets, migrates=migrates)
    if migrates:
        _add_migration(inner, draft)
    elif not service.release:
        draft.choices.pop("release_command", None)
    _allow_slow_start(inner, draft)
    installed = project.within(posixpath.dirname(draft.text("install")) or ".")
    for key in COMMAND_KEYS:
        draft.rewrite(key, lambda command: node_app.with_available_tools(installed, command))
    parts = add_parts(project, inner, draft, service)
    _add_setup(draft, inner.prefix.rstrip("/") or ".")
    if draft.language == "nodejs":
        add_env_files(project, draft)
    if "runtime" not in draft.choices:
        sources = read_sources(inner, draft.language)
        read_platform_variables(draft, service, sources)
        apply_health_path(draft, service, sources)
        if service.file and draft.pairs("resources").get("memory") == "256Mi":
            draft.reserve("512Mi", f"the platform of {service.file} gives an app as much")
        if draft.front:
            add_front_server(project, inner, draft, secrets)
        give_own_url(project, inner, draft, [*secrets, *service.missing])
    apply_variables(draft, service, secrets)
    if service.is_worker or service.is_private:
        draft.choices.pop("sticky", None)
    _choose_runtimes(project, inner, parts, draft, service)
    if "nodejs" in draft.pairs("versions"):
        allow_other_nodejs(inner, installed if draft.language == "nodejs" else inner, draft)
        for part in parts:
            allow_other_nodejs(part, part, draft)


def _choose_runtimes(project: Project, inner: Project, parts: list[Project], draft: Draft, service: Service) -> None:
    """Choose `versions` and `packages`. `parts` are the other folders whose Node.js packages are installed."""
    commands = " ".join(map(draft.text, COMMAND_KEYS))
    for language, sign in COMMANDS.items():
        others = parts if language == "nodejs" else []
        if language in (draft.language, service.language) or others or sign.search(commands):
            own = others[-1] if others and language != draft.language else inner
            choose_version([own, *[project] * (own is not project)], draft, language, service.versions, others)
    add_named_runtimes(project, [inner, *parts], draft)
    add_driver_build(draft)


def _add_setup(draft: Draft, folder: str = ".") -> None:
    """Start the build with the commands that install what `install:` does not, and name the packages left out."""
    for command, reason in draft.setup:
        step = str(command) if folder == "." else f"({joined([Step(folder, str(command))])})"
        if not (build := draft.text("build")):
            draft.choose("build", step, reason)
        elif str(command) not in build:
            draft.choose("build", f"{step} && {build}", f"{reason}; {draft.choices['build'].reason}")
    for other, chosen in draft.other_files.items():
        if not COMMANDS[{"package.json": "nodejs", "go.mod": "go"}.get(other, "python")].search(draft.text("build")):
            why = f"`install:` names one file and {chosen} was chosen"
            why = why if draft.language in ("python", "nodejs") else f"this is {draft.summary}"
            draft.warnings.append(f"the packages of {other} are not installed, because {why}")


def migrate_volume(project: Project, draft: Draft) -> None:
    """Repeat the build's migration in the release command, because a build sees no volume."""
    command = build_migration(project, *map(draft.text, COMMAND_KEYS))
    if command and "release_command" not in draft.choices:
        draft.choose("release_command", command, "it migrates the database on the volume, which a build cannot reach")
    elif command is not None:
        draft.warnings.append(f"{BUILD_MIGRATES}; run it in `release_command` too")


def build_migration(project: Project, build: str, *others: str) -> str | None:
    """Return the migration that only the build runs: empty if it is not safe to repeat, and None if there is none."""

    def migrations(command: str) -> list[Step]:
        steps = read_steps(project, ".", re.sub(r"\bnpm start\b", "npm run start", command))
        return [
            one for one in steps if any(MIGRATION.search(line[:1000]) for line in (one.text, one.unmoved, *one.body))
        ]

    if not (found := migrations(build)) or any(map(migrations, others)):
        return None
    return joined(standalone(found)) if all(map(is_repeatable, found)) else ""


def _move_migrations(project: Project, draft: Draft) -> None:
    """Take the steps that need the database out of a `build` script."""
    build, release = sort_steps(draft, read_steps(project, ".", draft.text("build")))
    if release and build:
        draft.choose("build", joined(build), "the steps of the build script that need no database")
        why = "from the build script; a build cannot reach the database"
        if not (given := draft.text("release_command")):
            draft.choose("release_command", joined(release), why)
        elif lacking := [step for step in release if step.text not in given]:
            why = f"{draft.choices['release_command'].reason}, and {why}"
            draft.choose("release_command", joined([Step(".", f"({given})"), *lacking]), why)


def _start_in_project(project: Project, inner: Project, draft: Draft) -> None:
    """Make the paths and commands of an app in a subfolder relative to the project's folder."""
    if not (folder := inner.prefix.rstrip("/")):
        return

    def from_top(command: str) -> str:
        is_at_top = draft.way_up and command.startswith(draft.way_up)
        return command.removeprefix(draft.way_up) if is_at_top else joined([Step(folder, command)])

    for key in COMMAND_KEYS:
        draft.rewrite(key, from_top)
    draft.rewrite("install", lambda file: file if _is_member(project, inner, file) else f"{folder}/{file}")
    if draft.text("install") == "pyproject.toml":  # that of the workspace
        draft.rewrite("install", lambda _: "uv.lock")
    if "runtime" in draft.choices:
        draft.choose("root", posixpath.normpath(f"{folder}/{draft.text('root')}"), "the folder to serve")


def _is_member(project: Project, inner: Project, file: str) -> bool:
    """Return whether a subfolder's packages are installed with those of a workspace at the top."""
    if file == "pyproject.toml":
        return "uv.lock" in project.paths and inner.prefix.rstrip("/") in workspace_members(project)
    if file != "package.json" or inner.first(*node_app.LOCK_FILES):
        return False
    return "pnpm-workspace.yaml" in project.paths or "workspaces" in read_json(project, "package.json")


def _migrates(inner: Project, draft: Draft, *keys: str) -> bool:
    """Return whether one of these commands, or a script that it may call, migrates a database."""
    commands = [draft.text(key) for key in keys]
    scripts = [posixpath.normpath(path) for one in commands for path in re.findall(r"[\w./-]++(?<=\.sh)", one)]
    if draft.language == "nodejs":
        commands.append(str(read_json(inner, "package.json").get("scripts", "")) if "command" in keys else "")
    texts = [*commands, *map(inner.text, scripts[:3])]
    return any(MIGRATION.search(line[:1000]) for text in texts for line in text.split("\n"))


def _allow_slow_start(inner: Project, draft: Draft) -> None:
    is_left_to_app = draft.has_database and not draft.ignores_database and "release_command" not in draft.choices
    if is_left_to_app and _migrates(inner, draft, "command"):
        draft.choose("rollout", {"deadline": f"{SLOW_START_S // 60}m"}, "the app may migrate before it listens")


def _add_migration(inner: Project, draft: Draft) -> None:
    """Migrate a database that no command migrates: a built-in one once, and a SQLite file in each replica."""
    if not draft.migration:
        return
    migration = joined([Step(inner.prefix.rstrip("/") or ".", draft.migration)])
    has_server = "database" in draft.choices or draft.database_server
    if has_server and "release_command" not in draft.choices and not _migrates(inner, draft, "command"):
        draft.choose("release_command", migration, "it migrates the database once, before each release starts")
        draft.is_migration_inferred = bool(draft.database_server)
    is_local = draft.has_sqlite and (draft.ignores_database or not draft.has_database)
    if is_local and not _migrates(inner, draft, "command", "build"):
        reason = f"{draft.choices['command'].reason}, after creating the SQLite tables"
        draft.choose("command", f"{f'({migration})' if inner.prefix else migration} && {draft.text('command')}", reason)
