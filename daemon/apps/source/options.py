"""The choices with which a folder is deployed."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from mesh.errors import UsageError


class DeployOptions(NamedTuple):
    """The flags of `freecloud deploy` that affect the manifest and the upload. An empty value is an absent flag."""

    name: str = ""
    process: str = ""
    dockerfile: str | bool = False  # True for the folder's own
    entry: str = ""
    image: str = ""
    build: str = ""
    port: int = 0
    folders: Mapping[str, str] | None = None  # the manifest's key, from --mount
    published: Sequence[tuple[str, str]] = ()  # the manifest keys that `--publish` sets, with their values as YAML
    detect: bool = False
    servers: Sequence[str] = ()  # the keys of the servers to run for the app, such as `redis`
    starts: str = ""  # a process to add to those that the main app has
    refresh_packages: bool = False
    pull: bool = False
    env_files: Sequence[Path] = ()
    has_manifest_flag: bool = False
    is_quiet: bool = False  # report only warnings
    repeated: Sequence[str] = ()  # the arguments that the deploy of another process type needs too


def dockerfile_in(folder: Path, given: str | bool | None) -> str:
    """Return the path in the folder of the file that `--dockerfile` names, or "" if it names none.

    The name is relative to the app's folder, or else to the current one, as with `docker build`.
    """
    if not isinstance(given, str):
        return ""
    existing = [path for path in (folder / given, Path(given)) if os.path.isfile(path)]  # noqa: PTH113
    for path in existing:
        if (real := path.parent.resolve() / path.name).is_relative_to(folder.resolve()):
            return real.relative_to(folder.resolve()).as_posix()
    if existing:
        hint = "deploy a folder that contains both the Dockerfile and the files that it copies"
        raise UsageError(f"the Dockerfile {given} is outside the folder {folder}", hint=hint)
    raise UsageError(f"cannot deploy the Dockerfile {given}", why="it does not exist")


def offered_servers(manifest: str) -> list[tuple[str, str]]:
    """Return the key and the title of each server that a detected manifest offers."""
    from scheduler.manifest.servers import SERVERS

    return [(key, server.title) for key, server in SERVERS.items() if server.offer in manifest.split("\n")]
