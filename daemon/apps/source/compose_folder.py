"""Loads a compose project from a local folder, and records what the node needs to load it again."""

from __future__ import annotations

import base64
import os
import stat
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from daemon.apps.compose.loading import default_files, load
from daemon.apps.compose.names import project_name
from daemon.apps.compose.problems import EVERY_OPTIONAL
from daemon.apps.compose.sources import FILE_BYTES_MAX, PathKind, Recorder
from daemon.apps.source.identity import identity_of, project_ids
from daemon.client import Client
from mesh.dataclass import dataclass
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.apps.compose.project import Project


class FolderSource:
    """A compose `Source` on this machine's disk.

    Args:
        root: An absolute path without links.
        named: Files that the user gave on the command line, wherever they are, by the path that the loader gets.
    """

    def __init__(self, root: Path, named: Mapping[str, Path] | None = None) -> None:
        self.root = root
        self.name = root.name
        self._named = named or {}

    def kind(self, path: str) -> PathKind:
        if path in self._named:
            return PathKind.FILE
        real = Path(os.path.realpath(self.root / path))
        if not real.is_relative_to(self.root):
            return PathKind.OUTSIDE
        try:
            mode = real.stat().st_mode
        except FileNotFoundError, NotADirectoryError:
            return PathKind.MISSING
        if not stat.S_ISDIR(mode):
            return PathKind.FILE if stat.S_ISREG(mode) else PathKind.SPECIAL
        try:
            with os.scandir(real) as entries:
                return PathKind.FOLDER if next(entries, None) else PathKind.EMPTY_FOLDER
        except PermissionError:  # as is usual for the data that a container under Docker has written
            return PathKind.FOLDER

    def read(self, path: str) -> bytes:
        try:
            with self._named.get(path, self.root / path).open("rb") as file:
                return file.read(FILE_BYTES_MAX + 1)
        except OSError as error:
            raise UsageError(error.strerror or "it cannot be read") from error


@dataclass(frozen=True, slots=True)
class LocalProject:
    root: Path
    project: Project
    request: dict[str, Any]  # for the node's plan and deploy


def load_folder(
    folder: Path,
    files: Sequence[Path],
    *,
    name: str = "",
    env_files: Sequence[Path] = (),
    profiles: Sequence[str] = (),
    without: Sequence[str] = (),
    remembered: Callable[[str], Collection[str]] = lambda project: (),
) -> LocalProject:
    """Load the given compose files, or those that Docker would find in the folder.

    Raises:
        ComposeError: The files have mistakes.
    """
    for path in (*files, *env_files):
        if not path.exists() or path.is_dir():
            raise UsageError(f"cannot read {path}", why="it is a folder" if path.is_dir() else "it does not exist")
    root = folder.resolve()
    if files and not files[0].parent.resolve().is_relative_to(root):
        root = files[0].parent.resolve()
    named: dict[str, Path] = {}
    names, env_names = [[_name(root, path, named) for path in paths] for paths in (files, env_files)]
    recorder = Recorder(FolderSource(root, named), os.environ)
    project = load(recorder, names, recorder, profiles, name, env_names, without, remembered)
    request = {"folder": root.name, "name": name, "files": names, "env_files": env_names, "profiles": [*profiles]}
    request["folder_ids"] = project_ids(root / project.folder)
    if project.without:
        request["without"] = [*project.without]
    return LocalProject(root, project, request | _recorded(recorder))


def identity_field(client: Client, local: LocalProject) -> dict[str, Any]:
    """Return the request's field `identity`, unless the node is of 0.3.0 and would refuse it."""
    if not client.get("/v1/projects").get("checks_identity"):
        return {}
    folder = local.root / local.project.folder
    return {"identity": identity_of(folder, folder)}


def _name(root: Path, path: Path, named: dict[str, Path]) -> str:
    """Return the path by which the loader knows a file. One outside the project appears in its top folder."""
    place = path.parent.resolve() / path.name
    name = place.relative_to(root).as_posix() if place.is_relative_to(root) else path.name
    while not place.is_relative_to(root) and (name in named or os.path.lexists(root / name)):
        name += "~"
    named[name] = path
    return name


def _recorded(recorder: Recorder) -> dict[str, Any]:
    texts, binaries = {}, {}
    for path, content in recorder.files.items():
        try:
            texts[path] = content.decode()
        except UnicodeDecodeError:
            binaries[path] = base64.b64encode(content).decode()
    paths = {".": PathKind.FOLDER.value} | {path: kind.value for path, kind in recorder.kinds.items()}
    return {"variables": recorder.variables, "paths": paths, "texts": texts, "binaries": binaries}


def deployed_project(client: Client, folder: Path, name: str) -> str:
    """Return the name of the project that was deployed from a folder's compose file, or "" if there is none."""
    source = FolderSource(folder.resolve())
    if not default_files(source):
        return ""
    deployed = [each["name"] for each in client.get("/v1/projects")["projects"]]
    if not deployed:
        return ""
    try:
        name = load(source, variables=os.environ, name=name, without=[EVERY_OPTIONAL]).name
    except UsageError:  # its deploy reports the mistake
        name = project_name(name or source.name)
    return name if name in deployed else ""
