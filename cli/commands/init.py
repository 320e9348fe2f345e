"""`freecloud init`: detect the app in a folder, and write its app.yaml.

If a node is running, the command also checks whether the app is already deployed, and keeps its stored settings and
what its deploys have found out.
"""

from __future__ import annotations

import argparse
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from cli import output
from cli.options import client_of, common
from cli.project.deploy_flags import take_folder
from cli.project.entry_choice import add_entry_flag, chosen_source, with_entry
from daemon.apps.detection.stored_settings import stored_settings, stored_variables
from daemon.apps.source.deployed_app import (
    URL,
    check_same_project,
    deployed_processes,
    find_app,
    names_external_database,
    namesake_warnings,
    own_secrets,
    postgres_obstacle,
)
from daemon.apps.source.manifest_file import find_manifest
from daemon.apps.source.options import dockerfile_in
from mesh.errors import ConflictError, RefusedError, UnavailableError, UsageError

if TYPE_CHECKING:
    from daemon.documents.apps import App


class _Deployed(NamedTuple):
    app: App | None
    secrets: list[str]  # the names of its own
    namesakes: list[str]  # warnings about other apps of this project
    postgres_obstacle: str = ""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("folder", nargs="?", metavar="DIR", help="the app's folder (default: this one)")
    parser.add_argument("--name", help="the app's name (default: the folder's)")
    parser.add_argument(
        "--dockerfile", nargs="?", const=True, metavar="FILE", help="use the folder's Dockerfile, or this one"
    )
    add_entry_flag(parser)
    parser.add_argument("--force", action="store_true", help="overwrite an existing app.yaml")
    common(parser, run, "freecloud init --name shop")


def run(options: argparse.Namespace) -> int:
    from daemon.apps.detection.container_app import Source
    from daemon.apps.detection.detect import check_name
    from daemon.apps.detection.existing_app import app_names, group_of, source_of
    from daemon.apps.detection.findings import findings_of
    from daemon.apps.source.detection import chooses, detect_folder, folder_name, report

    take_folder(options)
    folder = Path(options.folder or ".")
    if options.folder == "" or not folder.is_dir():
        raise UsageError(f"folder {options.folder!r} does not exist")
    existing = find_manifest(folder)
    if existing is not None and not options.force:
        raise ConflictError(f"{existing} already exists", hint="deploy it with `freecloud deploy`, or add --force")
    name = "" if options.name is None else check_name(options.name)
    app, secrets, namesakes, obstacle = _ask_node(
        options, name or next(iter(app_names(folder_name(folder), "", "")), ""), folder
    )
    secrets = [*secrets, *stored_variables(app)]
    detect = partial(detect_folder, folder, name=name, arguments=None, secrets=secrets)
    source = source_of(app if app and app.get("container") and existing is None else None)
    if options.dockerfile is not None:
        source = Source("dockerfile", dockerfile_in(folder, options.dockerfile))
    detect = partial(detect, stored=stored_settings(app), postgres_obstacle=obstacle, source=source)
    detect = partial(detect, findings=findings_of(app), group=group_of(app, app, ""))
    found = with_entry(options, lambda: detect(source=chosen_source(options, source)))
    detect = partial(detect, source=chosen_source(options, source))
    if app and (running := deployed_processes(client_of(options), found, folder)):
        detect = partial(detect, group=running)
        found = detect()
    if not name and (existing is None or (app and app.get("project"))):  # the existing manifest may have deployed it
        check_same_project(app, folder)
    if chooses(found, "database") and not (app and app.get("database")) and (place := _own_url(folder, secrets)):
        found = detect(database=False)
        found["warnings"].append(f"the app gets no built-in database, because {place}")
    found["warnings"] += namesakes
    assert found["manifest"] is not None
    path = existing or folder / "app.yaml"
    if path.is_symlink():  # replace the link, and leave the file that it points to
        path.unlink()
    with path.open("w" if options.force else "x", encoding="utf-8", newline="\n") as file:
        file.write(found["manifest"])
    if options.json:
        output.result(found)
    else:
        report(found, f"found {found['summary']}", output)
        output.line(f"wrote {path}; deploy it with `freecloud deploy{'' if folder == Path() else f' {folder}'}`")
    return 0


def _ask_node(options: argparse.Namespace, name: str, folder: Path) -> _Deployed:
    """Find out what a node can tell about the app. Without a node, the app counts as new."""
    try:
        if name:  # otherwise detection reports that the folder gives no name
            client = client_of(options)
            app = find_app(client, name)
            namesakes = [] if app or options.name else namesake_warnings(client, name, folder)
            obstacle = postgres_obstacle(client, name)
            return _Deployed(app, own_secrets(client, name), namesakes, obstacle)
    except (UnavailableError, RefusedError) as error:
        if error.stable_code != "daemon.absent":
            output.warn(f"cannot check whether {name} is deployed already: {error.what}")
    return _Deployed(None, [], [])


def _own_url(folder: Path, secrets: list[str]) -> str:
    """Say where the app has the URL of an external database, if it has one."""
    from cli.project.env_file import read_env_file

    if URL in secrets:
        return f"it has its own {URL}"
    path = folder / ".env"
    if path.is_file() and names_external_database(read_env_file(path).values):
        return f"{path} sets {URL}; deploy with `--env-file {path}`"
    return ""
