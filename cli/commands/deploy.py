"""`freecloud deploy`: find or detect the manifest, pack the source, send both, and wait until the app is healthy."""

from __future__ import annotations

import argparse
import re
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.commands.deploy_progress import follow_rollout
from cli.options import client_of, common, read_text
from cli.project.app_secrets import set_app_secrets
from cli.project.deployed_app import (
    check_database_kept,
    find_app,
    own_secrets,
)
from cli.project.manifest_file import asks_for_database, find_manifest, renamed, warn_of_unused_files
from cli.providers.connect import add_token_flags
from daemon.apps.detection.stored_settings import stored_settings
from daemon.client import Client
from mesh.errors import FreecloudError, ManifestError, UpgradeNeeded, UsageError

if TYPE_CHECKING:
    from daemon.documents.apps import Bundle, CheckedManifest, Plan

MANIFEST_BYTES_MAX = 256 * 1024


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("folder", nargs="?", metavar="DIR", help="the app's folder (default: this one)")
    parser.add_argument("--manifest", metavar="FILE", help="the manifest (default: app.yaml, or else detect the app)")
    parser.add_argument("--name", help="the app's name (default: the manifest's, or else the folder's)")
    parser.add_argument("--process", metavar="TYPE", help="deploy this process type of the Procfile instead of web")
    parser.add_argument(
        "--env-file",
        action="append",
        metavar="FILE",
        help="store the variables of a .env file as secrets of the app, from this release on",
    )
    parser.add_argument(
        "--refresh-packages", action="store_true", help="take the newest versions that `packages` and `versions` allow"
    )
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
    folder, path = _locate(options)
    env_files = [Path(name) for name in options.env_file or ()]
    values = _read_env_files(env_files)
    if options.provider is not None:
        return _deploy_site(options, folder, path, env_files, values)
    client = client_of(options)
    if path is None:
        from cli.project.detected_manifest import detected_manifest

        text = detected_manifest(options, client, folder, values)
    else:
        text = read_text(path, MANIFEST_BYTES_MAX)
    try:
        checked: CheckedManifest = client.post("/v1/apps/check", {"manifest": text})
    except FreecloudError as error:
        raise _placed(text, error, path or Path("detected app.yaml")) from error
    app, source = options.name or checked["name"], folder / checked["source"]
    if app != checked["name"]:
        text = renamed(text, app)
    if path is not None:
        secrets = [*own_secrets(client, app), *values]
        warn_of_unused_files(text, path, source, secrets, stored_settings(find_app(client, app)))
    if asks_for_database(text):
        check_database_kept(client, app)
    if not values and re.search(r"\b(bucket|database|secrets|env)\W?:", text):
        _warn_of_conflicts(client, app, text)
    if options.plan:
        return _plan(options, client, app, text, values)
    if values:  # both refuse what the deploy would refuse, before any secret changes
        client.post("/v1/apps/plan", {"manifest": text})
        set_app_secrets(client, app, values, manifest=text, dry_run=True)
    bundle, uploaded = _upload(client, source, folder, env_files)
    if values:
        _store_secrets(client, app, text, values, dry_run=False)
    request: dict[str, object] = {"manifest": text, "bundle": bundle["bundle"]}
    if options.refresh_packages:  # an older node refuses the field
        request["refresh_packages"] = True
    if checked.get("stores_settings"):
        from cli.git.commit import checkout_of

        if checkout := checkout_of(folder, uploaded):
            request |= {"commit": checkout.commit, "dirty": checkout.is_dirty}
    return follow_rollout(options, client, "/v1/apps", request)


def _deploy_site(
    options: argparse.Namespace, folder: Path, path: Path | None, env_files: list[Path], values: dict[str, str]
) -> int:
    from cli.providers.sites_deploy import Project, deploy_site

    text = None if path is None else read_text(path, MANIFEST_BYTES_MAX)
    try:
        return deploy_site(options, Project(folder, path, text, env_files, values))
    except ManifestError as error:
        raise _placed(text or "", error, path or Path("detected app.yaml")) from error


def _locate(options: argparse.Namespace) -> tuple[Path, Path | None]:
    """Check the arguments. Return the project's folder and its manifest, if it has one."""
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
    folder = Path(options.folder or ".")
    path: Path | None
    if options.manifest is not None:
        path = Path(options.manifest)
    elif folder.is_dir():
        path = find_manifest(folder)
    elif folder.suffix in (".yaml", ".yml"):
        path = folder
    else:
        raise UsageError(
            f"cannot deploy {folder}", why="it is not a folder" if folder.exists() else "it does not exist"
        )
    if path is not None and options.process is not None:
        raise UsageError(
            f"--process cannot be used with {path}",
            why="a manifest takes the place of the Procfile",
            hint="copy it, change `name` and `command`, add `kind: worker`, and deploy the copy with --manifest",
        )
    return (folder, None) if path is None else (path.parent, path)


def _read_env_files(paths: list[Path]) -> dict[str, str]:
    """Merge the files; later ones win."""
    if not paths:
        return {}
    from cli.project.env_file import read_env_file

    values: dict[str, str] = {}
    for path, file in [(path, read_env_file(path)) for path in paths]:
        values |= file.values
        for warning in file.warnings if file.values else [f"{path} sets no variables"]:
            output.warn(warning)
    return values


def _placed(text: str, error: FreecloudError, path: Path) -> FreecloudError:
    """The error with its place in the file, as compilers write it; a terminal is shown the line itself, too."""
    for place in getattr(error, "__notes__", ()):
        number, column = (int(part) for part in place.split(":"))
        lines = text.split("\n")
        if sys.stderr.isatty() and 0 < number <= len(lines):
            line = lines[number - 1].rstrip().expandtabs(1)
            output.block(f"  {line}\n  {' ' * (column - 1)}^")
        what = f"{path}:{number}:{column}: {error.what}"
        return UsageError(what, why=error.why, hint=error.hint, code=error.stable_code)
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


def _plan(options: argparse.Namespace, client: Client, app: str, text: str, values: dict[str, str]) -> int:
    plan: Plan = client.post("/v1/apps/plan", {"manifest": text})
    if values:
        _store_secrets(client, app, text, values, dry_run=True)
    if options.json:
        output.result(plan)
        return 0
    for step in plan["steps"]:
        output.sentence(step["text"], mark=step["sign"])
    for reason in plan["reasons"]:
        output.note(f"  {reason}")
    if not plan["steps"]:
        output.note("nothing to do")
    return 0


def _upload(client: Client, source: Path, project: Path, env_files: list[Path]) -> tuple[Bundle, list[Path]]:
    """Upload the source. Return the bundle and the files that it was made from."""
    bundle: Bundle
    if source.is_file():
        with source.open("rb") as content:
            bundle = client.send_file("POST", "/v1/bundles", content)
        return bundle, [source.resolve()]
    from cli.commands.pack import pack

    with tempfile.TemporaryFile() as content:
        pack(source, content, project, without=[path for path in env_files if path.is_file()])
        content.seek(0)
        with tarfile.open(fileobj=content) as archive:
            names, top = archive.getnames(), source.resolve()
        content.seek(0)
        bundle = client.send_file("POST", "/v1/bundles", content)
    return bundle, [top / name for name in names]
