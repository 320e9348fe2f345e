"""Carries what earlier deploys have found out about an app into the manifest that is detected for it."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, NamedTuple

from daemon.apps.detection.first_tables import FIRST_TABLES
from daemon.apps.detection.local_data import DATABASE_VARIABLE
from daemon.apps.detection.manifest_text import Written, yaml_of
from daemon.apps.detection.project import Draft

if TYPE_CHECKING:
    from daemon.documents.apps import App

_POSTGRES = ("{engine: postgres}", "{engine: postgres,")


class AppFindings(NamedTuple):
    """Facts that the project's files do not show. An empty value is unknown."""

    name: str = ""  # of the deployed app
    database: str = ""  # the value of that key, unless it is a stored setting
    kind: str = ""
    port: int = 0
    lacks_database: bool = False  # the app has run without that key
    variables: tuple[str, ...] = ()  # the names in its `env` and `secrets`, except that of a SQLite file's URL
    volumes: str = ""  # the value of that key
    command: str = ""  # the one that it runs, unless it is a container
    main_command: str = ""  # that of the project's main app, if that is a worker


NO_FINDINGS = AppFindings()


def has_never_run(app: App) -> bool:
    return app["state"] == "failed" and app["previous_stable"] is None and not app["healthy"]


def findings_of(app: App | None, main: App | None = None) -> AppFindings:
    """Collect the facts about an app. `main` is the project's main app, if a process type was asked for."""
    if app is None:
        is_worker = main is not None and main["kind"] == "worker"
        return AppFindings(main_command=_settings(main).get("command", "")) if main and is_worker else NO_FINDINGS
    settings = _settings(app)
    unstored = {each["key"]: settings[each["key"]] for each in app["settings"] if each["origin"] != "stored"}
    database, extensions = unstored.get("database", ""), unstored.get("extensions", "")
    if database.startswith(_POSTGRES) and extensions:
        database = f"{database.removesuffix('}')}, extensions: [{extensions}]}}"
    findings = AppFindings(app["name"], database)
    if found := app.get("found"):
        findings = findings._replace(kind=found["kind"] or "", port=found["port"] or 0)
    if has_never_run(app):
        return findings if database.startswith(_POSTGRES) else findings._replace(database="")
    return findings._replace(
        lacks_database=not app["database"] and "database" not in app["removed_settings"],
        variables=_variables(settings),
        volumes=settings.get("volumes", ""),
        command="" if "container" in app else settings.get("command", ""),
    )


def _settings(app: App) -> dict[str, str]:
    return {each["key"]: each["value"] or "" for each in app["settings"]}


def _variables(settings: Mapping[str, str]) -> tuple[str, ...]:
    env = {key.removeprefix("env."): value for key, value in settings.items() if key.startswith("env.")}
    names = [name for name, value in env.items() if not value.startswith(("sqlite", "file:"))]
    return (*names, *filter(None, settings.get("secrets", "").split(", ")))


def other_data(findings: AppFindings, variables: Collection[str]) -> str:
    """Say where a deployed app may have the data that a new, empty database would replace. Return "" if nowhere."""
    if not findings.lacks_database:
        return ""
    if names := sorted(filter(DATABASE_VARIABLE.fullmatch, (*variables, *findings.variables))):
        return f"it has its own {names[0]}"
    return "its data may be on its volume" if findings.volumes else ""


def apply_findings(draft: Draft, findings: AppFindings, *, is_saved: bool) -> None:
    """Change the keys that were guessed. A manifest that `is_saved` as app.yaml leaves nothing to the node."""
    if is_saved and FIRST_TABLES in draft.comments:
        draft.comments.remove(FIRST_TABLES)
        command = draft.choices.pop("release_command").value
        draft.warnings.append(f"the project has no migrations; to create its tables once, run `{command}` in the app")
    if is_saved and draft.is_migration_inferred and "release_command" in draft.choices:
        command, why = draft.choices["release_command"]
        draft.choose("release_command", command, f"{why}, on whichever database the app has")
    draft.is_migration_inferred &= not is_saved and "release_command" in draft.choices
    if findings.database and "runtime" not in draft.choices:
        _keep_database(draft, findings.database)
    if is_saved and "command" in draft.choices and not {"image", "dockerfile"} & draft.choices.keys():
        _save_listening(draft, findings)


def _keep_database(draft: Draft, database: str) -> None:
    chosen = draft.choices.get("database")
    if chosen is not None and database.startswith(_POSTGRES):
        if chosen.value is True:
            draft.choose("database", Written(database), f"{chosen.reason}; its data is on the managed PostgreSQL")
        if draft.text("database").startswith(_POSTGRES):
            return  # a new dependency may add an extension
    if chosen is None or yaml_of(chosen.value) != database:
        draft.choose("database", Written(database), "the deployed app has this database")


def _save_listening(draft: Draft, findings: AppFindings) -> None:
    if draft.text("kind") == "auto" and findings.kind == "worker":
        draft.choose("kind", "worker", "the deployed app keeps running without listening")
    elif draft.text("kind") == "auto" and findings.kind:
        del draft.choices["kind"]  # a web app is the default
    if findings.port and draft.text("kind") != "worker":
        draft.choose("listen", Written(findings.port), "the deployed app listens on this port instead of $PORT")
