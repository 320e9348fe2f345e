"""The name, the source and the processes that a deployed app keeps when it is detected again."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from daemon.apps.detection.container_app import AUTO, PROCESS_APP, Source
from daemon.apps.detection.detect import name_from
from daemon.apps.detection.findings import has_never_run
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.apps import App


def app_names(folder: str, name: str, process: str) -> list[str]:
    """List the name that a detected app may get, then that of the project's main app."""
    names = [name, name.removesuffix("-" + process.replace("_", "-"))] if name else []
    if not name:
        with suppress(UsageError):  # detection reports a folder name that gives no app name
            names = [name_from(folder, process), name_from(folder)]
    return list(dict.fromkeys(names))


def source_of(app: App | None) -> Source:
    """Return the source of a deploy that names none, so that an app keeps its Dockerfile or stays a process app."""
    if app is None:
        return AUTO
    if (container := app.get("container")) is not None:
        return Source("deployed", container["dockerfile"]) if container["dockerfile"] else AUTO
    command = next((each["value"] or "" for each in app["settings"] if each["key"] == "command"), "")
    return (AUTO if has_never_run(app) else PROCESS_APP)._replace(command=command)


def group_of(own: App | None, main: App | None, process: str) -> list[str] | None:
    """Return the `group` for `detect`. A separate app stays separate, with its own secrets.

    Args:
        own: The app that is being detected, if it exists.
        main: The project's main app, if it exists; the same as `own` without a further `process`.
    """
    if process and (main is None or not main["detection"] or main.get("container")):
        return None
    is_separate = own is not None and "main_app" not in own and not has_never_run(own)
    if process and is_separate:
        return None
    return [] if main is None else list(main.get("processes", ()))
