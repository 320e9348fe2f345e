"""`freecloud deploy`: find or detect the manifest, upload the source or image, and wait until the app is healthy."""

from __future__ import annotations

import argparse
import os
import re
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from cli import output
from cli.commands.deploy_git import add_git_flags, deploy_url, is_git_deploy
from cli.commands.deploy_progress import add_page_check_flag, follow_rollout
from cli.options import client_of, common
from cli.project.app_secrets import read_env_files, set_app_secrets
from cli.project.container_manifest import apply_flags, container_keys, is_container_file
from cli.project.deploy_flags import (
    add_container_flags,
    check_flags,
    compose_files,
    dockerfile_in,
    refuse_compose_flags,
    take_folder,
)
from cli.project.deployed_app import (
    check_database_kept,
    compose_project_of,
    find_app,
    own_secrets,
)
from cli.project.manifest_file import NAMES, asks_for_database, find_manifest, renamed, warn_of_unused_files
from cli.project.uploads import upload_source
from cli.providers.connect import add_token_flags
from daemon.apps.detection.stored_settings import stored_settings
from daemon.client import Client
from mesh.errors import FreecloudError, ManifestError, UpgradeNeeded, UsageError
from mesh.text_files import read_text

if TYPE_CHECKING:
    from cli.project.image_archive import Archive
    from daemon.documents.apps import CheckedManifest, Plan

MANIFEST_BYTES_MAX = 256 * 1024


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument(
        "folder", nargs="?", metavar="DIR", help="the app's folder (default: this one), or a Git repository's URL"
    )
    add_git_flags(parser)
    parser.add_argument("--manifest", metavar="FILE", help="the manifest (default: app.yaml, or else detect the app)")
    parser.add_argument("--name", help="the app's name (default: the manifest's, the image's or the folder's)")
    parser.add_argument("--process", metavar="TYPE", help="deploy this process type of the Procfile instead of web")
    add_container_flags(parser)
    parser.add_argument(
        "--env-file",
        action="append",
        metavar="FILE",
        help="store the variables of a .env file as secrets of the app, from this release on",
    )
    parser.add_argument(
        "--refresh-packages", action="store_true", help="take the newest versions that `packages` and `versions` allow"
    )
    add_page_check_flag(parser)
    parser.add_argument("--plan", action="store_true", help="show the planned changes without deploying")
    parser.add_argument(
        "--provider", metavar="NAME", help="publish a static site at vercel or netlify instead of in the mesh"
    )
    parser.add_argument(
        "--no-build", action="store_true", help="with --provider: publish the existing build output without building"
    )
    add_token_flags(parser)
    common(parser, run, "freecloud deploy --env-file .env")


class _Input(NamedTuple):
    """The files that the command line names."""

    folder: Path
    path: Path | None  # of the manifest, if one is used
    env_files: list[Path]
    values: dict[str, str]  # the variables of `env_files`
    archives: list[Archive]
    checkout: Path | None = None  # the top of a repository that a node has fetched


def run(options: argparse.Namespace) -> int:
    check_flags(options)
    if is_git_deploy(options):
        refuse_compose_flags(options)
        return deploy_url(options, read_env_files([Path(name) for name in options.env_file or ()]))
    take_folder(options)
    if options.compose:
        return _deploy_compose(options, _folder(options))
    folder, path = _locate(options)
    env_files = [Path(name) for name in options.env_file or ()]
    values = read_env_files(env_files)
    if options.provider is not None:
        refuse_compose_flags(options)
        return _deploy_site(options, folder, path, env_files, values)
    client = client_of(options)
    with ExitStack() as stack:
        archives = []
        if options.image_archive:
            from cli.project.image_archive import open_archive

            archives = [stack.enter_context(open_archive(name)) for name in options.image_archive]
        given = _Input(folder, path, env_files, values, archives)
        if (text := _manifest_text(options, client, given)) is None:
            return _deploy_compose(options, folder)
        refuse_compose_flags(options)
        request = _prepare_app(options, client, given, text)
    return 0 if request is None else follow_rollout(options, client, "/v1/apps", request)


def checkout_request(options: argparse.Namespace, client: Client, values: dict[str, str]) -> dict[str, Any]:
    """Upload the app of the fetched repository in the current folder, and return the request that deploys it."""
    folder, path = _locate(options)
    given = _Input(folder, path, [], values, [], Path.cwd())
    if (text := _manifest_text(options, client, given)) is None:
        hint = "clone it and deploy that folder, or deploy one app with --path or --dockerfile"
        raise UsageError("a compose project cannot be deployed from a repository's URL", hint=hint)
    request = _prepare_app(options, client, given, text)
    assert request is not None, "only --plan makes none"
    return request


def _deploy_compose(options: argparse.Namespace, folder: Path) -> int:
    from cli.compose.deploy import deploy_project

    if not folder.is_dir():
        hint = "name a compose file with `--compose FILE`"
        raise UsageError(f"cannot deploy {folder}", why=_why_no_folder(folder), hint=hint)
    if options.port:
        raise UsageError("--port cannot be used with a compose file", hint="set `ports:` there")
    return deploy_project(options, folder, compose_files(folder, options.compose or ()))


def _manifest_text(options: argparse.Namespace, client: Client, given: _Input) -> str | None:
    """Read the manifest, or else write one for the image or the folder. Return None if a compose file applies."""
    if given.path is not None:
        return read_text(given.path, MANIFEST_BYTES_MAX)
    if options.image or given.archives:
        from cli.project.image_archive import first_tag
        from cli.project.image_manifest import image_manifest

        return image_manifest(options, client, [first_tag(archive) for archive in given.archives])
    from cli.project.detected_manifest import detected_manifest
    from cli.project.detection import first_file
    from daemon.apps.detection.container_app import AUTO, COMPOSE_FILES, ComposeFound, Source

    source = Source("dockerfile", dockerfile_in(given.folder, options.dockerfile)) if options.dockerfile else AUTO
    try:
        return detected_manifest(options, client, given.folder, given.values, source)
    except ComposeFound:
        if not options.json:
            output.note(f"no app.yaml; using {given.folder / first_file(given.folder, COMPOSE_FILES)}")
        return None


def _prepare_app(options: argparse.Namespace, client: Client, given: _Input, text: str) -> dict[str, Any] | None:
    """Upload what the app needs, and return the request that creates its release. With --plan, only print that."""
    folder, path, values = given.folder, given.path, given.values
    try:
        checked: CheckedManifest = client.post("/v1/apps/check", {"manifest": text})
    except FreecloudError as error:
        raise _placed(text, error, path or Path("detected app.yaml")) from error
    app, source = options.name or checked["name"], folder / checked["source"]
    if given.checkout is not None:
        _check_inside(given.checkout, source)
    if app != checked["name"]:
        text = renamed(text, app)
    stored = stored_settings(find_app(client, app))
    container = container_keys(text, stored, is_detected=path is None)
    texts = apply_flags(options, text, container, stored, path=path, source=source, archives=given.archives)
    text = texts["manifest"]
    if (
        path is not None
        and not options.manifest
        and (project := compose_project_of(client, folder, options.name or ""))
    ):
        output.warn(f"deploying {path}; to update the compose project {project} instead, add --compose")
    if path is not None and container is None:
        warn_of_unused_files(text, path, source, [*own_secrets(client, app), *values], stored)
    if asks_for_database(text):
        check_database_kept(client, app)
    if not values and re.search(r"\b(bucket|database|secrets|env)\W?:", text):
        _warn_of_conflicts(client, app, text)
    if options.plan:
        _plan(options, client, app, texts, values)
        return None
    if values or given.archives or options.build == "local":  # refuses what the deploy would, before the long steps
        client.post("/v1/apps/plan", texts)
    if values:
        set_app_secrets(client, app, values, manifest=text, dry_run=True)
    request: dict[str, Any] = {**texts}
    if container is not None and (images := _upload_images(options, client, given, app, source, container)):
        request["images"] = images
        container = {key: value for key, value in container.items() if key != "dockerfile"}
    if uploaded := upload_source(client, source, folder, given.env_files, container):
        request["bundle"] = uploaded.bundle
    if values:
        _store_secrets(client, app, text, values, dry_run=False)
    if options.refresh_packages:  # an older node refuses the field
        request["refresh_packages"] = True
    if checked.get("stores_settings") and (uploaded or path or options.build):
        request |= _commit_fields(folder, uploaded.files if uploaded else [], checked)
    return request


def _check_inside(checkout: Path, source: Path) -> None:
    from cli.project.checkout_paths import stays_inside

    if not stays_inside(checkout, source):
        why = "`source` in its manifest leads outside the repository"
        raise UsageError(f"cannot deploy {source}", why=why, code="git.path")


def _commit_fields(folder: Path, uploaded: list[Path], checked: CheckedManifest) -> dict[str, Any]:
    from cli.git.commit import checkout_of, describe_commit

    if (checkout := checkout_of(folder, uploaded)) is None:
        return {}
    described = describe_commit(folder, checkout.commit) if checked.get("stores_commits") else {}
    return {"commit": checkout.commit, "dirty": checkout.is_dirty, **described}


def _upload_images(
    options: argparse.Namespace, client: Client, given: _Input, app: str, source: Path, container: dict[str, Any]
) -> list[str]:
    """Upload the archives, or the result of a local build. Return the digests; none if a node pulls or builds."""
    if options.build == "local":
        from cli.project.context_files import STORED_AS_SECRETS
        from cli.project.local_build import build_locally

        without = {path: STORED_AS_SECRETS for path in given.env_files if path.is_file()}
        return build_locally(client, app, source, container, without)
    from cli.project.image_archive import upload_archive

    return list(dict.fromkeys(digest for archive in given.archives for digest in upload_archive(client, archive)))


def _deploy_site(
    options: argparse.Namespace, folder: Path, path: Path | None, env_files: list[Path], values: dict[str, str]
) -> int:
    from cli.providers.sites_deploy import Project, deploy_site

    text = None if path is None else read_text(path, MANIFEST_BYTES_MAX)
    try:
        return deploy_site(options, Project(folder, path, text, env_files, values))
    except ManifestError as error:
        raise _placed(text or "", error, path or Path("detected app.yaml")) from error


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


def _why_no_folder(path: Path) -> str:
    return "it is not a folder" if path.exists() else "it does not exist"


def _locate(options: argparse.Namespace) -> tuple[Path, Path | None]:
    """Check the arguments. Return the project's folder and its manifest, if it has one."""
    folder = _folder(options)
    path: Path | None
    if options.manifest is not None:
        path = Path(options.manifest)
    elif options.folder is None and (options.image or options.image_archive):
        path = _manifest_beside_image(options)
    elif folder.is_dir():
        path = find_manifest(folder)
    elif folder.suffix in (".yaml", ".yml"):
        path = folder
    else:
        raise UsageError(f"cannot deploy {folder}", why=_why_no_folder(folder))
    if path is None and options.folder is not None and (options.image or options.image_archive):
        raise UsageError(f"{folder} has no app.yaml for the image", hint="an image needs no folder; omit it")
    if path is not None and options.process is not None:
        raise UsageError(
            f"--process cannot be used with {path}",
            why="a manifest takes the place of the Procfile",
            hint="copy it, change `name` and `command`, add `kind: worker`, and deploy the copy with --manifest",
        )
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


def _placed(text: str, error: FreecloudError, path: Path) -> FreecloudError:
    """The error with its place in the file, as compilers write it; a terminal is shown the line itself, too."""
    for place in getattr(error, "__notes__", ()):
        number, column = (int(part) for part in place.split(":"))
        lines = text.split("\n")
        if sys.stderr.isatty() and 0 < number <= len(lines):
            line = lines[number - 1].rstrip().expandtabs(1)
            output.block(f"  {line}\n  {' ' * (column - 1)}^")
        what = f"{path}:{number}:{column}: {error.what}"
        is_compose = re.search(r"(?m)^services:", text)
        hint = f"deploy a compose file with `--compose {path}`" if is_compose else error.hint
        return UsageError(what, why=error.why, hint=hint, code=error.stable_code)
    return error


def _warn_of_conflicts(client: Client, app: str, text: str) -> None:
    """Warn of variables that both the manifest and the secrets of an earlier `--env-file` set."""
    try:
        warnings = set_app_secrets(client, app, {}, manifest=text, dry_run=True)["warnings"]
    except UpgradeNeeded:
        return  # an older node stores no secrets of single apps
    for warning in warnings:
        output.warn(warning)


def _store_secrets(client: Client, app: str, text: str, values: dict[str, str], *, dry_run: bool) -> None:
    answer = set_app_secrets(client, app, values, manifest=text, dry_run=dry_run)
    for warning in answer["warnings"]:
        output.warn(warning)
    if stored := answer["stored"]:
        count = output.count(len(stored), "secret")
        output.note(f"{app}: {'would store' if dry_run else 'stored'} {count}: {', '.join(stored)}")
    if kept := [name for name in answer["names"] if name not in stored]:
        output.note(f"{app}: keeping {', '.join(kept)}; remove one with `freecloud secrets rm NAME --app {app}`")


def _plan(options: argparse.Namespace, client: Client, app: str, texts: dict[str, str], values: dict[str, str]) -> None:
    plan: Plan = client.post("/v1/apps/plan", texts)
    if values:
        _store_secrets(client, app, texts["manifest"], values, dry_run=True)
    if options.json:
        output.result(plan)
        return
    for step in plan["steps"]:
        output.sentence(step["text"], mark=step["sign"])
    for reason in plan["reasons"]:
        output.note(f"  {reason}")
    if limits := plan.get("limits"):
        output.note("limits:")
        for limit in limits:
            output.note(f"  {limit}")
    if not plan["steps"]:
        output.note("nothing to do")
