"""The manifest keys of an app that runs as a container: from a Dockerfile, or from a service of render.yaml."""

from __future__ import annotations

from collections.abc import Collection
from typing import Literal, NamedTuple

from daemon.apps.detection.manifest_text import Written
from daemon.apps.detection.project import Draft, Project, Value, inner_folder
from daemon.apps.detection.service import Service, apply_variables, prepare
from mesh.errors import UsageError

DOCKERFILES = ("Dockerfile", "Containerfile", "dockerfile")
COMPOSE_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
RENDER_RUNTIMES = ("docker", "image")


class Source(NamedTuple):
    """The user's choice between a process app and a container.

    `auto` takes a container only if no process app is found. `deployed` repeats the container that the app already is.
    `site` is like `app`, but does not look for a server behind a static site.
    """

    kind: Literal["auto", "app", "site", "dockerfile", "deployed"] = "auto"
    dockerfile: str = ""  # relative to the project; "" for the usual one
    entry: str = ""  # the folder or file that the user chose to start
    command: str = ""  # the one that the app runs now, which decides among several entry points


AUTO, PROCESS_APP = Source("auto"), Source("app")


class ComposeFound(UsageError):
    """Raised for a project that is deployed from its compose file, and so has no single manifest."""

    def __init__(self, file: str) -> None:
        super().__init__(
            f"the project is described by {file}",
            why="a compose file gives several apps, and needs no app.yaml",
            hint="deploy it with `freecloud deploy --compose`",
            code="detect.unknown",
        )


def container_draft(project: Project, service: Service, source: Source, database: bool) -> Draft:
    """Choose the image or the Dockerfile, and the keys that the service of render.yaml gives, if there is one."""
    draft = Draft("", database)
    named = "" if source.kind == "deployed" and service.file else source.dockerfile
    if service.image and not named and source.kind != "dockerfile":
        draft.summary = f"the image of {service.file}"
        draft.choose("image", service.image, f"from {service.file}")
    else:
        _choose_dockerfile(project, draft, service, named, source)
    prepare(draft, service)
    if service.command:
        draft.choose("command", service.command, service.command_place)
    if service.release_line:
        draft.choose("release_command", service.release_line, f"from {service.file}")
    if service.port and not service.is_worker:
        draft.choose("port", Written(service.port), f"PORT in {service.file}")
    if service.health_path and not service.is_worker:
        draft.choose("health", {"path": service.health_path, "timeout": "5s"}, f"from {service.file}")
    return draft


def _choose_dockerfile(project: Project, draft: Draft, service: Service, named: str, source: Source) -> None:
    path = inner_folder(".", named or service.dockerfile or project.first(*DOCKERFILES) or DOCKERFILES[0])
    if not path:
        raise UsageError(f"the Dockerfile {named} is outside the project's folder")
    if path not in project.all_paths:
        why = f"{service.file} names it" if service.dockerfile and not named else ""
        hint = "name the Dockerfile with `--dockerfile FILE`"
        if source.kind == "deployed":
            why, hint = why or "the app was deployed from it", f"{hint}, or deploy a process app with --detect"
        raise UsageError(f"the project has no {path}", why=why, hint=hint, code="detect.unknown")
    value: Value = True if path == DOCKERFILES[0] else path
    if service.context != ".":
        value = {"path": path, "context": service.context}
    draft.summary = "a Dockerfile"
    draft.choose("dockerfile", value, f"a node builds the image from {path}")


def complete_container(draft: Draft, service: Service, secrets: Collection[str], obstacle: str) -> None:
    """Add the keys that depend on the app's name or database.

    Args:
        obstacle: Why the app cannot be given the managed PostgreSQL server, if it cannot.
    """
    # A process app gets these through its shell command, which a container need not have.
    renamed = [name for name, variable in service.from_database.items() if name != variable]
    service.missing += renamed
    service.from_database = {name: name for name in service.from_database if name not in renamed}
    apply_variables(draft, service, secrets)
    if "database" in draft.choices and draft.choices["database"].value is True:
        why = "the SQL that an image needs is unknown"
        if obstacle:
            draft.warnings.append(f"{why}, so PostgreSQL would suit it best, but {obstacle}")
        else:
            draft.choose("database", Written("{engine: postgres}"), f"{draft.choices['database'].reason}; {why}")


def with_container_hint(error: UsageError, project: Project) -> UsageError:
    """Add the other ways to deploy a project to the error that explains why it is no process app."""
    flags = [
        f"{file} with {flag}"
        for flag, files in (("--compose", COMPOSE_FILES), ("--dockerfile", DOCKERFILES))
        if (file := project.first(*files))
    ]
    if flags:
        more = f"deploy {' or '.join(flags)}"
    elif error.stable_code == "detect.unknown":
        more = "add a Dockerfile, or deploy a published image with `freecloud deploy --image REF`"
    else:
        return error
    hint = f"{error.hint}; or {more}" if error.hint else more
    return UsageError(error.what, why=error.why, hint=hint, code=error.stable_code)
