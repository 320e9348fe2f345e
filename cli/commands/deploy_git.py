"""`freecloud deploy URL`: asks a node to fetch a Git repository, and to deploy the app in it."""

from __future__ import annotations

import argparse
import os
import re
from collections.abc import Mapping
from typing import Any

from cli.commands.deploy_progress import follow_rollout
from cli.commands.removed_apps import offer_kept_data
from cli.options import client_of, duration_ms
from mesh.errors import UsageError

GIT_FLAGS = ("--ref", "--path", "--follow", "--every")
FOR_FOLDERS = (
    "--manifest", "--image", "--image-archive", "--build", "--port", "--detect", "--compose", "--plan", "--provider",
    "--mount", "--no-build", "--token", "--workspace", "--no-rotate", "--entry", "--redis", "--mongodb", "--mysql",
    "--publish",
)  # fmt: skip


def add_git_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--ref", help="with a URL: the branch, tag or commit (default: the default branch)")
    parser.add_argument("--path", metavar="DIR", help="with a URL: the app's folder or manifest in the repository")
    parser.add_argument("--follow", action="store_true", help="with a URL: also deploy each new commit of the branch")
    parser.add_argument("--every", metavar="TIME", help="with --follow: the time between two checks (default: 60s)")


def is_git_deploy(options: argparse.Namespace) -> bool:
    """Return whether the argument is a repository's URL. A folder with such a name stays a folder."""
    given = options.folder or ""
    if re.match(r"[A-Za-z][\w+.-]+://|[^/\s]+@[^/\s]+:", given) and not os.path.lexists(given):
        return True
    if used := _used(options, GIT_FLAGS):
        hint = "for example, `freecloud deploy https://HOST/OWNER/NAME`"
        raise UsageError(f"{used[0]} needs the URL of a Git repository", hint=hint)
    return False


def deploy_url(options: argparse.Namespace, secrets: Mapping[str, str]) -> int:
    if used := _used(options, FOR_FOLDERS):
        hint = "name a manifest with --path" if used[0] == "--manifest" else "clone it, and deploy that folder"
        raise UsageError(f"{used[0]} cannot be used with a repository's URL", hint=hint)
    if options.every is not None and not options.follow:
        raise UsageError("--every needs --follow")
    request: dict[str, Any] = {name: getattr(options, name) for name in ("ref", "path", "name", "process")}
    if empty := [name for name, value in request.items() if value == ""]:
        raise UsageError(f"--{empty[0]} is empty", hint="give a value, or omit it")
    request |= {"url": options.folder, "follow": options.follow, "refresh_packages": options.refresh_packages}
    if options.pull:
        request["pull"] = True
    if options.every is not None:
        request["poll_s"] = duration_ms(options.every) // 1000
    if options.dockerfile:
        request["dockerfile"] = "" if options.dockerfile is True else options.dockerfile
    client = client_of(options)
    # The node detects the name after its fetch. It is usually that of the repository.
    offer_kept_data(options, client, options.name or re.sub(r".*[/:]|\.git$", "", options.folder.rstrip("/")).lower())
    return follow_rollout(options, client, "/v1/git/deploys", request | {"secrets": secrets})


def _used(options: argparse.Namespace, flags: tuple[str, ...]) -> list[str]:
    return [flag for flag in flags if getattr(options, flag[2:].replace("-", "_")) not in (None, False)]
