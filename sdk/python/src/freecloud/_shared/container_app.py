# Generated from daemon/apps/detection/container_app.py by `make docs`. Do not edit.
"""The manifest keys of an app that runs as a container: from a Dockerfile, or from a service of render.yaml."""

from __future__ import annotations

from typing import Literal, NamedTuple

from freecloud._shared.project import Project
from freecloud.errors import UsageError

DOCKERFILES = ("Dockerfile", "Containerfile", "dockerfile")
COMPOSE_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")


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


def with_container_hint(error: UsageError, project: Project) -> UsageError:
    """Add the other ways to deploy a project to the error that explains why it is no process app."""
    flags = [
        f"{file} with {flag}"
        for flag, files in (("--compose", COMPOSE_FILES), ("--dockerfile", DOCKERFILES))
        if (file := project.first(*files))
    ]
    if flags:
        more = f"deploy {' or '.join(flags)}"
    elif error.code == "detect.unknown":
        more = "add a Dockerfile, or deploy a published image with `freecloud deploy --image REF`"
    else:
        return error
    hint = f"{error.hint}; or {more}" if error.hint else more
    return UsageError(error.what, why=error.cause, hint=hint, code=error.code)
