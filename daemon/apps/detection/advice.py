"""Warnings for a project that has an app.yaml: the settings of its other files that the manifest does not use."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Mapping
from typing import Any

from daemon.apps.detection.completion import BUILD_MIGRATES, COMMAND_KEYS, build_migration
from daemon.apps.detection.config_files import items, parse_yaml, string, table
from daemon.apps.detection.detect import Request, make_draft
from daemon.apps.detection.django_settings import VARIABLE as DJANGO_SETTINGS
from daemon.apps.detection.first_tables import FIRST_TABLES
from daemon.apps.detection.languages import COMMANDS
from daemon.apps.detection.manifest_text import ordered, shown, yaml_of
from daemon.apps.detection.project import Draft, Project, Value
from daemon.apps.detection.release_keys import ReleaseKeys, is_on
from daemon.apps.detection.script_steps import leaf_steps
from daemon.apps.detection.shell_lines import api_command
from daemon.apps.detection.versions import choose_version, names_version
from mesh.errors import UsageError

PLATFORM_FILES = ("render.yaml", "render.yml", "app.json")
OPTIONAL_KEYS = {"versions": "packages", "database": "DATABASE_URL", "build": "", "release_command": "", "health": ""}
OPTIONAL_KEYS |= {"volumes": ""}
"""The keys that a manifest may lack, each with the key or variable that can take its place."""


def manifest_warnings(
    project: Project, text: str, path: str, secrets: Collection[str], stored: Mapping[str, str | None]
) -> list[str]:
    """Give the lines that a valid manifest lacks. Nothing here stops a deploy.

    Args:
        secrets: The names of the app's own secrets.
        stored: The app's stored settings, with None for a removed key.

    Raises:
        TextsNeeded: The contents of more files are needed.
    """
    manifest, warnings = parse_yaml(text, path), []
    install = posixpath.normpath(string(manifest.get("install")) or ".")
    inner = project.within(posixpath.dirname(install) or ".")
    languages = _languages(manifest, install)
    variables = {*secrets, *table(manifest.get("env"))}
    variables |= {string(name) for key in ("secrets", "generated_secrets") for name in items(manifest.get(key))}
    named = {*manifest, *(f"{key}.{entry}" for key, value in manifest.items() for entry in table(value))}
    kept = {key: value for key, value in stored.items() if key not in named}
    release = ReleaseKeys(manifest, kept, variables)
    try:
        is_built = "build" in manifest or "build" in kept
        if is_built and release.has_volumes(project, inner, next(iter(languages), "")):
            warnings += _migration_warnings(project, manifest | kept, path)
        if languages and is_on(manifest.get("database")) and "release_command" not in kept:
            warnings += _table_warnings(project, manifest, path, release.variables)
        if lines := _version_lines([inner, project], manifest, languages):
            warnings.append(f"the app runs on each node's own version; to use the project's, add {lines} to {path}")
        if (
            install.endswith(("pyproject.toml", "requirements.txt"))
            and inner.first("uv.lock")
            and inner.first("pyproject.toml")
        ):
            warnings.append(f"pip installs the packages; to use uv, set `install: {inner.prefix}uv.lock` in {path}")
        if (file := project.first(*PLATFORM_FILES)) and (
            lines := _platform_lines(project, manifest | kept, file, variables)
        ):
            warnings.append(f"{file} is not used, because there is a manifest; to apply it, add {lines} to {path}")
    except UsageError as error:
        warnings.append(f"cannot compare {path} with the project's other files: {error.what}")
    return warnings


def _migration_warnings(project: Project, keys: dict[str, Any], path: str) -> list[str]:
    command = build_migration(project, *(string(keys.get(key)) for key in COMMAND_KEYS))
    if command and not keys.get("release_command"):
        return [f"{BUILD_MIGRATES}; add `release_command: {yaml_of(command)}` to {path}"]
    return [] if command is None else [f"{BUILD_MIGRATES}; run it in `release_command` too"]


def _table_warnings(project: Project, manifest: dict[str, Any], path: str, variables: Collection[str]) -> list[str]:
    """Name the migrations that nothing runs, and Django's settings if manage.py would use others than the server."""
    if string(manifest.get("kind")) == "worker" or string(manifest.get("database")).lower() not in ("true", ""):
        return []  # the database may be another app's
    try:
        draft = make_draft(project, Request("", string(manifest.get("name")), "", True, (), variables, {}))
    except UsageError as error:
        if not error.stable_code.startswith("detect."):
            raise
        return []  # only the manifest knows how to start this project
    given = (api_command(string(manifest.get(key))) for key in ("command", "release_command"))
    steps = (leaf_steps(project, ".", command) for command in given)
    commands = "\n".join(step.text for each in steps for step in each)
    module, warnings = draft.pairs("env").get(DJANGO_SETTINGS), []
    if module and "manage.py" in commands and not re.search(rf"--settings|{DJANGO_SETTINGS}", commands):
        warnings.append(f"manage.py uses other settings than the server; add `{DJANGO_SETTINGS}: {module}` to `env`")
    has_migrations = draft.is_migration_inferred and FIRST_TABLES not in draft.comments
    if has_migrations and not (manifest.get("release_command") or re.search("migrat|upgrade", commands)):
        line = f"release_command: {yaml_of(draft.text('release_command'))}"
        warnings.append(f"nothing runs the project's migrations; to run them at each deploy, add `{line}` to {path}")
    return warnings


def _languages(manifest: dict[str, Any], install: str) -> list[str]:
    """List the languages that a manifest uses, the app's own first."""
    found = [] if install == "." else ["nodejs" if install.endswith("package.json") else "python"]
    for key in ("command", "build"):
        command = string(manifest.get(key)) or " ".join(map(string, items(manifest.get(key))))
        found += [name for name, sign in COMMANDS.items() if sign.search(command)]
    return list(dict.fromkeys(found))


def _version_lines(folders: list[Project], manifest: dict[str, Any], languages: list[str]) -> str:
    chosen = {
        *table(manifest.get("versions")),
        *(re.split(r"[^\w-]", string(one))[0] for one in items(manifest.get("packages"))),
    }
    versions: dict[str, str] = {}
    for language in languages:
        if language not in chosen:
            choose_version(folders, draft := Draft("", False), language, {})
            versions |= draft.pairs("versions") if names_version(draft) else {}
    return f"`versions: {shown(versions)}`" if versions else ""


def _platform_lines(project: Project, manifest: dict[str, Any], file: str, variables: Collection[str]) -> str:
    """Give the keys and variables that detection takes from a file, and that the manifest does not have."""
    try:
        draft = make_draft(project, Request("", string(manifest.get("name")), "", True, (), (), {}))
    except UsageError as error:
        if error.stable_code != "detect.unknown":
            raise
        return ""  # the file does not describe an app that could run here
    if draft.text("kind") != string(manifest.get("kind")).removeprefix("web"):
        return ""  # the manifest is for another of the project's apps
    lacking: dict[str, Value] = {}
    for key, (value, reason) in ordered(draft.choices):
        if file not in reason or key == "resources":
            continue
        if key == "env":
            lacking[key] = {name: text for name, text in draft.pairs(key).items() if name not in variables}
        elif key == "generated_secrets":
            lacking[key] = [name for name in draft.names(key) if name not in variables]
        elif key in OPTIONAL_KEYS and not {key, OPTIONAL_KEYS[key]} & {*manifest, *variables}:
            lacking[key] = value
    return ", ".join(f"`{key}: {shown(value)}`" for key, value in lacking.items() if value)
