# Generated from daemon/apps/source/detection.py by `make docs`. Do not edit.
"""Infers an app's manifest from the files in a local folder, and reports the settings that were chosen."""

from __future__ import annotations

import glob
import os
from collections.abc import Sequence
from pathlib import Path

from freecloud._shared.container_app import (
    COMPOSE_FILES,
    DOCKERFILES,
    Source,
    with_container_hint,
)
from freecloud._shared.detection_entry_points import LONE_FILES
from freecloud._shared.detection_languages import MORE_MARKERS
from freecloud._shared.detection_parts import LISTS, has_parts
from freecloud._shared.detection_render_yaml import FILES as RENDER_FILES
from freecloud._shared.project import MARKERS, TEXT_BYTES_MAX, Project
from freecloud._shared.source_source_files import select
from freecloud._shared.text_files import read_text
from freecloud.errors import UsageError

CODE = (".py", ".js", ".mjs", ".cjs", ".ts", ".mts", ".cts", ".go", ".sh", ".lock", ".prisma")


def folder_name(folder: Path) -> str:
    """Return the name that the user sees, which is not that of a link's target."""
    return Path(os.path.abspath(folder)).name  # noqa: PTH100


def first_file(folder: Path, names: Sequence[str]) -> str:
    """Return the first of these names that is a file in the folder, or an empty string."""
    return next((name for name in names if (folder / name).is_file()), "")


def _project_paths(folder: Path, source: Source) -> list[str]:
    """List the files to detect from. A folder is walked only if a process app or render.yaml may be in it."""
    named = [first_file(folder, names) for names in (DOCKERFILES, COMPOSE_FILES, [source.dockerfile])]
    containers = [name for name in named if name]  # these count even if git ignores them
    markers = RENDER_FILES if source.kind in ("dockerfile", "deployed") else (*MARKERS, *MORE_MARKERS)
    is_marked = any((folder / marker).exists() for marker in markers)
    if not is_marked and not (markers is not RENDER_FILES and (source.entry or _may_have_app(folder))):
        return containers
    try:
        return [*_paths(folder, folder), *containers]
    except UsageError as error:
        if containers and not is_marked and not source.entry:
            return containers
        raise with_container_hint(error, Project(containers, {})) from error


def _may_have_app(folder: Path) -> bool:
    """Look for a lone script or for parts in subfolders, without walking the folder."""
    patterns = ("*", *(f"{depth}{name}" for depth in ("*/", "*/*/") for name in LISTS))
    names = {Path(name).as_posix() for pattern in patterns for name in glob.iglob(pattern, root_dir=folder)}  # noqa: PTH207
    names |= {".gitignore"} if os.path.exists(folder / ".gitignore") else set()  # noqa: PTH110 (the folder may be closed)
    return not names.isdisjoint(LONE_FILES) or has_parts({name for name in names if "node_modules/" not in name})


def _paths(folder: Path, project: Path) -> list[str]:
    return [file.path.relative_to(folder).as_posix() for file in select(folder, project).files]


def _is_needed(path: str) -> bool:
    """Return whether a file lists commands or packages, so that a deploy cannot do without all of it."""
    names = (*MARKERS, "angular.json", ".txt", "render.yaml", "render.yml")
    return path.endswith(names) and not path.endswith("runtime.txt")


def _read(path: Path, *, is_needed: bool) -> str:
    """Read a file. Source code is only searched for patterns, so its start is enough, in any encoding."""
    if path.suffix not in CODE:
        try:
            return read_text(path, TEXT_BYTES_MAX)
        except UsageError:
            if is_needed:
                raise
    with path.open("rb") as file:
        return file.read(TEXT_BYTES_MAX).decode(errors="replace")
