"""`freecloud deploy --compose`: load the project, settle its folders, upload what it needs, and follow the deploy."""

from __future__ import annotations

import argparse
import os
import shlex
import tempfile
from collections.abc import Sequence
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, BinaryIO, cast

from cli import output
from cli.commands.removed_apps import offer_kept_data
from cli.compose.host_folders import HostFolders
from cli.compose.progress import follow_project, print_plan
from cli.options import client_of
from daemon.apps.compose.plan import EXTERNAL_PREFIX, Facts, PlannedApp
from daemon.apps.compose.problems import ComposeError
from daemon.apps.compose.project import MountKind
from daemon.apps.compose.translation import translate
from daemon.apps.source.compose_folder import LocalProject, identity_field, load_folder
from daemon.client import Client, segment
from mesh.errors import EXIT_STATUS, FreecloudError, MissingError, UsageError

if TYPE_CHECKING:
    from daemon.documents.projects import ProjectFolder, ProjectPlan

PLAN_S = 120.0
IN_PLACE = "use the folder where it is; the service stays on this machine, and backups leave the folder out"


def deploy_project(options: argparse.Namespace, folder: Path, files: Sequence[Path] = ()) -> int:
    """Deploy or plan the project of these compose files, or of those that Docker would find in the folder."""
    try:
        return _deploy(options, _load(options, folder, files))
    except FreecloudError as error:
        if error.stable_code != ComposeError.code:
            raise
        output.note(f"freecloud: {error.what}; nothing was changed")
        for line in error.why.split("\n"):
            output.note(f"  {line}", as_is=True)
        if error.hint:
            output.note(error.hint, as_is=True)
        return EXIT_STATUS[error.kind]


def _load(options: argparse.Namespace, folder: Path, files: Sequence[Path]) -> LocalProject:
    """Load the project. If only optional keys are refused, offer to do without them."""
    from cli.providers import prompts

    @cache
    def remembered(project: str) -> list[str]:
        try:
            return list(client_of(options).get(f"/v1/projects/{segment(project)}").get("without", ()))
        except MissingError:  # this is its first deploy
            return []

    env_files, without = [Path(name) for name in options.env_file or ()], options.without or []
    load = partial(load_folder, folder, files, name=options.name or "", env_files=env_files, remembered=remembered)
    try:
        return load(profiles=options.profile or (), without=without)
    except ComposeError as error:
        if options.plan or not prompts.can_ask() or not all(each.optional for each in error.problems):
            raise
        for problem in error.problems:
            output.note(f"  {problem}", as_is=True)
        output.note("These keys can be left out, in later deploys too. Whatever needs them will not work.")
        if not prompts.confirm("Deploy without them?", default=False):
            raise
        return load(profiles=options.profile or (), without=[*without, *(each.optional for each in error.problems)])


def _deploy(options: argparse.Namespace, local: LocalProject) -> int:
    client = client_of(options)
    request = local.request | {"folders": _given_choices(options, local), "prune": options.prune}
    request |= identity_field(client, local)
    request |= {"pull": True} if options.pull else {}
    request |= {"detach_data": True} if options.detach_data else {}
    host = HostFolders(options, client, local)
    request |= {"host_paths": host.paths} if host.paths else {}
    shared = [host.source_named("--share-folder", name) for name in options.share_folder or ()]
    for key in (_mount_named(name, local, host) for name in options.start_empty or ()):
        if key in shared or request["folders"].setdefault(key, "empty") != "empty":
            raise UsageError(f"{key} cannot both start empty and be shared or copied")
    if both := [source for source in shared if source in request["folders"]]:
        raise UsageError(f"{both[0]} cannot be both shared and copied")
    for path in () if options.plan else shared:
        host.share(path)
    request["folders"] |= dict.fromkeys(shared, "share")
    plan: ProjectPlan = client.post("/v1/projects/plan", request, timeout=PLAN_S)
    _warn_of_unused_choices(request["folders"], plan)
    if options.plan:
        _check_room(client, local.root, plan)
        return print_plan(options, plan)
    offer_kept_data(options, client, plan["project"])
    undecided = [each for each in plan["folders"] if each["choice"] is None]
    answers = _ask([each for each in undecided if "empty_volume" not in each], local.root, host)
    answers |= _ask_to_start_empty([each for each in undecided if "empty_volume" in each], host)
    asked = {each["path"] for each in plan["folders"]}
    answers |= _offer_to_share([path for path in plan.get("new_folders", ()) if path not in asked], host)
    if answers:
        for path in (path for path, answer in answers.items() if answer == "share"):
            host.share(path)
        request["folders"] |= answers
        plan = client.post("/v1/projects/plan", request, timeout=PLAN_S)
    _check_room(client, local.root, plan)
    with tempfile.TemporaryFile() as source:
        has_source = _pack(source, local, plan, with_builds=options.build != "local")
        if options.build == "local":
            request["images"] = _build_locally(client, local, plan)
        imported = [each["path"] for each in plan["folders"] if each["needs_content"]]
        request["uploads"] = {path: _upload_folder(client, local.root, path) for path in imported}
        if has_source:  # last, because the node keeps an unused bundle for only ten minutes
            source.seek(0)
            request["bundle"] = client.send_file("POST", "/v1/bundles", source)["bundle"]
    return follow_project(options, client, request)


def _check_room(client: Client, root: Path, plan: ProjectPlan) -> None:
    from cli.volumes.transfers import check_room

    owners = {each["service"]: each["volumes"][0].partition("/")[0] for each in plan["services"] if each["volumes"]}
    imports = [each for each in plan["folders"] if each["needs_content"]]
    check_room(client, [(owners[each["services"][0]], root / each["path"]) for each in imports])


def _given_choices(options: argparse.Namespace, local: LocalProject) -> dict[str, str]:
    """Return the flags' answers by the folder's path in the project. A path may also be relative to this folder."""
    choices: dict[str, str] = {}
    for choice, names in (("import", options.import_folder), ("ship", options.ship_folder)):
        for name in names or ():
            places = [Path(os.path.normpath(base / name)) for base in (Path.cwd(), local.root)]
            paths = [each.relative_to(local.root).as_posix() for each in places if each.is_relative_to(local.root)]
            path = next((each for each in paths if each in local.request["paths"]), None)
            if path is None or not name:
                raise UsageError(f"--{choice}-folder {name}: no service mounts this folder")
            if choices.setdefault(path, choice) != choice:
                raise UsageError(f"{name} cannot be both imported and shipped")
    return choices


def _mount_named(name: str, local: LocalProject, host: HostFolders) -> str:
    """Return the key of the external volume or the path that `--start-empty` names."""
    for service in local.project.services.values():
        for mount in service.mounts:
            is_named = name.removeprefix(EXTERNAL_PREFIX) in (mount.source, mount.node.text())
            if mount.kind is MountKind.EXTERNAL and is_named:
                return EXTERNAL_PREFIX + mount.source
    return host.source_named("--start-empty", name)


def _warn_of_unused_choices(choices: dict[str, str], plan: ProjectPlan) -> None:
    decided = {each["path"]: each["choice"] for each in plan["folders"]}
    for path, choice in choices.items():
        if choice not in ("share", "empty", decided.get(path)):
            why = "it was imported before" if path in plan["left_out"] else "it is no writable folder with content"
            output.note(f"--{choice}-folder {path} has no effect, because {why}")


def _ask(folders: list[ProjectFolder], root: Path, host: HostFolders) -> dict[str, str]:
    from cli.providers import prompts

    if folders and not prompts.can_ask():
        first, names = folders[0]["path"], ", ".join(each["path"] for each in folders)
        raise UsageError(
            f"cannot tell whether {names} {'holds' if len(folders) == 1 else 'hold'} data or code",
            why="a service can write there, and stdin is not a terminal",
            hint=f"`--import-folder {first}` copies it into a volume once; `--ship-folder {first}` sends it each time"
            + f"; `--share-folder {first}` uses it where it is" * host.can_share(first),
            code="compose.folder",
        )
    choices = {
        "import": "Data: import it into a volume now, and keep what the service writes",
        "ship": "Code or configuration: ship it with each deploy, and discard what the service writes",
    }
    answers = {}
    for each in folders:
        output.note(f"{root / each['path']} has content, and {', '.join(each['services'])} can write to it.")
        offered = choices | ({"share": f"Files that you use too: {IN_PLACE}"} if host.can_share(each["path"]) else {})
        answers[each["path"]] = prompts.choose("What does it hold?", offered)
    return answers


def _ask_to_start_empty(folders: list[ProjectFolder], host: HostFolders) -> dict[str, str]:
    """Ask about each mount whose content a new volume would lack."""
    from cli.providers import prompts

    answers = {}
    for each in folders:
        path, volume = each["path"], each["empty_volume"]
        if prompts.can_ask():
            output.note(f"{path}, which {', '.join(each['services'])} mounts, would become the empty volume {volume}.")
            choices = {"stop": "Stop, so that I can import its content first", "empty": "Start with the empty volume"}
            if host.can_share(path):
                choices["share"] = f"Share it: {IN_PLACE}"
            answers[path] = prompts.choose("What should happen?", choices)
        if answers.get(path, "stop") == "stop":
            unanswered = [other for other in folders if answers.get(other["path"], "stop") == "stop"]
            raise _empty_volume_error(unanswered, host)
    return answers


def _empty_volume_error(folders: list[ProjectFolder], host: HostFolders) -> UsageError:
    path, volume = folders[0]["path"], folders[0]["empty_volume"]
    names = ", ".join(each["path"] for each in folders)
    flags = " ".join(f"--start-empty {shlex.quote(each['path'])}" for each in folders)
    hint = f"`{flags}` accepts that; `freecloud volumes import {volume} FOLDER --create` brings the content first"
    if host.can_share(path):
        hint += f"; `--share-folder {shlex.quote(path)}` uses it where it is"
    return UsageError(
        f"{names} would be replaced with {'a new, empty volume' if len(folders) == 1 else 'new, empty volumes'}",
        why="the services would not see the files that are there, or that you put there later",
        hint=hint,
        code="compose.folder",
    )


def _offer_to_share(sources: Sequence[str], host: HostFolders) -> dict[str, str]:
    """Ask on a terminal about each folder that would otherwise become an empty volume."""
    from cli.providers import prompts

    choices = {
        "volume": "Only the service: give it a new volume, which has snapshots and is in backups",
        "share": f"You too: {IN_PLACE}",
    }
    answers = {}
    for source in filter(host.can_share, sources if prompts.can_ask() else ()):
        output.note(f"A service mounts {host.paths[source]}.")
        if prompts.choose("Who uses the files there?", choices) == "share":
            answers[source] = "share"
    return answers


def _builds(local: LocalProject) -> list[tuple[PlannedApp, dict[str, Any]]]:
    """Return the services that have a Dockerfile, each with the keys of its manifest that a build reads."""
    builds = []
    services = {
        name: replace(each, mounts=()) for name, each in local.project.services.items()
    }  # the node judges those
    for app in translate(replace(local.project, services=services), Facts()).apps:
        if (container := app.manifest.container) is not None and (build := container.dockerfile) is not None:
            dockerfile = {
                **({"text": build.text} if build.text else {"path": build.path}),
                "context": build.context,
                "target": build.target,
                "args": dict(build.args),
            }
            builds.append((app, {"dockerfile": dockerfile, "platform": container.architecture}))
    return builds


def _build_locally(client: Client, local: LocalProject, plan: ProjectPlan) -> dict[str, str]:
    """Build each distinct image with the user's Docker. Return each service's digests, separated by commas."""
    from cli.project.local_build import build_locally

    without = _withheld(local, plan)
    built: dict[str, list[str]] = {}
    images = {}
    for app, keys in _builds(local):
        if repr(keys) not in built:
            built[repr(keys)] = build_locally(client, app.app, local.root, keys, without)
        images[app.service] = ",".join(built[repr(keys)])
    return images


def _pack(into: IO[bytes], local: LocalProject, plan: ProjectPlan, *, with_builds: bool) -> bool:
    """Write the archive of the build contexts and the mounted files. Return False if nothing needs one."""
    from daemon.apps.source.pack_context import pack_for_containers

    manifests: list[dict[str, Any]] = [{"files": dict.fromkeys(each["files"], "/")} for each in plan["services"]]
    manifests += [keys for _, keys in _builds(local)] if with_builds else []
    return pack_for_containers(local.root, into, manifests, warn=output.warn, without=_withheld(local, plan)) > 0


def _withheld(local: LocalProject, plan: ProjectPlan) -> dict[Path, str]:
    """Return the paths that builds and containers do not get, with the reasons. Compose files need no warning."""
    return {
        local.root / name: "" if name in local.project.documents else "it holds the project's variables or secrets"
        for name in plan["left_out"]
        if (local.root / name).exists()
    }


def _upload_folder(client: Client, root: Path, path: str) -> str:
    from cli.volumes import packing
    from cli.volumes.transfers import TRANSFER_S, ByteCounter

    output.note(f"uploading {path}")
    content = cast("BinaryIO", packing.PieceReader(packing.packed(packing.folder_entries(root / path))))
    progress = ByteCounter("uploaded")
    try:
        answer = client.send_file("POST", "/v1/projects/uploads", content, timeout=TRANSFER_S, on_sent=progress.reached)
    finally:
        progress.end()
    return str(answer["upload"])
