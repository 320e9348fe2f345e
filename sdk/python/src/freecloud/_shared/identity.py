# Generated from daemon/apps/source/identity.py by `make docs`. Do not edit.
"""Identification of a project, so that two projects with the same name do not deploy over each other.

`daemon.apps.projects.origin` compares the identities. sdk/typescript computes the same values.
"""

from __future__ import annotations

import hashlib
import os
import re
from pathlib import Path
from typing import Any

from freecloud._shared.git_repository import configuration, repository_around

CLONES_FOLLOWED_MAX = 3
STAMPS_MAX = 3
FOLDERS_SEARCHED_MAX = 64
FILES_MAX = 24
FILE_BYTES_MAX = 256 * 1024
CODE_FILE = re.compile(r".*\.(py|[cm]?[jt]sx?|go|rb|php|rs|java|sh|html|css|vue|svelte)|Dockerfile")
SETTINGS_FILE = re.compile(r".*\.ya?ml")
GENERATED_FOLDERS = ("node_modules", "venv", "vendor", "dist", "build", "target", "__pycache__")


def project_ids(folder: Path) -> list[str]:
    """Return the ids that a release of this project may have, starting with the one for a new release.

    Every clone shares the id made from the repository's origin. The id made from the absolute path serves a project
    without an origin, and still matches after it gets one.
    """
    folder = folder.resolve()
    names = [str(folder)]
    if origin := _origin(folder):
        url, top = origin
        names.insert(0, f"{_normalized(url)}\0{folder.relative_to(top).as_posix()}")
    return [_id(name) for name in names]


def folder_ids(folder: Path) -> list[str]:
    """Return the ids of which an app's `project_ids` has one if it was detected in this folder, here or elsewhere."""
    folder = folder.resolve()
    return [*project_ids(folder), *project_ids(_original(folder)), *_stamps(folder)]


def identity_of(folder: Path, source: Path) -> dict[str, Any]:
    """Return the field `identity` of a deploy.

    Args:
        folder: The project's folder, which has its manifest if there is one.
        source: The folder with its code.
    """
    folder = folder.resolve()
    source = source.resolve() if os.path.isdir(source) else folder  # noqa: PTH112 (the folder may be closed)
    ids = []
    for place in dict.fromkeys([folder, source, _original(source)]):
        ids += project_ids(place)
    origin = _origin(_original(source)) or _origin(_original(folder))
    return {
        "repository": _id(_normalized(origin[0])) if origin else "",
        "ids": list(dict.fromkeys(ids)),
        "stamps": _stamps(folder),
        "files": _fingerprints(source, CODE_FILE) or _fingerprints(folder, SETTINGS_FILE),
    }


def with_project(manifest: str, folder: Path) -> str:
    """Add the comment that the node reports as the app's `project`."""
    return f"{manifest}# detected in project {project_ids(folder)[0]}\n"


def _id(name: str) -> str:
    return hashlib.sha256(os.fsencode(name)).hexdigest()[:16]


def _origin(folder: Path) -> tuple[str, Path] | None:
    """Return the origin and the top folder of the repository around a folder, if it has one."""
    repository = repository_around(folder)
    if repository is None or not (url := configuration(repository).get("remote.origin.url")):
        return None
    return url, repository.top


def _original(folder: Path) -> Path:
    """Return the same place in the work tree on this machine that a folder was cloned from, or else the folder."""
    for _ in range(CLONES_FOLLOWED_MAX):
        if (origin := _origin(folder)) is None:
            break
        url, top = origin
        other = top / url.removeprefix("file://").removesuffix("/.git").removesuffix("/.")
        if not os.path.lexists(other / ".git"):
            break
        folder = other.resolve() / folder.relative_to(top)
    return folder


def _normalized(url: str) -> str:
    """Reduce the SSH and HTTPS URLs of a repository to the same host and path, without credentials."""
    url = re.sub(r"^[\w+]+://(?:[^/]*@)?([^/]*?)(?::\d+)?/|^(?:[^/]*@)?([^/:]+):/?", r"\1\2/", url, count=1)
    return url.lower().rstrip("/").removesuffix(".git")


def _entries(folder: Path) -> list[os.DirEntry[str]]:
    try:
        with os.scandir(folder) as entries:
            return sorted((each for each in entries if not each.name.startswith(".")), key=lambda each: each.name)
    except OSError:
        return []  # packing reports it, unless the folder is left out


def _stamps(folder: Path) -> list[str]:
    """Identify the folder's oldest files on their disk. A move of the folder keeps these values; a copy does not."""
    stamps = []
    for entry in _entries(folder):
        if entry.is_file(follow_symlinks=False):
            found = os.lstat(entry.path)
            stamps.append((found.st_ctime_ns, found.st_ino))
    return [_id(f"{folder.stat().st_ino} {inode} {changed_ns}") for changed_ns, inode in sorted(stamps)[:STAMPS_MAX]]


def _fingerprints(top: Path, wanted: re.Pattern[str]) -> list[str]:
    """Hash the path and the content of the first files of one sort, the nearest first."""
    folders, found = [top], list[str]()
    for folder in folders:
        for entry in _entries(folder):
            path = Path(entry.path)
            if entry.is_dir(follow_symlinks=False):
                if entry.name not in GENERATED_FOLDERS and len(folders) < FOLDERS_SEARCHED_MAX:
                    folders.append(path)
            elif wanted.fullmatch(entry.name) and entry.is_file(follow_symlinks=False) and (content := _read(path)):
                name = os.fsencode(path.relative_to(top).as_posix())
                found.append(hashlib.sha256(name + b"\0" + content.replace(b"\r", b"")).hexdigest()[:16])
                if len(found) == FILES_MAX:
                    return found
    return found


def _read(path: Path) -> bytes:
    """Return a small file's content, or nothing."""
    try:
        return path.read_bytes() if path.stat().st_size <= FILE_BYTES_MAX else b""
    except OSError:
        return b""  # packing reports it, unless the file is left out
