"""`freecloud deploy`: find or detect the manifest, upload the source or image, and wait until the app is healthy."""

from __future__ import annotations

import argparse
import os
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cli import output
from cli.commands.app_ports import note_planned, show_planned
from cli.commands.deploy_git import add_git_flags, deploy_url, is_git_deploy
from cli.commands.deploy_progress import add_page_check_flag, follow_rollout
from cli.commands.removed_apps import add_reuse_flag, offer_kept_data
from cli.consent import add_detach_flag, warn_of_detached
from cli.options import client_of, common
from cli.project.deploy_flags import add_container_flags, check_flags, compose_files, refuse_compose_flags, take_folder
from cli.project.entry_choice import add_entry_flag, with_entry
from cli.project.mount_flag import add_mount_flag, mounted_folders
from cli.providers.connect import add_token_flags
from daemon.apps.source.container_manifest import is_container_file
from daemon.apps.source.deploy_request import AppFolder, DeployRequest
from daemon.apps.source.manifest_file import (
    MANIFEST_BYTES_MAX,
    NAMES,
    check_no_process,
    find_manifest,
    manifest_at,
    place_of,
    placed,
    why_no_folder,
)
from daemon.apps.source.options import DeployOptions
from daemon.client import Client
from mesh.errors import FreecloudError, ManifestError, UsageError
from mesh.text_files import read_text

if TYPE_CHECKING:
    from cli.project.image_archive import Archive
    from cli.project.variable_questions import VariableQuestions
    from daemon.documents.apps import CheckedManifest, Plan

SERVER_FLAGS = {
    "redis": "run a Valkey from the catalog, and set REDIS_URL",
    "mongodb": "run a MongoDB from the catalog, and give the app its address",
    "mysql": "run a MySQL from the catalog, and give the app its address",
}


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument(
        "folder", nargs="?", metavar="DIR", help="the app's folder (default: this one), or a Git repository's URL"
    )
    add_git_flags(parser)
    parser.add_argument("--manifest", metavar="FILE", help="the manifest (default: app.yaml, or else detect the app)")
    parser.add_argument("--name", help="the app's name (default: the manifest's, the image's or the folder's)")
    parser.add_argument("--process", metavar="TYPE", help="also run this process type of the Procfile")
    for key, text in SERVER_FLAGS.items():
        parser.add_argument(f"--{key}", action="store_true", help=text)
    add_entry_flag(parser)
    add_container_flags(parser)
    add_mount_flag(parser)
    parser.add_argument(
        "--env-file",
        action="append",
        metavar="FILE",
        help="store the variables of a .env file as secrets of the app, from this release on",
    )
    parser.add_argument(
        "--refresh-packages", action="store_true", help="choose the newest allowed versions of all packages again"
    )
    add_page_check_flag(parser)
    add_detach_flag(parser)
    add_reuse_flag(parser)
    parser.add_argument("--plan", action="store_true", help="show the planned changes without deploying")
    parser.add_argument(
        "--provider", metavar="NAME", help="publish a static site at vercel or netlify instead of in the mesh"
    )
    parser.add_argument(
        "--no-build", action="store_true", help="with --provider: publish the existing build output without building"
    )
    add_token_flags(parser)
    common(parser, run, "freecloud deploy --env-file .env")


def run(options: argparse.Namespace) -> int:
    check_flags(options)
    env_files = [Path(name) for name in options.env_file or ()]
    if is_git_deploy(options):
        refuse_compose_flags(options)
        return deploy_url(options, _read_env_files(env_files))
    take_folder(options)
    if options.compose:
        return _deploy_compose(options, _folder(options))
    folder, path = _locate(options)
    values = _read_env_files(env_files)
    if options.provider is not None:
        refuse_compose_flags(options)
        return _deploy_site(options, folder, path, env_files, values)
    from cli.project.variable_questions import VariableQuestions

    questions = VariableQuestions()
    status = _deploy_app(options, folder, path, values, questions)
    if status and (stand_ins := questions.ask_after_failure()):
        return _deploy_app(options, folder, path, values | stand_ins, questions)
    return status


def _deploy_app(
    options: argparse.Namespace, folder: Path, path: Path | None, values: dict[str, str], questions: VariableQuestions
) -> int:
    client = client_of(options)
    with ExitStack() as stack:
        archives = []
        if options.image_archive:
            from cli.project.image_archive import open_archive

            archives = [stack.enter_context(open_archive(name)) for name in options.image_archive]
        given = AppFolder(folder, path, values, has_archives=bool(archives))
        if (text := _manifest_text(options, client, given, archives)) is None:
            return _deploy_compose(options, folder)
        refuse_compose_flags(options)
        request = _prepare_app(options, client, given, archives, text, questions)
    return 0 if request is None else follow_rollout(options, client, "/v1/apps", request)


def deploy_options(options: argparse.Namespace) -> DeployOptions:
    flags = [("--home", options.home), ("--node", options.node), ("--mesh", getattr(options, "mesh", None))]
    flags += [("--env-file", name) for name in options.env_file or ()]
    return DeployOptions(
        name=options.name or "",
        process=options.process or "",
        dockerfile=options.dockerfile or False,
        entry=options.entry or "",
        image=options.image or "",
        build=options.build or "",
        port=options.port or 0,
        detect=options.detect,
        folders=mounted_folders(options.mount),
        servers=[key for key in SERVER_FLAGS if getattr(options, key)],
        refresh_packages=options.refresh_packages,
        pull=options.pull,
        env_files=[Path(name) for name in options.env_file or ()],
        has_manifest_flag=bool(options.manifest),
        is_quiet=options.json,
        repeated=[*filter(None, [options.folder]), *(word for flag, value in flags if value for word in (flag, value))],
    )


def _read_env_files(paths: list[Path]) -> dict[str, str]:
    if not paths:
        return {}
    from cli.project.env_file import read_env_files

    return read_env_files(paths)


def _deploy_compose(options: argparse.Namespace, folder: Path) -> int:
    from cli.compose.deploy import deploy_project

    if not folder.is_dir():
        hint = "name a compose file with `--compose FILE`"
        raise UsageError(f"cannot deploy {folder}", why=why_no_folder(folder), hint=hint)
    if servers := deploy_options(options).servers:
        raise UsageError(f"--{servers[0]} cannot be used with a compose file", hint="add a service there")
    if options.mount:
        raise UsageError("--mount cannot be used with a compose file", hint="add it to the service's `volumes`")
    if options.port or options.publish:
        flag = "--port" if options.port else "--publish"
        raise UsageError(f"{flag} cannot be used with a compose file", hint="set `ports:` there")
    return deploy_project(options, folder, compose_files(folder, options.compose or ()))


def _manifest_text(
    options: argparse.Namespace, client: Client, given: AppFolder, archives: list[Archive]
) -> str | None:
    """Read the manifest, or else write one for the image or the folder. Return None if a compose file applies."""
    if given.path is not None:
        return read_text(given.path, MANIFEST_BYTES_MAX)
    if options.image or archives:
        from cli.project.image_archive import first_tag
        from cli.project.image_manifest import image_manifest

        return image_manifest(options, client, [first_tag(archive) for archive in archives])
    from daemon.apps.detection.container_app import COMPOSE_FILES, ComposeFound
    from daemon.apps.source.detected_manifest import detected_manifest
    from daemon.apps.source.detection import first_file

    try:
        text = with_entry(
            options, lambda: detected_manifest(deploy_options(options), client, given.folder, given.values, output)
        )
    except ComposeFound:
        if not options.json:
            output.note(f"no app.yaml; using {given.folder / first_file(given.folder, COMPOSE_FILES)}")
        return None
    _ask_for_servers(options, text)
    return text


def _ask_for_servers(options: argparse.Namespace, text: str) -> None:
    """Ask on a terminal whether to run each server that detection has offered, and set its flag."""
    from daemon.apps.source.options import offered_servers

    for key, title in () if options.json or options.plan or options.process else offered_servers(text):
        if not getattr(options, key):
            from cli.providers import prompts

            question = f"Run a {title} for the app, with its data in a volume?"
            setattr(options, key, prompts.can_ask() and prompts.confirm(question, default=False))


def _prepare_app(
    options: argparse.Namespace,
    client: Client,
    given: AppFolder,
    archives: list[Archive],
    text: str,
    questions: VariableQuestions,
) -> dict[str, Any] | None:
    """Upload what the app needs, and return the request that creates its release. With --plan, only print that."""
    try:
        checked: CheckedManifest = client.post("/v1/apps/check", {"manifest": text})
    except FreecloudError as error:
        raise _placed(error, text, given.path) from error
    chosen = deploy_options(options)
    if options.publish:
        from daemon.apps.source.deployed_app import find_app
        from daemon.apps.source.publish_flag import publish_settings

        is_bare = given.path is None and bool(options.image or archives) and not options.port
        chooses_kind = is_bare and find_app(client, options.name or checked["name"]) is None
        settings = publish_settings(options.publish, chooses_kind=chooses_kind)
        if "kind" in settings:
            output.note("no published port seems to serve HTTP, so the app gets no URL; --port N gives it one")
        chosen = chosen._replace(published=tuple(settings.items()))
    request = DeployRequest(client, chosen, given, text, checked, output)
    if archives and given.path is not None:
        _check_archives(options, given.path, request, archives)
    request.check(None if options.plan or options.json else questions.ask)
    if options.plan:
        _plan(options, request)
        return None
    request.validate()
    offer_kept_data(options, client, request.app)
    return request.upload(_upload_images(options, client, request, archives))


def _check_archives(options: argparse.Namespace, path: Path, request: DeployRequest, archives: list[Archive]) -> None:
    from cli.project.image_archive import first_tag
    from cli.project.image_manifest import check_archive_fits

    tags = [first_tag(archive) for archive in archives]  # also refuses a file that is no image archive
    if options.folder is None and options.manifest is None:
        check_archive_fits(path, (request.container or {}).get("image", ""), tags)


def _upload_images(
    options: argparse.Namespace, client: Client, request: DeployRequest, archives: list[Archive]
) -> list[str]:
    """Upload the archives, or the result of a local build. Return the digests; none if a node pulls or builds."""
    if request.container is None:
        return []
    if options.build == "local":
        from cli.project.local_build import build_locally
        from daemon.apps.source.context_files import STORED_AS_SECRETS

        without = {path: STORED_AS_SECRETS for path in map(Path, options.env_file or ()) if path.is_file()}
        return build_locally(client, request.app, request.source, request.container, without)
    from cli.project.image_archive import upload_archive

    return list(dict.fromkeys(digest for archive in archives for digest in upload_archive(client, archive)))


def _deploy_site(
    options: argparse.Namespace, folder: Path, path: Path | None, env_files: list[Path], values: dict[str, str]
) -> int:
    from cli.providers.sites_deploy import Project, deploy_site

    text = None if path is None else read_text(path, MANIFEST_BYTES_MAX)
    try:
        return deploy_site(options, Project(folder, path, text, env_files, values))
    except ManifestError as error:
        raise _placed(error, text or "", path) from error


def _folder(options: argparse.Namespace) -> Path:
    """Check the arguments, and return DIR."""
    given = {"DIR": options.folder, "--manifest": options.manifest, "--process": options.process}
    if empty := [name for name, value in given.items() if value == ""]:
        raise UsageError(f"{empty[0]} is empty", hint="give a value, or omit it")
    for_sites = {"--no-build": options.no_build, "--token": options.token, "--workspace": options.workspace}
    for_sites["--no-rotate"] = options.no_rotate
    if options.provider is None and (used := [name for name, value in for_sites.items() if value]):
        raise UsageError(f"{used[0]} needs --provider", hint="add `--provider vercel` or `--provider netlify`")
    if options.provider is not None and options.process is not None:
        raise UsageError("--process cannot be used with --provider", why="a static site has no processes")
    if options.name is not None:
        from daemon.apps.detection.detect import check_name

        check_name(options.name)
    if options.folder is not None and options.manifest is not None:
        raise UsageError("give a folder or --manifest, not both", hint="`source:` in the manifest names the folder")
    return Path(options.folder or ".")


def _locate(options: argparse.Namespace) -> tuple[Path, Path | None]:
    """Check the arguments. Return the project's folder and its manifest, if it has one."""
    folder = _folder(options)
    path: Path | None
    if options.manifest is not None:
        path = Path(options.manifest)
    elif options.folder is None and (options.image or options.image_archive):
        path = _manifest_beside_image(options)
    else:
        path = manifest_at(folder)
    if path is None and options.folder is not None and (options.image or options.image_archive):
        raise UsageError(f"{folder} has no app.yaml for the image", hint="an image needs no folder; omit it")
    check_no_process(path, options.process or "")
    if path is not None and options.entry:
        raise UsageError(f"--entry cannot be used with {path}", hint="set `command` there")
    return (folder, None) if path is None else (path.parent, path)


def _manifest_beside_image(options: argparse.Namespace) -> Path | None:
    """Return the current folder's manifest if it is a container's and the image is an archive. `--image` uses none."""
    path = next((Path(name) for name in NAMES if os.path.isfile(name)), None)  # noqa: PTH113 (the folder may be closed)
    if path is None:
        return None
    if options.image_archive and is_container_file(read_text(path, MANIFEST_BYTES_MAX)):
        return find_manifest(Path())
    if not options.json:
        output.note(f"{path} is not used; to run the image with its settings, add `--manifest {path}`")
    return None


def _placed(error: FreecloudError, text: str, path: Path | None) -> FreecloudError:
    """Return the error with its place in the manifest, and show that line on a terminal."""
    number, column = place_of(error) or (0, 0)
    lines = text.split("\n")
    if sys.stderr.isatty() and 0 < number <= len(lines):
        line = lines[number - 1].rstrip().expandtabs(1)
        output.block(f"  {line}\n  {' ' * (column - 1)}^")
    return placed(error, text, path)


def _plan(options: argparse.Namespace, request: DeployRequest) -> None:
    plan: Plan = request.plan()
    request.store_secrets(dry_run=True)
    if options.json:
        output.result(plan)
        return
    for step in plan["steps"]:
        output.sentence(step["text"], mark=step["sign"])
    for reason in plan["reasons"]:
        output.note(f"  {reason}")
    for warning in plan.get("warnings", ()):
        output.warn(warning)
    warn_of_detached(plan.get("detached", ()))
    if ports := plan.get("ports"):
        output.note(f"ports: {', '.join(map(show_planned, ports))}")
        note_planned(ports)
    if limits := plan.get("limits"):
        output.note("limits:")
        for limit in limits:
            output.note(f"  {limit}")
    if not plan["steps"]:
        output.note("nothing to do")
